#!/usr/bin/env python3
"""Measures what an idle cluster costs.

Starts a cluster without load, and measures the CPU time of each thread
(/proc/PID/task/*/schedstat), how often each thread ran per second, and the resident memory.

    benches/system/cluster/idle.py --stegcluster target/release/stegcluster --seconds 30
"""

import argparse
import collections
import os
import re
import time

from nodes import running

SETTLED_S = 5


def threads(pid):
    """Returns the name, the CPU time in ns, and the context switches of each thread."""
    stats = {}
    for thread in os.listdir(f"/proc/{pid}/task"):
        directory = f"/proc/{pid}/task/{thread}"
        try:
            with open(f"{directory}/schedstat") as file:
                ran_ns = int(file.read().split()[0])
            with open(f"{directory}/status") as file:
                switches = sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", file.read())))
            with open(f"{directory}/comm") as file:
                stats[thread] = (file.read().strip(), ran_ns, switches)
        except OSError:
            pass
    return stats


def memory_mb(pid, field):
    with open(f"/proc/{pid}/smaps_rollup") as file:
        return int(re.search(rf"^{field}:\s+(\d+)", file.read(), re.M)[1]) * 1024 / 1e6


def idle(binary, size, seconds):
    with running(binary, size) as cluster:
        leader = cluster.wait_healthy()
        time.sleep(SETTLED_S)
        before = {node.name: threads(node.process.pid) for node in cluster.nodes}
        started = time.monotonic()
        time.sleep(seconds)
        total = 0
        for node in cluster.nodes:
            pid, elapsed = node.process.pid, time.monotonic() - started
            by_name = collections.defaultdict(lambda: [0, 0])
            for thread, (name, ran_ns, switches) in threads(pid).items():
                _, ran_before, switches_before = before[node.name].get(thread, (name, 0, 0))
                by_name[name][0] += ran_ns - ran_before
                by_name[name][1] += switches - switches_before
            percent = sum(ran for ran, _ in by_name.values()) / elapsed / 1e7
            total += percent
            print(f"{node.name}{' leads' if node is leader else ''}: {percent:.2f} % of a core, "
                  f"{memory_mb(pid, 'Rss'):.1f} MB resident, {memory_mb(pid, 'Anonymous'):.1f} "
                  "of them anonymous")
            for name, (ran, switches) in sorted(by_name.items(), key=lambda x: -x[1][0])[:5]:
                print(f"    {name:16} {ran / elapsed / 1e7:6.3f} %, {switches / elapsed:6.1f} switches/s")
        print(f"together {total:.2f} % of a core")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=30)
    args = parser.parse_args()
    idle(args.stegcluster, args.nodes, args.seconds)


if __name__ == "__main__":
    main()
