#!/usr/bin/env python3
"""Measures `embed --robust`: survival in other people's encoders, and PSNR.

    benches/system/stego/robust.py --photos DIR stegcluster

Each secret is random, and passes through each channel once. `--parts` selects `channels`, `limits`
(what it is not made for) and `phones` (bars and colour conversions; needs only NumPy and Pillow).

Needs Linux, NumPy, Pillow, ImageMagick, ffmpeg, cwebp, vipsthumbnail, and Node.js with sharp in
NODE_PATH, which contains mozjpeg.
"""

import argparse
import collections
import functools
import io
import json
import pathlib
import random
import statistics
import struct
import subprocess
import tempfile

import numpy as np
from PIL import Image, ImageCms, ImageDraw, ImageOps

PASSPHRASE = b"correct horse battery staple"
SHARP = """
const [source, target, side, quality] = process.argv.slice(1);
const scaled = require("sharp")(source).rotate().resize(+side, +side, { fit: "inside", withoutEnlargement: true });
const options = { quality: +quality };
(target.endsWith(".webp") ? scaled.webp(options) : scaled.jpeg({ ...options, mozjpeg: true })).toFile(target);
"""


def call(*words):
    subprocess.run(list(map(str, words)), check=True, capture_output=True)


def size_within(source, side):
    with Image.open(source) as image:
        factor = min(1, side / max(image.size))
        return round(image.width * factor), round(image.height * factor)


def pillow(source, target, side, quality):
    image = ImageOps.exif_transpose(Image.open(source))
    image.thumbnail((side, side), Image.BICUBIC)
    image.save(target, quality=quality)


def imagemagick(source, target, side, quality, *options):
    size = f"{side}x{side}>"
    call("convert", source, "-auto-orient", "-resize", size, *options, "-strip", "-quality", quality, target)


def libvips(source, target, side, quality):
    call("vipsthumbnail", source, "--size", f"{side}x{side}>", "-o", f"{target}[Q={quality},strip]")


def ffmpeg(source, target, side, quantiser):
    width, height = size_within(source, side)
    scale = f"scale={width}:{height}:flags=bilinear"
    call("ffmpeg", "-y", "-noautorotate", "-i", source, "-vf", scale, "-pix_fmt", "yuvj420p", "-q:v", quantiser, target)


def cwebp(source, target, side, quality):
    call("cwebp", "-resize", *size_within(source, side), "-q", quality, source, "-o", target)


def sharp(source, target, side, quality):
    call("node", "-e", SHARP, source, target, side, quality)


def sharpened(source, target, side, quality):
    imagemagick(source, target, side, quality, "-unsharp", "0x1+0.7+0")


def cropped(source, target, side, quality):
    imagemagick(source, target, side, quality, "-shave", "1%x0")


def between_bars(source, target, side, quality, *, screen, colours, margin=0, top_share=0.5, has_clock=False):
    """Shows the photo on a `screen` whose background goes from one colour to another, and then scales that."""
    photo = ImageOps.contain(Image.open(source), [length - 2 * margin for length in screen], Image.BICUBIC)
    canvas = ImageOps.colorize(Image.linear_gradient("L").resize(screen), *colours)
    if has_clock:
        ImageDraw.Draw(canvas).text((60, 30), "9:41     Today", fill="white", font_size=48)
    canvas.paste(photo, ((screen[0] - photo.width) // 2, int((screen[1] - photo.height) * top_share)))
    canvas.thumbnail((side, side), Image.LANCZOS)
    canvas.save(target, quality=quality)


def thin_frame(source, target, side, quality):
    photo = ImageOps.contain(Image.open(source), (side, side), Image.BICUBIC)
    ImageOps.expand(photo, 5, "black").save(target, quality=quality)


def bars(name, **layout):
    program = functools.partial(between_bars, **layout)
    program.__name__ = name
    return program


def to_srgb(source, target, side, quality):
    image = Image.open(source)
    if profile := image.info.get("icc_profile"):
        image = ImageCms.profileToProfile(image, io.BytesIO(profile), ImageCms.createProfile("sRGB"))
    image.thumbnail((side, side), Image.LANCZOS)
    image.save(target, quality=quality, icc_profile=None)


def icc_profile(primaries, light):
    """Returns a matrix profile. `primaries` are XYZ under D50, and `light` is the tone curve."""

    def xyz(values):
        return b"XYZ \0\0\0\0" + struct.pack(">3i", *(round(65536 * it) for it in values))

    curve = b"curv" + struct.pack(">2I", 0, 256) + np.round(65535 * light(np.arange(256) / 255)).astype(">u2").tobytes()
    white = xyz((0.9642, 1, 0.8249))
    tags = [(b"wtpt", white)]
    for colour, primary in zip((b"r", b"g", b"b"), primaries, strict=True):
        tags += [(colour + b"XYZ", xyz(primary)), (colour + b"TRC", curve)]
    offset = 132 + 12 * len(tags)
    table = struct.pack(">I", len(tags))
    for signature, data in tags:
        table += signature + struct.pack(">2I", offset, len(data))
        offset += len(data)
    header = struct.pack(">I4xI12s12x4s28x12s48x", offset, 0x02100000, b"mntrRGB XYZ ", b"acsp", white[8:])
    return header + table + b"".join(data for _, data in tags)


PROFILES = {
    "Display P3": icc_profile(
        [(0.5151, 0.2412, -0.0011), (0.2920, 0.6922, 0.0419), (0.1571, 0.0666, 0.7841)],
        lambda signal: np.where(signal < 0.04045, signal / 12.92, ((signal + 0.055) / 1.055) ** 2.4),
    ),
    "Adobe RGB": icc_profile(
        [(0.6097, 0.3111, 0.0195), (0.2053, 0.6257, 0.0609), (0.1492, 0.0632, 0.7446)],
        lambda signal: signal ** (563 / 256),
    ),
}
BLACK = ("black", "black")
STORY = (1080, 1920)
PHONE = (1170, 2532)

# A channel is a list of steps: a program, a format, the long side, and the program's quality
# setting.
CHANNELS = {
    "channels": [
        [(pillow, "jpg", 1600, 85)],
        [(ffmpeg, "jpg", 1280, 6)],
        [(imagemagick, "jpg", 1080, 60)],
        [(sharp, "jpg", 1080, 60)],
        [(cwebp, "webp", 1080, 75)],
        [(libvips, "jpg", 1600, 60), (sharp, "jpg", 1080, 60)],
        [(pillow, "jpg", 1280, 60), (libvips, "webp", 1080, 75)],
        [(sharp, "webp", 1600, 75), (ffmpeg, "jpg", 1080, 6)],
        [(libvips, "webp", 1600, 75), (cwebp, "webp", 1080, 75)],
        [(cwebp, "webp", 1280, 75), (pillow, "webp", 1080, 75)],
    ],
    "phones": [
        [(bars("story, black", screen=STORY, colours=BLACK), "jpg", 1920, 80)],
        [(bars("story, white", screen=STORY, colours=("white", "white")), "jpg", 1920, 80)],
        [(bars("story, gradient", screen=STORY, colours=("#503070", "#e09050")), "jpg", 1920, 80)],
        [(bars("story, grey, with a margin", screen=STORY, colours=("grey", "grey"), margin=45), "jpg", 1920, 80)],
        [(bars("story, gradient and margin", screen=STORY, colours=("#503070", "#e09050"), margin=50),
          "jpg", 1920, 80)],
        [(bars("screenshot", screen=PHONE, colours=BLACK), "jpg", 2532, 80)],
        [(bars("screenshot, then scaled", screen=PHONE, colours=BLACK), "jpg", 2048, 80)],
        [(bars("screenshot, off centre, with a clock", screen=PHONE, colours=BLACK, top_share=0.42, has_clock=True),
          "png", 2532, 100)],
        [(thin_frame, "jpg", 1280, 75)],
        [(bars("laptop screen", screen=(1920, 1080), colours=("#202020", "#202020")), "jpg", 1920, 80)],
    ],
    "limits": [
        [(sharp, "jpg", 768, 70)],
        [(pillow, "jpg", 1080, 30)],
        [(sharpened, "jpg", 1080, 75)],
        [(cropped, "jpg", 1600, 85)],
    ],
}


def describe(channel):
    steps = (f"{program.__name__} {suffix} {side} q{quality}" for program, suffix, side, quality in channel)
    return ", then ".join(steps)


def send(channel, image):
    for index, (program, suffix, side, quality) in enumerate(channel):
        source, image = image, image.with_name(f"step{index}.{suffix}")
        program(source, image, side, quality)
    return image


class Offline:
    """Runs the commands in `directory`."""

    def __init__(self, binary, directory):
        self.binary = binary
        self.stego = directory / "stego.jpg"
        self.key = directory / "key"
        self.key.write_bytes(PASSPHRASE)

    def run(self, *words, stdin=b""):
        command = [self.binary, *words, "--passphrase-file", self.key]
        result = subprocess.run(command, input=stdin, capture_output=True, check=False)
        return result.stdout if result.returncode == 0 else None

    def embed(self, cover, secret):
        """Writes `stego`. Returns the warnings, or None if the cover was rejected."""
        flags = ["--robust", "--cover", cover, "--out", self.stego, "--force", "--json"]
        response = self.run("embed", "-", *flags, stdin=secret)
        return response and [warning["message"] for warning in json.loads(response)["warnings"]]

    def extract(self, image):
        return self.run("extract", image, "--out", "-")


def psnr_db(cover, stego):
    before, after = (np.asarray(ImageOps.exif_transpose(Image.open(path)).convert("RGB")) for path in (cover, stego))
    return 10 * np.log10(255**2 / np.square(before.astype(np.float32) - after).mean())


def survival(offline, photos, size, channels):
    psnrs = []
    lost = collections.defaultdict(list)
    warned = 0
    wrong = 0
    for photo in photos:
        secret = random.Random(photo.name).randbytes(size)
        warnings = offline.embed(photo, secret)
        if warnings is None:
            print(f"  rejected: {photo.name}")
            continue
        warned += any("mottled" in warning for warning in warnings)
        psnrs.append(psnr_db(photo, offline.stego))
        for channel in channels:
            extracted = offline.extract(send(channel, offline.stego))
            lost[describe(channel)] += [photo.stem] if extracted != secret else []
            wrong += extracted not in (None, secret)
    print(f"{size} bytes: RGB PSNR median {statistics.median(psnrs):.1f} dB, worst {min(psnrs):.1f} dB")
    print(f"  {warned} of {len(psnrs)} may be visible; {wrong} wrong results")
    for name, failures in lost.items():
        print(f"  {len(psnrs) - len(failures)} of {len(psnrs)}  {name}", *failures[:4], flush=True)


def colour_conversions(offline, photos, size):
    """Keeps each photo's samples, so that it fills the wider gamut. The PSNR includes the conversion."""
    for name, profile in PROFILES.items():
        covers = [offline.stego.with_name(photo.name) for photo in photos]
        for photo, cover in zip(photos, covers, strict=True):
            Image.open(photo).convert("RGB").save(cover, quality=94, icc_profile=profile)
        print(f"covers in {name}")
        survival(offline, covers, size, [[(to_srgb, "jpg", 1600, 75)]])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--photos", type=pathlib.Path, required=True)
    parser.add_argument("--sizes", default="256,1024", help="of the secrets, in bytes")
    parser.add_argument("--parts", default="channels,limits,phones")
    args = parser.parse_args()
    photos = sorted(path for path in args.photos.iterdir() if path.suffix.lower() in (".jpg", ".png"))
    parts = args.parts.split(",")
    channels = [channel for part in parts for channel in CHANNELS[part]]
    with tempfile.TemporaryDirectory() as directory:
        offline = Offline(args.binary.resolve(), pathlib.Path(directory))
        for size in args.sizes.split(","):
            survival(offline, photos, int(size), channels)
            if "phones" in parts:
                colour_conversions(offline, photos, int(size))


if __name__ == "__main__":
    main()
