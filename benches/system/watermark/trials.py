"""Traces one leak for each column of the tables, and judges the responses."""

import dataclasses
import os
import pathlib
import re
import sys
import zlib

import numpy as np

from client import Client, MarkError, named

# This image really is made from the framed recipient's copy, so no watermark can clear that
# recipient.
UNSOLVED = "frame: post of same image, own fine detail"


def is_informed(column):
    return column != "blind"


def log(line):
    # One write, so that the lines of workers do not mix.
    os.write(sys.stderr.fileno(), f"{line}\n".encode())


@dataclasses.dataclass
class Build:
    """A node, and its copies by the path of their original."""

    client: Client
    copies: dict = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class Case:
    row: str
    # Returns the leaked file.
    make: object
    # The copies that went into the leak. A chain begins with the first recipient's copy.
    guilty: list
    originals: list
    # The copies of the recipient whom a forger wants to have named.
    framed: tuple = ()


@dataclasses.dataclass
class Outcome:
    section: str
    row: str
    source: pathlib.Path
    column: str
    error: str
    match: str
    # The ids of the records that should be named, and of those that were.
    guilty: list
    named: list
    innocent_scores: list
    framed_scores: list
    # How many guilty copies are only leads, although their fingerprints are strong enough for a
    # name.
    withdrawn: int
    # True if the result says that a named copy is only in a part of the image.
    is_partial: bool

    @property
    def right(self):
        return len(set(self.named) & set(self.guilty))

    @property
    def is_complete(self):
        return self.right == len(self.guilty)

    @property
    def is_wrong(self):
        return not set(self.named) <= set(self.guilty)

    @property
    def is_in_order(self):
        return self.named == self.guilty


def generator(seed, *names):
    """Returns a random generator that is the same in each run."""
    return np.random.default_rng([seed, zlib.crc32(repr(names).encode())])


def judge(section, case, source, column, status, response):
    """Returns the outcome of one trace, and logs each wrong name."""
    guilty, framed = [copy.record for copy in case.guilty], [copy.record for copy in case.framed]
    for record in named(response):
        if record["id"] not in guilty and section != "framing":
            log(f"WRONG NAME ({column}): {section}, {case.row}, {source.name}: "
                f"{record['mark']['for']} ({record['id']})")
    scores = [score for image in response.get("images") or [] for score in image["scores"]]
    is_partial = any("marked_share" in score for score in scores)
    scores = [(score["record"], score["fingerprint"]) for score in scores if score.get("fingerprint") is not None]
    leads = [lead for lead in response.get("leads") or [] if "detail" in lead]
    return Outcome(
        section, case.row, source, column,
        error="" if status == 200 else f"{status} {response.get('error')}",
        match=response.get("match"),
        guilty=guilty,
        named=[record["id"] for record in named(response)],
        innocent_scores=[score for record, score in scores if record not in guilty + framed],
        framed_scores=[score for record, score in scores if record in framed],
        withdrawn=sum(lead["record"]["id"] in guilty for lead in leads),
        is_partial=is_partial,
    )  # fmt: skip


def trace(client, column, file, originals):
    # Only the column `plain` uses the node's references.
    return client.trace(file, originals if column == "original" else (), is_blind=column != "plain")


def run(options, section, build, source, cases):
    """Makes each leak once, and traces it for each column. `source` is the path of the image that leaks."""
    outcomes = []
    for case in cases:
        if section != "unmarked" and not re.search(options.rows, case.row):
            continue
        try:
            file, failure = case.make(), None
        except MarkError as error:
            file, failure = None, (0, {"error": str(error)})
        for column in options.columns:
            if is_informed(column) and not case.originals:
                continue
            status, response = failure or trace(build.client, column, file, case.originals)
            outcomes.append(judge(section, case, source, column, status, response))
    return outcomes
