#!/usr/bin/env python3
"""Measures what a large archive costs a trace, and what a reference costs the first copy of a photo.

It marks enlarged parts of the photos, of 12 megapixels each, so every image has many look-alikes. That takes about half
a second for each. A later run with the same --directory uses them again, and so does `run.py --archive`.
Times are the CPU time of the node and the command together. Run it with the Python of `make bench-marks`.
"""

import argparse
import contextlib
import pathlib
import shutil
import statistics
import tempfile
import zlib
from collections.abc import Iterator

import cv2
import numpy as np

import graphics
import nodes
from client import Client, named
from growth import command, process_field
from images import cropped, filled, fitted, jpeg, load, scaled
from report import print_table
from trials import generator

PIXELS = 12e6
REPEATS = 3
# From src/server/references/index.rs and src/watermark/archive/index.rs.
ID_BYTES, CHECKSUM_BYTES, ENTRY_BYTES, INDEX_VERSION = 32, 4, 11_202, 1

Rows = Iterator[tuple[str, str]]


@contextlib.contextmanager
def node_with(binary: str, archive: pathlib.Path | None) -> Iterator[nodes.Node]:
    """Yields a single node. It begins with a copy of the data in the directory `archive`, if there is one."""
    with nodes.unstarted(1) as cluster:
        node = cluster.nodes[0]
        if archive:
            shutil.copytree(archive / node.name, node.data_dir)
        cluster.start(node, binary)
        cluster.wait_healthy()
        yield node


def enlarged(image: np.ndarray) -> np.ndarray:
    return scaled(image, (PIXELS / image.shape[0] / image.shape[1]) ** 0.5)


def as_from_a_camera(image: np.ndarray) -> bytes:
    """Returns a JPEG of 12 megapixels with sensor noise, which makes it as large as a real one."""
    image = enlarged(image)
    return jpeg(image + 3 * generator(1, "noise").standard_normal((*image.shape[:2], 1), np.float32), 90)


def build(binary: str, photos: list[np.ndarray], count: int, directory: pathlib.Path) -> None:
    with nodes.running(binary, directory=directory) as cluster:
        originals = directory / "originals"
        originals.mkdir()
        for number in range(count):
            rng = generator(1, "archive", number)
            part = cropped(photos[number % len(photos)], rng.uniform(0.15, 0.7), *rng.random(2))
            (originals / f"{number:05}.jpg").write_bytes(jpeg(enlarged(part), 85))
        command(cluster.nodes[0], "mark", originals, "--for=archive", f"--out={directory}/copies/")
        cluster.terminate()


def oval_on(background: np.ndarray, copy: np.ndarray) -> bytes:
    """Returns a poster with `copy` as an oval of 420 pixels. Only a trace with the original can read that."""
    poster, inset = filled(background, 1800, 1200), fitted(copy, 420)
    height, width = inset.shape[:2]
    centre = (width // 2, height // 2)
    mask = cv2.ellipse(np.zeros((height, width), np.uint8), centre, centre, 0, 0, 360, 255, -1) > 0
    poster[200 : 200 + height, 300 : 300 + width][mask] = inset[mask]
    return jpeg(poster, 85)


def multiply_index(node: nodes.Node, factor: int) -> None:
    """Repeats each entry of the index under new ids, whose references are empty files."""
    directory, rng = pathlib.Path(node.data_dir, "references"), generator(1, "ids")
    slots, slot_bytes = (directory / "index").read_bytes(), ID_BYTES + CHECKSUM_BYTES + ENTRY_BYTES
    with (directory / "index").open("ab") as index:
        for end in list(range(slot_bytes, len(slots) + 1, slot_bytes)) * (factor - 1):
            new_id, entry = rng.bytes(ID_BYTES), slots[end - ENTRY_BYTES : end]
            index.write(new_id + zlib.crc32(new_id + entry, INDEX_VERSION).to_bytes(CHECKSUM_BYTES, "little") + entry)
            (directory / new_id.hex()).touch()


def median_s(node: nodes.Node, *args: str | pathlib.Path) -> str:
    return f"{statistics.median(command(node, *args) for _ in range(REPEATS)):.2f} s"


def traces(binary: str, photos: list[np.ndarray], directory: pathlib.Path) -> Rows:
    foreign, leak = directory / "foreign.jpg", directory / "leak.jpg"
    foreign.write_bytes(as_from_a_camera(load(graphics.ASSETS / "dandelions.jpg")))
    leak.write_bytes(oval_on(photos[len(photos) // 3], load(min(directory.glob("copies/**/*.jpg")))))
    with node_with(binary, directory) as node:
        yield "a foreign image, as the node's first trace", f"{command(node, 'trace', foreign):.2f} s"
        yield "a foreign image", median_s(node, "trace", foreign)
        yield "the same with --blind", median_s(node, "trace", "--blind", foreign)
        is_named = bool(named(Client.of(node).trace(leak.read_bytes())[1]))
        yield "a small leak of the oldest original", median_s(node, "trace", leak) + ("" if is_named else ", NO NAME")
        multiply_index(node, 10)
        yield "a foreign image, with ten times as many entries", median_s(node, "trace", foreign)
        yield "the node's peak memory", f"{process_field(node, 'status', 'VmHWM') / 1024:.0f} MiB"


def first_copies(binary: str, photos: list[np.ndarray]) -> Rows:
    with (
        nodes.single_node(binary) as keeping,
        nodes.single_node(binary, ["--set=references=false"]) as plain,
        tempfile.TemporaryDirectory() as scratch,
    ):
        times_s: dict[nodes.Node, list[float]] = {keeping: [], plain: []}
        for number, photo in enumerate(photos):
            file = pathlib.Path(scratch, f"{number}.jpg")
            file.write_bytes(as_from_a_camera(photo))
            for node, times in times_s.items():
                times.append(command(node, "mark", file, "--for=anna", f"--out={scratch}/{node.http_port}/"))
        # An empty ledger needs no search for earlier watermarks.
        with_s, without_s = (statistics.mean(times[1:]) for times in times_s.values())
        yield "the first copy of a photo: with its reference; without", f"{with_s:.2f} s; {without_s:.2f} s"
        stored = sum(file.stat().st_size for file in pathlib.Path(keeping.data_dir).glob("references/*"))
        yield "a reference on disk, with its entry", f"{stored / len(photos) / 1000:.0f} kB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, required=True, metavar="DIR", help="JPEGs")
    parser.add_argument("--directory", type=pathlib.Path, required=True, metavar="DIR", help="holds the archive")
    parser.add_argument("--count", type=int, default=2000, help="(default: %(default)s)")
    options = parser.parse_args()
    photos, directory = [load(path) for path in sorted(options.photos.glob("*.jpg"))], options.directory.resolve()
    if not directory.exists():
        build(options.binary, photos, options.count, directory)
    rows = [*traces(options.binary, photos, directory), *first_copies(options.binary, photos)]
    print_table("A large archive", ["result"], rows)


if __name__ == "__main__":
    main()
