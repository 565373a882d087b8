#!/usr/bin/env python3
"""Compares the time of ledger queries with a thousand records and with a million.

Two single nodes get mark records through POST /admin/backup/restore. The records are variants of a real
one, without its thumbnail and perceptual hash. Each query alternates between the nodes, and must
return the same number of records on both. The script prints the median times, and fails if the large
ledger takes more than three times as long while its files are in the page cache. It also prints the
times after those files are evicted, which depend on the disk.

    benches/system/queries.py --stegcluster target/release/stegcluster
"""

import argparse
import contextlib
import datetime
import hashlib
import http.client
import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from nodes import Cluster, fetch

SMALL = 1000
BATCH = 1000
RATIO_MAX = 3
# Record number N is N seconds newer than this Unix time.
START_S = 1_700_000_000
PHOTO = pathlib.Path(__file__).resolve().parents[2] / "assets/astronaut.png"


def digest(text):
    return hashlib.sha256(str(text).encode()).hexdigest()


def since(number):
    return f"{datetime.datetime.fromtimestamp(START_S + number, datetime.timezone.utc):%FT%TZ}"


def recipient_and_image(number, size):
    """Gives alice and bob a quarter of the records each, and `rare` ten. Bob never gets the poster."""
    if number % (size // 10) == 3:
        return "rare", "rare"
    if number % 4 < 2:
        return [("alice", "poster"), ("bob", "logo")][number % 4]
    return f"person {number % 9973}", f"photo {number // 20}"


def queries(size):
    """Returns the name, query string and expected record count of each query. The random ones mostly
    miss the block cache of the large ledger."""
    poster, recent = f"image={digest('poster')}", f"since={since(size - 40)}"
    return [
        ("newest", "", 100),
        ("a random page", f"after=r{random.randrange(100, size):09}", 100),
        ("since", recent, 41),
        ("since, empty", "since=9000-01-01", 0),
        ("frequent recipient", "for=alice", 100),
        ("frequent recipient, a random page", f"for=alice&after=r{random.randrange(400, size):09}", 100),
        ("rare recipient", "for=rare", 10),
        ("unknown recipient", f"for=nobody{random.random()}", 0),
        ("frequent image", poster, 100),
        ("rare image", f"image={digest('rare')}", 10),
        ("a random copy", f"image={digest(random.randrange(size))}", 1),
        ("recipient and since", f"for=alice&{recent}", 10),
        ("image and since", f"{poster}&{recent}", 10),
        ("recipient and image", f"for=alice&{poster}", 100),
        ("recipient and image that never met", f"for=bob&{poster}", 0),
        ("all three", f"for=alice&{poster}&{recent}", 10),
    ]


def template(node, binary, directory):
    """Marks a copy, and returns its record as a format string."""
    mark = [binary, "mark", PHOTO, "--for=first", f"--out={directory}", f"--servers={node.url}"]
    subprocess.run(mark, check=True, stdout=subprocess.DEVNULL)
    record = json.loads(fetch(f"{node.url}/admin/backup", headers=node.admin_headers())[1].splitlines()[1])
    del record["pdq"], record["mark"]["thumbnail"]
    record.update(id="r%(number)09d", time_ms="TIME", cover_sha256="%(cover)s", stego_sha256="%(copy)s")
    record["mark"].update({"id": "%(copy).16s", "for": "%(name)s", "title": "%(image)s.jpg"})
    return json.dumps(record, separators=(",", ":")).replace('"TIME"', "%(time_s)d000")


def seed(node, record, size):
    def line(number):
        name, image = recipient_and_image(number, size)
        return record % dict(number=number, time_s=START_S + number, name=name, image=image,
                             cover=digest(image), copy=digest(number))

    def post(first):
        body = "\n".join(map(line, range(first, first + BATCH))).encode()
        code, response = fetch(f"{node.url}/admin/backup/restore", body, node.admin_headers(), timeout=120)
        if code != 200 or json.loads(response)["added"] != BATCH:
            raise SystemExit(f"cannot add records: {code} {response[:300]}")

    started = time.monotonic()
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(post, range(0, size, BATCH)))
    print(f"added {size:,} records in {time.monotonic() - started:.0f} s", flush=True)


def query_ms(connection, query, count):
    started = time.perf_counter()
    connection.request("GET", f"/api/v1/records?{query}")
    body = connection.getresponse().read()
    elapsed = time.perf_counter() - started
    records = json.loads(body).get("records")
    if records is None or len(records) != count:
        raise SystemExit(f"{query}: expected {count} records: {body[:300]}")
    return elapsed * 1000


def set_page_cache(node, is_cached):
    """Loads the node's tables into the kernel's page cache, or evicts them."""
    for path in pathlib.Path(node.data_dir).glob("store/*.sst"):
        # A compaction may delete the file meanwhile.
        with contextlib.suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
            while is_cached and file.read(1 << 20):
                pass
            if not is_cached:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--records", type=int, default=1_000_000, help=f"a multiple of {BATCH}")
    parser.add_argument("--rounds", type=int, default=101)
    args = parser.parse_args()
    sizes, connections, times = (SMALL, args.records), [], {}
    with contextlib.ExitStack() as stack:
        for size in sizes:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="stegcluster-queries-"))
            cluster = Cluster(directory, 1)
            stack.callback(cluster.stop)
            cluster.start(cluster.nodes[0], args.stegcluster)
            node = cluster.wait_healthy()
            seed(node, template(node, args.stegcluster, directory), size)
            connections.append(http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=60))
        set_page_cache(node, True)
        for _ in range(args.rounds):
            for pair in zip(*map(queries, sizes), strict=True):
                for side, (name, query, count) in enumerate(pair):
                    columns = times.setdefault((name, count), ([], [], []))
                    columns[side].append(query_ms(connections[side], query, count))
        for _ in range(args.rounds):
            set_page_cache(node, False)
            for name, query, count in queries(args.records):
                times[name, count][2].append(query_ms(connections[1], query, count))
    print(f"| query | results | {SMALL:,} records | {args.records:,} records | ratio | evicted |")
    print("|---|---|---|---|---|---|")
    worst = 0
    for (name, count), samples in times.items():
        small, large, evicted = map(statistics.median, samples)
        worst = max(worst, large / small)
        print(f"| {name} | {count} | {small:.2f} ms | {large:.2f} ms | {large / small:.1f} | {evicted:.2f} ms |")
    print(f"worst ratio {worst:.1f}, target {RATIO_MAX}")
    sys.exit(0 if worst <= RATIO_MAX else 1)


if __name__ == "__main__":
    main()
