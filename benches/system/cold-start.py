#!/usr/bin/env python3
"""Measures how long a node takes to serve again after ten thousand embeds.

The node is killed with SIGKILL, so that it must read its log. The script removes its files from the
page cache (posix_fadvise), starts it again, and measures the time until /readyz returns 200 and
until a linearizable read returns the first record. Then it repeats this after a clean stop. Fails
if a start takes longer than the target.

    benches/system/cold-start.py --stegcluster target/release/stegcluster --target-ms 1000
"""

import argparse
import os
import sys
import tempfile
import time

from nodes import Cluster, fetch, fill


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


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--embeds", type=int, default=10_000)
    parser.add_argument("--starts", type=int, default=3)
    parser.add_argument("--target-ms", type=float, default=1000)
    parser.add_argument("--mode", default="embed", choices=["embed", "commit"])
    args = parser.parse_args()
    slowest = 0.0
    with tempfile.TemporaryDirectory(prefix="stegcluster-cold-") as directory:
        cluster = Cluster(directory, 1)
        node = cluster.nodes[0]
        try:
            cluster.start(node, args.stegcluster)
            time_until_ok(node, "/readyz", time.monotonic())
            elapsed = args.embeds / fill(node, args.embeds, args.mode, clients=8)
            print(f"{args.embeds} of {args.mode} in {elapsed:.0f} s; {size(node.data_dir)} bytes in "
                  f"the data directory", flush=True)
            for start in range(args.starts):
                for stop_signal in ("SIGKILL", "SIGTERM"):
                    if stop_signal == "SIGKILL":
                        node.kill()
                    else:
                        node.stop()
                    evict_page_cache(node.data_dir)
                    started = time.monotonic()
                    cluster.start(node, args.stegcluster)
                    ready = time_until_ok(node, "/readyz", started)
                    read = time_until_ok(node, "/api/v1/records?limit=1", started)
                    slowest = max(slowest, ready, read)
                    print(f"start {start + 1} after {stop_signal}: ready after {ready:.0f} ms, first record "
                          f"after {read:.0f} ms", flush=True)
            count = len(node.records())
        finally:
            cluster.stop()
    print(f"{count} records; slowest {slowest:.0f} ms, target {args.target_ms:.0f} ms")
    sys.exit(0 if slowest <= args.target_ms and count >= args.embeds else 1)


if __name__ == "__main__":
    main()
