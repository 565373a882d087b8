#!/usr/bin/env python3
"""Checks that saturated CPUs and packet loss cause no election.

Runs three nodes of each given binary side by side, in a private network. Every packet to or from a
Raft port is dropped with the given probability, while busy loops fill all cores. The clusters are
idle and under writes in turn, because Raft's own messages help a leader to look alive.

Reports the elections, and how near the followers came to one: how often a follower missed 1, 2, 3...
probes in a row. An election needs 3 at both followers at once (6 while keepalives arrive).
Exits with 1 after an election. Needs Linux, unshare and ip; packet loss also needs nft.

    benches/system/stability.py target/release/stegcluster --minutes 10
    benches/system/stability.py old/stegcluster new/stegcluster --minutes 2
    benches/system/stability.py target/release/stegcluster --loss-percent 0    # only saturated CPUs
"""

import argparse
import collections
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time

from network import enter_private_network
from nodes import Cluster, Writers

PHASE_S = 15


def drop_packets(clusters, percent):
    # Drop on input: a drop on output is reported to TCP, which then retransmits immediately.
    ports = ", ".join(str(node.raft_port) for cluster in clusters for node in cluster.nodes)
    rules = "".join(
        f"tcp {end} {{ {ports} }} numgen random mod 100 < {percent} counter drop\n"
        for end in ("sport", "dport")
    )
    table = f"table inet loss {{\nchain input {{\ntype filter hook input priority 0\n{rules}}}\n}}"
    subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)


def stop_dropping():
    """Returns the number of dropped packets."""
    rules = subprocess.check_output(["nft", "list", "table", "inet", "loss"], text=True)
    subprocess.run(["nft", "delete", "table", "inet", "loss"], check=True)
    return sum(map(int, re.findall(r"packets (\d+)", rules)))


def term(cluster):
    return cluster.wait_healthy().status()["term"]


def misses(cluster):
    counts = collections.Counter()
    for node in cluster.nodes:
        with open(node.log) as log:
            found = re.findall(r"failed to reach (?:the )?leader.* attempt=(\d+)", log.read())
        counts.update(map(int, found))
    return ", ".join(f"{run}: {count} times" for run, count in sorted(counts.items())) or "never"


def run(args, stack):
    clusters = []
    for binary in args.binaries:
        cluster = Cluster(stack.enter_context(tempfile.TemporaryDirectory()), 3)
        stack.callback(cluster.stop)
        for node in cluster.nodes:
            cluster.start(node, binary, ["--solo-after=never"])
        cluster.wait_healthy()
        clusters.append(cluster)
    terms = [term(cluster) for cluster in clusters]
    if args.loss_percent:
        drop_packets(clusters, args.loss_percent)
    for _ in range(args.busy_loops):
        stack.callback(subprocess.Popen(["sh", "-c", "while :; do :; done"]).kill)
    writers, end = [], time.monotonic() + 60 * args.minutes
    while time.monotonic() < end:
        time.sleep(PHASE_S)
        writers.append([Writers(cluster, 4, keep=False) for cluster in clusters])
        try:
            time.sleep(PHASE_S)
        finally:
            for group in writers[-1]:
                group.stop()
    dropped = stop_dropping() if args.loss_percent else 0
    print(f"{args.minutes:g} min, {args.busy_loops} busy loops, "
          f"{args.loss_percent} % loss ({dropped} packets dropped)")
    stable = True
    for binary, cluster, before, groups in zip(args.binaries, clusters, terms, zip(*writers, strict=True), strict=True):
        elections = term(cluster) - before
        stable &= elections == 0
        print(f"{'FAIL' if elections else 'PASS'} {binary}: {elections} elections")
        print(f"  probes missed in a row: {misses(cluster)}")
        print(f"  writes: {sum(group.count for group in groups)} acknowledged, "
              f"{sum(len(group.failed) for group in groups)} failed, "
              f"slowest {max(group.slowest_s for group in groups):.1f} s")
    return stable


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--minutes", type=float, default=10, help="duration (10)")
    parser.add_argument("--loss-percent", type=int, default=5, help="in each direction (5)")
    parser.add_argument("--busy-loops", type=int, default=2 * os.cpu_count(), help="(2 per core)")
    args = parser.parse_args()
    if args.minutes <= 0:
        parser.error("--minutes must be above 0")
    enter_private_network()
    with contextlib.ExitStack() as stack:
        sys.exit(0 if run(args, stack) else 1)


if __name__ == "__main__":
    main()
