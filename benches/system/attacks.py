#!/usr/bin/env python3
"""Attacks three nodes in all these ways at once, while an honest client marks and traces without retries:

  tiny-frames    Without any credential, sends a request to the Raft port in frames of one byte.
  idle           Opens a thousand idle connections every three seconds, to one port after the other.
  guesses        Guesses tokens from the honest client's address, as behind a proxy.
  slow-tiff      Traces a TIFF that takes minutes to decode. Every other time, it leaves without the response.
  slow-xmp       Marks a PNG whose XMP takes minutes to parse.
  tiny-forms     Begins large forms with many fields, and never finishes them.
  slow-uploads   Keeps many uploads going at 5 kB/s.
  intruder       A node that nobody lists tries to join with the cluster secret.

The attacker has a token of its own, and a lower CPU priority, because it would run on another machine. The nodes may
open 1,024 files. Exits with 1 if

  - a node and its decoder processes use more than --memory-mib,
  - there is an election, a node panics, or the members change, or
  - fewer than 99 % of the honest marks or traces succeed.

Needs Linux, util-linux, iproute2, and the packages of attacks.txt.
"""

import argparse
import asyncio
import collections
import contextlib
import hmac
import json
import multiprocessing
import os
import re
import resource
import secrets
import statistics
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from noise.connection import NoiseConnection

import hostile_files
from network import enter_private_network
from nodes import Cluster, Node, fetch, free_ports

ASSETS = Path(__file__).resolve().parents[2] / "assets"
HONEST_ADDRESS = "127.0.0.1"
ATTACKER_ADDRESS = "127.0.0.66"
ATTACKER_NICENESS = 5
TOKENS = {name: secrets.token_hex(16) for name in ("honest", "attacker")}
NODE_FILES_MAX = 1024
SUCCESS_SHARE_MIN = 0.99
HONEST_TIMEOUT_S = 60
HONEST_PAUSE_S = 0.5
MEMORY_SAMPLE_S = 0.1
CONNECT_TIMEOUT_S = 3
# An attack waits for at most this long for a response.
RESPONSE_TIMEOUT_S = 30
IDLE_CONNECTIONS = 1000
IDLE_PERIOD_S = 3
UPLOADS_PER_NODE = 40
TRICKLE_BYTES_PER_S = 5000
BOUNDARY = "attacks-boundary"
FORM_TYPE = f"multipart/form-data; boundary={BOUNDARY}"
ATTACK_ERRORS = (OSError, EOFError, asyncio.TimeoutError)
# How often each attack runs side by side against one node, and the seconds between its attempts.
CONCURRENCY = {
    "tiny-frames": (3, 1),
    "guesses": (1, 0.05),
    "slow-tiff": (2, 0.5),
    "slow-xmp": (1, 1),
    "tiny-forms": (UPLOADS_PER_NODE, 2),
    "slow-uploads": (UPLOADS_PER_NODE, 2),
}
ATTACKS = [*CONCURRENCY, "idle", "intruder"]


def form_part(name, value):
    head = f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="{name}"; filename="a"\r\n\r\n'
    return head.encode() + value + b"\r\n"


def mark_form(image, recipient):
    return form_part("file", image) + form_part("for", recipient.encode()) + f"--{BOUNDARY}--\r\n".encode()


def request_head(path, length, content_type, token=TOKENS["attacker"]):
    fields = {"Host": "127.0.0.1", "Authorization": f"Bearer {token}", "Content-Type": content_type,
              "Content-Length": length}
    lines = [f"POST {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items())]
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


@contextlib.asynccontextmanager
async def connection(port, source=ATTACKER_ADDRESS):
    opening = asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0))
    reader, writer = await asyncio.wait_for(opening, CONNECT_TIMEOUT_S)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()


async def read_status(reader, timeout_s=RESPONSE_TIMEOUT_S):
    line = await asyncio.wait_for(reader.readline(), timeout_s)
    return line.split()[1].decode() if line else "closed"


class Attacker:
    """Each attack is a method that makes one attempt, and returns its outcome."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.outcomes = collections.defaultdict(collections.Counter)
        self.tiffs = [hostile_files.tiff_with_shared_strips(side) for side in (2000, 4000, 8000)]
        self.xmp_form = mark_form(hostile_files.with_long_namespaces((ASSETS / "astronaut.png").read_bytes()), "x")

    async def tiny_frames(self, node, _attempt):
        # Nodes that have no cluster secret yet use this public key (src/host/auth/secret.rs).
        prologue = b"stegcluster peer 1"
        root_key = hmac.digest(bytes(32), b"stegcluster before the first secret", "sha256")
        session = NoiseConnection.from_name(b"Noise_NNpsk0_25519_ChaChaPoly_SHA256")
        session.set_prologue(prologue)
        session.set_psks(hmac.digest(root_key, prologue + b"\x01", "sha256"))
        session.set_as_initiator()
        session.start_handshake()
        hello = b"\x04"
        accepted = b"\x02"
        response_bytes = 48
        body_bytes = 60_000

        def frame(plaintext):
            ciphertext = session.encrypt(plaintext)
            return len(ciphertext).to_bytes(2, "big") + ciphertext

        async with connection(node.raft_port) as (reader, writer):
            writer.write(hello + session.write_message())
            if await asyncio.wait_for(reader.read(1), RESPONSE_TIMEOUT_S) != accepted:
                return "closed"
            session.read_message(await reader.readexactly(response_bytes))
            writer.write(frame(b"POST /bootstrap/hello HTTP/1.1\r\nHost: a\r\nx-stegcluster-from: stranger\r\n"
                               b"x-stegcluster-wire: 3\r\nContent-Length: %d\r\n\r\n" % (body_bytes + 1)))
            frames_per_write = 500
            for _ in range(body_bytes // frames_per_write):
                writer.write(b"".join(frame(b" ") for _ in range(frames_per_write)))
                await writer.drain()
                await asyncio.sleep(0.01)
            await asyncio.wait_for(reader.read(1), RESPONSE_TIMEOUT_S)
            return "sent"

    async def idle(self, _node, attempt):
        async def hold(port):
            with contextlib.suppress(*ATTACK_ERRORS):
                async with connection(port):
                    await asyncio.sleep(IDLE_PERIOD_S)

        # Several rounds in a row go to the same port.
        ports = [port for node in self.nodes for port in (node.http_port, node.raft_port)]
        port = ports[attempt // 4 % len(ports)]
        await asyncio.gather(*(hold(port) for _ in range(IDLE_CONNECTIONS)))
        return "rounds"

    async def guesses(self, node, _attempt):
        async with connection(node.http_port, HONEST_ADDRESS) as (reader, writer):
            writer.write(request_head("/api/trace", 0, "image/png", token=secrets.token_hex(16)))
            return await read_status(reader)

    async def slow_tiff(self, node, attempt):
        tiff = self.tiffs[attempt % len(self.tiffs)]
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/trace", len(tiff), "image/tiff") + tiff)
            return await read_status(reader, RESPONSE_TIMEOUT_S if attempt % 2 else 2)

    async def slow_xmp(self, node, _attempt):
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/mark", len(self.xmp_form), FORM_TYPE) + self.xmp_form)
            return await read_status(reader)

    async def tiny_forms(self, node, _attempt):
        fields = b"".join(form_part(name, b"1") for name in ["file", *["original"] * 16])
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/trace", 3_000_000, FORM_TYPE) + fields + f"--{BOUNDARY}\r\n".encode())
            return await read_status(reader)

    async def slow_uploads(self, node, _attempt):
        seconds = 50
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/trace", seconds * TRICKLE_BYTES_PER_S, "image/png"))
            for _ in range(seconds):
                writer.write(bytes(TRICKLE_BYTES_PER_S))
                with contextlib.suppress(asyncio.TimeoutError):
                    return await read_status(reader, 1)
            return await read_status(reader)

    async def repeat(self, name, node, pause_s):
        attack = getattr(self, name.replace("-", "_"))
        while True:
            outcomes = self.outcomes[name]
            try:
                outcome = await attack(node, outcomes.total())
            except ATTACK_ERRORS as error:
                outcome = "left" if isinstance(error, asyncio.TimeoutError) else "closed"
            outcomes[outcome] += 1
            await asyncio.sleep(pause_s)

    async def run(self, names, seconds):
        tasks = [self.repeat("idle", None, 0)] if "idle" in names else []
        for name, (per_node, pause_s) in CONCURRENCY.items():
            if name in names:
                tasks += [self.repeat(name, node, pause_s) for node in self.nodes for _ in range(per_node)]
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.gather(*tasks, asyncio.sleep(seconds)), seconds)


def run_attacker(nodes, names, seconds, outcomes_file):
    os.nice(ATTACKER_NICENESS)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    attacker = Attacker(nodes)
    asyncio.run(attacker.run(names, seconds))
    outcomes_file.write_text(json.dumps(attacker.outcomes))


def honest_request(node, path, body=None, content_type=FORM_TYPE):
    """Returns the status and the body. The status is 0 if there is no response."""
    headers = {"Authorization": f"Bearer {TOKENS['honest']}", "Content-Type": content_type, "Accept": "*/*"}
    try:
        return fetch(node.url + path, body, headers, HONEST_TIMEOUT_S)
    except OSError as error:
        return 0, str(error).encode()


Attempt = collections.namedtuple("Attempt", "route seconds failure")


def mark_and_trace(node, deadline):
    """Marks copies and traces each. A trace succeeds only if it names the copy's recipient."""
    photo = (ASSETS / "dandelions.jpg").read_bytes()
    attempts = []

    def attempt(route, body, content_type, expected=b""):
        started = time.monotonic()
        status, response = honest_request(node, f"/api/{route}", body, content_type)
        is_success = status == 200 and expected in response
        failure = None if is_success else f"{status} {response[:120]}"
        attempts.append(Attempt(route, time.monotonic() - started, failure))
        return response if is_success else None

    while time.monotonic() < deadline:
        recipient = f"recipient-{secrets.token_hex(4)}"
        if copy := attempt("mark", mark_form(photo, recipient), FORM_TYPE):
            # With one more byte, the node cannot recognise the copy by its digest.
            attempt("trace", copy + b"\0", "image/jpeg", expected=recipient.encode())
        time.sleep(HONEST_PAUSE_S)
    return attempts


def status_mib(pid, field):
    """Returns a field of /proc/PID/status, or 0 if the process has ended."""
    with contextlib.suppress(OSError):
        if found := re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text()):
            return int(found[1]) / 1024
    return 0


def children(pid):
    found = []
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            found += listing.read_text().split()
    return found


def watch_memory(nodes, done):
    """Returns the peak of each node in MiB, including what its decoder processes do not share with it."""
    peaks = dict.fromkeys(nodes, 0)
    while not done.wait(MEMORY_SAMPLE_S):
        for node in nodes:
            pid = node.process.pid
            current = status_mib(pid, "VmRSS") + sum(status_mib(child, "RssAnon") for child in children(pid))
            peaks[node] = max(peaks[node], current, status_mib(pid, "VmHWM"))
    return list(peaks.values())


def cluster_state(cluster):
    """Waits for a quorum. Returns the highest term, and the names of the nodes."""
    deadline = time.monotonic() + HONEST_TIMEOUT_S
    while time.monotonic() < deadline:
        if all(honest_request(node, "/readyz")[0] == 200 for node in cluster.nodes):
            statuses = [json.loads(honest_request(node, "/cluster/status")[1]) for node in cluster.nodes]
            names = {node["id"] for status in statuses for node in status["nodes"]}
            return max(status["term"] for status in statuses), names
        time.sleep(0.2)
    last_lines = (Path(node.log).read_text().splitlines()[-1] for node in cluster.nodes)
    sys.exit("\n".join(["FAIL not all nodes are ready", *last_lines]))


def write_private(path, text):
    path.touch(mode=0o600)
    path.write_text(text)
    return path


def start_nodes(args, cluster, directory):
    tokens = "".join(f"embed {name} {token}\n" for name, token in TOKENS.items())
    flags = [f"--memory-mib={args.memory_mib}", f"--tokens={write_private(directory / 'tokens', tokens)}"]
    for node in cluster.nodes:
        node.spawn([
            "prlimit", f"--nofile={NODE_FILES_MAX}", args.binary, "serve", f"--id={node.name}",
            f"--peers={cluster.peers}", f"--data-dir={node.data_dir}", *flags,
        ])


def start_intruder(args, cluster, directory):
    intruder = Node("n9", directory, *free_ports(2))
    os.mkdir(intruder.data_dir, 0o700)
    stolen = Path(cluster.nodes[0].data_dir, "cluster.secret").read_text()
    write_private(Path(intruder.data_dir, "cluster.secret"), stolen)
    intruder.start(args.binary, f"{cluster.peers},n9=127.0.0.1:{intruder.http_port}/{intruder.raft_port}")
    return intruder


def measure(args, cluster, directory):
    """Prints the figures, and returns the missed goals."""
    term_before, names_before = cluster_state(cluster)
    seconds = 60 * args.minutes
    outcomes_file = directory / "outcomes.json"
    attacker = multiprocessing.get_context("fork").Process(
        target=run_attacker, args=(cluster.nodes, args.attacks, seconds, outcomes_file))
    attacker.start()
    intruder = start_intruder(args, cluster, directory) if "intruder" in args.attacks else None
    done = threading.Event()
    with ThreadPoolExecutor(len(cluster.nodes) + 1) as pool:
        memory = pool.submit(watch_memory, cluster.nodes, done)
        try:
            deadline = time.monotonic() + seconds
            attempts = sum(pool.map(lambda node: mark_and_trace(node, deadline), cluster.nodes), [])
            attacker.join()
        finally:
            done.set()
    if attacker.exitcode:
        sys.exit("the attacker ended with an error")
    for name, outcomes in sorted(json.loads(outcomes_file.read_text()).items()):
        print(f"{name}: " + ", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items())))

    missed = []
    for route in ("mark", "trace"):
        own = [attempt for attempt in attempts if attempt.route == route]
        times_s = [attempt.seconds for attempt in own if not attempt.failure]
        timing = f"; median {statistics.median(times_s):.1f} s, slowest {max(times_s):.1f} s" if times_s else ""
        print(f"honest {route}s: {len(times_s)} of {len(own)} succeeded{timing}")
        for failure, count in collections.Counter(attempt.failure for attempt in own if attempt.failure).most_common(3):
            print(f"  {count} times: {failure}")
        if not times_s or len(times_s) < SUCCESS_SHARE_MIN * len(own):
            missed.append(f"too many {route}s failed")
    peaks = memory.result()
    print(f"peak memory: {', '.join(f'{mib:.0f}' for mib in peaks)} of {args.memory_mib} MiB")
    if max(peaks) > args.memory_mib:
        missed.append("a node exceeded its memory limit")
    term_after, names_after = cluster_state(cluster)
    if intruder:
        intruder.kill()
    print(f"elections: {term_after - term_before}; nodes: {', '.join(sorted(names_after))}")
    if term_after != term_before:
        missed.append("there was an election")
    if names_after != names_before:
        missed.append("the members have changed")
    missed += [f"{node.name} panicked" for node in cluster.nodes if "panicked" in Path(node.log).read_text()]
    return missed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY", type=os.path.abspath)
    parser.add_argument("--minutes", type=float, default=5, help="(%(default)s)")
    parser.add_argument("--memory-mib", type=int, default=512, help="(%(default)s)")
    parser.add_argument("--attacks", nargs="*", choices=ATTACKS, default=ATTACKS, help="(all)")
    args = parser.parse_args()
    enter_private_network()
    with tempfile.TemporaryDirectory(prefix="stegcluster-attacks-") as root:
        # A node registers itself below the home directory.
        os.environ["HOME"] = os.environ["XDG_STATE_HOME"] = root
        cluster = Cluster(root, 3)
        try:
            start_nodes(args, cluster, Path(root))
            missed = measure(args, cluster, Path(root))
        finally:
            cluster.stop()
    print("\n".join(f"FAIL {goal}" for goal in missed) or "PASS")
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
