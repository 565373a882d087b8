#!/usr/bin/env python3
"""Compares response times of real nodes with their upper limits, and fails if one is missed.

tests/cluster checks what happens in these situations, and the simulation checks the times of consensus. The
times here depend on the machine, so run this on an idle one, on which no node runs.

    benches/system/cluster/time-limits.py target/release/stegcluster
"""

import argparse
import collections
import contextlib
import itertools
import json
import os
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from nodes import ROOT, fetch, running, single_node

PHOTO = ROOT / "assets/astronaut.png"
# From src/api/limits.rs.
HANG_S = 60

Measurement = collections.namedtuple("Measurement", "name ms limit_ms")


def now_ms():
    return 1000 * time.monotonic()


def duration_ms(action, *args):
    started_ms = now_ms()
    action(*args)
    return now_ms() - started_ms


@contextlib.contextmanager
def three_nodes(binary, *flags):
    """Yields the leader, and then its two followers."""
    with running(binary, 3, flags) as cluster:
        leader = cluster.wait_healthy()
        yield [leader, *(node for node in cluster.nodes if node is not leader)]


def run(binary, line, node, code=0):
    """Runs a command in an empty home directory, and returns its output. It must exit with `code`."""
    args = [PHOTO if word == "PHOTO" else word for word in line.split()]
    servers = [f"--servers={node.url}"] if node else []
    with tempfile.TemporaryDirectory() as home:
        result = subprocess.run(
            [binary, *args, *servers], cwd=home, env={"HOME": home}, input="", capture_output=True, text=True
        )
    if result.returncode != code:
        raise SystemExit(f"{line}: exit code {result.returncode}, not {code}: {result.stderr}")
    return result.stdout


def expect_ok(status, body):
    if status != 200:
        raise SystemExit(f"a request failed: {status} {body[:200]}")


def commit(node):
    expect_ok(*fetch(f"{node.url}/api/commit", data=b""))


def commands_without_a_quorum(binary):
    failed_ms = duration_ms(run, binary, "trace PHOTO", None, 4)
    yield Measurement("`trace` without a node fails", failed_ms, 2000)
    reads = ["trace PHOTO PHOTO PHOTO", "records list", "records list --image PHOTO", "records get a"]
    others = [
        "mark PHOTO --for a --for b --for c --out .", "backup create --out backup",
        "members remove n2", "transfer-leader", "kill-leader", "failover-drill", "bench --clients 20 --reqs 200",
    ]
    for solo_after, lines in [("never", reads + others), ("2100ms", reads)]:
        with three_nodes(binary, f"--solo-after={solo_after}") as (leader, *followers):
            for node in followers:
                node.signal(signal.SIGSTOP)
            with ThreadPoolExecutor(len(lines)) as pool:
                runs = [pool.submit(duration_ms, run, binary, line, leader, 5) for line in lines]
            slowest_ms = max(it.result() for it in runs)
        yield Measurement(f"commands report a lost quorum, with `--solo-after {solo_after}`", slowest_ms, 15_000)


def connect(port):
    return socket.create_connection(("127.0.0.1", port), HANG_S)


def send_until_closed(port, request):
    with connect(port) as client, contextlib.suppress(ConnectionError):
        client.sendall(request)
        while client.recv(1 << 16):
            pass


def hostile_clients(binary):
    post = b"POST /api/embed HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n"
    form = post + b"content-type: multipart/form-data; boundary=B\r\ncontent-length: %d\r\n\r\n"
    chunked = post.replace(b"embed", b"trace") + b"transfer-encoding: chunked\r\n\r\n"
    endless = b"a" * (1 << 20)
    malformed = [
        b"\0 no HTTP\r\n\r\n", b"GET /" + endless, post + b"x: " + endless, form % (1 << 40),
        form % len(endless) + endless, chunked + b"xyz\r\n", chunked + b"0\r\nx: " + endless,
    ]
    with three_nodes(binary) as (node, _, _):
        slowest_ms = max(duration_ms(send_until_closed, node.http_port, request) for request in malformed)
        yield Measurement("malformed requests are rejected", slowest_ms, 8000)
        stranger_ms = duration_ms(send_until_closed, node.raft_port, form % (1 << 30))
        yield Measurement("a stranger at the Raft port is disconnected", stranger_ms, 5000)


def status_follows_its_event(binary):
    leader_fields = {"change": "leader", "status": "leader_id"}
    seen_ms = {}
    with three_nodes(binary) as (leader, follower, _):
        with urllib.request.urlopen(f"{follower.url}/cluster/events", timeout=HANG_S) as stream:
            leader.process.kill()
            while len(seen_ms) < len(leader_fields):
                event = next(stream).decode().strip().removeprefix("event:")
                if event in leader_fields:
                    data = json.loads(next(stream).removeprefix(b"data:"))
                    if data.get(leader_fields[event]) not in (None, leader.name):
                        seen_ms.setdefault(event, now_ms())
    yield Measurement("the status follows the event of an election", seen_ms["status"] - seen_ms["change"], 100)


def kill_leader_agrees_with_others(binary):
    with three_nodes(binary) as (_, follower, _), ThreadPoolExecutor() as pool:
        command = pool.submit(run, binary, "kill-leader --signal=freeze --freeze-for=2s --wait --json", follower)
        acks_ms = []
        while not command.done():
            commit(follower)
            acks_ms.append(now_ms())
        report = json.loads(command.result())
        replay = json.loads(fetch(f"{follower.url}/cluster/failover")[1])["failover"]["timeline"]
    pause_ms = max(later - earlier for earlier, later in itertools.pairwise(acks_ms))
    elected_ms = report["elected_ms"]
    longest_ms = max(report[key] for key in ["elected_ms", "pause_ms"])
    yield Measurement("`kill-leader` reports the failover of a frozen leader", longest_ms, 600)
    yield Measurement("`kill-leader` differs from a client's pause", abs(report["pause_ms"] - pause_ms), pause_ms / 5)
    yield Measurement("the replay differs from `kill-leader`", abs(replay["elected_ms"] - elected_ms), 1)


def wait_for_load(node, command, records):
    while not command.done() and all(it["test_records"] < records for it in node.status()["nodes"]):
        time.sleep(0.02)


def bench_places_a_failover(binary):
    with three_nodes(binary) as (leader, follower, _), ThreadPoolExecutor() as pool:
        command = pool.submit(run, binary, "bench --mode=commit --rate=20 --duration=3s --json", follower)
        wait_for_load(follower, command, 5)
        leader.signal(signal.SIGSTOP)
        commit(follower)
        replaced_unix_ms = 1000 * time.time()
        report = json.loads(command.result())
    latest_s = max(report["leader_changes"][0]["t_s"], report["node_losses"][0]["t_s"])
    late_ms = report["started_unix_ms"] + 1000 * latest_s - replaced_unix_ms
    yield Measurement("`bench` dates a failover after the first write", late_ms, 150)


def bench_shows_a_pause(binary):
    with single_node(binary) as node, ThreadPoolExecutor() as pool:
        command = pool.submit(run, binary, "bench --mode commit --rate 200 --duration 5s --clients 4 --json", node)
        wait_for_load(node, command, 100)
        node.signal(signal.SIGSTOP)
        time.sleep(1)
        node.signal(signal.SIGCONT)
        report = json.loads(command.result())
    yield Measurement("`bench` with a pause of 1 s: highest latency", report["latency_ms"]["max"], 1400)
    yield Measurement("the same: longest gap", report["max_gap_ms"], 1400)
    yield Measurement("the same: median latency", report["latency_ms"]["p50"], 200)
    yield Measurement("the same: p99 of the service time", report["service_ms"]["p99"], 200)


SITUATIONS = [
    commands_without_a_quorum,
    hostile_clients,
    status_follows_its_event,
    kill_leader_agrees_with_others,
    bench_places_a_failover,
    bench_shows_a_pause,
]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    args = parser.parse_args()
    missed = []
    print("| what | ms | limit, ms |\n|---|---|---|")
    for situation in SITUATIONS:
        for name, ms, limit_ms in situation(args.binary):
            print(f"| {name} | {ms:,.0f} | {limit_ms:,.0f} |", flush=True)
            if ms >= limit_ms:
                missed.append(name)
    if missed:
        raise SystemExit(f"missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
