#!/usr/bin/env python3
"""Kills a leader with SIGKILL, and times the next commit through a follower.

    fresh      The leader has done no work.
    loaded     The leader has embedded in 30 photos.
    busy       The same, and it still embeds in further photos when it is killed.
    forgotten  A follower slept for three seconds, and a firewall has forgotten its connections.

Each failover has a new cluster of three nodes. The situations, and the binaries, take turns. Needs Linux,
unshare, ip, ss and nft. The script runs in a network namespace of its own.

    benches/system/failover.py new/stegcluster
    benches/system/failover.py old/stegcluster new/stegcluster --only fresh,loaded --rounds 9
"""

import argparse
import collections
import contextlib
import http.client
import itertools
import os
import pathlib
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from nodes import Cluster, post_form

PHOTO = pathlib.Path(__file__).resolve().parents[2] / "assets/dandelions.jpg"
PHOTOS = 30
# The followers open their connections for an election within this time.
SETTLE_S = 1
SLEEP_S = 3
# The time from the end of the follower's sleep until the crash.
AWAKE_S = 5
# It is set within the network namespace.
INSIDE = "FAILOVER_HAS_NAMESPACE"


def resident_mib(node):
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) / 1024


def fresh(leader, follower):
    pass


def embed(node, number):
    # Bytes after its end make a file another cover.
    fields = {"file": b"a secret", "cover": PHOTO.read_bytes() + b"%d" % number}
    status, body = post_form(node, "embed", fields, "image/*")
    if status != 200:
        raise SystemExit(f"an embed failed: {status} {body[:200]}")


def loaded(leader, follower):
    for number in range(PHOTOS):
        embed(leader, number)


def busy(leader, follower):
    def embed_until_killed():
        with contextlib.suppress(OSError, http.client.HTTPException):
            for number in itertools.count(PHOTOS):
                embed(leader, number)

    loaded(leader, follower)
    threading.Thread(target=embed_until_killed).start()


def forgotten(leader, follower):
    follower.signal(signal.SIGSTOP)
    rules = ["add table inet firewall", "add chain inet firewall input { type filter hook input priority 0; }"]
    for line in subprocess.check_output(["ss", "-Htnp", "state", "established"], text=True).splitlines():
        if f"pid={follower.process.pid}," in line:
            ports = [address.rsplit(":", 1)[1] for address in line.split()[2:4]]
            for source, destination in itertools.permutations(ports):
                rules.append(f"add rule inet firewall input tcp sport {source} tcp dport {destination} drop")
    subprocess.run(["nft", ";".join(rules)], check=True)
    time.sleep(SLEEP_S)
    follower.signal(signal.SIGCONT)
    time.sleep(AWAKE_S - SETTLE_S)


SITUATIONS = {"fresh": fresh, "loaded": loaded, "busy": busy, "forgotten": forgotten}
Failover = collections.namedtuple("Failover", "ms leader_mib")


def measure(binary, prepare):
    with tempfile.TemporaryDirectory(prefix="stegcluster-failover-") as directory:
        cluster = Cluster(directory, 3)
        try:
            for node in cluster.nodes:
                cluster.start(node, binary)
            leader = cluster.wait_healthy()
            follower = next(node for node in cluster.nodes if node is not leader)
            time.sleep(SETTLE_S)
            prepare(leader, follower)
            time.sleep(SETTLE_S)
            if cluster.wait_healthy() is not leader:
                raise SystemExit("the leader changed before it was killed")
            connection = http.client.HTTPConnection("127.0.0.1", follower.http_port, timeout=10)
            connection.connect()
            leader_mib = resident_mib(leader)
            started = time.monotonic()
            leader.process.kill()
            connection.request("POST", "/api/commit")
            response = connection.getresponse()
            if response.status != 200:
                raise SystemExit(f"the commit failed: {response.status} {response.read(200)}")
            return Failover(1000 * (time.monotonic() - started), leader_mib)
        finally:
            cluster.stop()
            subprocess.run(["nft", "flush ruleset"], check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=os.path.abspath, metavar="BINARY")
    parser.add_argument("--only", default=",".join(SITUATIONS), help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=7)
    args = parser.parse_args()
    if INSIDE not in os.environ:
        os.execvpe("unshare", ["unshare", "-rn", sys.executable, *sys.argv], {**os.environ, INSIDE: "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    results = collections.defaultdict(list)
    for _, situation, binary in itertools.product(range(args.rounds), args.only.split(","), args.binaries):
        results[binary, situation].append(measure(binary, SITUATIONS[situation]))
    print("| binary | situation | MiB in the leader | median, ms | worst, ms |\n|---|---|---|---|---|")
    for (binary, situation), failovers in results.items():
        times_ms = [failover.ms for failover in failovers]
        mib = statistics.median(failover.leader_mib for failover in failovers)
        median_ms = statistics.median(times_ms)
        print(f"| {os.path.basename(binary)} | {situation} | {mib:.0f} | {median_ms:.1f} | {max(times_ms):.1f} |")


if __name__ == "__main__":
    main()
