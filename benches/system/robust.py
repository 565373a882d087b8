#!/usr/bin/env python3
"""Measures `embed --robust`: survival in other people's encoders, PSNR, CPU time and memory.

    benches/system/robust.py --photos DIR stegcluster

Each secret is random, and passes through each channel once. `--parts` selects `channels`, `limits`
(what it is not made for) and `cost`. CPU time is relative to decoding and encoding the same file with
libjpeg-turbo (Pillow) in the same round.

Needs Linux, NumPy, Pillow, ImageMagick, ffmpeg, cwebp, vipsthumbnail, and Node.js with sharp in
NODE_PATH, which contains mozjpeg.
"""

import argparse
import collections
import importlib
import json
import pathlib
import random
import resource
import statistics
import subprocess
import tempfile

import numpy as np
from PIL import Image, ImageOps

from nodes import post_form, single_node

camera_files = importlib.import_module("camera-files")

PASSPHRASE = b"correct horse battery staple"
COST_ROUNDS = 5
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


# A channel is a list of steps: a program, a format, the long side, and the program's quality setting.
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
    """Runs the commands in `directory`. `cpu_s` is the CPU time of the last one."""

    def __init__(self, binary, directory):
        self.binary = binary
        self.stego = directory / "stego.jpg"
        self.key = directory / "key"
        self.key.write_bytes(PASSPHRASE)
        self.cpu_s = 0

    def run(self, *words, stdin=b""):
        command = [self.binary, *words, "--offline", "--passphrase-file", self.key]
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        result = subprocess.run(command, input=stdin, capture_output=True, check=False)
        self.cpu_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        return result.stdout if result.returncode == 0 else None

    def embed(self, cover, secret):
        """Writes `stego`. Returns the warnings, or None if the cover was rejected."""
        flags = ["--robust", "--cover", cover, "--out", self.stego, "--force", "--json", "--id", "benchmark"]
        response = self.run("embed", "-", *flags, stdin=secret)
        return response and json.loads(response)["warnings"]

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


def cost(offline, photos):
    tiles = [Image.open(photo).convert("RGB").resize((1000, 1000)) for photo in photos]
    file = camera_files.mosaic(tiles, 4000, 3000)
    cover = offline.stego.with_name("camera.jpg")
    cover.write_bytes(file)
    secret = random.Random(0).randbytes(1024)

    def failed_extraction_s(side):
        Image.new("L", (side, side)).save(cover.with_name("blank.png"))
        offline.extract(cover.with_name("blank.png"))
        return offline.cpu_s

    rounds = []
    for _ in range(COST_ROUNDS):
        # Only the larger image is searched for a robust secret.
        key_s = failed_extraction_s(100) - failed_extraction_s(99)
        reference_s = camera_files.libjpeg_s(file)
        assert offline.embed(cover, secret) is not None
        embed_s = offline.cpu_s - key_s
        assert offline.extract(offline.stego) == secret
        rounds.append((reference_s, key_s, embed_s / reference_s, (offline.cpu_s - key_s) / reference_s))
    reference_s, key_s, embed, extract = map(statistics.median, zip(*rounds, strict=True))
    print(f"12 MP, 1,024 bytes: libjpeg-turbo {reference_s:.3f} s, key {key_s:.3f} s")
    print(f"  without the key: embed {embed:.1f} times libjpeg-turbo, extract {extract:.1f} times")

    with single_node(offline.binary, camera_files.SMALL_NODE) as node:
        fields = {"file": secret, "cover": file, "passphrase": PASSPHRASE, "robust": b"true"}
        status, stego = post_form(node, "embed", fields, "image/jpeg")
        _, extracted = post_form(node, "extract", {"file": stego, "passphrase": PASSPHRASE}, "application/octet-stream")
        peak = pathlib.Path(f"/proc/{node.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]
        print(f"  --memory-mib=512: status {status}, extracted {extracted == secret}, peak {int(peak) >> 10} MiB")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--photos", type=pathlib.Path, required=True)
    parser.add_argument("--sizes", default="256,1024", help="of the secrets, in bytes")
    parser.add_argument("--parts", default="channels,limits,cost")
    args = parser.parse_args()
    photos = sorted(path for path in args.photos.iterdir() if path.suffix.lower() in (".jpg", ".png"))
    parts = args.parts.split(",")
    channels = [channel for part in parts for channel in CHANNELS.get(part, [])]
    with tempfile.TemporaryDirectory() as directory:
        offline = Offline(args.binary.resolve(), pathlib.Path(directory))
        for size in args.sizes.split(",") if channels else []:
            survival(offline, photos, int(size), channels)
        if "cost" in parts:
            cost(offline, photos)


if __name__ == "__main__":
    main()
