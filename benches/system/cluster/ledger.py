#!/usr/bin/env python3
"""Measures what a ledger of a million records costs: disk, memory, and time to open.

One node commits records over HTTP (`POST /api/commit`) until it reaches each size in a list. At
each size, the script stops the node with SIGKILL and with SIGTERM, removes its files from the page
cache, and starts it again. It measures the time until /readyz returns 200 and until a linearizable
read returns the first record. It also prints the size of the data directory, the memory after the
start, and the time to read the whole ledger (`/admin/backup`, as backups and snapshots do).

    benches/system/cluster/ledger.py --stegcluster target/release/stegcluster --sizes 250000,500000,1000000
"""

import argparse
import os
import re
import sys
import time
import urllib.request

from nodes import fetch, fill, running


def evict_page_cache(directory):
    """Removes all files below a directory from the page cache."""
    os.sync()
    for path, _, files in os.walk(directory):
        for name in files:
            descriptor = os.open(os.path.join(path, name), os.O_RDONLY)
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
            os.close(descriptor)


def size(directory):
    return sum(os.path.getsize(os.path.join(p, f)) for p, _, files in os.walk(directory) for f in files)


def time_until_ok(node, path, started):
    while time.monotonic() - started < 60:
        try:
            if fetch(node.url + path, timeout=5)[0] == 200:
                return (time.monotonic() - started) * 1000
        except OSError:
            pass
        time.sleep(0.002)
    raise SystemExit(f"{path}: no response in a minute; see {node.log}")


def memory_mb(node):
    with open(f"/proc/{node.process.pid}/smaps_rollup") as file:
        return int(re.search(r"^Rss:\s+(\d+)", file.read(), re.M)[1]) * 1024 / 1e6


def start(cluster, node, binary, stop_signal):
    node.kill() if stop_signal == "SIGKILL" else node.stop()
    evict_page_cache(node.data_dir)
    started = time.monotonic()
    cluster.start(node, binary)
    return time_until_ok(node, "/readyz", started), time_until_ok(node, "/api/v1/records?limit=1", started)


def export(node):
    """Reads the whole ledger. Returns the seconds that this took, and the number of bytes."""
    started, total = time.monotonic(), 0
    request = urllib.request.Request(f"{node.url}/admin/backup?consistency=stale", headers=node.admin_headers())
    with urllib.request.urlopen(request, timeout=600) as response:
        while chunk := response.read(1 << 20):
            total += len(chunk)
    return time.monotonic() - started, total


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--sizes", default="250000,500000,1000000")
    parser.add_argument("--target-ms", type=float, default=1000)
    args = parser.parse_args()
    slowest, count = 0.0, 0
    with running(args.stegcluster) as cluster:
        node = cluster.nodes[0]
        for records in map(int, args.sizes.split(",")):
            rate = fill(node, records - count)
            count = records
            opened = {stop_signal: start(cluster, node, args.stegcluster, stop_signal)
                      for stop_signal in ("SIGKILL", "SIGTERM")}
            slowest = max(slowest, *(ms for pair in opened.values() for ms in pair))
            memory, disk = memory_mb(node), size(node.data_dir)
            elapsed, sent = export(node)
            print(f"{records:>9,} records at {rate:,.0f}/s; on disk {disk / 1e6:,.0f} MB, "
                  f"{disk / records:.0f} bytes per record; memory when opened {memory:.0f} MB; "
                  f"exported in {elapsed:.1f} s ({sent / records:.0f} bytes per record)", flush=True)
            for stop_signal, (ready, read) in opened.items():
                print(f"          after {stop_signal}: ready after {ready:.0f} ms, first record after "
                      f"{read:.0f} ms", flush=True)
    print(f"slowest {slowest:.0f} ms, target {args.target_ms:.0f} ms")
    sys.exit(0 if slowest <= args.target_ms else 1)


if __name__ == "__main__":
    main()
