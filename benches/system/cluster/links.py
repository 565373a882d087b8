#!/usr/bin/env python3
"""Compares the failover of stegcluster with that of etcd, on loopback and on a simulated hotspot.

One cluster of three nodes runs at a time, each node on a host of its own. The clients run on the third host, so they
reach the other two nodes over the link. They never retry. The phases:

  idle      Nobody sends a request. Measures the traffic.
  crash     The leader is killed several times. Measures the time until a client has a write acknowledged.
  freeze    The same, but the leader is frozen.
  pauses    The leader's radio pauses for 80 ms, 30 times. Counts the new terms, none of which was needed.
  limit     Finds the longest pause that causes no election in 15 tries.

Prints a Markdown table. Exits with 1 if a phase fails, if a pause makes stegcluster hold an election, or if etcd with
its defaults replaces a crashed leader sooner.

Needs Linux, util-linux, iproute2, access to /dev/net/tun, and etcd (Debian: etcd-server).
"""

import argparse
import asyncio
import base64
import collections
import contextlib
import functools
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import signal
import statistics
import sys
import tempfile
import time

import probe
from network import Link, Network, enter_private_network, prepare_for_hosts
from nodes import REQUEST_TIMEOUT_S, Node, etcd_command

LINKS = {
    "loopback": Link("loopback"),
    "hotspot": Link("hotspot", delay_ms=5, jitter_ms=2, rate_kbit_s=30_000),
}
PHASES = ["idle", "crash", "freeze", "pauses", "limit"]
ETCD_FLAGS = {
    "default": [],
    # With a timeout of 150 ms, it sometimes holds elections in the phase `pauses`.
    "steady": ["--heartbeat-interval=20", "--election-timeout=200"],
    "tuned": ["--heartbeat-interval=10", "--election-timeout=50"],
}
NODES = 3
# The nodes get this long to adapt to the link.
LEAD_IN_S = 3
READY_TIMEOUT_S = 20
PAUSES = 30
PAUSE_S = 0.08
PAUSE_INTERVAL_S = 1.2
LIMIT_PAUSES = 15
LIMIT_LENGTHS_MS = [0, 20, 40, 60, 80, 100, 120, 140, 160, 180, 200, 400, 600, 800, 1000]
# A multiple of the periods of all messages.
IDLE_S = 30
REQUEST_ERRORS = (OSError, EOFError, ValueError, asyncio.TimeoutError)

RaftState = collections.namedtuple("RaftState", "term is_leader")
# `kind` is a subclass of `Member`.
System = collections.namedtuple("System", "kind binary flags")


class PhaseError(Exception):
    """The cluster is not in the state that a phase needs."""


async def read_metrics(connections, *names):
    """Returns the values of Prometheus metrics that have no labels."""
    text = (await connections.request("GET", "/metrics")).decode()
    found = [re.search(rf"^{name} (\S+)$", text, re.MULTILINE) for name in names]
    if not all(found):
        raise ValueError(f"{connections.host} lacks one of the metrics {names}")
    return [int(float(match[1])) for match in found]


class ClientConnections(probe.Connections):
    """Connections that come from `client_host`."""

    def __init__(self, port, address, client_host):
        super().__init__(port, address)
        self.client_host = client_host

    async def _open(self):
        with contextlib.ExitStack() as on_error:
            sock = on_error.enter_context(self.client_host.socket())
            sock.setblocking(False)
            await asyncio.get_running_loop().sock_connect(sock, (self.host, self.port))
            on_error.pop_all()
        return await asyncio.open_connection(sock=sock)


class Member(Node):
    """A node of either system, on a host of its own. Writes use the link, and observations bypass it."""

    def __init__(self, name, directory, host, client_host):
        super().__init__(name, directory, self.PORT, raft_port=None)
        self.host = host
        self.connections = probe.Connections(self.PORT, host.address)
        self.client = ClientConnections(self.PORT, host.address, client_host)


class StegclusterMember(Member):
    """Reads /metrics, not /api/v1/status: a reader of the status makes the nodes poll each other more often."""

    PORT = 8081

    def command(self, binary, members):
        peers = ",".join(f"{member.name}={member.host.address}:{self.PORT}" for member in members)
        return [binary, "serve", f"--id={self.name}", f"--peers={peers}", f"--data-dir={self.data_dir}"]

    async def write(self):
        """Returns the write's durability."""
        # A client on another host may commit only test records.
        response = await self.client.request("POST", "/api/commit", header_lines=["X-Test-Run: links"])
        return json.loads(response)["durability"]

    async def raft_state(self):
        return RaftState(*await read_metrics(self.connections, "stegcluster_raft_term", "stegcluster_raft_is_leader"))


class EtcdMember(Member):
    PORT = 2379
    PEER_PORT = 2380
    # Together as large as one of our records.
    KEY_BYTES = 36
    VALUE_BYTES = 300

    def command(self, binary, members):
        peers = {member.name: f"{member.host.address}:{self.PEER_PORT}" for member in members}
        return etcd_command(binary, self.name, self.data_dir, f"{self.host.address}:{self.PORT}", peers)

    async def write(self):
        key = base64.b64encode(os.urandom(self.KEY_BYTES)).decode()
        value = base64.b64encode(b"x" * self.VALUE_BYTES).decode()
        await self.client.post("/v3/kv/put", {"key": key, "value": value})
        return "quorum"

    async def raft_state(self):
        status = await self.connections.post("/v3/maintenance/status", {})
        return RaftState(int(status.get("raftTerm", 0)), status.get("leader") == status["header"]["member_id"])


async def attempt(request, timeout_s=REQUEST_TIMEOUT_S):
    """Returns the result of a request, or None if it fails."""
    try:
        return await asyncio.wait_for(request, timeout_s)
    except REQUEST_ERRORS:
        return None


class Trial:
    """Takes one cluster on one link through the phases."""

    def __init__(self, args, number, link_name, system_name, directory):
        self.args = args
        self.name = f"{link_name} {system_name}"
        self.system = args.systems[system_name]
        self.network = Network(number, NODES, LINKS[link_name])
        hosts = self.network.hosts
        self.members = [self.system.kind(f"n{i}", directory, host, hosts[-1]) for i, host in enumerate(hosts, 1)]
        self.results = {}

    def log(self, text):
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} {self.name}: {text}", file=sys.stderr, flush=True)

    def start(self, member):
        member.spawn(member.host.command(member.command(self.system.binary, self.members) + self.system.flags))

    async def raft_states(self):
        """Returns the state of each member that responds."""
        states = await asyncio.gather(*(attempt(member.raft_state(), 1) for member in self.members))
        return {member: state for member, state in zip(self.members, states, strict=True) if state}

    async def term(self):
        states = await self.raft_states()
        if not states:
            raise PhaseError("no node responds")
        return max(state.term for state in states.values())

    async def leader(self):
        """Waits until a write through each member reaches a quorum. Returns the leader."""
        deadline = time.monotonic() + READY_TIMEOUT_S
        while (left_s := deadline - time.monotonic()) > 0:
            for member in self.members:
                if member.process.poll() is not None:
                    raise PhaseError(f"{member.name} exited with code {member.process.returncode}")
            writes = (attempt(member.write(), min(left_s, 3)) for member in self.members)
            durabilities = await asyncio.gather(*writes)
            if set(durabilities) == {"quorum"}:
                states = await self.raft_states()
                leaders = [member for member, state in states.items() if state.is_leader]
                if len(leaders) == 1 and len({state.term for state in states.values()}) == 1:
                    return leaders[0]
            await asyncio.sleep(0.1)
        raise PhaseError(f"not every node could write within {READY_TIMEOUT_S} s")

    def record(self, phase, result):
        self.results[phase] = result
        self.log(f"{phase} {json.dumps(result)}")

    async def form(self):
        for member in self.members:
            self.start(member)
        await self.leader()
        if not self.network.link.is_fast:
            self.network.make_slow()
            await asyncio.sleep(LEAD_IN_S)

    async def idle(self):
        await asyncio.sleep(LEAD_IN_S)
        before = self.network.sent_bytes.value
        await asyncio.sleep(IDLE_S)
        kb_per_s = (self.network.sent_bytes.value - before) / 1000 / IDLE_S
        # Only the forwarder counts bytes.
        self.record("idle", {"kb_per_s": kb_per_s if self.network.is_slow else None})

    async def fail_leader(self, signal_number):
        """Kills or freezes the leader, and brings it back. Returns the milliseconds until a quorum acknowledged."""
        leader = await self.leader()
        writes = [member.write for member in self.members if member is not leader]

        def fault():
            at = time.monotonic()
            leader.signal(signal_number)
            return at

        elapsed_ms = await probe.Probe(writes).first_ack_after(fault)
        if signal_number == signal.SIGSTOP:
            leader.signal(signal.SIGCONT)
        else:
            leader.wait()
            self.start(leader)
        if elapsed_ms is None:
            raise PhaseError(f"no write reached a quorum within {probe.FAILOVER_MAX_S:.0f} s of the fault")
        await self.leader()
        return round(elapsed_ms, 1)

    async def fail_leaders(self, phase, signal_number):
        times_ms = []
        for _ in range(self.args.faults):
            await asyncio.sleep(random.uniform(1, 2))
            times_ms.append(await self.fail_leader(signal_number))
        self.record(phase, {"times_ms": times_ms, "median_ms": statistics.median(times_ms)})

    async def pause_leader(self, length_s: float) -> None:
        """Pauses the leader's radio once, and waits for any election that follows."""
        with self.network.off_the_air((await self.leader()).host):
            await asyncio.sleep(length_s)
        await asyncio.sleep(PAUSE_INTERVAL_S)

    async def pauses(self):
        # Only the forwarder drops packets.
        if not self.network.is_slow:
            self.record("pauses", {"elections": None})
            return
        term = await self.term()
        for _ in range(PAUSES):
            await self.pause_leader(PAUSE_S)
        self.record("pauses", {"elections": await self.term() - term})

    async def rides_out(self, length_ms: int) -> bool:
        term = await self.term()
        for _ in range(LIMIT_PAUSES):
            await self.pause_leader(length_ms / 1000)
            if await self.term() != term:
                return False
        return True

    async def limit(self) -> None:
        """Finds the longest harmless pause by bisection."""
        if not self.network.is_slow:
            self.record("limit", {"pause_ms": None})
            return
        lengths_ms = LIMIT_LENGTHS_MS
        while len(lengths_ms) > 1:
            middle = len(lengths_ms) // 2
            lengths_ms = lengths_ms[middle:] if await self.rides_out(lengths_ms[middle]) else lengths_ms[:middle]
        self.record("limit", {"pause_ms": lengths_ms[0]})

    async def run(self):
        steps = {
            "start": self.form,
            "idle": self.idle,
            "crash": functools.partial(self.fail_leaders, "crash", signal.SIGKILL),
            "freeze": functools.partial(self.fail_leaders, "freeze", signal.SIGSTOP),
            "pauses": self.pauses,
            "limit": self.limit,
        }
        errors = []
        for phase in ("start", *self.args.phases):
            try:
                await steps[phase]()
            except PhaseError as error:
                errors.append(f"{phase}: {error}")
                self.log(errors[-1])
        lag_ms = round(1000 * self.network.forwarder_lag_s.value, 1)
        return {**self.results, "errors": errors, "forwarder_lag_ms": lag_ms}

    def stop(self):
        for member in self.members:
            if member.process:
                member.kill()
        self.network.forwarder.kill()


def run_trials(args, root):
    """Returns the results by link and system."""
    results = collections.defaultdict(dict)
    for number, (link, system) in enumerate(itertools.product(args.links, args.systems)):
        directory = root / f"{link}-{system}"
        directory.mkdir()
        # A node registers itself below the home directory.
        os.environ["HOME"] = os.environ["XDG_STATE_HOME"] = str(directory)
        trial = Trial(args, number, link, system, directory)
        try:
            results[link][system] = asyncio.run(trial.run())
        finally:
            trial.stop()
    return results


def cell(trial, phase, key):
    if phase not in trial:
        return "error"
    return "-" if trial[phase][key] is None else f"{trial[phase][key]:,.0f}"


def table(args, results):
    """Returns Markdown with a column for each link."""
    rows = [
        ("idle", "idle traffic, kB/s", "kb_per_s"),
        ("crash", "leader killed: median ms to the first write", "median_ms"),
        ("freeze", "leader frozen: median ms to the first write", "median_ms"),
        ("pauses", f"needless elections in {PAUSES} pauses of {1000 * PAUSE_S:.0f} ms", "elections"),
        ("limit", "longest pause without an election, ms", "pause_ms"),
    ]
    lines = [[" / ".join(args.systems), *(LINKS[link].title for link in results)], ["---"] * (1 + len(results))]
    for phase, title, key in rows:
        if phase in args.phases:
            cells = (" / ".join(cell(trial, phase, key) for trial in trials.values()) for trials in results.values())
            lines.append([title, *cells])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def missed_goals(trials):
    """Yields a sentence for each goal that stegcluster missed on a link. A failed comparison is a missed goal too."""
    for system, trial in trials.items():
        yield from (f"{system}, {error}" for error in trial["errors"])
    ours, etcd = trials["stegcluster"], trials["default etcd"]
    if "pauses" in ours and ours["pauses"]["elections"]:
        yield f"pauses: {ours['pauses']['elections']} needless elections"
    if "crash" in ours and "crash" in etcd:
        our_ms, etcd_ms = ours["crash"]["median_ms"], etcd["crash"]["median_ms"]
        if our_ms >= etcd_ms:
            yield f"crash: {our_ms:.0f} ms, but etcd takes {etcd_ms:.0f}"


def subset_of(choices):
    def parse(text):
        names = text.split(",")
        if unknown := set(names) - set(choices):
            raise argparse.ArgumentTypeError(f"{', '.join(unknown)} is not one of {', '.join(choices)}")
        return [choice for choice in choices if choice in names]

    return parse


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("--links", type=subset_of(LINKS), default=",".join(LINKS), help="(%(default)s)")
    parser.add_argument("--phases", type=subset_of(PHASES), default=",".join(PHASES), help="(%(default)s)")
    parser.add_argument("--faults", type=int, default=7, help="how often the leader is killed or frozen (7)")
    args = parser.parse_args()
    if args.faults < 1:
        parser.error("--faults must be at least 1")
    args.systems = {"stegcluster": System(StegclusterMember, args.binary, [])}
    args.systems |= {f"{name} etcd": System(EtcdMember, "etcd", flags) for name, flags in ETCD_FLAGS.items()}
    for program in (*(system.binary for system in args.systems.values()), "unshare", "nsenter", "ip"):
        if not shutil.which(program):
            parser.error(f"cannot run {program}; on Debian: apt install etcd-server iproute2 util-linux")
    return args


def main():
    args = parse_arguments()
    enter_private_network()
    prepare_for_hosts()
    probe.raise_file_limit()
    with tempfile.TemporaryDirectory(prefix="stegcluster-links-") as root:
        results = run_trials(args, pathlib.Path(root))
    missed = [f"{name}: {goal}" for name, trials in results.items() for goal in missed_goals(trials)]
    congestion_control = pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    lag_ms = max(trial["forwarder_lag_ms"] for trials in results.values() for trial in trials.values())
    print(f"{time.strftime('%Y-%m-%d')}, {os.cpu_count()} cores, TCP with {congestion_control}. "
          f"The forwarders were at most {lag_ms:.0f} ms late.\n\n{table(args, results)}\n")
    print("\n".join(f"FAIL {goal}" for goal in missed) or "PASS: no goal of these phases was missed")
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
