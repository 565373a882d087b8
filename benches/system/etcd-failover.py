#!/usr/bin/env python3
"""Measures how long etcd takes to recover from the death of its leader, as failover-drill does.

Starts three etcd nodes on this machine in a temporary directory. Then repeats these steps: send a new
write to each surviving node every 5 ms over the HTTP-JSON gateway, without waiting for earlier
ones; kill the leader with SIGKILL; measure the time until the first write that was sent after the
kill is acknowledged; restart the killed node. With --freeze, the leader is stopped with SIGSTOP
instead: it stays connected, but does not respond. Needs python3 and etcd (Debian: etcd-server).

    benches/system/etcd-failover.py                         # etcd's defaults, idle
    benches/system/etcd-failover.py --tuned                 # heartbeat 10 ms, election timeout 50 ms
    benches/system/etcd-failover.py --tuned --clients 21    # with 21 other writers at the same time
    benches/system/etcd-failover.py --freeze                # a frozen leader
"""

import argparse
import asyncio
import base64
import functools
import json
import multiprocessing
import os
import random
import resource
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

from nodes import etcd_command

NODES = 3
WRITE_EVERY_S = 0.005
LEAD_IN_S = 0.05
# Limit on in-flight writes per node. Without a leader, etcd fails a write only after its
# own timeout of 7 s, so this must be enough for the writes of 7 s.
IN_FLIGHT_MAX = 2000
FAILOVER_MAX_S = 30.0
HEALTHY_TIMEOUT_S = 60.0
# Below the ephemeral ports, which the kernel assigns to outgoing connections.
PORTS = range(20000, 32000)


class Connections:
    """Keep-alive HTTP/1.1 connections to one port."""

    def __init__(self, port, host="127.0.0.1"):
        self.port = port
        self.host = host
        self.idle = []

    async def post(self, path, body):
        """Like `request`, but sends and returns JSON."""
        return json.loads(await self.request("POST", path, json.dumps(body).encode()))

    async def request(self, method, path, data=b"", header_lines=()):
        """Returns the body of the response. Raises an error if there is none or if it is not a 200."""
        pair = await self._take()
        reader, writer = pair
        try:
            lines = [f"{method} {path} HTTP/1.1", f"Host: {self.host}", f"Content-Length: {len(data)}", *header_lines]
            head = "\r\n".join(lines) + "\r\n\r\n"
            writer.write(head.encode() + data)
            response = await self._read(reader)
        except BaseException:
            writer.close()
            raise
        self.idle.append(pair)
        return response

    async def _take(self):
        """Returns an idle connection that the server has not closed, or a new one."""
        while self.idle:
            reader, writer = self.idle.pop()
            if not (reader.at_eof() or writer.is_closing()):
                return reader, writer
            writer.close()
        return await self._open()

    async def _open(self):
        return await asyncio.open_connection(self.host, self.port)

    @staticmethod
    async def _read(reader):
        head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        lines = head.split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines[1:] if ": " in line)
        if "content-length" in headers:
            body = await reader.readexactly(int(headers["content-length"]))
        else:
            body = b""
            while size := int(await reader.readline(), 16):
                body += await reader.readexactly(size)
                await reader.readexactly(2)
            await reader.readexactly(2)
        if " 200 " not in lines[0]:
            raise OSError(f"{lines[0]}: {body[:100]!r}")
        return body

    def close(self):
        while self.idle:
            self.idle.pop()[1].close()


async def put(connections, key_bytes=12, value_bytes=100):
    """Writes a new key."""
    key = base64.b64encode(os.urandom(key_bytes)).decode()
    await connections.post("/v3/kv/put", {"key": key, "value": base64.b64encode(b"x" * value_bytes).decode()})


def raise_file_limit():
    """Allows a connection for each waiting write."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


def free_ports(count):
    sockets = []
    while len(sockets) < count:
        sock = socket.socket()
        try:
            sock.bind(("127.0.0.1", random.choice(PORTS)))
            sockets.append(sock)
        except OSError:
            sock.close()
    ports = [sock.getsockname()[1] for sock in sockets]
    for sock in sockets:
        sock.close()
    return ports


class Cluster:
    def __init__(self, args, directory):
        ports = free_ports(2 * NODES)
        self.client_ports, self.peer_ports = ports[:NODES], ports[NODES:]
        self.args, self.directory = args, directory
        self.processes = [None] * NODES
        self.connections = [Connections(port) for port in self.client_ports]

    def start(self, node):
        peers = {f"e{n}": f"127.0.0.1:{port}" for n, port in enumerate(self.peer_ports)}
        client = f"127.0.0.1:{self.client_ports[node]}"
        command = etcd_command(self.args.etcd, f"e{node}", f"{self.directory}/e{node}", client, peers)
        command += ["--initial-cluster-token", self.directory]
        if self.args.heartbeat_ms:
            command += ["--heartbeat-interval", str(self.args.heartbeat_ms)]
        if self.args.election_ms:
            command += ["--election-timeout", str(self.args.election_ms)]
        environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD_")}
        with open(f"{self.directory}/e{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=environment
            )

    def kill(self, node):
        """Kills a node. Returns the time just before."""
        at = time.monotonic()
        self.processes[node].send_signal(signal.SIGKILL)
        self.processes[node].wait()
        self.processes[node] = None
        return at

    def freeze(self, node):
        """Suspends a node. Returns the time just before."""
        at = time.monotonic()
        self.processes[node].send_signal(signal.SIGSTOP)
        return at

    def kill_all(self):
        for process in filter(None, self.processes):
            process.kill()
        for process in filter(None, self.processes):
            process.wait()

    async def _leader(self):
        """Returns the leader's number if all nodes follow it and have its log, else None."""
        try:
            requests = [c.post("/v3/maintenance/status", {}) for c in self.connections]
            statuses = await asyncio.wait_for(asyncio.gather(*requests), 1.0)
        except (OSError, EOFError, ValueError, asyncio.TimeoutError):
            return None
        members = [status["header"]["member_id"] for status in statuses]
        leaders = {status.get("leader", "0") for status in statuses}
        applied = [int(status.get("raftAppliedIndex", 0)) for status in statuses]
        if len(leaders) != 1 or max(applied) - min(applied) > 100:
            return None
        leader = leaders.pop()
        return members.index(leader) if leader in members else None

    async def wait_healthy(self):
        deadline = time.monotonic() + HEALTHY_TIMEOUT_S
        while time.monotonic() < deadline:
            for node, process in enumerate(self.processes):
                if process and process.poll() is not None:
                    sys.exit(f"e{node} exited unexpectedly, see {self.directory}/e{node}.log")
            leader = await self._leader()
            if leader is not None:
                return leader
            await asyncio.sleep(0.02)
        sys.exit(f"the nodes follow no common leader within {HEALTHY_TIMEOUT_S:.0f} s")


class Probe:
    """Sends writes to the surviving nodes, and records when each was sent and acknowledged."""

    def __init__(self, survivors, every_s=WRITE_EVERY_S):
        """`survivors` has an async function for each node, which writes once or raises an error."""
        self.survivors = survivors
        self.every_s = every_s
        self.acks = []
        self.on_ack = asyncio.Event()
        self.writes = set()

    async def _write(self, write):
        sent = time.monotonic()
        try:
            await write()
        except (OSError, EOFError, ValueError):
            return
        self.acks.append((sent, time.monotonic()))
        self.on_ack.set()

    async def _pace(self, write):
        waiting = set()
        due = time.monotonic()
        while True:
            if len(waiting) < IN_FLIGHT_MAX:
                task = asyncio.create_task(self._write(write))
                for group in (waiting, self.writes):
                    group.add(task)
                    task.add_done_callback(group.discard)
            due = max(due + self.every_s, time.monotonic())
            await asyncio.sleep(due - time.monotonic())

    async def first_ack_after(self, fault):
        """Returns the milliseconds from the fault to the first acknowledgement, or None if there
        was none."""
        pacing = [asyncio.create_task(self._pace(write)) for write in self.survivors]
        try:
            await asyncio.sleep(LEAD_IN_S)
            at = fault()
            deadline = at + FAILOVER_MAX_S
            while time.monotonic() < deadline:
                after = [acked for sent, acked in self.acks if sent >= at]
                if after:
                    return (min(after) - at) * 1e3
                self.on_ack.clear()
                try:
                    await asyncio.wait_for(self.on_ack.wait(), 0.1)
                except asyncio.TimeoutError:
                    pass
            return None
        finally:
            for task in pacing:
                task.cancel()
            await asyncio.gather(*pacing, return_exceptions=True)
            late = list(self.writes)
            for task in late:
                task.cancel()
            await asyncio.gather(*late, return_exceptions=True)


def load(ports, clients):
    """Runs writers until killed. Each waits for a response before it writes again."""

    async def client(number):
        connections = [Connections(port) for port in ports]
        turn = number
        while True:
            turn += 1
            try:
                await asyncio.wait_for(put(connections[turn % len(ports)]), 1.0)
            except (OSError, EOFError, ValueError, asyncio.TimeoutError):
                await asyncio.sleep(0.001)

    async def all_clients():
        await asyncio.gather(*(client(number) for number in range(clients)))

    signal.signal(signal.SIGINT, signal.SIG_IGN)
    asyncio.run(all_clients())


async def measure(args, cluster):
    for node in range(NODES):
        cluster.start(node)
    leader = await cluster.wait_healthy()
    times = []
    for number in range(1, args.iterations + 1):
        await asyncio.sleep(random.uniform(0.4, 0.65))
        leader = await cluster.wait_healthy()
        survivors = [functools.partial(put, cluster.connections[node]) for node in range(NODES) if node != leader]
        fault = cluster.freeze if args.freeze else cluster.kill
        elapsed = await Probe(survivors).first_ack_after(functools.partial(fault, leader))
        if args.freeze:
            cluster.kill(leader)
        if elapsed is None:
            sys.exit(f"no write was acknowledged within {FAILOVER_MAX_S:.0f} s")
        times.append(elapsed)
        cluster.connections[leader].close()
        if not args.json:
            print(f"{number:4} of {args.iterations}: {elapsed:8.1f} ms", file=sys.stderr)
        cluster.start(leader)
    return times


def percentile(times, percent):
    ordered = sorted(times)
    return ordered[max(0, -(-len(ordered) * percent // 100) - 1)]


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--iterations", type=int, default=20, help="number of faults (20)")
    parser.add_argument("--freeze", action="store_true", help="stop the leader, do not kill it")
    parser.add_argument("--tuned", action="store_true", help="heartbeat 10 ms, election 50 ms")
    parser.add_argument("--heartbeat-ms", type=int, help="etcd's default is 100")
    parser.add_argument("--election-ms", type=int, help="etcd's default is 1000")
    parser.add_argument("--clients", type=int, default=0, help="busy writers meanwhile (0)")
    parser.add_argument("--etcd", default="etcd", help="the etcd to run")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    if args.tuned:
        args.heartbeat_ms, args.election_ms = args.heartbeat_ms or 10, args.election_ms or 50
    if args.iterations < 1:
        parser.error("--iterations must be 1 or more")
    if not shutil.which(args.etcd):
        sys.exit(f"there is no {args.etcd}; on Debian: apt install etcd-server")
    raise_file_limit()
    version = subprocess.run([args.etcd, "--version"], capture_output=True, text=True, check=True)
    directory = tempfile.mkdtemp(prefix="etcd-failover-")
    cluster, writers, done = Cluster(args, directory), None, False
    try:
        if args.clients:
            writers = multiprocessing.Process(
                target=load, args=(cluster.client_ports, args.clients), daemon=True
            )
            writers.start()
        times = asyncio.run(measure(args, cluster))
        done = True
    finally:
        if writers:
            writers.kill()
            writers.join()
        cluster.kill_all()
        if done:
            shutil.rmtree(directory)
    result = {
        "etcd": version.stdout.split("\n")[0].removeprefix("etcd Version: "),
        "heartbeat_ms": args.heartbeat_ms or 100,
        "election_ms": args.election_ms or 1000,
        "clients": args.clients,
        "fault": "freeze" if args.freeze else "kill",
        "iterations": len(times),
        "first_commit_ms": {name: percentile(times, percent)
                            for name, percent in (("p50", 50), ("p99", 99), ("max", 100))},
    }
    if args.json:
        print(json.dumps(result, indent=2))
        return
    spread = result["first_commit_ms"]
    print(
        f"etcd {result['etcd']}, heartbeat {result['heartbeat_ms']} ms, election timeout "
        f"{result['election_ms']} ms, {args.clients} clients: {result['fault']} to first acknowledged write "
        f"median {spread['p50']:.0f} ms, max {spread['max']:.0f} ms, of {len(times)}"
    )


if __name__ == "__main__":
    main()
