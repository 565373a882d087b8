#!/usr/bin/env python3
"""Compares two builds. They take turns, each run on a new cluster of three nodes.

Prints the medians of requests per second, of the nodes' CPU time per request, and of the failover
time. Each build runs its own `bench` and `failover-drill`. Those write test records, which skip the
hash chain and the indexes, so the workload `ledger` commits real records with wrk. `guide` is the
deployment guide's load, from a client in Python. `upload` sends large files. `cover-sent` is
the embed of throughput.py, and also shows its limit: hashing and copying the result. Needs Linux.

    benches/system/cluster/paired.py old/stegcluster new/stegcluster
    benches/system/cluster/paired.py old/stegcluster new/stegcluster --only commit,guide --rounds 5
"""

import argparse
import hashlib
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import timeit

from nodes import ROOT, cpu_s, post_form, running
from throughput import COMMIT, COVER, embed_request, read_response, run_clients, wrk

ASSETS = ROOT / "assets"
OUTSIDE_CLIENT = ROOT / "tests/e2e/outside/load.py"
# The arguments of `bench`. Relative paths are in the directory of the run.
WORKLOADS = {
    "commit": ["--mode", "commit", "--reqs", "1500"],
    "default": [],
    "png-passphrase": ["--cover", ASSETS / "astronaut.png", "--passphrase-file", "passphrase", "--reqs", "20"],
    "jpeg": ["--cover", ASSETS / "dandelions.jpg", "--reqs", "20"],
}
# The faults of `failover-drill`.
FAILOVERS = {"failover": "crash", "silent-failover": "freeze"}
UPLOAD_MIB = 20
UPLOADS = 20


def report(binary, arguments, directory):
    """Runs a command that must succeed, and returns its JSON report."""
    command = [binary, *arguments, "--json"]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300)
    if result.returncode:
        raise SystemExit(f"{binary} {arguments[0]} failed:\n{result.stderr}")
    return json.loads(result.stdout)


def cpu_ms(cluster):
    """Returns the user and system time of all nodes."""
    return 1000 * sum(cpu_s(node.process.pid) for node in cluster.nodes)


def guide(cluster):
    """Runs the deployment guide's load: 20 clients each fetch and embed 200 test images."""
    result = subprocess.run([OUTSIDE_CLIENT, *(node.url for node in cluster.nodes)], capture_output=True, text=True)
    if result.returncode:
        raise SystemExit(f"the guide's load failed:\n{result.stdout}{result.stderr}")
    return json.loads(result.stdout)


def upload(cluster):
    """Sends files that take long to receive, and no time to process."""
    padded = (ASSETS / "astronaut.png").read_bytes() + bytes(UPLOAD_MIB << 20)
    before_ms = cpu_ms(cluster)
    for _ in range(UPLOADS):
        status, body = post_form(cluster.nodes[0], "extract", {"file": padded})
        if b"no_payload" not in body:
            raise SystemExit(f"an upload failed: {status} {body[:200]}")
    return {"CPU ms/MiB": (cpu_ms(cluster) - before_ms) / (UPLOADS * UPLOAD_MIB)}


def cover_sent(cluster):
    """Lets 20 clients embed 50 kB in a photo of 1920x1080, which each request contains."""
    for node in cluster.nodes:
        request, size = embed_request(node, COVER)
    before_ms = cpu_ms(cluster)
    load = run_clients([node.http_port for node in cluster.nodes], 20, 5, request, read_response)
    if load["failed"]:
        raise SystemExit(f"{load['failed']} embeds failed")
    cost_ms = (cpu_ms(cluster) - before_ms) / load["requests"]
    result = os.urandom(size)
    limit_s = statistics.median(timeit.repeat(lambda: hashlib.sha256(bytearray(result)), number=1, repeat=50))
    return {"requests/s": load["rate"], "CPU ms/request": cost_ms,
            "ms to hash and copy the result": 1000 * limit_s, "MB/result": size / 1e6}


def measure(binary, workload, directory):
    """Returns the figures of one run, by their units."""
    if workload in FAILOVERS:
        options = ["--local", "3", "--iterations", "15", "--clients", "0", "--faults", FAILOVERS[workload]]
        drill = report(binary, ["failover-drill", *options], directory)
        return {"ms of pause in writes": statistics.median(i["pause_ms"] for i in drill["iterations"])}
    with running(binary, 3) as cluster:
        if workload == "upload":
            return upload(cluster)
        if workload == "cover-sent":
            return cover_sent(cluster)
        (directory / "passphrase").write_text("a passphrase for the benchmark\n")
        before_ms = cpu_ms(cluster)
        if workload == "guide":
            load = guide(cluster)
            cost_ms = (cpu_ms(cluster) - before_ms) / load["requests"]
            return {"requests/s": load["per_second"], "p95 ms": 1000 * load["p95_s"], "CPU ms/request": cost_ms}
        if workload == "ledger":
            load = wrk(directory, [node.http_port for node in cluster.nodes], 20, 5, COMMIT)
            if load["failed"]:
                raise SystemExit(f"{binary}: {load['failed']} commits failed")
            return {"requests/s": load["rate"], "CPU ms/request": (cpu_ms(cluster) - before_ms) / load["requests"]}
        bench = report(binary, ["bench", "--servers", cluster.servers(), *WORKLOADS[workload]], directory)
        return {"requests/s": bench["throughput_rps"], "CPU ms/request": (cpu_ms(cluster) - before_ms) / bench["ok"]}


def main():
    workloads = [*FAILOVERS, "upload", "ledger", "guide", "cover-sent", *WORKLOADS]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binaries", nargs=2, type=os.path.abspath, metavar="BINARY")
    parser.add_argument("--only", default=",".join(workloads), help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    print("| workload | unit | old | new | ratio |\n|---|---|---|---|---|")
    for workload in args.only.split(","):
        runs = [], []
        for number in range(args.rounds):
            for build in (0, 1) if number % 2 else (1, 0):
                with tempfile.TemporaryDirectory() as directory:
                    runs[build].append(measure(args.binaries[build], workload, pathlib.Path(directory)))
        for unit in runs[0][0]:
            old, new = (statistics.median(run[unit] for run in build) for build in runs)
            print(f"| `{workload}` | {unit} | {old:.2f} | {new:.2f} | {new / old:.2f} |", flush=True)


if __name__ == "__main__":
    main()
