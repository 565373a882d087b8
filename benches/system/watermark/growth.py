#!/usr/bin/env python3
"""Measures what a large ledger and a large directory of originals cost. Prints one column for each binary.

    ledger     marking and tracing with --copies copies against 1,000; disk, memory, a backup and an erasure
    originals  tracing with a directory of originals against one original
    recall     the everyday leaks that a directory traces, of those that the right original alone traces

Times are the CPU time of the node and the command together. Each copy in the ledger is of another image, which
is the worst case. Run it with the Python of `make bench-marks`. It needs at least 20 photos.
"""

import argparse
import collections
import hashlib
import itertools
import json
import pathlib
import re
import resource
import subprocess
import tempfile
import time
import urllib.request

import costs
import graphics
import leaks
import nodes
from client import Client, named
from images import cropped, fitted, jpeg, load, scaled
from report import print_table, share
from run import subset_of
from trials import generator, log

SMALL_COPIES = 1000
SMALL_DIRECTORY = 16
# So many photos are marked or traced. The others fill the ledger and the directory.
SUBJECTS = 5


def write(path, content):
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(content)
    return path


def command(node, *args):
    """Runs a command of the node's own binary. Returns its CPU time with the node's, and its output."""
    def cpu_s():
        return nodes.cpu_s(node.process.pid) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before_s = cpu_s()
    line = [node.process.args[0], *args, f"--servers=127.0.0.1:{node.http_port}", "--json"]
    result = subprocess.run(line, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
    # A trace that names nobody exits with 3.
    if result.returncode not in (0, 3):
        raise SystemExit(f"{line} failed: {result.stdout[-300:]} {result.stderr[-300:]}")
    return cpu_s() - before_s, result.stdout


def trace(node, files, *originals):
    """Returns the CPU time, and the files in which somebody is named."""
    seconds, output = command(node, "trace", *files, *(f"--original={path}" for path in originals))
    return seconds, {line["file"] for line in map(json.loads, output.splitlines()) if named(line)}


def ratio(large_s, small_s):
    return f"{large_s / small_s:.2f} ({1000 * large_s / SUBJECTS:,.0f} / {1000 * small_s / SUBJECTS:,.0f} ms)"


def process_field(node, file, field):
    text = pathlib.Path(f"/proc/{node.process.pid}/{file}").read_text()
    return int(re.search(rf"^{field}:\s+(\d+)", text, re.M)[1])


def template_record(node):
    return costs.real_record(node, Client.of(node).mark((graphics.ASSETS / "dandelions.jpg").read_bytes(), "anna"))


def ledger(options, binary, directory):
    with nodes.running(binary) as first, nodes.running(binary) as second:
        small, large = first.nodes[0], second.nodes[0]
        for node, count in ((small, SMALL_COPIES), (large, options.copies)):
            rng = generator(1, "records")
            costs.restore(node, costs.unrelated_records(template_record(node), count, rng, options.others, 1))
            # The first search builds the detector's tables.
            trace(node, options.subjects[:1])
        traces_s, marks_s = collections.Counter(), collections.Counter()
        for photo, node in itertools.product(options.subjects, (small, large)):
            traces_s[node] += trace(node, [photo])[0]
            marks_s[node] += command(node, "mark", photo, "--for=bob", f"--out={directory}/{node.http_port}/")[0]
        sizes = f"{options.copies:,} copies against {SMALL_COPIES:,}"
        yield f"first mark of a photo, {sizes}", ratio(marks_s[large], marks_s[small])
        yield "a trace that finds nothing, the same", ratio(traces_s[large], traces_s[small])
        yield from operations(options, second, binary)


def operations(options, cluster, binary):
    node = cluster.nodes[0]
    started_s = time.monotonic()
    request = urllib.request.Request(f"{node.url}/admin/backup", headers=node.admin_headers())
    with urllib.request.urlopen(request, timeout=600) as response:
        response.read(1)
        first_s = time.monotonic() - started_s
        while response.read(1 << 20):
            pass
    yield "a backup: first byte; last byte", f"{first_s:.2f} s; {time.monotonic() - started_s:.1f} s"
    yield "an erasure", f"{command(node, 'records', 'forget', '--for=anna', '--yes')[0]:.1f} s"
    stored = sum(path.stat().st_size for path in pathlib.Path(node.data_dir).glob("store/*.sst"))
    yield "on disk after that, for each copy", f"{stored / options.copies / 1000:.1f} kB"
    index = re.search(rb"^stegcluster_image_index_bytes (\d+)", nodes.fetch(f"{node.url}/metrics")[1], re.M)
    yield "the index in memory, for each copy", index and f"{int(index[1]) / options.copies:.0f} bytes"
    node.stop()
    cluster.start(node, binary)
    cluster.wait_healthy()
    costs.wait_until_idle(node)
    memory_mib = process_field(node, "status", "RssAnon") / 1024
    yield "a restart: CPU time; memory", f"{nodes.cpu_s(node.process.pid):.1f} s; {memory_mib:.0f} MiB"


def fill_directory(options, node, directory, count):
    """Adds crops of the other photos to the directory, and a record of each to the ledger."""
    rng, sources, digests = generator(1, directory.name), [load(path) for path in options.others], []
    for number, source in zip(range(count), itertools.cycle(sources)):
        file = jpeg(fitted(cropped(source, rng.uniform(0.5, 1), *rng.random(2)), 1920))
        write(directory / f"crop-{number}.jpg", file)
        digests.append(hashlib.sha256(file).hexdigest())
    records = costs.unrelated_records(template_record(node), count, rng, options.others, 1)
    costs.restore(node, (record | {"cover_sha256": digest} for record, digest in zip(records, digests, strict=True)))


def originals(options, binary, directory):
    with nodes.running(binary) as cluster:
        node, few, many = cluster.nodes[0], directory / "few", directory / "many"
        fill_directory(options, node, many, options.originals)
        (one_s, _), (two_s, traced) = (trace(node, options.subjects[:count], many) for count in (1, 2))
        if traced:
            raise SystemExit(f"unmarked photos were traced: {traced}")
        each = f"{options.originals} originals, for each original"
        yield f"the first file without a match, {each}", f"{1000 * one_s / options.originals:.0f} ms"
        yield "each further file without a match, the same", f"{1000 * (two_s - one_s) / options.originals:.0f} ms"

        fill_directory(options, node, few, SMALL_DIRECTORY - SUBJECTS)
        files = [write(few / photo.name, photo.read_bytes()) for photo in options.subjects]
        copies = [Client.of(node).mark(file.read_bytes(), "bob") for file in files]
        seconds = collections.Counter()
        for file, copy in zip(files, copies, strict=True):
            leak = write(directory / "leak.jpg", jpeg(scaled(copy.image(), 5 / 8), 70))
            # The directory comes first, so that only the single original can gain from a cache.
            for kind, original in (("directory", few), ("file", file)):
                cost_s, traced = trace(node, [leak], original)
                if not traced:
                    raise SystemExit(f"the leak of {file} was not traced with {original}")
                seconds[kind] += cost_s
        yield f"a clear leak, {SMALL_DIRECTORY} originals against one", ratio(seconds["directory"], seconds["file"])


def recall(options, binary, directory):
    with nodes.running(binary) as cluster:
        node, everything = cluster.nodes[0], directory / "originals"
        files = [write(everything / photo.name, photo.read_bytes()) for photo in options.subjects[:3]]
        files += [graphics.write(kind, everything, 1) for kind in graphics.KINDS[:2]]
        fill_directory(options, node, everything, SMALL_DIRECTORY)
        surroundings = [graphics.ASSETS / "astronaut.png"]
        alone = set()
        for file in files:
            copy = Client.of(node).mark(file.read_bytes(), "bob").image()
            made = [write(directory / file.stem / kind, leak(copy, generator(1, file.name, kind), surroundings))
                    for kind, leak in leaks.KINDS.items()]
            alone |= trace(node, made, file)[1]
        together = trace(node, sorted(alone), everything)[1]
        for missed in sorted(alone - together):
            log(f"the directory misses {missed}")
        yield "leaks that a directory traces, of those that their original traces", share(len(together), len(alone))


SECTIONS = {section.__name__: section for section in (ledger, originals, recall)}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, required=True, metavar="DIR", help="JPEGs")
    parser.add_argument("--only", type=subset_of(SECTIONS), default=list(SECTIONS), metavar="A,B", help="sections")
    parser.add_argument("--copies", type=int, default=300_000, help="(default: %(default)s)")
    parser.add_argument("--originals", type=int, default=200, help="(default: %(default)s)")
    options = parser.parse_args()
    photos = sorted(options.photos.glob("*.jpg"))
    options.subjects, options.others = photos[:SUBJECTS], photos[SUBJECTS:]
    rows = collections.defaultdict(list)
    for section, binary in itertools.product(options.only, options.binaries):
        with tempfile.TemporaryDirectory(prefix="stegcluster-growth-") as directory:
            for row, cell in SECTIONS[section](options, binary, pathlib.Path(directory)):
                log(f"{binary}: {row}: {cell}")
                rows[row].append(cell)
    print_table("Growth", options.binaries, [[row, *cells] for row, cells in rows.items()])


if __name__ == "__main__":
    main()
