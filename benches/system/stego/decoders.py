#!/usr/bin/env python3
"""Compares the pixels that stegcluster decodes with those of independent decoders.

    benches/system/stego/decoders.py BINARY DIRECTORY... [--verbose]

Needs numpy, Pillow, pillow-heif, ImageMagick, avifdec and djxl. Embedding an empty secret turns a
file into an upright PNG, in which only the lowest bits of the first samples differ. Both images are
compared with 8 bits per sample, composited on grey. A file agrees if one reference decoder agrees.

Exits with 1 if a file was decoded without an error but differs, unless KNOWN_DIFFERENCES lists it.
HDR files have no reference, because every decoder maps their tones differently.
"""

import argparse
import collections
import io
import math
import pathlib
import shutil
import subprocess
import sys
import tempfile
import warnings

import numpy as np
import pillow_heif
from PIL import Image, ImageCms, ImageOps

from nodes import FORMATS

Image.MAX_IMAGE_PIXELS = None
# Decoders round and upsample chroma differently. A wrong matrix or range gives less than this.
PSNR_MIN_DB = 35
# The number of samples that the empty secret may change.
HEADER_SAMPLES = 1024
OUTCOMES = ["identical", "within tolerance", "HDR", "no reference", "rejected", "known difference", "silently wrong"]
# These files are known to differ from their references, and do not fail the run.
KNOWN_DIFFERENCES = {
    # From Pillow's tests, where they are among the "questionable" BMPs.
    "pal4rletrns.bmp",
    "pal8rletrns.bmp",
    "rgb16-231.bmp",
    "rgba16-4444.bmp",
    # From the tests of image-tiff.
    "minisblack-2c-8b-alpha.tiff",
    # From the tests of libavif. The file is invalid on purpose.
    "clap_irot_imir_non_essential.avif",
}


def run(*command):
    return subprocess.run([str(part) for part in command], capture_output=True, timeout=600)


def to_srgb(image):
    if not image.info.get("icc_profile") or image.mode not in ("RGB", "RGBA", "L", "CMYK"):
        return image
    profile = ImageCms.ImageCmsProfile(io.BytesIO(image.info["icc_profile"]))
    return ImageCms.profileToProfile(image, profile, ImageCms.createProfile("sRGB"),
                                     outputMode="RGBA" if image.mode == "RGBA" else "RGB")


def pixels(image):
    """Returns 8-bit RGB samples, composited on grey."""
    if image.mode == "CMYK" and image.info.get("icc_profile", b"")[16:20] == b"CMYK":
        image = to_srgb(image)
    if image.mode.startswith("I"):
        image = Image.fromarray((np.asarray(image) >> 8).astype(np.uint8))
    if image.has_transparency_data:
        image = Image.alpha_composite(Image.new("RGBA", image.size, "grey"), image.convert("RGBA"))
    return np.asarray(image.convert("RGB"))


def pillow(path, _):
    return ImageOps.exif_transpose(Image.open(path))


def libheif(path, _):
    return pillow_heif.open_heif(path).to_pillow()


def published(path, _):
    """Returns the expected result that the JPEG XL conformance suite keeps next to each file."""
    return Image.open(path.with_name("ref.png"))


def tool(*command):
    """Returns a decoder that runs `command`. {in} and {out} stand for the paths."""
    def decode(path, out):
        out.unlink(missing_ok=True)
        run(*(part.format(**{"in": path, "out": out}) for part in command)).check_returncode()
        return Image.open(out)
    return decode


MAGICK = tool(shutil.which("magick") or "convert", "{in}[0]", "-auto-orient", "{out}")
AVIFDEC = tool("avifdec", "--no-strict", "--png-compress", "0", "{in}", "{out}")
HEIF_CONVERT = tool("heif-convert", "{in}", "{out}")
REFERENCES = {
    "AVIF": [pillow, AVIFDEC, HEIF_CONVERT],
    "HEIC": [libheif, HEIF_CONVERT],
    "JPEG XL": [published, tool("djxl", "{in}", "{out}")],
}


def psnr(ours, theirs):
    if ours.shape != theirs.shape:
        return 0
    error = np.abs(ours.astype(np.int16) - theirs).ravel()
    head = error[:3 * HEADER_SAMPLES]
    head[head == 1] = 0
    squares = np.mean(np.square(error, dtype=np.float32))
    return 10 * math.log10(255**2 / squares) if squares else math.inf


def is_hdr(path, name):
    """Returns true if the file declares the PQ or HLG transfer function."""
    if name == "JPEG XL":
        text = run("jxlinfo", path).stdout
        return b"PQ" in text or b"HLG" in text
    head = path.read_bytes()[:65536]
    return any(part[2:4] in (b"\0\x10", b"\0\x12") for part in head.split(b"colrnclx")[1:])


def compare(binary, path, name, work):
    """Returns the outcome, the best PSNR in dB, and a remark."""
    out = work / "ours.png"
    out.unlink(missing_ok=True)
    result = run(binary, "embed", work / "empty", "--cover", path, "--method", "lsb",
                 "--out", out)
    if result.returncode:
        return "rejected", None, result.stderr.decode(errors="replace").strip()
    ours, best = Image.open(out), None
    for decode in REFERENCES.get(name, [pillow, MAGICK]):
        try:
            theirs = decode(path, work / "theirs.png")
            best = max(best or 0, psnr(pixels(ours), pixels(theirs)))
            if best < PSNR_MIN_DB and name == "JPEG XL":
                # A lossy file leaves the choice of the colour space to the decoder.
                best = max(best, psnr(pixels(to_srgb(ours)), pixels(to_srgb(theirs))))
        except Exception:  # Each library has its own exceptions for files that it cannot read.
            continue
        if best >= PSNR_MIN_DB:
            return "identical" if best == math.inf else "within tolerance", best, ""
        if name in REFERENCES and is_hdr(path, name):
            return "HDR", None, f"{best:.1f} dB"
    if best is None:
        return "no reference", None, ""
    return "known difference" if path.name in KNOWN_DIFFERENCES else "silently wrong", None, f"{best:.1f} dB"


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("directories", type=pathlib.Path, nargs="+")
    parser.add_argument("--verbose", action="store_true", help="list each file that does not agree")
    args = parser.parse_args()
    warnings.simplefilter("ignore")
    names = {suffix: name for name, suffixes in FORMATS.items() for suffix in suffixes.split()}
    counts, worst = collections.defaultdict(collections.Counter), {}
    with tempfile.TemporaryDirectory() as work:
        work = pathlib.Path(work)
        (work / "empty").touch()
        for path in sorted(path for top in args.directories for path in top.rglob("*")):
            if not (name := names.get(path.suffix.lower())) or path.name == "ref.png":
                continue
            outcome, decibels, remark = compare(args.binary.resolve(), path, name, work)
            counts[name][outcome] += 1
            if decibels:
                worst[name] = min(worst.get(name, math.inf), decibels)
            elif args.verbose or outcome == "silently wrong":
                print(f"{outcome}: {path} {remark}", file=sys.stderr, flush=True)
    print("| format | files |", " | ".join(OUTCOMES), "| worst accepted PSNR (dB) |")
    print("|---" * (len(OUTCOMES) + 3) + "|")
    for name, count in sorted(counts.items()):
        cells = [name, count.total(), *(count[outcome] for outcome in OUTCOMES)]
        print("|", " | ".join(map(str, cells)), f"| {worst.get(name, math.nan):.1f} |")
    return int(any(count["silently wrong"] for count in counts.values()))


if __name__ == "__main__":
    sys.exit(main())
