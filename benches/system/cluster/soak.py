#!/usr/bin/env python3
"""Runs three real nodes for an hour under load and random faults, and checks that nothing grows.

Writers commit records through every node, with retries, while `bench` embeds images. Another
client marks a copy of a photo, and traces it through another node. Every few seconds there is a
fault: SIGKILL, SIGTERM, a freeze, an isolation, or a leadership transfer.
After each fault the cluster must recover. n3 is never restarted, so that it shows how a
long-running process behaves. Every five seconds the script records the resident memory, file
descriptors, threads and disk use of each node, and the number of records.

The following limits apply to the growth after the warm-up (the first quarter). Growth is the slope
of Theil and Sen times the time measured. This slope is the median of the slopes between all pairs
of samples, which single samples hardly change.

  memory of n3         10 % of the median, or 16 MiB if that is more
  descriptors of n3    8
  threads of n3        4, without those of the two Tokio runtimes
  disk per record      10 % of the median, on every node

The ledger starts empty. At the end of the warm-up, n3 reads all its records once, which warms RocksDB's
block cache of 16 MiB. Writes alone fill that cache so slowly that it would look like a leak.

A runtime starts a thread for each concurrent blocking task, and keeps them all while work arrives.
Their number is the peak so far, which rises after an unusual stall. So it has a fixed limit: 64.

Also, no request may fail, each trace must name its recipient only, and no node may lose or
duplicate a record.

    benches/system/cluster/soak.py --stegcluster target/release/stegcluster --minutes 60 --json soak.json
"""

import argparse
import json
import os
import pathlib
import random
import signal
import statistics
import subprocess
import sys
import threading
import time

from nodes import ROOT, Writers, audit, fetch, running

WARM_UP_SHARE = 0.25
SAMPLE_EVERY_S = 5.0
FAULT_INTERVAL_S = (2.0, 8.0)
PHOTO = ROOT / "assets/dandelions.jpg"
TRACE_PAUSE_S = 2.0
RUNTIMES = ("raft", "client")
RUNTIME_THREADS_MAX = 64


def inject(node, body, path="/admin/faults"):
    code, response = fetch(
        node.url + path, data=json.dumps(body).encode(),
        headers=node.admin_headers(),
    )
    if code != 200:
        raise SystemExit(f"{node.name}: {path} {body}: {code} {response[:200]}")


def disk(directory):
    total = 0
    for path, _, files in os.walk(directory):
        for name in files:
            try:
                # Count the blocks on the disk, including reserved ones.
                total += os.stat(os.path.join(path, name)).st_blocks * 512
            except FileNotFoundError:
                pass
    return total


def sample(node):
    process = f"/proc/{node.process.pid}"
    try:
        with open(f"{process}/status", encoding="utf-8") as file:
            fields = dict(line.split(":", 1) for line in file if ":" in line)
        names = [path.read_text().strip() for path in pathlib.Path(process).glob("task/*/comm")]
        in_runtimes = sum(name in RUNTIMES for name in names)
        return {
            "rss": int(fields["VmRSS"].split()[0]) * 1024,
            "threads": len(names) - in_runtimes,
            "runtime_threads": in_runtimes,
            "fds": len(os.listdir(f"{process}/fd")),
            "disk": disk(node.data_dir),
        }
    except (FileNotFoundError, KeyError, ProcessLookupError):
        return None


def slope(points):
    slopes = [
        (y2 - y1) / (x2 - x1)
        for i, (x1, y1) in enumerate(points) for x2, y2 in points[i + 1:] if x2 > x1
    ]
    return statistics.median(slopes) if slopes else 0.0


class Tracer(threading.Thread):
    """Marks copies and traces them, with the binary's commands. Every fourth trace has the original."""

    def __init__(self, cluster, binary, directory):
        super().__init__()
        self.addresses, self.binary, self.directory = cluster.servers().split(","), binary, directory
        self.traced, self.failed, self.done = 0, [], threading.Event()
        self.start()

    def command(self, turn, *arguments):
        """Returns the JSON output. `turn` chooses the first node to try."""
        servers = self.addresses[turn % 3 :] + self.addresses[: turn % 3]
        command = [self.binary, *arguments, "--json", "--servers", ",".join(servers)]
        return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=120).stdout)

    def mark_and_trace(self, number):
        recipient = f"r{number}"
        self.command(number, "mark", PHOTO, "--for", recipient, "--out", self.directory)
        copy = pathlib.Path(self.directory, f"{PHOTO.stem}.{recipient}.jpg")
        # With another digest, only the watermark can identify the copy.
        copy.write_bytes(copy.read_bytes() + b"\0")
        result = self.command(number + 1, "trace", copy, *([] if number % 4 else ["--original", PHOTO]))
        copy.unlink()
        named = [record["mark"]["for"] for record in result["records"]]
        if (result["match"], named) != ("mark", [recipient]):
            raise ValueError(f"match {result['match']}, named {named}")

    def run(self):
        while not self.done.wait(TRACE_PAUSE_S):
            number = self.traced + len(self.failed)
            try:
                self.mark_and_trace(number)
                self.traced += 1
            except (subprocess.SubprocessError, OSError, KeyError, ValueError) as error:
                self.failed.append(f"copy {number}: {error} {getattr(error, 'stderr', '')}")

    def stop(self):
        self.done.set()
        self.join()


class Soak:
    def __init__(self, cluster, binary, seed):
        self.cluster, self.binary = cluster, binary
        self.random, self.started = random.Random(seed), time.monotonic()
        self.samples = {node.name: [] for node in cluster.nodes}
        self.faults, self.sampled = {}, 0.0

    def elapsed(self):
        return time.monotonic() - self.started

    def watch(self, seconds):
        """Waits, and takes the samples that are due."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if self.elapsed() - self.sampled >= SAMPLE_EVERY_S:
                self.sampled = self.elapsed()
                status = self.cluster.nodes[2].status()
                nodes = status["nodes"] if status else []
                records = max((n["records"] + n.get("test_records", 0) for n in nodes), default=0)
                for node in self.cluster.nodes:
                    usage = sample(node)
                    if usage and records:
                        usage.update(t=self.sampled, records=records)
                        self.samples[node.name].append(usage)
            time.sleep(0.1)

    def inject_random_fault(self):
        restartable = self.random.choice(self.cluster.nodes[:2])
        any_node = self.random.choice(self.cluster.nodes)
        fault = self.random.choice(["kill", "term", "freeze", "isolate", "transfer"])
        self.faults[fault] = self.faults.get(fault, 0) + 1
        if fault == "kill":
            restartable.kill()
            self.watch(self.random.uniform(0.5, 4))
            self.cluster.start(restartable, self.binary)
        elif fault == "term":
            restartable.stop()
            self.watch(self.random.uniform(0, 2))
            self.cluster.start(restartable, self.binary)
        elif fault == "freeze":
            any_node.signal(signal.SIGSTOP)
            self.watch(self.random.uniform(0.3, 3))
            any_node.signal(signal.SIGCONT)
        elif fault == "isolate":
            inject(any_node, {"action": "isolate", "duration_ms": self.random.randint(500, 3000)})
            self.watch(3.5)
        else:
            fetch(any_node.url + "/admin/transfer-leader", data=b"{}", headers=any_node.admin_headers())

    def inject_faults_until(self, elapsed_s):
        while self.elapsed() < elapsed_s:
            self.watch(self.random.uniform(*FAULT_INTERVAL_S))
            self.inject_random_fault()
            self.cluster.wait_healthy()

    def evaluate(self, warm_up_s):
        """Returns the lines of the report, and the violated limits."""
        lines, violations = [], []

        def measure(what, name, value, limit):
            points = [(s["t"], value(s)) for s in self.samples[name] if s["t"] >= warm_up_s]
            # A few hundred points are enough, and keep the number of pairs small.
            points = points[:: max(1, len(points) // 200)]
            if len(points) < 5:
                violations.append(f"{what} of {name}: too few samples")
                return
            median = statistics.median(y for _, y in points)
            grown = slope(points) * (points[-1][0] - points[0][0])
            allowed = limit(median)
            verdict = "flat" if grown <= allowed else "GROWS"
            lines.append(f"{what:<16} {name}  median {median:14,.1f}  grown by {grown:12,.1f}  "
                         f"allowed {allowed:12,.1f}  {verdict}")
            if grown > allowed:
                violations.append(f"{what} of {name} grows")

        mib = 1 << 20
        measure("memory", "n3", lambda s: s["rss"], lambda m: max(m / 10, 16 * mib))
        measure("descriptors", "n3", lambda s: s["fds"], lambda m: 8)
        measure("threads", "n3", lambda s: s["threads"], lambda m: 4)
        peak = max((s["runtime_threads"] for s in self.samples["n3"]), default=0)
        lines.append(f"runtime threads  n3  peak {peak}, allowed {RUNTIME_THREADS_MAX}")
        violations += ["the runtimes of n3 have too many threads"] if peak > RUNTIME_THREADS_MAX else []
        for name in self.samples:
            measure("disk per record", name, lambda s: s["disk"] / s["records"], lambda m: m / 10)
        return lines, violations


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--rate", type=float, default=20, help="embeds per second")
    parser.add_argument("--json", help="where to write all samples")
    args = parser.parse_args()
    print(f"seed {args.seed}", flush=True)
    with running(args.stegcluster, 3, ["--solo-after=never"]) as cluster:
        writers = tracer = load = None
        try:
            soak = Soak(cluster, args.stegcluster, args.seed)
            writers = Writers(cluster, 2, pause_s=0.02)
            tracer = Tracer(cluster, args.stegcluster, cluster.directory)
            seconds = args.minutes * 60
            report = cluster.directory / "bench.json"
            with open(report, "w", encoding="utf-8") as file:
                load = subprocess.Popen(
                    [args.stegcluster, "bench", f"--servers={cluster.servers()}", "--mode=embed",
                     f"--rate={args.rate:g}", f"--duration={seconds:.0f}s", "--json"],
                    stdout=file, stderr=subprocess.PIPE, text=True,
                )
            soak.inject_faults_until(seconds * WARM_UP_SHARE)
            # Fill the block cache.
            cluster.nodes[2].records()
            warm_up_s = soak.elapsed()
            soak.inject_faults_until(seconds)
            load.wait(60)
            writers.stop()
            tracer.stop()
            lines, violations = soak.evaluate(warm_up_s)
            with open(report, encoding="utf-8") as file:
                embeds = json.load(file)
            if load.returncode != 0:
                violations.append(f"bench: {load.stderr.read()[-500:]}")
            violations += writers.failed[:5] + tracer.failed[:5] + audit(cluster, writers.acknowledged)
            violations += [] if tracer.traced else ["no copy was traced"]
            faults = ", ".join(f"{k} {v}" for k, v in sorted(soak.faults.items()))
            total = len(cluster.nodes[2].records())
            print(f"{soak.elapsed() / 60:.1f} minutes, {sum(soak.faults.values())} faults ({faults})")
            print(f"{len(writers.acknowledged)} commits acknowledged, {len(writers.failed)} failed, "
                  f"slowest {writers.slowest_s:.1f} s; {total} records in the ledger")
            print(f"{tracer.traced} copies marked and traced, {len(tracer.failed)} failed")
            print("\n".join(lines))
            if args.json:
                with open(args.json, "w", encoding="utf-8") as file:
                    json.dump({"seed": args.seed, "faults": soak.faults, "samples": soak.samples,
                               "bench": embeds, "violations": violations}, file)
            print("0 lost, 0 duplicated, nothing grows" if not violations else "\n".join(violations))
        finally:
            for client in filter(None, (writers, tracer)):
                client.stop()
            if load and load.poll() is None:
                load.kill()
    sys.exit(1 if violations else 0)


if __name__ == "__main__":
    main()
