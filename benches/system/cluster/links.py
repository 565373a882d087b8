#!/usr/bin/env python3
"""Compares stegcluster with etcd on simulated links, such as a phone's hotspot. Each cluster has three nodes.

One cluster runs at a time, each node on a host of its own. The clients run on the third host, so they reach the other
two nodes over the link. They never retry. Each writes through one node, and pauses for 0.2 s between writes. An
election is counted as a new term. The phases:

  switch    The link is fast, and suddenly becomes slow.
  idle      Nobody sends a request. Measures the traffic.
  steady    The link stays slow.
  crash     The leader is killed several times. Measures the time until a client has a write acknowledged.
  freeze    The same, but the leader is frozen.
  pauses    The leader's radio pauses for 80 ms, 30 times. Counts the elections, none of which was needed.
  catch-up  A follower misses 4,000 commits, which are made on a fast link. It starts again on the slow link.
            Measures the time until it has applied all that the leader had applied at that start.
  recover   The link suddenly becomes fast.

Prints a Markdown table. Exits with 1 if stegcluster misses a goal:

  - A sudden change of the link causes at most one election, and a steady link or a pause none.
  - Every write reaches a quorum.
  - With `--etcd default`: it replaces a crashed leader sooner than etcd, and its follower catches up at least as fast.

Needs Linux, util-linux, iproute2, access to /dev/net/tun, and etcd (Debian: etcd-server).

    benches/system/cluster/links.py BINARY --links hotspot --etcd default,tuned
    benches/system/cluster/links.py BINARY --links hotspot,no-marks --phases crash --bench --baseline OLD
"""

import argparse
import asyncio
import base64
import collections
import contextlib
import dataclasses
import functools
import itertools
import json
import math
import os
import pathlib
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time

import probe
from network import Link, Network, enter_private_network, prepare_for_hosts
from nodes import REQUEST_TIMEOUT_S, Node, etcd_command
from throughput import machine

HOTSPOT = Link("hotspot", delay_ms=5, jitter_ms=2, rate_kbit_s=30_000)
LINKS = {
    "loopback": Link("loopback"),
    "hotspot": HOTSPOT,
    "no-marks": dataclasses.replace(HOTSPOT, title="hotspot that ignores marks", honours_marks=False),
    "lossy": dataclasses.replace(HOTSPOT, title="hotspot, jitter, 1 % loss", jitter_ms=10, loss_percent=1),
    "112ms": Link("112 ms, jitter, 1 % loss", delay_ms=26, jitter_ms=30, loss_percent=1),
    "300ms": Link("300 ms, 2 % loss", delay_ms=150, loss_percent=2),
    "1mbit": Link("1 Mbit/s", rate_kbit_s=1000, queue_packets=32),
}
PHASES = ["switch", "idle", "steady", "crash", "freeze", "pauses", "catch-up", "recover"]
ETCD_FLAGS = {"default": [], "tuned": ["--heartbeat-interval=10", "--election-timeout=50"]}
NODES = 3
WRITE_PAUSE_S = 0.2
# Writes run for this long before the link changes, and before a follower returns.
LEAD_IN_S = 3
READY_TIMEOUT_S = 20
# The probe's usual 400 writes a second would fill a link that is slower than a hotspot.
SLOW_PROBE_EVERY_S = 0.05
PAUSES = 30
PAUSE_S = 0.08
PAUSE_INTERVAL_S = 2
MISSED_COMMITS = 4000
FILL_CLIENTS = 20
# A multiple of the periods of all messages.
IDLE_S = 30
RECOVER_S = 15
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

    async def applied_index(self):
        return (await read_metrics(self.connections, "stegcluster_raft_applied_index"))[0]


class EtcdMember(Member):
    """Reads the applied index from a metrics port, because the client port opens only after the catch-up."""

    PORT = 2379
    PEER_PORT = 2380
    METRICS_PORT = 2381
    # Together as large as one of our records.
    KEY_BYTES = 36
    VALUE_BYTES = 300

    def __init__(self, name, directory, host, client_host):
        super().__init__(name, directory, host, client_host)
        self.metrics = probe.Connections(self.METRICS_PORT, host.address)

    def command(self, binary, members):
        peers = {member.name: f"{member.host.address}:{self.PEER_PORT}" for member in members}
        command = etcd_command(binary, self.name, self.data_dir, f"{self.host.address}:{self.PORT}", peers)
        return [*command, f"--listen-metrics-urls=http://{self.host.address}:{self.METRICS_PORT}"]

    async def write(self):
        key = base64.b64encode(os.urandom(self.KEY_BYTES)).decode()
        value = base64.b64encode(b"x" * self.VALUE_BYTES).decode()
        await self.client.post("/v3/kv/put", {"key": key, "value": value})
        return "quorum"

    async def raft_state(self):
        status = await self.connections.post("/v3/maintenance/status", {})
        return RaftState(int(status.get("raftTerm", 0)), status.get("leader") == status["header"]["member_id"])

    async def applied_index(self):
        return (await read_metrics(self.metrics, "etcd_server_proposals_applied_total"))[0]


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
        self.client_host = hosts[-1]
        self.members = [self.system.kind(f"n{i}", directory, host, self.client_host) for i, host in enumerate(hosts, 1)]
        # The follower that misses commits.
        self.absent = None
        self.results = {}

    def log(self, text):
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} {self.name}: {text}", file=sys.stderr, flush=True)

    def start(self, member):
        member.spawn(member.host.command(member.command(self.system.binary, self.members) + self.system.flags))

    def set_slow(self, is_slow):
        if is_slow != self.network.is_slow and not self.network.link.is_fast:
            self.network.set_slow(is_slow)
            self.log(f"the link is {'slow' if is_slow else 'fast'}")

    @contextlib.asynccontextmanager
    async def beside_bench(self, result):
        """With --bench, runs the deployment guide's load on the clients' host, and adds its figures to `result`."""
        if not self.args.bench:
            yield
            return
        command = [self.system.binary, "bench", "--clients=20", "--duration=24h", "--json"]
        bench = await asyncio.create_subprocess_exec(*self.client_host.command(command), stdout=subprocess.PIPE)
        try:
            await asyncio.sleep(LEAD_IN_S)
            yield
        finally:
            if bench.returncode is not None:
                raise PhaseError(f"bench exited with code {bench.returncode}")
            bench.send_signal(signal.SIGINT)
            report = json.loads((await bench.communicate())[0])
        result.update(bench_rps=report["throughput_rps"], bench_failed=report["failed"])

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
        """Waits until a write through each running member reaches a quorum. Returns the leader."""
        running = [member for member in self.members if member is not self.absent]
        deadline = time.monotonic() + READY_TIMEOUT_S
        while (left_s := deadline - time.monotonic()) > 0:
            for member in running:
                if member.process.poll() is not None:
                    raise PhaseError(f"{member.name} exited with code {member.process.returncode}")
            durabilities = await asyncio.gather(*(attempt(member.write(), min(left_s, 3)) for member in running))
            if set(durabilities) == {"quorum"}:
                states = await self.raft_states()
                leaders = [member for member, state in states.items() if state.is_leader]
                if len(leaders) == 1 and len({state.term for state in states.values()}) == 1:
                    return leaders[0]
            await asyncio.sleep(0.1)
        raise PhaseError(f"not every node could write within {READY_TIMEOUT_S} s")

    @contextlib.asynccontextmanager
    async def observe(self, phase):
        """Writes through all running members, and records the outcomes and the elections as the phase's result."""
        result = {"quorum": 0, "failed": 0}
        latencies_ms = []
        done = asyncio.Event()

        async def write(member):
            await asyncio.sleep(random.uniform(0, WRITE_PAUSE_S))
            while not done.is_set():
                sent = time.monotonic()
                result[await attempt(member.write()) or "failed"] += 1
                latencies_ms.append(1000 * (time.monotonic() - sent))
                await asyncio.sleep(WRITE_PAUSE_S)

        term = await self.term()
        writers = [asyncio.create_task(write(member)) for member in self.members if member is not self.absent]
        try:
            yield result
        finally:
            done.set()
            await asyncio.gather(*writers)
        result["elections"] = await self.term() - term
        if latencies_ms:
            result["write_median_ms"] = round(statistics.median(latencies_ms), 1)
            result["write_max_ms"] = round(max(latencies_ms), 1)
        self.record(phase, result)

    def record(self, phase, result):
        self.results[phase] = result
        self.log(f"{phase} {json.dumps(result)}")

    async def ensure_slow(self):
        """Makes the link slow, unless an earlier phase did."""
        if not self.network.is_slow:
            self.set_slow(True)
            await asyncio.sleep(LEAD_IN_S)

    async def form(self):
        for member in self.members:
            self.start(member)
        await self.leader()

    async def switch(self):
        async with self.observe("switch"):
            await asyncio.sleep(LEAD_IN_S)
            self.set_slow(True)
            await asyncio.sleep(self.args.switch_seconds)

    async def idle(self):
        await self.ensure_slow()
        await asyncio.sleep(LEAD_IN_S)
        before = self.network.sent_bytes.value
        await asyncio.sleep(IDLE_S)
        kb_per_s = (self.network.sent_bytes.value - before) / 1000 / IDLE_S
        # Only the forwarder counts bytes.
        self.record("idle", {"kb_per_s": kb_per_s if self.network.is_slow else None})

    async def steady(self):
        await self.ensure_slow()
        async with self.observe("steady") as result, self.beside_bench(result):
            await asyncio.sleep(60 * self.args.minutes)

    async def fail_leader(self, signal_number):
        """Kills or freezes the leader, and brings it back. Returns the milliseconds until a quorum acknowledged."""
        leader = await self.leader()
        writes = [member.write for member in self.members if member is not leader]

        def fault():
            at = time.monotonic()
            leader.signal(signal_number)
            return at

        link = self.network.link
        has_room = link.is_fast or link.rate_kbit_s >= HOTSPOT.rate_kbit_s
        every_s = probe.WRITE_EVERY_S if has_room else SLOW_PROBE_EVERY_S
        elapsed_ms = await probe.Probe(writes, every_s).first_ack_after(fault)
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
        await self.ensure_slow()
        term = await self.term()
        times_ms = []
        result = {"times_ms": times_ms}
        async with self.beside_bench(result):
            for _ in range(self.args.faults):
                await asyncio.sleep(random.uniform(1, 2))
                times_ms.append(await self.fail_leader(signal_number))
        self.record(phase, {**result, "median_ms": statistics.median(times_ms), "elections": await self.term() - term})

    async def pauses(self):
        await self.ensure_slow()
        # Only the forwarder drops packets.
        if not self.network.is_slow:
            self.record("pauses", {"elections": None})
            return
        term = await self.term()
        for _ in range(PAUSES):
            with self.network.off_the_air((await self.leader()).host):
                await asyncio.sleep(PAUSE_S)
            await asyncio.sleep(PAUSE_INTERVAL_S)
        self.record("pauses", {"elections": await self.term() - term})

    async def miss_commits(self):
        async def write(leader):
            for _ in range(MISSED_COMMITS // FILL_CLIENTS):
                if await attempt(leader.write()) != "quorum":
                    raise PhaseError("a commit failed on the fast link")

        self.set_slow(False)
        leader = await self.leader()
        self.absent = next(member for member in self.members if member is not leader)
        self.absent.kill()
        await asyncio.gather(*(write(leader) for _ in range(FILL_CLIENTS)))

    async def catch_up(self):
        await self.miss_commits()
        follower = self.absent
        try:
            async with self.observe("switch of two nodes"):
                self.set_slow(True)
                await asyncio.sleep(LEAD_IN_S)
            async with self.observe("catch-up") as result, self.beside_bench(result):
                others = [member for member in self.members if member is not follower]
                indexes = await asyncio.gather(*(attempt(member.applied_index()) for member in others))
                if None in indexes:
                    raise PhaseError("a node does not report its applied index")
                result["seconds"] = await self.time_to_apply(follower, max(indexes))
        finally:
            self.absent = None

    async def time_to_apply(self, follower, index):
        """Starts the follower. Returns the seconds until it has applied `index`, or None after the timeout."""
        started = time.monotonic()
        self.start(follower)
        while (elapsed_s := time.monotonic() - started) < self.args.catch_up_seconds:
            # Poll ever less often, because etcd's metrics are expensive.
            await asyncio.sleep(max(0.02, elapsed_s / 50))
            if (await attempt(follower.applied_index(), 1) or 0) >= index:
                return round(time.monotonic() - started, 2)
        return None

    async def recover(self):
        await self.ensure_slow()
        async with self.observe("recover"):
            await asyncio.sleep(LEAD_IN_S)
            self.set_slow(False)
            await asyncio.sleep(RECOVER_S - LEAD_IN_S)

    async def run(self):
        steps = {
            "start": self.form,
            "switch": self.switch,
            "idle": self.idle,
            "steady": self.steady,
            "crash": functools.partial(self.fail_leaders, "crash", signal.SIGKILL),
            "freeze": functools.partial(self.fail_leaders, "freeze", signal.SIGSTOP),
            "pauses": self.pauses,
            "catch-up": self.catch_up,
            "recover": self.recover,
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
    if args.logs:
        args.logs.mkdir(parents=True, exist_ok=True)
        for log in root.glob("*/*.log"):
            shutil.copy(log, args.logs / f"{log.parent.name}-{log.name}")
    return results


def format_writes(result):
    return f"{result['quorum']:,}" + (f" ({result['failed']:,} failed)" if result["failed"] else "")


def format_number(key, digits, result):
    return "none" if result.get(key) is None else f"{result[key]:,.{digits}f}"


def table(args, results):
    """Returns Markdown with a column for each link."""
    def number(key, digits=0):
        return functools.partial(format_number, key, digits)

    rows = [
        ("switch", f"the link becomes slow: elections in {args.switch_seconds:g} s", number("elections")),
        ("switch", "writes on a quorum", format_writes),
        ("idle", "idle traffic, kB/s", number("kb_per_s")),
        ("steady", f"steady for {args.minutes:g} min: elections", number("elections")),
        ("steady", "writes on a quorum", format_writes),
        ("steady", "median write, ms", number("write_median_ms")),
        ("crash", "leader killed: median ms to the first write", number("median_ms")),
        ("freeze", "leader frozen: median ms to the first write", number("median_ms")),
        ("pauses", f"needless elections in {PAUSES} pauses of {1000 * PAUSE_S:.0f} ms", number("elections")),
        ("catch-up", f"catch-up of {MISSED_COMMITS:,} commits, s (timeout {args.catch_up_seconds:g})",
         number("seconds", 2)),
        ("catch-up", "elections", number("elections")),
        ("catch-up", "writes on a quorum", format_writes),
        ("recover", "the link recovers: elections", number("elections")),
        ("recover", "writes on a quorum", format_writes),
    ]
    if args.bench:
        rows += [(phase, f"`bench` during {phase}, requests/s", number("bench_rps")) for phase in ("steady", "crash")]
    lines = [[" / ".join(args.systems), *(LINKS[link].title for link in results)], ["---"] * (1 + len(results))]
    for phase, title, format_cell in rows:
        if phase in args.phases:
            cells = (" / ".join(format_cell(trial[phase]) if phase in trial else "error" for trial in trials.values())
                     for trials in results.values())
            lines.append([title, *cells])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def missed_goals(link, trials):
    """Yields a sentence for each goal that stegcluster missed on a link. A failed comparison is a missed goal too."""
    for system, trial in trials.items():
        yield from (f"{system}, {error}" for error in trial["errors"])
    ours = trials["stegcluster"]
    per_change = 0 if link.is_fast else 1
    elections_max = {
        "switch": per_change, "steady": 0, "switch of two nodes": per_change, "catch-up": 0, "recover": per_change,
        "pauses": 0,
    }
    for phase, allowed in elections_max.items():
        if result := ours.get(phase):
            if (result["elections"] or 0) > allowed:
                yield f"{phase}: {result['elections']} elections, but at most {allowed} are allowed"
    for phase in {*PHASES, *elections_max} & ours.keys():
        if failed := ours[phase].get("failed", 0) + ours[phase].get("bench_failed", 0):
            yield f"{phase}: {failed} requests failed"

    def both(system, phase, key):
        """Returns our figure and that of `system`, if both were measured. A timeout is infinite."""
        if phase in ours and phase in trials.get(system, {}):
            return [(ours[phase][key] or math.inf, trials[system][phase][key] or math.inf)]
        return []

    for our_ms, etcd_ms in both("default etcd", "crash", "median_ms"):
        if our_ms >= etcd_ms:
            yield f"crash: {our_ms:.0f} ms, but etcd takes {etcd_ms:.0f}"
    if "catch-up" in ours and ours["catch-up"]["seconds"] is None:
        yield "catch-up: the follower did not catch up"
    for our_s, etcd_s in both("default etcd", "catch-up", "seconds"):
        if etcd_s < our_s < math.inf:
            yield f"catch-up: {our_s} s, but etcd takes {etcd_s}"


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
    parser.add_argument("--baseline", metavar="OLD", help="also run this other build")
    exclusive = parser.add_mutually_exclusive_group()
    exclusive.add_argument("--etcd", type=subset_of(ETCD_FLAGS), default=[], help="also run etcd: default,tuned")
    exclusive.add_argument("--bench", action="store_true", help="run `bench --clients 20` beside the phases")
    parser.add_argument("--links", type=subset_of(LINKS), default=",".join(LINKS), help="(%(default)s)")
    parser.add_argument("--phases", type=subset_of(PHASES), default=",".join(PHASES), help="(%(default)s)")
    parser.add_argument("--switch-seconds", type=float, default=30, help="duration of `switch` (30)")
    parser.add_argument("--minutes", type=float, default=1, help="duration of `steady` (1)")
    parser.add_argument("--faults", type=int, default=5, help="how often the leader is killed or frozen (5)")
    parser.add_argument("--catch-up-seconds", type=float, default=75, help="timeout of `catch-up` (75)")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="where to write all figures")
    parser.add_argument("--logs", type=pathlib.Path, metavar="DIR", help="where to keep the nodes' logs")
    args = parser.parse_args()
    if min(args.switch_seconds, args.minutes, args.faults, args.catch_up_seconds) <= 0:
        parser.error("durations and --faults must be above 0")
    args.systems = {"stegcluster": System(StegclusterMember, args.binary, [])}
    if args.baseline:
        args.systems["baseline"] = System(StegclusterMember, args.baseline, [])
    args.systems.update({f"{name} etcd": System(EtcdMember, "etcd", ETCD_FLAGS[name]) for name in args.etcd})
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
    missed = [f"{name}: {goal}" for name, trials in results.items() for goal in missed_goals(LINKS[name], trials)]
    if args.json:
        args.json.write_text(json.dumps({"links": results, "missed_goals": missed}, indent=1))
    congestion_control = pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    lag_ms = max(trial["forwarder_lag_ms"] for trials in results.values() for trial in trials.values())
    print(f"{time.strftime('%Y-%m-%d')}, {machine()}, TCP with {congestion_control}. "
          f"The forwarders were at most {lag_ms:.0f} ms late.\n\n{table(args, results)}\n")
    print("\n".join(f"FAIL {goal}" for goal in missed) or "PASS: no goal of these phases was missed")
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
