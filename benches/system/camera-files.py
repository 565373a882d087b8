#!/usr/bin/env python3
"""Measures the memory and CPU time of `mark` for camera files and for hostile ones.

    benches/system/camera-files.py --photos DIR old/stegcluster new/stegcluster

The camera files are mosaics of the photos in DIR. CPU time is the node's, relative to decoding and
encoding the same file with libjpeg-turbo (Pillow) in the same round. The binaries take turns.
Needs Linux and Pillow.
"""

import argparse
import io
import itertools
import os
import pathlib
import statistics
import struct
import time
import zlib

from PIL import Image

from nodes import cpu_s, post_form, single_node

QUALITY = 92
FURTHER_COPIES = 10
SMALL_NODE = ["--memory-mib=512"]
Image.MAX_IMAGE_PIXELS = None


def mosaic(photos, width, height, subsampling="4:2:0"):
    """Returns a JPEG that has the detail of real photos in every pixel."""
    image, tiles = Image.new("RGB", (width, height)), itertools.cycle(photos)
    for corner in itertools.product(range(0, width, 1000), range(0, height, 1000)):
        image.paste(next(tiles), corner)
    file = io.BytesIO()
    image.save(file, "JPEG", quality=QUALITY, subsampling=subsampling)
    return file.getvalue()


def thin_png():
    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    header = chunk(b"IHDR", struct.pack(">IIBBBBB", 64 << 20, 1, 1, 0, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + chunk(b"IDAT", zlib.compress(bytes(1 + (8 << 20)))) + chunk(b"IEND", b"")


def post(node, route, file):
    """Returns the HTTP status."""
    return post_form(node, route, {"file": file, **({"for": b"anna"} if route == "mark" else {})}, "image/*")[0]


def peak(binary, flags, route, files):
    """Sends the files one after the other. Returns the last status and the node's peak memory."""
    with single_node(binary, flags) as node:
        try:
            status = [post(node, route, file) for file in files][-1]
        except OSError:
            status = "connection closed"
        lines = pathlib.Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
        kib = next(int(line.split()[1]) for line in lines if line.startswith("VmHWM"))
        return f"{status}, {kib >> 10:,} MiB"


def libjpeg_s(file):
    start = time.process_time()
    Image.open(io.BytesIO(file)).save(io.BytesIO(), "JPEG", quality=QUALITY)
    return time.process_time() - start


def cpu_ratios(binary, small, file):
    """Returns the relative CPU time of the first copy and of a further copy."""

    def marking_s(node, file, copies):
        start = cpu_s(node.process.pid)
        if any(post(node, "mark", file) != 200 for _ in range(copies)):
            raise SystemExit(f"{binary}: mark failed")
        return (cpu_s(node.process.pid) - start) / copies

    with single_node(binary) as node:
        # The first request also creates the key.
        marking_s(node, small, 1)
        reference = statistics.median(libjpeg_s(file) for _ in range(5))
        return marking_s(node, file, 1) / reference, marking_s(node, file, FURTHER_COPIES) / reference


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=os.path.abspath, metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, required=True, metavar="DIR")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    photos = [Image.open(path).convert("RGB") for path in sorted(args.photos.glob("*.jpg"))]
    small, phone = mosaic(photos, 1000, 1000), mosaic(photos, 4000, 3000)
    padded = small[:-2] + b"\xff\xc4\x00\x02" * 10_000_000 + small[-2:]

    def row(name, cells):
        print(f"| {name} | {' | '.join(cells)} |", flush=True)

    row("", map(os.path.basename, args.binaries))
    print("|---" * (1 + len(args.binaries)) + "|")
    for name, flags, route, files in [
        ("12 MP, 512 MiB", SMALL_NODE, "mark", [phone] * 2),
        ("12 MP 4:4:4, 512 MiB", SMALL_NODE, "mark", [mosaic(photos, 4000, 3000, "4:4:4")] * 2),
        ("61 MP 4:2:2, defaults", [], "mark", [mosaic(photos, 9504, 6336, "4:2:2")] * 2),
        ("102 MP 4:4:4, defaults", [], "mark", [mosaic(photos, 11648, 8736, "4:4:4")] * 2),
        ("JPEG with ten million empty tables, 512 MiB", SMALL_NODE, "mark", [padded + b"a", padded + b"b"]),
        ("PNG of one row, 512 MiB", SMALL_NODE, "trace", [thin_png()]),
    ]:
        row(name, [peak(binary, flags, route, files) for binary in args.binaries])
    rounds = [[cpu_ratios(binary, small, phone) for binary in args.binaries] for _ in range(args.rounds)]
    for index, name in enumerate(["12 MP, CPU for the first copy", "12 MP, CPU for each further copy"]):
        row(name, [f"{statistics.median(run[index] for run in runs):.2f}" for runs in zip(*rounds, strict=True)])


if __name__ == "__main__":
    main()
