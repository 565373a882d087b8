#!/usr/bin/env python3
"""Measures how long one node takes for one image, from the request to the end of the response.

    benches/system/latency.py BINARY PHOTOS

PHOTOS is a directory of JPEGs. Each is scaled to 1920x1080, and is the cover as a PNG and as a JPEG.
The first embed decodes the cover, and the second finds it in the node's cache. Every secret is
extracted and compared. Prints the medians over the photos. Needs Pillow.
"""

import argparse
import io
import os
import pathlib
import statistics
import time

from PIL import Image, ImageOps

from nodes import post_form, single_node

# The method, the cover's format, the size of the secret, and whether it has a passphrase.
CASES = [
    ("lsb", "PNG", 50_000, False),
    ("spread", "PNG", 50_000, True),
    ("adaptive", "PNG", 1_000, True),
    ("adaptive", "PNG", 100_000, True),
    ("jpeg", "JPEG", 1_000, True),
]


def timed(node, route, fields, accept):
    """Returns the milliseconds and the body of a request that must succeed."""
    started = time.monotonic()
    status, body = post_form(node, route, fields, accept)
    if status != 200:
        raise SystemExit(f"{route}: {status} {body[:200]}")
    return 1000 * (time.monotonic() - started), body


def measure(node, photo, method, cover_format, secret_bytes, has_passphrase):
    """Returns the milliseconds of both embeds, and of the extraction."""
    cover, secret = io.BytesIO(), os.urandom(secret_bytes)
    photo.save(cover, cover_format, quality=90, compress_level=1)
    passphrase = {"passphrase": b"benchmark"} if has_passphrase else {}
    fields = {"file": secret, "cover": cover.getvalue(), "method": method.encode(), **passphrase}
    (new_ms, _), (cached_ms, stego) = (timed(node, "embed", fields, "image/*") for _ in range(2))
    extract_ms, extracted = timed(node, "extract", {"file": stego, **passphrase}, "application/octet-stream")
    if extracted != secret:
        raise SystemExit(f"{method}: the extracted secret differs")
    return new_ms, cached_ms, extract_ms


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("photos", type=pathlib.Path)
    parser.add_argument("--count", type=int, default=9, help="how many photos to use")
    args = parser.parse_args()
    paths = sorted(args.photos.glob("*.jpg"))[: args.count]
    photos = [ImageOps.fit(Image.open(path).convert("RGB"), (1920, 1080)) for path in paths]
    print("| method | cover | secret bytes | passphrase | embed, new cover | embed, cached cover | extract |")
    print("|---" * 7 + "|")
    for case in CASES:
        with single_node(args.binary) as node:
            times = zip(*(measure(node, photo, *case) for photo in photos), strict=True)
            cells = " | ".join(f"{statistics.median(column):.0f} ms" for column in times)
        print(f"| `{case[0]}` | {case[1]} | {case[2]:,} | {'yes' if case[3] else 'no'} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
