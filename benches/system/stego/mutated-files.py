#!/usr/bin/env python3
"""Sends mutated image files of every format to a node, and checks that none of them harms it.

    benches/system/stego/mutated-files.py BINARY fuzz/seeds/decode [DIRECTORY...] [--count 2000]

The seeds are small, valid images from the directories. Each mutant goes to `embed` as the cover, to
`extract`, `trace` or `mark`. A response must be a success or a 4xx, the node's log must have no
panic, and the node must still commit at the end. Inputs that fail are saved in --out.

Unlike `make fuzz`, this tests the binary itself, with its decoder processes and memory limits.
"""

import argparse
import collections
import itertools
import os
import pathlib
import random
import struct
import time
import zlib

from nodes import FORMATS, fetch, post_form, single_node

SEED_BYTES_MAX = 64 * 1024
SEEDS_MAX = 30
# Headers have the sizes and offsets, so half of the mutations change these first bytes.
HEADER_BYTES = 512
BOUNDARY_VALUES = [0, 1, 0x7F, 0x80, 0xFF, 0x100, 0x7FFF, 0x8000, 0xFFFF, 0x7FFF_FFFF, 0xFFFF_FFFF]
ROUTES = {
    "embed": lambda file: {"cover": file, "file": b"x"},
    "extract": lambda file: {"file": file},
    "trace": lambda file: {"file": file},
    "mark": lambda file: {"file": file, "for": b"anna"},
}


def mutate(rng, seed, other):
    """Returns `seed` with one to four changes. Some changes insert a part of `other`."""
    file = bytearray(seed)
    for _ in range(rng.choice([1, 1, 2, 4])):
        at = rng.randrange(min(len(file), rng.choice([HEADER_BYTES, len(file)])))
        length, kind = rng.choice([1, 2, 4]), rng.randrange(10)
        if kind < 3:
            file[at] ^= 1 << rng.randrange(8)
        elif kind < 5:
            file[at : at + length] = rng.randbytes(length)
        elif kind < 8:
            value = rng.choice(BOUNDARY_VALUES) % 256**length
            file[at : at + length] = value.to_bytes(length, rng.choice(["big", "little"]))
        elif kind == 8:
            file[at : at + rng.choice([0, 16])] = other[rng.randrange(len(other)) :][:16]
        else:
            del file[at + 1 : rng.choice([at + 1 + length, len(file)])]
    return with_png_checksums(file) if file.startswith(b"\x89PNG") else bytes(file)


def with_png_checksums(file):
    """Repairs the CRC of each chunk. Otherwise the decoder would reject nearly all mutants at once."""
    start = 8
    while start + 12 <= len(file):
        end = start + 8 + int.from_bytes(file[start : start + 4], "big")
        if end + 4 > len(file):
            break
        file[end : end + 4] = struct.pack(">I", zlib.crc32(file[start + 4 : end]))
        start = end + 4
    return bytes(file)


def attack(node, seeds, count, rng, out):
    """Sends `count` mutants. Returns the number of each outcome, and the longest response time."""
    outcomes, slowest_s = collections.Counter(), 0.0
    for number in range(count):
        file, route = mutate(rng, rng.choice(seeds), rng.choice(seeds)), list(ROUTES)[number % len(ROUTES)]
        started = time.monotonic()
        try:
            status, body = post_form(node, route, ROUTES[route](file))
        except OSError as error:
            status, body = 599, str(error)
        slowest_s = max(slowest_s, time.monotonic() - started)
        outcomes["failed" if status >= 500 else "accepted" if status == 200 else "rejected"] += 1
        if status >= 500:
            out.mkdir(parents=True, exist_ok=True)
            path = out / f"{route}-{zlib.crc32(file):08x}"
            path.write_bytes(file)
            print(f"{path}: {status} {body[:200]}")
            if node.process.poll() is not None:
                raise SystemExit(f"the node exited with {node.process.returncode}")
    return outcomes, slowest_s


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("directories", nargs="+", type=pathlib.Path)
    parser.add_argument("--count", type=int, default=2000, help="mutants per format")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--out", type=pathlib.Path, default="target/mutated-files")
    args = parser.parse_args()
    paths = sorted(path for directory in args.directories for path in directory.rglob("*") if path.is_file())
    paths = [path for path in paths if 0 < path.stat().st_size <= SEED_BYTES_MAX]
    rng, failed = random.Random(args.seed), 0
    print(f"seed {args.seed}")
    print("| format | seeds | accepted | rejected | failed | slowest, s |\n|---|---|---|---|---|---|")
    with single_node(args.binary, ["--memory-mib=512"]) as node:
        for name, suffixes in FORMATS.items():
            files = [path.read_bytes() for path in paths if path.suffix.lower() in suffixes.split()]
            rng.shuffle(files)
            decodable = (file for file in files if post_form(node, "trace", {"file": file})[0] == 200)
            seeds = list(itertools.islice(decodable, SEEDS_MAX))
            if not seeds:
                raise SystemExit(f"the directories have no valid {name} file of at most {SEED_BYTES_MAX} bytes")
            outcomes, slowest_s = attack(node, seeds, args.count, rng, args.out)
            counts = " | ".join(f"{outcomes[it]:,}" for it in ("accepted", "rejected", "failed"))
            print(f"| {name} | {len(seeds)} | {counts} | {slowest_s:.1f} |", flush=True)
            failed += outcomes["failed"]
        panics = [line for line in pathlib.Path(node.log).read_text().splitlines() if "panic" in line]
        status, _ = fetch(f"{node.url}/api/commit", b"")
    summary = f"{args.count * len(FORMATS):,} mutants: {failed} failed, {len(panics)} panics"
    print(*panics[:10], f"{summary}; the last commit got {status}", sep="\n")
    return 1 if failed or panics or status != 200 else 0


if __name__ == "__main__":
    raise SystemExit(main())
