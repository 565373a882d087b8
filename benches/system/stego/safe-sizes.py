#!/usr/bin/env python3
"""Tests the safe size that `stegcluster capacity` gives for a PNG, with a trained detector.

Cuts the photos of detectability.py into squares, and embeds multiples of each square's safe size
with a passphrase. Squares without a safe size are left out. The detector is that of
detectability.py: SPAM features and an FLD ensemble, trained and tested on different photos. For a
colour image it also gets the features of red minus green, and of blue minus green.

If the safe size follows the square root law, the error at one multiple does not fall as the side grows.

Needs the same packages as detectability.py.

    benches/system/stego/safe-sizes.py --binary target/release/stegcluster
"""

import argparse
import io
import json
import pathlib
import random
import statistics
import subprocess
import tempfile

import numpy as np
from PIL import Image

import detectability

# The payload's head and tag, which the safe size excludes.
OVERHEAD_BYTES = 64
SQUARES_PER_PHOTO = 4
# SPAM clips differences to this magnitude.
DIFFERENCE_MAX = 3


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="stegcluster", help="default: from the path")
    parser.add_argument("--photos", type=pathlib.Path, nargs="+", metavar="DIR")
    parser.add_argument("--method", default="adaptive",
                        help="embed the same sizes with `lsb` to see what the detector can find")
    parser.add_argument("--sides", type=int, nargs="+", default=[256, 640])
    parser.add_argument("--multiples", type=int, nargs="+", default=[1, 4, 8])
    parser.add_argument("--folds", type=int, default=8, help="cross-validation folds")
    parser.add_argument("--work", type=pathlib.Path, default=pathlib.Path("/tmp/detectability"))
    args = parser.parse_args()
    args.work.mkdir(parents=True, exist_ok=True)
    photos = detectability.load_photos(args)
    print("| covers | with a safe size | median safe size | "
          + " | ".join(f"{multiple} x" for multiple in args.multiples) + " |")
    print("|---|---|---|" + "---|" * len(args.multiples))
    with tempfile.TemporaryDirectory() as directory:
        for colour in ["grey", "RGB"]:
            for side in args.sides:
                measure(args, Stegcluster(args.binary, args.method, directory), photos, colour, side)


class Stegcluster:
    """Runs the binary offline, on one cover at a time."""

    def __init__(self, binary, method, directory):
        self.binary = binary
        self.method = method
        self.cover = pathlib.Path(directory, "cover.png")
        self.key = pathlib.Path(directory, "key")
        self.key.write_text("a passphrase for the benchmark\n")
        self.random = random.Random(1)

    def run(self, command, *arguments, secret=b""):
        line = [self.binary, command, *arguments]
        return subprocess.run(line, input=secret, capture_output=True, check=True).stdout

    def select(self, pixels):
        """Makes `pixels` the cover, and returns its row of `capacity` for `adaptive`."""
        self.cover.write_bytes(detectability.png(pixels))
        methods = json.loads(self.run("capacity", self.cover, "--encrypted", "--json"))["methods"]
        return next(row for row in methods if row["method"] == "adaptive")

    def embed(self, secret_bytes):
        file = self.run("embed", "-", "--cover", self.cover, "--passphrase-file", self.key, "--out", "-",
                        "--method", self.method, secret=self.random.randbytes(secret_bytes))
        return Image.open(io.BytesIO(file))


def squares(pixels, side):
    height, width = pixels.shape[:2]
    corners = [(top, left) for top in range(0, height - side + 1, side)
               for left in range(0, width - side + 1, side)]
    for top, left in random.Random(1).sample(corners, min(len(corners), SQUARES_PER_PHOTO)):
        yield np.ascontiguousarray(pixels[top:top + side, left:left + side])


def spam(plane):
    """Returns the second-order SPAM features (Pevný, Bas, Fridrich 2010). sealwatch's take only
    unsigned samples, and are too slow for large images."""
    bins = 2 * DIFFERENCE_MAX + 1
    height, width = plane.shape
    matrices = []
    for down, right in [(0, 1), (1, 0), (1, 1), (1, -1)]:
        samples = [plane[step * down:, 3 + step * right:][:height - 3, :width - 6]
                   for step in range(4)]
        index = 0
        for step in range(3):
            difference = np.clip(samples[step] - samples[step + 1], -DIFFERENCE_MAX, DIFFERENCE_MAX)
            index = index * bins + difference + DIFFERENCE_MAX
        counts = np.bincount(index.ravel(), minlength=bins ** 3).reshape(bins, bins, bins)
        for triples in [counts, counts[::-1, ::-1, ::-1].T]:
            matrices.append(triples / np.maximum(triples.sum(axis=2, keepdims=True), 1))
    return np.ravel([sum(matrices[:4]), sum(matrices[4:])]) / 4


def features(pixels):
    pixels = pixels.astype(np.int16)
    if pixels.ndim == 2:
        return spam(pixels)
    red, green, blue = pixels.transpose(2, 0, 1)
    return np.concatenate([spam(green), spam(red - green) + spam(blue - green)])


def measure(args, stegcluster, photos, colour, side):
    clean, owners, sizes = [], [], []
    stego = {multiple: [] for multiple in args.multiples}
    tried = 0
    for name, pixels in photos:
        for cover in squares(detectability.grey(pixels) if colour == "grey" else pixels, side):
            tried += 1
            row = stegcluster.select(cover)
            if not row["safe_bytes"]:
                continue
            clean.append(features(cover))
            owners.append(name)
            sizes.append(row["safe_bytes"])
            for multiple, vectors in stego.items():
                wanted = multiple * (row["safe_bytes"] + OVERHEAD_BYTES) - OVERHEAD_BYTES
                image = stegcluster.embed(min(wanted, row["capacity_bytes"]))
                vectors.append(features(np.asarray(image.convert("L" if colour == "grey" else "RGB"))))
    cells = [f"{colour}, {side} x {side}", f"{len(clean)} of {tried}", f"{statistics.median(sizes):.0f} bytes"]
    for vectors in stego.values():
        errors = detectability.cross_validate(
            args, np.stack(clean), np.stack(vectors), owners, detectability.ensemble)
        cells.append(f"{np.mean(errors):.3f} ± {np.std(errors):.3f}")
    print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
