#!/usr/bin/env python3
"""Measures whom `trace` names, which leaks it finds, and what that costs. Prints Markdown tables.

    psnr         how much marking changes a photo or a graphic
    edits        ordinary edits (edits.py)
    leaks        everyday leaks of photos and graphics (leaks.py)
    attribution  forgeries, chains, collages, removal and collusion (attacks.py)
    framing      forgeries from a published thumbnail or post, and real leaks that resemble them (framing.py)
    unmarked     names from edited crops of the originals, and of unrelated photos
    cpu          the node's CPU time per copy and per trace (costs.py)
    load         memory and elections while clients trace hard leaks on three nodes

The column `plain` is `stegcluster trace` without a flag, on the machine that has marked all originals. The others
send one request over HTTP. `cpu` and `load` measure only those.

The sections from `edits` to `unmarked` share one ledger, in which each photo has twelve recipients. The photos
that --count leaves over are never marked: they surround the leaks, and serve as unrelated images.

The run fails if the binary names an uninvolved recipient (except in the one unsolved forgery, and in `framing`,
which has a limit of its own), fails a request, exceeds its memory limit or holds an election.
Progress and wrong names go to standard error.
"""

import os

# The workers already use all cores.
os.environ["OMP_NUM_THREADS"] = os.environ["OPENBLAS_NUM_THREADS"] = "1"

import argparse
import contextlib
import dataclasses
import itertools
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

import attacks
import browser
import costs
import edits
import framing
import graphics
import images
import leaks
import trials
from client import RECIPIENTS, Client, MarkError
from nodes import running
from report import Report
from trials import Build, Case, generator, is_baseline, is_informed, log

SECTIONS = ["psnr", "edits", "leaks", "attribution", "framing", "unmarked", "cpu", "load"]
COLUMNS = ["baseline", "blind", "baseline-original", "original", "plain"]
UNMARKED_BATCH = 50


def chosen_edits(options):
    chosen = [edit for group in options.edits for edit in edits.SETS[group].items()]
    return {name: steps for name, steps in chosen if re.search(options.rows, name)}


def leaked_copy(options, build, source):
    copies = build.copies[source]
    return copies[generator(options.seed, source.name).integers(len(copies))]


# Worker processes run the following functions.
def psnr_levels(client, photo, graphic):
    files = {"JPEG": photo.read_bytes(), "PNG": images.png(images.load(photo)), "graphic": graphic.read_bytes()}
    return {kind: cv2.PSNR(images.decode(file), client.mark(file, "press").image()) for kind, file in files.items()}


def try_edits(options, build, photo):
    copy = leaked_copy(options, build, photo)
    image = copy.image()
    cases = (
        Case(name, partial(edits.edited_file, steps, image), [copy], [photo])
        for name, steps in chosen_edits(options).items()
    )
    return trials.run(options, "edits", [build], photo, cases)


def try_leaks(options, build, source, others):
    copy = leaked_copy(options, build, source)
    image = copy.image()
    cases = (
        Case(kind, partial(leak, image, generator(options.seed, source.name, kind), others), [copy], [source])
        for kind, leak in leaks.KINDS.items()
    )
    return trials.run(options, "leaks", [build], source, cases)


def try_attacks(options, build, knowledge, photo, second, third, others):
    cases = attacks.cases(build, knowledge, photo, second, third, generator(options.seed, photo.name), others)
    return trials.run(options, "attribution", [build], photo, cases)


def try_framing(options, build, photo):
    return trials.run(options, "framing", [build], photo, framing.cases(build.copies[photo], photo))


def try_unmarked(options, builds, source, original, numbers):
    """Traces edited crops of an unmarked image. Every tenth is also traced with an original."""
    image, all_steps = images.load(source), list((edits.EVERYDAY | edits.HARDER).values())

    def make(number):
        rng = generator(options.seed, "unmarked", number)
        part = images.cropped(image, rng.uniform(0.15, 1), *rng.random(2))
        return edits.edited_file(all_steps[rng.integers(len(all_steps))], part)

    cases = (Case(f"image {n}", partial(make, n), [], [] if n % 10 else [original]) for n in numbers)
    if all(map(is_informed, options.columns)):
        cases = (case for case in cases if case.originals)
    return trials.run(options, "unmarked", builds, source, cases)


@dataclasses.dataclass
class Benchmark:
    """Has one method for each section."""

    options: argparse.Namespace
    pool: ProcessPoolExecutor
    # Stops the nodes of `shared_builds`.
    stack: contextlib.ExitStack
    report: Report
    photos: list
    # The photos that are never marked, and small versions of them.
    unrelated: list
    others: list
    builds: list = None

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

    def start(self, stack, name):
        """Starts an empty node for each binary. Returns pairs of node and columns."""
        started = []
        for label, binary in (("baseline", self.options.baseline), ("tested", self.options.stegcluster)):
            if columns := [it for it in self.options.columns if is_baseline(it) == (label == "baseline")]:
                cluster = stack.enter_context(running(binary, directory=self.options.directory / f"{name}-{label}"))
                started.append((cluster.nodes[0], columns))
        return started

    def distribute(self, originals, recipients):
        for build in self.builds:
            copies = self.each((build.client.distribute, original, recipients) for original in originals)
            build.copies |= dict(zip(originals, copies, strict=True))
            if "plain" in build.columns:
                build.client.mark_as_sender(self.options.stegcluster, originals)

    def shared_builds(self):
        if not self.builds:
            started = self.start(self.stack, "ledger")
            self.builds = [Build(Client.of(node), columns) for node, columns in started]
            self.distribute(self.photos, RECIPIENTS)
            if self.options.save and not all(map(is_baseline, self.options.columns)):
                log("To trace the saved leaks again: " + " ".join(map(str, started[-1][0].process.args)))
        return self.builds

    def draw_graphics(self):
        """Returns the paths of as many graphics as there are photos, up to ten."""
        directory, kinds = self.options.directory / "originals", graphics.KINDS[-len(self.photos) :]
        return list(self.each((graphics.write, kind, directory, self.options.seed) for kind in kinds))

    def psnr(self):
        pairs = list(zip(self.photos, itertools.cycle(self.draw_graphics())))
        with contextlib.ExitStack() as stack:
            for node, columns in self.start(stack, "psnr"):
                levels = list(self.each((psnr_levels, Client.of(node), *pair) for pair in pairs))
                self.report.psnr |= {(kind, it): [each[kind] for each in levels]
                                     for kind in levels[0] for it in columns}

    def edits(self):
        self.collect([(try_edits, self.options, build, photo)
                      for build in self.shared_builds() for photo in self.photos])

    def leaks(self):
        options, builds = self.options, self.shared_builds()
        drawn = self.draw_graphics()
        self.distribute(drawn, RECIPIENTS[:3])
        self.collect([(try_leaks, options, build, source, self.others)
                      for build in builds for source in self.photos + drawn])

    def attribution(self):
        builds, photos = self.shared_builds(), self.photos
        third = [photos[i - 2] if len(photos) > 2 else self.unrelated[0] for i in range(len(photos))]
        learned = self.each((attacks.learn, build, photos) for build in builds)
        self.collect([
            (try_attacks, self.options, build, knowledge, photo, photos[i - 1], third[i], self.others)
            for build, knowledge in zip(builds, learned, strict=True)
            for i, photo in enumerate(photos)
        ])  # fmt: skip

    def framing(self):
        self.collect([(try_framing, self.options, build, photo)
                      for build in self.shared_builds() for photo in self.photos])

    def unmarked(self):
        """Takes four of five images from the originals, because the ledger has copies of those."""
        builds, count, tasks = self.shared_builds(), self.options.unmarked, []
        batch = max(1, min(UNMARKED_BATCH, count // (5 * len(self.photos))))
        for i, first in enumerate(range(0, count, batch)):
            original = self.photos[(i - i // 5) % len(self.photos)]
            source = self.unrelated[i // 5 % len(self.unrelated)] if i % 5 == 4 else original
            numbers = range(first, min(first + batch, count))
            tasks.append((try_unmarked, self.options, builds, source, original, numbers))
        self.collect(tasks)

    def cpu(self):
        with contextlib.ExitStack() as stack:
            started = self.start(stack, "cpu")
            by_column = {column: node for node, columns in started for column in columns if column != "plain"}
            self.report.cpu = costs.cpu(self.options, by_column, self.photos, self.unrelated, self.others)
        self.report.outcomes += [outcome for cost in self.report.cpu.values() for outcome in cost.outcomes]

    def load(self):
        if columns := [column for column in self.options.columns if column in ("blind", "original")]:
            self.report.load = costs.under_load(self.options, columns, self.photos, self.others)
            self.report.outcomes += self.report.load.outcomes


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
    add("--stegcluster", default="target/release/stegcluster", metavar="BINARY", help="the binary to test" + default)
    add("--baseline", metavar="BINARY", help="an older binary to compare with")
    add("--only", type=subset_of(SECTIONS), default=SECTIONS, metavar="A,B", help="sections")
    add("--columns", type=subset_of(COLUMNS), metavar="A,B", help="of " + ",".join(COLUMNS))
    add("--rows", default="", metavar="REGEX", help="only the edits, leaks and attacks whose name matches")
    add("--count", type=int, default=10, help="photos to mark; as many graphics, up to ten" + default)
    add("--seed", type=int, default=1, help="chooses photos, graphics and layouts; each run has a new key" + default)
    add("--jobs", type=int, default=os.cpu_count(), help="worker processes" + default)
    add("--side", type=int, default=1920, help="scale larger photos down to this long side" + default)
    add("--edits", type=subset_of(edits.SETS), default="everyday,harder", metavar="A,B", help="or unseen" + default)
    add("--unmarked", type=int, default=10_000, metavar="N", help="unmarked images" + default)
    add("--records", type=int, default=200_000, metavar="N", help="cpu: size of the large ledger" + default)
    add("--recipients", type=int, default=1000, metavar="N", help="cpu: recipients of one image" + default)
    add("--seconds", type=float, default=30, help="load: duration" + default)
    add("--save", type=pathlib.Path, metavar="DIR", help="a new directory for failed leaks, originals and ledgers")
    options = parser.parse_args()
    options.columns = options.columns or [it for it in COLUMNS if options.baseline or not is_baseline(it)]
    if any(map(is_baseline, options.columns)) and not options.baseline:
        parser.error("the baseline's columns need --baseline")
    if options.count < 2:
        parser.error("--count must be at least 2")
    if options.save and options.save.exists():
        parser.error(f"{options.save} exists already")
    return options


def check_tools(options):
    binaries = {options.baseline if is_baseline(column) else options.stegcluster for column in options.columns}
    if {"attribution", "cpu", "load"} & set(options.only):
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
    if len(marked) < options.count or (not spare and set(options.only) - {"psnr", "edits"}):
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
        options.directory = (options.save or pathlib.Path(temporary)).resolve()
        options.directory.mkdir(parents=True, exist_ok=True)
        check_tools(options)
        try:
            failures = measure(options, paths)
        except MarkError as error:
            failures = [str(error)]
    if failures:
        sys.exit("FAILED: " + "; ".join(failures))


if __name__ == "__main__":
    main()
