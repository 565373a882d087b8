#!/usr/bin/env python3
"""Attacks three nodes in all these ways at once, while an honest client marks and traces without retries:

  tiny-frames    Without any credential, sends a request to the Raft port in frames of one byte.
  idle           Opens a thousand idle connections every three seconds, to one port after the other.
  guesses        Sends wrong tokens from the honest client's address, as behind a proxy.
  slow-tiff      Traces a TIFF that takes minutes to decode. Every other time, it leaves without the response.
  slow-xmp       Marks a PNG whose XMP takes minutes to parse.
  tiny-forms     Begins large forms with many fields, and never finishes them.
  slow-uploads   Keeps many uploads going at 5 kB/s.
  intruder       A node that nobody lists tries to join with the cluster secret.
  forgeries      A removed node, which still has the secret, sends a rollback report, a vote request, a watermark key,
                 an erasure and a record in a member's name.
  large-bodies   That node sends 31 MiB on each of many connections, in its own name and in a member's.

The attacker has a token of its own, and a lower CPU priority, because it would run on another machine. The nodes may
open 1,024 files. Exits with 1 if

  - a node and its decoder processes use more than --memory-mib,
  - there is an election, a node panics, or the members change,
  - a node accepts a forgery, or
  - an honest mark or trace fails.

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
import subprocess
import sys
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from noise.connection import NoiseConnection

import hostile_files
from network import enter_private_network
from nodes import ROOT, Node, fetch, free_ports, unstarted

ASSETS = ROOT / "assets"
HONEST_ADDRESS = "127.0.0.1"
ATTACKER_ADDRESS = "127.0.0.66"
ATTACKER_NICENESS = 5
TOKENS = {name: secrets.token_hex(16) for name in ("honest", "attacker")}
ADMIN_TOKEN = secrets.token_hex(16)
# Nodes that have no cluster secret yet use this public one (src/platform/auth/keyring.rs).
PUBLIC_SECRET = b"stegcluster before the first secret"
FRAME_BYTES = 16 * 1024
LARGE_BODY_BYTES = 31 << 20
LARGE_BODIES_PERIOD_S = 30
NODE_FILES_MAX = 1024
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
    "forgeries": (1, 0.2),
    "large-bodies": (UPLOADS_PER_NODE, 5),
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


class PeerSession:
    """The client's side of a Noise connection to a Raft port (src/platform/net/noise.rs)."""

    def __init__(self, reader, writer, secret):
        self.reader = reader
        self.writer = writer
        self.hello = b"\x04" if secret == PUBLIC_SECRET else b"\x01"
        prologue = b"stegcluster peer 1"
        root_key = hmac.digest(bytes(32), secret, "sha256")
        self.noise = NoiseConnection.from_name(b"Noise_NNpsk0_25519_ChaChaPoly_SHA256")
        self.noise.set_prologue(prologue)
        self.noise.set_psks(hmac.digest(root_key, prologue + b"\x01", "sha256"))
        self.noise.set_as_initiator()
        self.noise.start_handshake()

    async def receive(self, size):
        return await asyncio.wait_for(self.reader.readexactly(size), RESPONSE_TIMEOUT_S)

    async def handshake(self):
        accepted = b"\x02"
        response_bytes = 48
        self.writer.write(self.hello + self.noise.write_message())
        if await self.receive(1) != accepted:
            raise EOFError
        self.noise.read_message(await self.receive(response_bytes))

    async def send(self, *plaintexts):
        """Sends each argument as one frame."""
        ciphertexts = (self.noise.encrypt(plaintext) for plaintext in plaintexts)
        self.writer.write(b"".join(len(ciphertext).to_bytes(2, "big") + ciphertext for ciphertext in ciphertexts))
        await self.writer.drain()

    async def read_status(self):
        size = int.from_bytes(await self.receive(2), "big")
        return self.noise.decrypt(await self.receive(size)).split()[1].decode()


@contextlib.asynccontextmanager
async def peer_session(node, secret):
    async with connection(node.raft_port) as (reader, writer):
        session = PeerSession(reader, writer, secret)
        await session.handshake()
        yield session


def peer_head(path, length, envelope, data_format):
    fields = {f"x-stegcluster-{name}": value for name, value in {"wire": data_format, **envelope}.items()}
    lines = [f"POST {path} HTTP/1.1", "Host: localhost", f"Content-Length: {length}"]
    lines += (f"{name}: {value}" for name, value in fields.items())
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


RemovedNode = collections.namedtuple("RemovedNode", "name raft_id cluster secret format")


def forged_messages(removed, victim_id):
    """Returns the route and the body of each message that only a member may send."""
    sender = {"raft_id": removed.raft_id, "http_addr": "127.0.0.1:1", "raft_addr": "127.0.0.1:2"}
    future = 1 << 40
    checkpoint = {"raft_id": victim_id, "start": [future, 1], "term": future, "index": future}
    handshake = {"from": sender, "yours": checkpoint}
    health = {"reaches": [], "disk_ok": True}
    vote = {"leader_id": {"term": future, "voted_for": removed.raft_id}, "committed": False}
    record = {
        "id": secrets.token_hex(8), "time_ms": 1, "node": removed.name, "method": "lsb", "durability": "quorum",
        "secret_bytes": 0, "cover_bytes": 0, "stego_bytes": 0, "cover_sha256": "0" * 64, "stego_sha256": "0" * 64,
    }
    erasure = {"method": "erasure", "erasure": {"recipients": [secrets.token_hex(8)], "titles": []}}
    return [
        ("/raft/check", {"handshake": handshake, "report": health, "wants_status": False}),
        ("/raft/vote", {"vote": vote, "last_log_id": None}),
        ("/service/propose", [{"op": "add_watermark_key", "key": secrets.token_hex(32)}]),
        ("/service/put-all", [{**record, **erasure}]),
        ("/service/put-all", [{**record, "node": "n1"}]),
    ]


class Attacker:
    """Each attack is a method that makes one attempt, and returns its outcome."""

    def __init__(self, nodes, removed):
        self.nodes = nodes
        self.removed = removed
        self.started = time.monotonic()
        self.outcomes = collections.defaultdict(collections.Counter)
        self.tiffs = [hostile_files.tiff_with_shared_strips(side) for side in (2000, 4000, 8000)]
        self.xmp_form = mark_form(hostile_files.with_long_namespaces((ASSETS / "astronaut.png").read_bytes()), "x")

    async def tiny_frames(self, node, _attempt):
        body_bytes = 60_000
        frames_per_write = 500
        async with peer_session(node, PUBLIC_SECRET) as session:
            await session.send(peer_head("/bootstrap/hello", body_bytes + 1, {"from": "stranger"}, self.removed.format))
            for _ in range(body_bytes // frames_per_write):
                await session.send(*[b" "] * frames_per_write)
                await asyncio.sleep(0.01)
            return await session.read_status()

    async def forgeries(self, node, _attempt):
        # Founders get their Raft ids in the order of their names.
        path, message = secrets.choice(forged_messages(self.removed, self.nodes.index(node) + 1))
        body = json.dumps(message).encode()
        envelope = {"from": self.removed.name, "cluster": self.removed.cluster, "crc32": zlib.crc32(body)}
        async with peer_session(node, self.removed.secret) as session:
            await session.send(peer_head(path, len(body), envelope, self.removed.format), body)
            return await session.read_status()

    async def large_bodies(self, _node, _attempt):
        # All connections go to one node at a time, because the attacker's CPU limits the bytes per second.
        node = self.nodes[int(time.monotonic() - self.started) // LARGE_BODIES_PERIOD_S % len(self.nodes)]
        member = next(other.name for other in self.nodes if other is not node)
        envelope = {"from": secrets.choice([self.removed.name, member]), "cluster": self.removed.cluster}
        async with peer_session(node, self.removed.secret) as session:
            # The last byte never comes, so the node must keep the others.
            await session.send(peer_head("/service/put-all", LARGE_BODY_BYTES + 1, envelope, self.removed.format))
            for _ in range(LARGE_BODY_BYTES // FRAME_BYTES):
                await session.send(b" " * FRAME_BYTES)
                await asyncio.sleep(0)
            return await session.read_status()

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
            writer.write(request_head("/api/v1/trace", 0, "image/png", token=secrets.token_hex(16)))
            return await read_status(reader)

    async def slow_tiff(self, node, attempt):
        tiff = self.tiffs[attempt % len(self.tiffs)]
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/v1/trace", len(tiff), "image/tiff") + tiff)
            return await read_status(reader, RESPONSE_TIMEOUT_S if attempt % 2 else 2)

    async def slow_xmp(self, node, _attempt):
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/v1/mark", len(self.xmp_form), FORM_TYPE) + self.xmp_form)
            return await read_status(reader)

    async def tiny_forms(self, node, _attempt):
        fields = b"".join(form_part(name, b"1") for name in ["file", *["original"] * 16])
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/v1/trace", 3_000_000, FORM_TYPE) + fields + f"--{BOUNDARY}\r\n".encode())
            return await read_status(reader)

    async def slow_uploads(self, node, _attempt):
        seconds = 50
        async with connection(node.http_port) as (reader, writer):
            writer.write(request_head("/api/v1/trace", seconds * TRICKLE_BYTES_PER_S, "image/png"))
            for _ in range(seconds):
                writer.write(bytes(TRICKLE_BYTES_PER_S))
                with contextlib.suppress(asyncio.TimeoutError):
                    return await read_status(reader, 1)
            return await read_status(reader)

    async def repeat(self, name, node, pause_s, seconds):
        attack = getattr(self, name.replace("-", "_"))
        # Before Python 3.12, `wait_for` can swallow the cancellation.
        while time.monotonic() - self.started < seconds:
            outcomes = self.outcomes[name]
            try:
                outcome = await attack(node, outcomes.total())
            except ATTACK_ERRORS as error:
                outcome = "left" if isinstance(error, asyncio.TimeoutError) else "closed"
            outcomes[outcome] += 1
            await asyncio.sleep(pause_s)

    async def run(self, names, seconds):
        tasks = [self.repeat("idle", None, 0, seconds)] if "idle" in names else []
        for name, (per_node, pause_s) in CONCURRENCY.items():
            if name in names:
                tasks += [self.repeat(name, node, pause_s, seconds) for node in self.nodes * per_node]
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.gather(*tasks, asyncio.sleep(seconds)), seconds)


def run_attacker(nodes, removed, names, seconds, outcomes_file):
    os.nice(ATTACKER_NICENESS)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    attacker = Attacker(nodes, removed)
    asyncio.run(attacker.run(names, seconds))
    outcomes_file.write_text(json.dumps(attacker.outcomes))


def honest_request(node, path, body=None, content_type=FORM_TYPE):
    """Returns the status and the body. The status is 0 if there is no response."""
    headers = {"Authorization": f"Bearer {TOKENS['honest']}", "Content-Type": content_type, "Accept": "image/*"}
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
        status, response = honest_request(node, f"/api/v1/{route}", body, content_type)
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
            statuses = [json.loads(honest_request(node, "/api/v1/status")[1]) for node in cluster.nodes]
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
    tokens += f"admin operator {ADMIN_TOKEN}\n"
    flags = [f"--memory-mib={args.memory_mib}", f"--tokens={write_private(directory / 'tokens', tokens)}"]
    for node in cluster.nodes:
        node.spawn([
            "prlimit", f"--nofile={NODE_FILES_MAX}", args.binary, "serve", f"--id={node.name}",
            f"--peers={cluster.peers}", f"--data-dir={node.data_dir}", *flags,
        ])


def remove_last_node(args, cluster, directory):
    """Removes a node from the cluster, and returns what is on its disk."""
    cluster_state(cluster)
    node = cluster.nodes[-1]
    status = json.loads(honest_request(node, "/api/v1/status")[1])
    raft_id = next(member["raft_id"] for member in status["nodes"] if member["id"] == node.name)
    token_file = write_private(directory / "admin-token", ADMIN_TOKEN)
    remove = [args.binary, "members", "remove", node.name, f"--servers={cluster.nodes[0].url}"]
    subprocess.run([*remove, f"--token-file={token_file}"], check=True, stdout=subprocess.DEVNULL)
    cluster.nodes.pop().kill()
    secret = Path(node.data_dir, "cluster.secret").read_bytes().split()[0]
    # With an older format, the attacks would fail for that reason alone.
    data_format = json.loads(Path(cluster.nodes[0].data_dir, "identity.json").read_text())["format"]
    return RemovedNode(node.name, raft_id, status["cluster_uuid"], secret, data_format)


def start_intruder(args, cluster, directory):
    intruder = Node("n9", directory, *free_ports(2))
    os.mkdir(intruder.data_dir, 0o700)
    stolen = Path(cluster.nodes[0].data_dir, "cluster.secret").read_text()
    write_private(Path(intruder.data_dir, "cluster.secret"), stolen)
    peers = f"{cluster.peers},n9=127.0.0.1:{intruder.http_port}/{intruder.raft_port}"
    # Without tokens, it would be refused for that reason alone.
    intruder.start(args.binary, peers, [f"--tokens={directory / 'tokens'}"])
    return intruder


def measure(args, cluster, directory):
    """Prints the figures, and returns the missed goals."""
    removed = remove_last_node(args, cluster, directory)
    term_before, _ = cluster_state(cluster)
    seconds = 60 * args.minutes
    outcomes_file = directory / "outcomes.json"
    attacker = multiprocessing.get_context("fork").Process(
        target=run_attacker, args=(cluster.nodes, removed, args.attacks, seconds, outcomes_file))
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
    outcomes_by_attack = json.loads(outcomes_file.read_text())
    for name, outcomes in sorted(outcomes_by_attack.items()):
        print(f"{name}: " + ", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items())))

    missed = ["a node accepted a forgery"] if "200" in outcomes_by_attack.get("forgeries", {}) else []
    for route in ("mark", "trace"):
        own = [attempt for attempt in attempts if attempt.route == route]
        times_s = [attempt.seconds for attempt in own if not attempt.failure]
        timing = f"; median {statistics.median(times_s):.1f} s, slowest {max(times_s):.1f} s" if times_s else ""
        print(f"honest {route}s: {len(times_s)} of {len(own)} succeeded{timing}")
        for failure, count in collections.Counter(attempt.failure for attempt in own if attempt.failure).most_common(3):
            print(f"  {count} times: {failure}")
        if not times_s or len(times_s) < len(own):
            missed.append(f"a {route} failed")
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
    if names_after != {node.name for node in cluster.nodes}:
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
    # The fourth node is removed before the attacks begin.
    with unstarted(4) as cluster:
        # A node registers itself below the home directory.
        os.environ["HOME"] = os.environ["XDG_STATE_HOME"] = str(cluster.directory)
        start_nodes(args, cluster, cluster.directory)
        missed = measure(args, cluster, cluster.directory)
    print("\n".join(f"FAIL {goal}" for goal in missed) or "PASS")
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
