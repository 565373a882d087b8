#!/usr/bin/env python3
"""Sends three nodes ten times as many requests as they can handle, for five minutes.

usage: overload.py BINARY [--minutes 5] [--factor 10] [--memory-mib 512] [--out DIR]

Starts three nodes on this machine and measures their capacity in a closed loop (1x). Then sends ten
times that rate in an open loop (`bench --rate`), without retries, and records each second how much
memory the nodes use. Sends one more embed right after the end. Writes overload.json and
overload.txt. Fails if

- a node uses more memory than `memory_mib`,
- there is an election,
- a node panics,
- the nodes do less than three quarters of the work of 1x,
- a request gets a response other than success or a rejection, or
- the embed after the end is not served quickly.

Needs only the standard library, and Linux (for /proc).
"""

import argparse
import contextlib
import json
import re
import subprocess
import sys
import threading
import time
from pathlib import Path

from nodes import ROOT, fetch, post_form, running

# Embeds with the slowest method.
LOAD = ["--cover", str(ROOT / "assets/dandelions.jpg"), "--method", "adaptive", "--secret-bytes", "4096"]
BASELINE_S = 30
# The smallest acceptable share of the work of 1x.
GOODPUT_SHARE = 0.75
# The first response after the end may have to wait for earlier requests.
FIRST_RESPONSE_S = 4.0


def latest_term(cluster):
    return max(json.loads(fetch(f"{node.url}/api/v1/status")[1])["term"] for node in cluster.nodes)


def memory_mib(cluster):
    """Returns the current and the highest memory use of each node, in MiB."""
    def read_usage(pid):
        text = Path(f"/proc/{pid}/status").read_text()
        return [int(re.search(rf"{key}:\s+(\d+)", text)[1]) / 1024 for key in ("VmRSS", "VmHWM")]
    return [read_usage(node.process.pid) for node in cluster.nodes]


def counters(cluster, name):
    """Returns the sums of a metric over all nodes, by labels."""
    sums = {}
    for node in cluster.nodes:
        text = fetch(f"{node.url}/metrics", timeout=20)[1].decode()
        for labels, value in re.findall(rf"^stegcluster_{name}{{([^}}]*)}} (\S+)$", text, re.M):
            sums[labels] = sums.get(labels, 0) + float(value)
    return sums


def bench(binary, servers, *more):
    command = [binary, "bench", "--servers", servers, *LOAD, "--json", *more]
    result = subprocess.run(command, capture_output=True, text=True)
    if not result.stdout:
        sys.exit(f"{' '.join(command)}:\n{result.stderr}")
    return json.loads(result.stdout)


def first_embed(node):
    """Sends one embed. Returns the seconds until the response, and its status."""
    started = time.monotonic()
    status, _ = post_form(node, "embed", {"file": b"first"}, "image/png")
    return time.monotonic() - started, status


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binary")
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--factor", type=float, default=10)
    parser.add_argument("--memory-mib", type=int, default=512)
    parser.add_argument("--out", type=Path, default=Path("target/overload"))
    args = parser.parse_args()
    args.out.mkdir(parents=True, exist_ok=True)
    binary = str(Path(args.binary).resolve())
    with running(binary, 3, [f"--memory-mib={args.memory_mib}"]) as cluster:
        result = measure(cluster, binary, args)
        with contextlib.suppress(subprocess.TimeoutExpired):
            cluster.terminate(timeout=20)
        result["panics"] = sum(Path(node.log).read_text().count("panicked") for node in cluster.nodes)
    report(result, args)


def measure(cluster, binary, args):
    baseline = bench(binary, cluster.servers(), "--clients", "8", "--duration", f"{BASELINE_S}s")
    rate = baseline["throughput_rps"] * args.factor
    before = {name: counters(cluster, name) for name in ("requests_rejected_total", "http_requests_total")}
    term = latest_term(cluster)
    memory, done = [], threading.Event()

    def watch():
        started = time.monotonic()
        while not done.wait(1):
            try:
                now = memory_mib(cluster)
            except (OSError, TypeError):
                now = None
            memory.append((round(time.monotonic() - started, 1), now))

    watcher = threading.Thread(target=watch)
    watcher.start()
    overload = bench(binary, cluster.servers(), "--rate", f"{rate:.1f}", "--no-retry",
                     "--clients", "1024", "--duration", f"{int(args.minutes * 60)}s")
    first_s, first_status = first_embed(cluster.nodes[0])
    done.set()
    watcher.join()

    def since(name):
        now = counters(cluster, name)
        return {labels: now[labels] - before[name].get(labels, 0) for labels in sorted(now)
                if now[labels] != before[name].get(labels, 0)}

    return {
        "baseline": baseline, "overload": overload, "rate_rps": rate, "memory": memory,
        "memory_max_mib": [peak for _, peak in memory_mib(cluster)],
        "rejected": since("requests_rejected_total"), "responses": since("http_requests_total"),
        "elections": latest_term(cluster) - term, "first_s": first_s, "first_status": first_status,
    }


def report(result, args):
    baseline, overload = result["baseline"], result["overload"]
    goodput = overload["throughput_rps"] / baseline["throughput_rps"]
    peak = max(result["memory_max_mib"])
    statuses = {}
    for labels, count in result["responses"].items():
        status = re.search(r'status="(\d+)"', labels)[1]
        if 'route="api' in labels:
            statuses[status] = statuses.get(status, 0) + int(count)
    unexpected = {s: n for s, n in statuses.items() if s not in ("200", "429", "503")}
    lines = [
        f"1x, closed loop, {BASELINE_S} s: {baseline['throughput_rps']:.1f} requests/s, "
        f"p50 {baseline['latency_ms']['p50']:.0f} ms, p99 {baseline['latency_ms']['p99']:.0f} ms",
        f"{args.factor:g}x, open loop, {overload['duration_s']:.0f} s: {result['rate_rps']:.1f} due/s, "
        f"{overload['throughput_rps']:.1f} served/s; {goodput:.2f} of the embeds of 1x",
        f"of {overload['requests']} requests {overload['ok']} were served, {overload['failed']} rejected; "
        f"unknown {overload['unknown']}",
        f"latency of served requests: p50 {overload['latency_ms']['p50']:.0f} ms, "
        f"p99 {overload['latency_ms']['p99']:.0f} ms "
        f"(without waiting to be sent: {overload['service_ms']['p99']:.0f} ms), "
        f"longest gap {overload['max_gap_ms']:.0f} ms",
        f"responses by status: {statuses}; rejections by reason: "
        + str({re.search(r'"(.*)"', k)[1]: int(n) for k, n in result["rejected"].items()}),
        "peak memory of each node, in MiB: "
        + ", ".join(f"{mib:.0f}" for mib in result["memory_max_mib"])
        + f" (memory_mib = {args.memory_mib})",
        "memory of the largest node every 30 s, in MiB: "
        + " ".join(f"{max(rss for rss, _ in now):.0f}" for _, now in result["memory"][::30] if now),
        f"elections: {result['elections']}; panics: {result['panics']}",
        f"first embed after the end: {result['first_status']} in {result['first_s'] * 1000:.0f} ms",
    ]
    failures = [message for holds, message in [
        (peak <= args.memory_mib, f"a node's memory reached {peak:.0f} MiB"),
        (result["elections"] == 0, f"{result['elections']} elections"),
        (result["panics"] == 0, "a node panicked"),
        (goodput >= GOODPUT_SHARE, f"goodput fell to {goodput:.2f} of 1x"),
        (not unexpected, f"responses that are neither success nor rejection: {unexpected}"),
        (result["first_status"] == 200 and result["first_s"] < FIRST_RESPONSE_S,
         "the first embed after the end was not served quickly"),
    ] if not holds]
    lines += [f"FAILED: {message}" for message in failures] or ["all conditions hold"]
    (args.out / "overload.json").write_text(json.dumps(result, indent=1) + "\n")
    (args.out / "overload.txt").write_text("\n".join(lines) + "\n")
    print("\n".join(lines))
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
