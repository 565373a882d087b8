#!/usr/bin/env python3
"""Times each feature beside its baseline, and prints a Markdown table with the worst ratio first.

`make bench-commands` runs this with its Python. docs/benchmarks.md describes the method. It needs Linux, curl, Node 26,
steghide, and the programs of libjpeg-turbo, libheif, libwebp and libjxl.
"""

import argparse
import collections
import contextlib
import dataclasses
import itertools
import pathlib
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Iterable

import features
from backups import REFERENCE_COUNTS, Archive
from cases import Case, Row
from inputs import Photo, has_megapixels
from ledger import Ledger
from timing import CheckError, Timing

# The programs, by their Debian package.
TOOLS = {
    "curl": ["curl"],
    "libheif-examples": ["heif-convert", "heif-enc"],
    "libjpeg-turbo-progs": ["cjpeg", "djpeg"],
    "libjxl-tools": ["cjxl", "djxl"],
    "nodejs": ["node"],
    "steghide": ["steghide"],
    "webp": ["cwebp", "dwebp"],
}


@dataclasses.dataclass
class Runs:
    own: list[Timing] = dataclasses.field(default_factory=list)
    baseline: list[Timing] = dataclasses.field(default_factory=list)


def median(timings: list[Timing]) -> Timing:
    return Timing(statistics.median(it.elapsed_s for it in timings), statistics.median(it.cpu_s for it in timings))


def measure(cases: Iterable[Case], only: re.Pattern[str], results: dict[Row, Runs]) -> None:
    """Adds one run to each chosen row. The interfaces of a feature share one run of its baseline."""
    baselines: dict[tuple[str, str], Timing] = {}
    for case in cases:
        row = case.row
        if not only.search(str(row)):
            continue
        try:
            sample = case.measure()
            if (row.feature, row.size) not in baselines:
                baselines[row.feature, row.size] = row.baseline.measure(sample.baseline_input)
        except CheckError as error:
            raise SystemExit(f"{row}: {error}") from None
        results[row].own.append(sample.timing)
        results[row].baseline.append(baselines[row.feature, row.size])


def print_table(results: dict[Row, Runs]) -> None:
    print("| feature | through | input | elapsed, s | CPU, s | baseline | its elapsed (CPU), s | ratio | CPU ratio |")
    print("|---|---|---|---|---|---|---|---|---|")
    lines = []
    for row, runs in results.items():
        own = median(runs.own)
        baseline = median(runs.baseline)
        pairs = list(zip(runs.own, runs.baseline, strict=True))
        ratio = statistics.median(ours.elapsed_s / theirs.elapsed_s for ours, theirs in pairs)
        cpu_ratio = statistics.median(ours.cpu_s / theirs.cpu_s for ours, theirs in pairs)
        cells = [row.feature, row.interface, row.size, f"{own.elapsed_s:.3f}", f"{own.cpu_s:.3f}", row.baseline.name]
        cells += [f"{baseline.elapsed_s:.3f} ({baseline.cpu_s:.3f})", f"{ratio:.1f}", f"{cpu_ratio:.1f}"]
        lines.append((ratio, f"| {' | '.join(cells)} |"))
    for _, line in sorted(lines, reverse=True):
        print(line)


def check_tools() -> None:
    missing = [package for package, programs in TOOLS.items() if not all(map(shutil.which, programs))]
    if missing:
        raise SystemExit(f"some programs are missing; on Debian, run: sudo apt-get install {' '.join(missing)}")


def large_photos(directory: pathlib.Path) -> list[pathlib.Path]:
    jpegs = sorted(path for path in directory.glob("*") if path.suffix.lower() in (".jpg", ".jpeg"))
    photos = [path for path in jpegs if has_megapixels(path, features.LARGE_MEGAPIXELS)]
    if len(photos) < 2:
        raise SystemExit(
            f"{directory} has {len(photos)} JPEGs of at least {features.LARGE_MEGAPIXELS} megapixels, but the "
            "benchmark needs two. It enlarges no photo, because an enlarged one lacks the details of a real one."
        )
    return photos


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"this is no regular expression: {error}") from None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, required=True, metavar="DIR", help="JPEGs of different scenes")
    parser.add_argument("--runs", type=int, default=3, metavar="N", help="each takes the next photo (default: 3)")
    parser.add_argument(
        "--only", type=pattern, default="", metavar="PATTERN",
        help="a regular expression for the first three cells, as in 'first copy of a JPEG, command, 12 MP'",
    )
    options = parser.parse_args()
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    if not shutil.which(options.binary):
        parser.error(f"{options.binary} is not a program")
    check_tools()
    photos = large_photos(options.photos)

    results: dict[Row, Runs] = collections.defaultdict(Runs)
    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="stegcluster-commands-")))
        ledger = stack.enter_context(contextlib.closing(Ledger(options.binary, directory)))
        first = Photo(photos[0], features.LARGE_MEGAPIXELS, directory)
        archives = [Archive(options.binary, first, count) for count in REFERENCE_COUNTS]
        pairs = itertools.pairwise(itertools.cycle(photos))
        for run, (photo, unrelated) in enumerate(itertools.islice(pairs, options.runs), start=1):
            started_s = time.monotonic()
            with contextlib.closing(features.cases(options.binary, photo, unrelated, directory)) as cases:
                measure(cases, options.only, results)
            for owner in (ledger, *archives):
                measure(owner.cases(), options.only, results)
            if not results:
                raise SystemExit(f"no row matches `{options.only.pattern}`")
            print(f"run {run} of {options.runs}, {photo.name}: {time.monotonic() - started_s:.0f} s", file=sys.stderr)
    print_table(results)


if __name__ == "__main__":
    main()
