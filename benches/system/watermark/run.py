#!/usr/bin/env python3
"""Measures whom `trace` names, and which leaks it finds. Prints Markdown tables.

    visibility   the SSIMULACRA 2 score of the copies of photos, of drawn graphics, and of the images in --samples
    edits        ordinary edits (edits.py)
    leaks        everyday leaks of photos and graphics (leaks.py)
    autoencoder  leaks through an AI editor (autoencoder.py); runs only if PyTorch and diffusers are installed
    attribution  forgeries, chains, collages, removal and collusion (attacks.py)
    framing      forgeries from a published thumbnail or post, and real leaks that resemble them (framing.py)
    unmarked     names from edited crops of the originals, and of unrelated photos

Each trace is one request over HTTP. The column `plain` sends only the leak, so the node uses its references. The
column `blind` uses none, and `original` sends the original in their place.

The sections from `edits` to `unmarked` share one ledger, in which each photo has twelve recipients. The photos
that --count leaves over are never marked: they surround the leaks, and serve as unrelated images.

The run fails if the binary names an uninvolved recipient (except in the one unsolved forgery, and in `framing`,
which has a limit of its own), or fails a request.
Progress and wrong names go to standard error.
"""

import os

# The workers already use all cores.
os.environ["OMP_NUM_THREADS"] = os.environ["OPENBLAS_NUM_THREADS"] = "1"

import argparse
import contextlib
import dataclasses
import io
import multiprocessing
import pathlib
import re
import shutil
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import cv2
from ssimulacra2 import compute_ssimulacra2

import archive
import attacks
import autoencoder
import browser
import edits
import framing
import graphics
import images
import leaks
import trials
from client import RECIPIENTS, Client, MarkError
from nodes import single_node
from report import Report
from trials import Build, Case, generator, is_informed, log

SECTIONS = ["visibility", "edits", "leaks", "autoencoder", "attribution", "framing", "unmarked"]
COLUMNS = ["blind", "original", "plain"]
UNMARKED_BATCH = 50


def chosen_edits(options):
    return {name: steps for name, steps in edits.ALL.items() if re.search(options.rows, name)}


def leaked_copy(options, build, source):
    copies = build.copies[source]
    return copies[generator(options.seed, source.name).integers(len(copies))]


# Worker processes run the following functions.
def visibility_of(client, original):
    copy = client.mark(original.read_bytes(), "press")
    # The library ignores alpha, so it gets both images as a web page shows them.
    score = compute_ssimulacra2(*(io.BytesIO(images.bmp(images.load(path))) for path in (original, copy.path)))
    log(f"  {score:.1f} {original.name}")
    return score


def try_edits(options, build, photo):
    copy = leaked_copy(options, build, photo)
    image = copy.image()
    cases = (
        Case(name, partial(edits.edited_file, steps, image), [copy], [photo])
        for name, steps in chosen_edits(options).items()
    )
    return trials.run(options, "edits", build, photo, cases)


def try_leaks(options, build, source, others):
    copy = leaked_copy(options, build, source)
    image = copy.image()
    cases = (
        Case(kind, partial(leak, image, generator(options.seed, source.name, kind), others), [copy], [source])
        for kind, leak in leaks.KINDS.items()
    )
    return trials.run(options, "leaks", build, source, cases)


def try_autoencoder(options, build, photo):
    copy = leaked_copy(options, build, photo)
    cases = (
        Case(f"{side} pixels", partial(autoencoder.leak, copy.image(), side), [copy], [photo])
        for side in autoencoder.SIDES
    )
    return trials.run(options, "autoencoder", build, photo, cases)


def try_attacks(options, build, knowledge, photo, second, third, others):
    cases = attacks.cases(build, knowledge, photo, second, third, generator(options.seed, photo.name), others)
    return trials.run(options, "attribution", build, photo, cases)


def try_framing(options, build, photo):
    return trials.run(options, "framing", build, photo, framing.cases(build.copies[photo], photo))


def try_unmarked(options, build, source, original, numbers):
    """Traces edited crops of an unmarked image. Every tenth is also traced with an original."""
    image, all_steps = images.load(source), list(edits.ALL.values())

    def make(number):
        rng = generator(options.seed, "unmarked", number)
        part = images.cropped(image, rng.uniform(0.15, 1), *rng.random(2))
        return edits.edited_file(all_steps[rng.integers(len(all_steps))], part)

    cases = (Case(f"image {n}", partial(make, n), [], [] if n % 10 else [original]) for n in numbers)
    if all(map(is_informed, options.columns)):
        cases = (case for case in cases if case.originals)
    return trials.run(options, "unmarked", build, source, cases)


@dataclasses.dataclass
class Benchmark:
    """Has one method for each section."""

    options: argparse.Namespace
    pool: ProcessPoolExecutor
    # Stops the node of `shared_build`.
    stack: contextlib.ExitStack
    report: Report
    photos: list
    # The photos that are never marked, and small versions of them.
    unrelated: list
    others: list
    build: Build = None

    def each(self, tasks):
        """Runs (function, arguments...) in the workers, and yields the results in order."""
        for future in [self.pool.submit(*task) for task in tasks]:
            yield future.result()

    def collect(self, tasks):
        reported_s = time.monotonic()
        for done, outcomes in enumerate(self.each(tasks), 1):
            self.report.outcomes += outcomes
            if time.monotonic() - reported_s > 30:
                reported_s = time.monotonic()
                log(f"  {100 * done // len(tasks)} %")

    def distribute(self, originals, recipients):
        client = self.build.client
        copies = self.each((client.distribute, original, recipients) for original in originals)
        self.build.copies |= dict(zip(originals, copies, strict=True))

    def shared_build(self):
        if not self.build:
            node = self.stack.enter_context(archive.node_with(self.options.stegcluster, self.options.archive))
            self.build = Build(Client.of(node))
            self.distribute(self.photos, RECIPIENTS)
        return self.build

    def draw_graphics(self):
        """Returns the paths of as many graphics as there are photos, up to ten."""
        directory, kinds = self.options.directory / "originals", graphics.KINDS[-len(self.photos) :]
        return list(self.each((graphics.write, kind, directory, self.options.seed) for kind in kinds))

    def visibility(self):
        kinds = {"photos": self.photos, "drawn graphics": self.draw_graphics()}
        if self.options.samples:
            kinds |= {kind.name: sorted(kind.iterdir()) for kind in sorted(self.options.samples.iterdir())}
        with single_node(self.options.stegcluster) as node:
            for kind, originals in kinds.items():
                tasks = ((visibility_of, Client.of(node), original) for original in originals)
                self.report.visibility[kind] = list(self.each(tasks))

    def edits(self):
        build = self.shared_build()
        self.collect([(try_edits, self.options, build, photo) for photo in self.photos])

    def leaks(self):
        build = self.shared_build()
        drawn = self.draw_graphics()
        self.distribute(drawn, RECIPIENTS[:3])
        self.collect([(try_leaks, self.options, build, source, self.others) for source in self.photos + drawn])

    def autoencoder(self):
        if missing := autoencoder.missing_packages():
            log(f"  skipped; install its packages with: {sys.executable} -m pip install {' '.join(missing)}")
            return
        build = self.shared_build()
        self.collect([(try_autoencoder, self.options, build, photo) for photo in self.photos])

    def attribution(self):
        build, photos = self.shared_build(), self.photos
        third = [photos[i - 2] if len(photos) > 2 else self.unrelated[0] for i in range(len(photos))]
        knowledge = self.pool.submit(attacks.learn, build, photos).result()
        self.collect([
            (try_attacks, self.options, build, knowledge, photo, photos[i - 1], third[i], self.others)
            for i, photo in enumerate(photos)
        ])  # fmt: skip

    def framing(self):
        build = self.shared_build()
        self.collect([(try_framing, self.options, build, photo) for photo in self.photos])

    def unmarked(self):
        """Takes four of five images from the originals, because the ledger has copies of those."""
        build, count, tasks = self.shared_build(), self.options.unmarked, []
        batch = max(1, min(UNMARKED_BATCH, count // (5 * len(self.photos))))
        for i, first in enumerate(range(0, count, batch)):
            original = self.photos[(i - i // 5) % len(self.photos)]
            source = self.unrelated[i // 5 % len(self.unrelated)] if i % 5 == 4 else original
            numbers = range(first, min(first + batch, count))
            tasks.append((try_unmarked, self.options, build, source, original, numbers))
        self.collect(tasks)


def as_jpeg(path, directory, side):
    """Copies a photo into the directory. A JPEG stays as it is, unless its long side is longer than `side`."""
    directory.mkdir(exist_ok=True)
    file, image = path.read_bytes(), cv2.imread(str(path))
    if images.extension_of(file) != ".jpg" or max(image.shape) > side:
        file = images.jpeg(edits.fit(side)(image), 92)
    target = directory / f"{path.stem}.jpg"
    target.write_bytes(file)
    return target


def subset_of(choices):
    def parse(text):
        if unknown := set(text.split(",")) - set(choices):
            raise argparse.ArgumentTypeError(f"{', '.join(unknown)} is not one of {','.join(choices)}")
        return [choice for choice in choices if choice in text.split(",")]

    return parse


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, default = parser.add_argument, " (default: %(default)s)"
    add("--photos", type=pathlib.Path, required=True, metavar="DIR")
    add("--samples", type=pathlib.Path, metavar="DIR", help="has a directory of real images for each further kind")
    add("--stegcluster", default="target/release/stegcluster", metavar="BINARY", help="the binary to test" + default)
    add("--only", type=subset_of(SECTIONS), default=SECTIONS, metavar="A,B", help="sections")
    add("--columns", type=subset_of(COLUMNS), default=COLUMNS, metavar="A,B", help="of " + ",".join(COLUMNS))
    add("--rows", default="", metavar="REGEX", help="only the edits, leaks and attacks whose name matches")
    add("--count", type=int, default=10, help="photos to mark; as many graphics, up to ten" + default)
    add("--seed", type=int, default=1, help="chooses photos, graphics and layouts; each run has a new key" + default)
    add("--jobs", type=int, default=os.cpu_count(), help="worker processes" + default)
    add("--side", type=int, default=1920, help="scale larger photos down to this long side" + default)
    add("--archive", type=pathlib.Path, metavar="DIR", help="begin with the ledger that archive.py has left there")
    add("--unmarked", type=int, default=500, metavar="N", help="unmarked images" + default)
    options = parser.parse_args()
    if options.count < 2:
        parser.error("--count must be at least 2")
    return options


def check_tools(options):
    binaries = {options.stegcluster}
    if "attribution" in options.only:
        binaries.add(browser.BINARY)
    missing = {f"the program {binary}" for binary in binaries if not shutil.which(binary)}
    if "leaks" in options.only:
        missing |= set(leaks.missing_tools())
    if missing:
        sys.exit(f"Cannot find {', '.join(sorted(missing))}. Install what is missing, or choose sections with --only.")


def measure(options, paths):
    """Runs the sections. Prints the results so far even if a section fails or is interrupted."""
    paths = [paths[i] for i in generator(options.seed, "photos").permutation(len(paths))]
    marked, spare = sorted(paths[: options.count]), paths[options.count :][:20]
    if len(marked) < options.count or (not spare and set(options.only) - {"visibility", "edits", "autoencoder"}):
        sys.exit(f"{options.photos} has {len(paths)} photos. Add some or lower --count: some must stay unmarked.")
    photos = [as_jpeg(path, options.directory / "originals", options.side) for path in marked]
    unrelated = [as_jpeg(path, options.directory / "unrelated", options.side) for path in spare]
    others = [as_jpeg(path, options.directory / "others", 900) for path in spare]
    report = Report(options.columns, photos, edits=list(chosen_edits(options)))
    with contextlib.ExitStack() as stack:
        stack.callback(report.print)
        pool = ProcessPoolExecutor(options.jobs, multiprocessing.get_context("fork"))
        stack.callback(pool.shutdown, cancel_futures=True)
        # Fork the workers now, so that they inherit no browser and no connection.
        pool.submit(int).result()
        benchmark = Benchmark(options, pool, stack, report, photos, unrelated, others)
        for section in options.only:
            started_s = time.monotonic()
            log(f"{section}: started")
            getattr(benchmark, section)()
            log(f"{section}: took {time.monotonic() - started_s:.0f} s")
    return report.failures()


def main():
    options = parse_options()
    paths = sorted(path for path in options.photos.iterdir() if path.suffix.lower() in (".jpg", ".jpeg", ".png"))
    with tempfile.TemporaryDirectory(prefix="stegcluster-marks-") as temporary:
        options.directory = pathlib.Path(temporary).resolve()
        check_tools(options)
        try:
            failures = measure(options, paths)
        except MarkError as error:
            failures = [str(error)]
    if failures:
        sys.exit("FAILED: " + "; ".join(failures))


if __name__ == "__main__":
    main()
