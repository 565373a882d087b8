#!/usr/bin/env python3
"""Upgrades three nodes under load from one build to another, one at a time, and rolls one node
back.

Starts three nodes of the old build, and writers through all of them. First upgrades one node and
rolls it back to the old build. Then upgrades all nodes, the leader last. Each is stopped with
SIGTERM, as `systemctl restart` does. When all nodes run the new build, the format of their data
directories must rise automatically. The old build must then reject such a directory and leave it unchanged.
Fails if a request fails, or if a node loses or duplicates a record.

    benches/system/upgrade.py --old target/upgrade/old --new target/upgrade/new
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time

from nodes import Cluster, Writers, audit, hash_directory

HOLD_S = 2.0


def restart_with(cluster, node, binary, what, started):
    code = node.stop()
    if code != 0:
        raise SystemExit(f"{node.name} exited with {code}; see {node.log}")
    cluster.start(node, binary)
    leader = cluster.wait_healthy()
    print(f"{time.monotonic() - started:7.1f} s  {node.name} {what}; {leader.name} leads", flush=True)
    time.sleep(HOLD_S)


def formats(cluster):
    found = {}
    for node in cluster.nodes:
        with open(os.path.join(node.data_dir, "identity.json"), encoding="utf-8") as file:
            found[node.name] = json.load(file)["format"]
    return found


def wait_for_new_format(cluster, started):
    before = 0
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        found = set(formats(cluster).values())
        if len(found) == 1 and found != {2}:
            before = found.pop()
            break
        time.sleep(0.1)
    if not before:
        raise SystemExit(f"the cluster's version did not rise: {formats(cluster)}")
    print(f"{time.monotonic() - started:7.1f} s  every directory has format {before}", flush=True)


def check_downgrade_rejected(cluster, old, new, started):
    """Checks that the old build rejects an upgraded directory, and does not change it."""
    node = cluster.nodes[0]
    node.stop()
    before = hash_directory(node.data_dir)
    command = [old, "serve", f"--id={node.name}", f"--data-dir={node.data_dir}",
               f"--listen=127.0.0.1:{node.http_port}",
               f"--raft-listen=127.0.0.1:{node.raft_port}", f"--peers={cluster.peers}"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=30)
    last_line = (result.stderr + result.stdout).strip().splitlines()[-1]
    if result.returncode == 0 or "supports up to" not in last_line:
        raise SystemExit(f"the old build did not reject the newer format: {result.returncode} {last_line}")
    if hash_directory(node.data_dir) != before:
        raise SystemExit("the old build changed the directory that it rejected")
    print(f"{time.monotonic() - started:7.1f} s  the old build rejects it (code {result.returncode}), "
          f"and changes nothing:\n           {last_line}", flush=True)
    cluster.start(node, new)
    cluster.wait_healthy()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--old", required=True)
    parser.add_argument("--new", required=True)
    parser.add_argument("--writers", type=int, default=4)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="stegcluster-upgrade-") as directory:
        cluster, started = Cluster(directory, 3), time.monotonic()
        writers = None
        try:
            for node in cluster.nodes:
                cluster.start(node, args.old)
            leader = cluster.wait_healthy()
            print(f"{0:7.1f} s  three nodes of the old build; {leader.name} leads", flush=True)
            writers = Writers(cluster, args.writers)
            time.sleep(HOLD_S)
            first = next(node for node in cluster.nodes if node is not leader)
            restart_with(cluster, first, args.new, "runs the new build", started)
            restart_with(cluster, first, args.old, "is back at the old build", started)
            for _ in cluster.nodes:
                leader = cluster.wait_healthy()
                left = [n for n in cluster.nodes if not getattr(n, "new", False)]
                node = next((n for n in left if n is not leader), left[0])
                restart_with(cluster, node, args.new, "runs the new build", started)
                node.new = True
            wait_for_new_format(cluster, started)
            time.sleep(HOLD_S)
            check_downgrade_rejected(cluster, args.old, args.new, started)
            time.sleep(HOLD_S)
            writers.stop()
            problems = writers.failed + audit(cluster, writers.acknowledged)
            print(f"{len(writers.acknowledged)} records acknowledged, {len(writers.failed)} requests "
                  f"failed, {writers.retried} retries on another node, slowest "
                  f"{writers.slowest_s * 1000:.0f} ms; "
                  f"{'0 lost, 0 duplicated' if not problems else problems}")
        finally:
            if writers:
                writers.stop()
            cluster.stop()
    sys.exit(1 if problems else 0)


if __name__ == "__main__":
    main()
