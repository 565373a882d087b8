#!/usr/bin/env python3
"""Measures what a large ledger costs: marking and tracing, disk, memory, a backup, an erasure and a restart.

Times are the CPU time of the node and the command together. Each copy in the ledger is of another image, which
is the worst case. Run it with the Python of `make bench-marks`. It needs Linux and at least six photos.
"""

import argparse
import base64
import collections
import itertools
import json
import pathlib
import re
import resource
import subprocess
import tempfile
import time
import urllib.request

import graphics
import nodes
from client import Client
from images import cropped, load, resized, scaled
from report import print_table
from trials import generator

SMALL_COPIES = 1000
RESTORE_BATCH = 1000
# So many photos are marked or traced. The others fill the ledger.
SUBJECTS = 5


def real_record(node, copy):
    """Returns a record with the fields that only a backup has."""
    lines = nodes.fetch(f"{node.url}/admin/backup", headers=node.admin_headers())[1].splitlines()
    return next(record for record in map(json.loads, lines) if record.get("id") == copy.record)


def unrelated_records(record, count, rng, others):
    """Yields a record for each of `count` other images. Their thumbnails show parts of `others`."""
    real = base64.b64decode(record["mark"]["thumbnail"])
    header, cells, aspect = real[:8], len(real) - 8, record["mark"]["width"] / record["mark"]["height"]
    columns = min((n for n in range(1, cells + 1) if cells % n == 0), key=lambda n: abs(n * n - cells * aspect))
    sources = [scaled(load(path)[..., 1], 0.25) for path in others]
    for _ in range(count):
        part = cropped(sources[rng.integers(len(sources))], rng.uniform(0.1, 1), *rng.random(2))
        thumbnail = base64.b64encode(header + resized(part, columns, cells // columns).tobytes()).decode()
        image = {"cover_sha256": rng.bytes(32).hex(), "pdq": rng.bytes(32).hex()}
        text = rng.bytes(32).hex()
        mark = record["mark"] | {"thumbnail": thumbnail, "id": text[:16], "for": f"person {text[16:20]}"}
        yield record | image | {"id": text[32:], "stego_sha256": text, "mark": mark}


def restore(node, records):
    """Adds records as a restore does, and waits until the node's compactions are over."""
    while batch := list(itertools.islice(records, RESTORE_BATCH)):
        lines = "\n".join(map(json.dumps, batch)).encode()
        status, body = nodes.fetch(f"{node.url}/admin/backup/restore", lines, node.admin_headers(), timeout=120)
        if status != 200 or json.loads(body)["added"] != len(batch):
            raise SystemExit(f"cannot add records: {status} {body[:300]}")
    wait_until_idle(node)


def wait_until_idle(node):
    for _ in range(120):
        before_s = nodes.cpu_s(node.process.pid)
        time.sleep(0.5)
        if nodes.cpu_s(node.process.pid) - before_s < 0.025:
            return


def command(node, *args):
    """Runs a command of the node's own binary. Returns its CPU time with the node's."""
    def cpu_s():
        return nodes.cpu_s(node.process.pid) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before_s = cpu_s()
    line = [node.process.args[0], *args, f"--servers=127.0.0.1:{node.http_port}", "--json"]
    env = node.environment()
    result = subprocess.run(line, capture_output=True, text=True, stdin=subprocess.DEVNULL, env=env, check=False)
    # A trace that names nobody exits with 3.
    if result.returncode not in (0, 3):
        raise SystemExit(f"{line} failed: {result.stdout[-300:]} {result.stderr[-300:]}")
    return cpu_s() - before_s


def ratio(large_s, small_s):
    return f"{large_s / small_s:.2f} ({1000 * large_s / SUBJECTS:,.0f} / {1000 * small_s / SUBJECTS:,.0f} ms)"


def process_field(node, file, field):
    text = pathlib.Path(f"/proc/{node.process.pid}/{file}").read_text()
    return int(re.search(rf"^{field}:\s+(\d+)", text, re.M)[1])


def template_record(node):
    return real_record(node, Client.of(node).mark((graphics.ASSETS / "dandelions.jpg").read_bytes(), "anna"))


def ledger(options, binary, directory):
    with nodes.running(binary) as first, nodes.running(binary) as second:
        small, large = first.nodes[0], second.nodes[0]
        for node, count in ((small, SMALL_COPIES), (large, options.copies)):
            rng = generator(1, "records")
            restore(node, unrelated_records(template_record(node), count, rng, options.others))
            # The first search builds the detector's tables.
            command(node, "trace", options.subjects[0])
        traces_s, marks_s = collections.Counter(), collections.Counter()
        for photo, node in itertools.product(options.subjects, (small, large)):
            traces_s[node] += command(node, "trace", "--blind", photo)
            marks_s[node] += command(node, "mark", photo, "--for=bob", f"--out={directory}/{node.http_port}/")
        sizes = f"{options.copies:,} copies against {SMALL_COPIES:,}"
        yield f"first mark of a photo, {sizes}", ratio(marks_s[large], marks_s[small])
        yield "a blind trace that finds nothing, the same", ratio(traces_s[large], traces_s[small])
        yield from operations(options, second, binary)


def operations(options, cluster, binary):
    node = cluster.nodes[0]
    started_s = time.monotonic()
    request = urllib.request.Request(f"{node.url}/admin/backup", headers=node.admin_headers())
    with nodes.DIRECT.open(request, timeout=600) as response:
        response.read(1)
        first_s = time.monotonic() - started_s
        while response.read(1 << 20):
            pass
    yield "a backup: first byte; last byte", f"{first_s:.2f} s; {time.monotonic() - started_s:.1f} s"
    yield "an erasure", f"{command(node, 'records', 'forget', '--for=anna', '--yes'):.1f} s"
    stored = sum(path.stat().st_size for path in pathlib.Path(node.data_dir).glob("store/*.sst"))
    yield "on disk after that, for each copy", f"{stored / options.copies / 1000:.1f} kB"
    index = re.search(rb"^stegcluster_image_index_bytes (\d+)", nodes.fetch(f"{node.url}/metrics")[1], re.M)
    yield "the index in memory, for each copy", index and f"{int(index[1]) / options.copies:.0f} bytes"
    node.stop()
    cluster.start(node, binary)
    cluster.wait_healthy()
    wait_until_idle(node)
    memory_mib = process_field(node, "status", "RssAnon") / 1024
    yield "a restart: CPU time; memory", f"{nodes.cpu_s(node.process.pid):.1f} s; {memory_mib:.0f} MiB"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, required=True, metavar="DIR", help="JPEGs")
    parser.add_argument("--copies", type=int, default=300_000, help="(default: %(default)s)")
    options = parser.parse_args()
    photos = sorted(options.photos.glob("*.jpg"))
    options.subjects, options.others = photos[:SUBJECTS], photos[SUBJECTS:]
    with tempfile.TemporaryDirectory(prefix="stegcluster-growth-") as directory:
        print_table("Growth", ["result"], ledger(options, options.binary, directory))


if __name__ == "__main__":
    main()
