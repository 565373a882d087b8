#!/usr/bin/env python3
"""Measures how throughput grows with the number of nodes: 1, 3 and 5, each with the same share of a
core.

Every node runs in its own control group, which limits it to `--share` of a core (cfs_quota_us of
cgroup v1, or cpu.max of v2; needs root). `bench` embeds through all nodes in turn. It runs outside
of the groups, and needs enough CPU time of its own: on two cores, use at most 5 nodes of
0.15. With `--unequal` the last node gets only a quarter of the share, which shows whether clients
prefer the others. With `--mark DIR`, the load is one `mark` of the photos in that directory instead.

    benches/system/cluster/scaling.py --stegcluster target/release/stegcluster --nodes 1,3,5 --share 0.15
"""

import argparse
import contextlib
import json
import os
import subprocess
import time

from nodes import cpu_s, running

# With this short period, a node that has used its share pauses for at most ten milliseconds.
PERIOD_US = 10_000
V1, V2 = "/sys/fs/cgroup/cpu", "/sys/fs/cgroup"


class Group:
    """A control group that is limited to a share of a core."""

    def __init__(self, name, share):
        v1 = os.path.exists(f"{V1}/cpu.cfs_quota_us")
        self.path = os.path.join(V1 if v1 else V2, f"stegcluster-{os.getpid()}-{name}")
        os.mkdir(self.path)
        quota = int(share * PERIOD_US)
        if v1:
            self.put("cpu.cfs_period_us", PERIOD_US)
            self.put("cpu.cfs_quota_us", quota)
        else:
            self.put("cpu.max", f"{quota} {PERIOD_US}")

    def put(self, file, value):
        with open(os.path.join(self.path, file), "w") as out:
            out.write(str(value))

    def remove(self):
        for _ in range(100):
            try:
                return os.rmdir(self.path)
            except OSError:
                time.sleep(0.02)


def bench(args, cluster):
    """Returns the requests per second of `bench`, and a description of its latencies."""
    load = [args.stegcluster, "bench", f"--servers={cluster.servers()}",
            f"--mode={args.mode}", f"--clients={args.clients * len(cluster.nodes)}",
            f"--duration={args.seconds}s", "--json",
            f"--secret-bytes={args.secret_bytes}"]
    if args.cover:
        load.append(f"--cover={args.cover}")
    report = json.loads(run(load))
    latency = report["latency_ms"]
    description = f"p50 {latency['p50']:.0f} ms, p99 {latency['p99']:.0f} ms; failed {report['failed']}"
    return report["throughput_rps"], description


def mark(args, cluster):
    """Returns the copies per second of one `mark`, and a description of its work."""
    started = time.monotonic()
    output = run([args.stegcluster, "mark", args.mark, f"--servers={cluster.servers()}", "--json",
                  "--for=anna", "--for=ben", f"--out={cluster.directory}/copies"])
    seconds = time.monotonic() - started
    copies = len(output.splitlines())
    return copies / seconds, f"{copies} copies in {seconds:.1f} s"


def run(command):
    """Returns the standard output of a command that must succeed."""
    result = subprocess.run(command, capture_output=True, text=True)
    if result.returncode != 0:
        raise SystemExit(result.stdout + result.stderr)
    return result.stdout


def measure(args, size):
    """Returns the rate of the load, and a description with the CPU time of each node."""
    # A group can be removed only after its node has ended.
    with contextlib.ExitStack() as groups, running(args.stegcluster, size) as cluster:
        for number, node in enumerate(cluster.nodes):
            last = args.unequal and number == size - 1
            group = Group(node.name, args.share / 4 if last else args.share)
            groups.callback(group.remove)
            group.put("cgroup.procs", node.process.pid)
        before = [cpu_s(node.process.pid) for node in cluster.nodes]
        rate, description = (mark if args.mark else bench)(args, cluster)
        used = [cpu_s(n.process.pid) - b for n, b in zip(cluster.nodes, before, strict=True)]
        return rate, f"{description}; CPU time {' '.join(f'{s:.1f}' for s in used)} s"


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--nodes", default="1,3,5")
    parser.add_argument("--share", type=float, default=0.15, help="fraction of a core per node")
    parser.add_argument("--mode", default="embed")
    parser.add_argument("--clients", type=int, default=3, help="clients per node")
    parser.add_argument("--seconds", type=int, default=8)
    parser.add_argument("--secret-bytes", type=int, default=50_000)
    parser.add_argument("--cover")
    parser.add_argument("--mark", metavar="DIR", help="a directory of photos")
    parser.add_argument("--unequal", action="store_true")
    args = parser.parse_args()
    first = None
    for size in map(int, args.nodes.split(",")):
        rate, description = measure(args, size)
        first = first or rate / size
        print(f"{size} nodes of {args.share} core: {rate:.2f}/s, {rate / size / first:.2f} of linear scaling; "
              f"{description}", flush=True)


if __name__ == "__main__":
    main()
