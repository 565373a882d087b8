#!/usr/bin/env python3
"""Compares stegcluster with etcd on slow links. Both have three nodes and default settings.

Each system gets a cluster for each link, in its own network namespaces. All clusters run at the same time, and take
turns for work that needs much CPU. Clients reach the nodes without delay, and never retry. Each writes through one
node, and pauses for 0.2 s between writes. An election is counted as a new term. The phases:

  switch    The link is fast, and suddenly becomes slow.
  steady    The link stays slow.
  crash     The leader is killed several times. Measures the time until a quorum acknowledges a write.
  catch-up  A follower misses 4,000 commits, which are made on a fast link. It starts again on the slow link.
            Measures the time until it has applied all that the leader had applied at that start.
  recover   The link suddenly becomes fast.
  failover  A minute after that, the leader is frozen and then killed, several times. Only on request.

Prints a Markdown table. Exits with 1 if stegcluster misses a goal:

  - A sudden change of the link causes at most one election, and a steady link none.
  - Every write reaches a quorum.
  - It replaces a crashed leader sooner than etcd, and its follower catches up at least as fast.
  - In the phase `failover`, it takes at most a tenth longer than the binary of --baseline.

Needs Linux, util-linux, iproute2, access to /dev/net/tun, and etcd (Debian: etcd-server).

    benches/system/links.py BINARY                     # about nine minutes
    benches/system/links.py BINARY --links 112ms --phases switch --no-etcd
    benches/system/links.py BINARY --links loopback,300ms --phases switch,failover --no-etcd --baseline OLD
"""

import argparse
import asyncio
import collections
import contextlib
import functools
import importlib
import json
import math
import multiprocessing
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

from network import Link, Network, enter_private_network, prepare_for_hosts
from nodes import REQUEST_TIMEOUT_S, Node, etcd_command
from throughput import machine

failover = importlib.import_module("etcd-failover")

LINKS = {
    "loopback": Link("loopback"),
    "50ms": Link("50 ms", delay_ms=25),
    "112ms": Link("112 ms, jitter, 1 % loss", delay_ms=26, jitter_ms=30, loss_percent=1),
    "300ms": Link("300 ms, 2 % loss", delay_ms=150, loss_percent=2),
    "1mbit": Link("1 Mbit/s", rate_kbit_s=1000),
}
DEFAULT_PHASES = ["switch", "steady", "crash", "catch-up", "recover"]
PHASES = [*DEFAULT_PHASES, "failover"]
NODES = 3
WRITE_PAUSE_S = 0.2
# Writes run for this long before the link changes, and before a follower returns.
LEAD_IN_S = 3
READY_TIMEOUT_S = 20
# The probe's usual 400 writes a second would fill a slow link.
SLOW_PROBE_EVERY_S = 0.05
# The phase `crash` begins no further fault after this time for each requested one.
CRASH_BUDGET_S = 8
MISSED_COMMITS = 4000
FILL_CLIENTS = 20
# The time between the returns of two clusters' followers. On a fast link, catching up needs a whole core.
RETURN_STAGGER_S = 1.2
RECOVER_S = 15
# The time from the recovery of the link to the phase `failover`.
REST_S = 60
BASELINE_RATIO_MAX = 1.1
REQUEST_ERRORS = (OSError, EOFError, ValueError, asyncio.TimeoutError)

RaftState = collections.namedtuple("RaftState", "term is_leader")


class PhaseError(Exception):
    """The cluster is not in the state that a phase needs."""


async def read_metrics(connections, *names):
    """Returns the values of Prometheus metrics that have no labels."""
    text = (await connections.request("GET", "/metrics")).decode()
    found = [re.search(rf"^{name} (\S+)$", text, re.MULTILINE) for name in names]
    if not all(found):
        raise ValueError(f"{connections.host} lacks one of the metrics {names}")
    return [int(float(match[1])) for match in found]


class Member(Node):
    """A node of either system, on a host of its own."""

    def __init__(self, name, directory, host, http_port):
        super().__init__(name, directory, http_port, raft_port=None)
        self.host = host
        self.connections = failover.Connections(http_port, host.address)

    async def write_to_quorum(self):
        if await self.write() != "quorum":
            raise OSError("the write reached only one disk")


class StegclusterMember(Member):
    """Reads /metrics, not /api/v1/status: a reader of the status makes the nodes poll each other more often."""

    PORT = 8081

    def command(self, binary, members):
        peers = ",".join(f"{member.name}={member.host.address}:{self.PORT}" for member in members)
        return [binary, "serve", f"--id={self.name}", f"--peers={peers}", f"--data-dir={self.data_dir}"]

    async def write(self):
        """Returns the write's durability."""
        # A client on another host may commit only test records.
        response = await self.connections.request("POST", "/api/commit", header_lines=["X-Test-Run: links"])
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

    def __init__(self, name, directory, host, http_port):
        super().__init__(name, directory, host, http_port)
        self.metrics = failover.Connections(self.METRICS_PORT, host.address)

    def command(self, binary, members):
        peers = {member.name: f"{member.host.address}:{self.PEER_PORT}" for member in members}
        command = etcd_command(binary, self.name, self.data_dir, f"{self.host.address}:{self.PORT}", peers)
        return [*command, f"--listen-metrics-urls=http://{self.host.address}:{self.METRICS_PORT}"]

    async def write(self):
        await failover.put(self.connections, self.KEY_BYTES, self.VALUE_BYTES)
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
    """Takes one cluster on one link through the phases. Each trial has a process of its own."""

    def __init__(self, args, number, link_name, system, directory, barrier, cpu_lock):
        self.args = args
        self.number = number
        self.name = f"{link_name} {system}"
        self.binary = args.systems[system]
        self.barrier = barrier
        self.cpu_lock = cpu_lock
        self.network = Network(number, NODES, LINKS[link_name])
        kind = EtcdMember if system == "etcd" else StegclusterMember
        self.members = [kind(f"n{i}", directory, host, kind.PORT) for i, host in enumerate(self.network.hosts, 1)]
        # The follower that misses commits.
        self.absent = None
        self.recovered_at = None
        self.results = {}

    def log(self, text):
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} {self.name}: {text}", file=sys.stderr, flush=True)

    def start(self, member):
        member.spawn(member.host.command(member.command(self.binary, self.members)))

    def set_slow(self, is_slow):
        if is_slow != self.network.is_slow and not self.network.link.is_fast:
            self.network.set_slow(is_slow)
            self.recovered_at = None if is_slow else time.monotonic()
            self.log(f"the link is {'slow' if is_slow else 'fast'}")

    @contextlib.asynccontextmanager
    async def cpu_turn(self):
        await asyncio.to_thread(self.cpu_lock.acquire)
        try:
            yield
        finally:
            self.cpu_lock.release()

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
        result = {"quorum": 0, "local": 0, "failed": 0}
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

    async def steady(self):
        await self.ensure_slow()
        async with self.observe("steady"):
            await asyncio.sleep(60 * self.args.minutes)

    async def fail_leader(self, signal_number):
        """Kills or freezes the leader, and brings it back. Returns the milliseconds until a quorum acknowledged."""
        leader = await self.leader()
        writes = [member.write_to_quorum for member in self.members if member is not leader]

        def fault():
            at = time.monotonic()
            leader.signal(signal_number)
            return at

        every_s = SLOW_PROBE_EVERY_S if self.network.is_slow else failover.WRITE_EVERY_S
        elapsed_ms = await failover.Probe(writes, every_s).first_ack_after(fault)
        if signal_number == signal.SIGSTOP:
            leader.signal(signal.SIGCONT)
        else:
            leader.wait()
            self.start(leader)
        if elapsed_ms is None:
            raise PhaseError(f"no write reached a quorum within {failover.FAILOVER_MAX_S:.0f} s of the fault")
        await self.leader()
        return round(elapsed_ms, 1)

    async def crash(self):
        await self.ensure_slow()
        term = await self.term()
        deadline = time.monotonic() + CRASH_BUDGET_S * self.args.faults
        times_ms = []
        while len(times_ms) < self.args.faults and time.monotonic() < deadline:
            await asyncio.sleep(random.uniform(1, 2))
            times_ms.append(await self.fail_leader(signal.SIGKILL))
        elections = await self.term() - term
        self.record("crash", {"median_ms": statistics.median(times_ms), "times_ms": times_ms, "elections": elections})

    async def miss_commits(self):
        async def write(leader):
            for _ in range(MISSED_COMMITS // FILL_CLIENTS):
                if await attempt(leader.write()) != "quorum":
                    raise PhaseError("a commit failed on the fast link")

        self.set_slow(False)
        await self.leader()
        async with self.cpu_turn():
            leader = await self.leader()
            self.absent = next(member for member in self.members if member is not leader)
            self.absent.kill()
            await asyncio.gather(*(write(leader) for _ in range(FILL_CLIENTS)))

    async def catch_up(self):
        follower = self.absent
        if not follower:
            return
        await asyncio.sleep(self.number * RETURN_STAGGER_S)
        try:
            async with self.observe("switch of two nodes"):
                self.set_slow(True)
                await asyncio.sleep(LEAD_IN_S)
            async with self.observe("catch-up") as result:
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

    async def failover(self):
        self.set_slow(False)
        if self.recovered_at:
            await asyncio.sleep(self.recovered_at + REST_S - time.monotonic())
        result = {}
        # Freeze first: a killed node forgets what it has measured on the slow link.
        for name, signal_number in (("freeze", signal.SIGSTOP), ("kill", signal.SIGKILL)):
            times_ms = []
            for _ in range(self.args.faults):
                async with self.cpu_turn():
                    times_ms.append(await self.fail_leader(signal_number))
                await asyncio.sleep(random.uniform(1, 1.5))
            result[f"{name}_median_ms"] = statistics.median(times_ms)
            result[f"{name}_first_ms"] = times_ms[0]
            result[f"{name}_times_ms"] = times_ms
        self.record("failover", result)

    async def run(self):
        # Each step has its phase, and says whether it waits until all trials have finished the previous steps.
        steps = [
            ("start", self.form, True),
            ("switch", self.switch, True),
            ("steady", self.steady, False),
            ("crash", self.crash, True),
            ("catch-up", self.miss_commits, True),
            ("catch-up", self.catch_up, True),
            ("recover", self.recover, False),
            ("failover", self.failover, True),
        ]
        errors = []
        for phase, step, waits in steps:
            if phase not in ("start", *self.args.phases):
                continue
            if waits:
                await asyncio.to_thread(self.barrier.wait)
            try:
                await step()
            except PhaseError as error:
                errors.append(f"{phase}: {error}")
                self.log(errors[-1])
        lag_ms = round(1000 * self.network.forwarder_lag_s.value, 1)
        return {**self.results, "errors": errors, "forwarder_lag_ms": lag_ms}

    def stop(self):
        for member in self.members:
            if member.process:
                member.kill()


def run_trial(args, number, link_name, system, directory, barrier, cpu_lock):
    """Runs in a child process, and writes result.json. A bug in one trial ends all others."""
    try:
        # A node registers itself below the home directory.
        os.environ["HOME"] = os.environ["XDG_STATE_HOME"] = str(directory)
        trial = Trial(args, number, link_name, system, directory, barrier, cpu_lock)
        try:
            (directory / "result.json").write_text(json.dumps(asyncio.run(trial.run())))
        finally:
            trial.stop()
    except BaseException:
        barrier.abort()
        raise


def run_trials(args, root):
    """Returns the results by link and system."""
    context = multiprocessing.get_context("fork")
    directories = {(link, system): root / f"{link}-{system}" for link in args.links for system in args.systems}
    barrier = context.Barrier(len(directories))
    cpu_lock = context.Lock()
    processes = []
    for number, ((link, system), directory) in enumerate(directories.items()):
        directory.mkdir()
        arguments = (args, number, link, system, directory, barrier, cpu_lock)
        processes.append(context.Process(target=run_trial, args=arguments))
        processes[-1].start()
    for process in processes:
        process.join()
    if args.logs:
        args.logs.mkdir(parents=True, exist_ok=True)
        for log in root.glob("*/*.log"):
            shutil.copy(log, args.logs / f"{log.parent.name}-{log.name}")
    if any(process.exitcode for process in processes):
        print("a trial ended with an error", file=sys.stderr)
        sys.exit(2)
    results = collections.defaultdict(dict)
    for (link, system), directory in directories.items():
        results[link][system] = json.loads((directory / "result.json").read_text())
    return results


def format_writes(result):
    problems = [f"{result[key]:,} {text}" for key, text in (("local", "on one disk"), ("failed", "failed"))
                if result[key]]
    return f"{result['quorum']:,}" + (f" ({', '.join(problems)})" if problems else "")


def format_number(key, digits, result):
    return "timeout" if result.get(key) is None else f"{result[key]:,.{digits}f}"


def table(args, results):
    """Returns Markdown with a column for each link."""
    def number(key, digits=0):
        return functools.partial(format_number, key, digits)

    rows = [
        ("switch", f"the link becomes slow: elections in {args.switch_seconds:g} s", number("elections")),
        ("switch", "writes on a quorum", format_writes),
        ("steady", f"steady for {args.minutes:g} min: elections", number("elections")),
        ("steady", "writes on a quorum", format_writes),
        ("steady", "median write, ms", number("write_median_ms")),
        ("crash", "leader killed: median ms to the first write", number("median_ms")),
        ("catch-up", f"catch-up of {MISSED_COMMITS:,} commits, s (timeout {args.catch_up_seconds:g})",
         number("seconds", 2)),
        ("catch-up", "elections", number("elections")),
        ("catch-up", "writes on a quorum", format_writes),
        ("recover", "the link recovers: elections", number("elections")),
        ("recover", "writes on a quorum", format_writes),
        ("failover", "fast link, leader frozen: median ms", number("freeze_median_ms")),
        ("failover", "the first time, ms", number("freeze_first_ms")),
        ("failover", "fast link, leader killed: median ms", number("kill_median_ms", 1)),
    ]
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
    }
    for phase, allowed in elections_max.items():
        if result := ours.get(phase):
            if result["elections"] > allowed:
                yield f"{phase}: {result['elections']} elections, but at most {allowed} are allowed"
            if result["local"] or result["failed"]:
                yield f"{phase}: {result['local']} writes reached one disk, and {result['failed']} failed"

    def both(system, phase, key):
        """Returns our figure and that of `system`, if both were measured. A timeout is infinite."""
        if phase in ours and phase in trials.get(system, {}):
            return [(ours[phase][key] or math.inf, trials[system][phase][key] or math.inf)]
        return []

    for our_ms, etcd_ms in both("etcd", "crash", "median_ms"):
        if our_ms >= etcd_ms:
            yield f"crash: {our_ms:.0f} ms, but etcd takes {etcd_ms:.0f}"
    if "catch-up" in ours and ours["catch-up"]["seconds"] is None:
        yield "catch-up: the follower did not catch up"
    for our_s, etcd_s in both("etcd", "catch-up", "seconds"):
        if etcd_s < our_s < math.inf:
            yield f"catch-up: {our_s} s, but etcd takes {etcd_s}"
    for key in ("freeze_median_ms", "kill_median_ms"):
        for our_ms, baseline_ms in both("baseline", "failover", key):
            if our_ms > BASELINE_RATIO_MAX * baseline_ms:
                yield f"failover: {key} is {our_ms:.1f}, but {baseline_ms:.1f} for the baseline"
    # Only the first fault comes exactly a minute after the recovery.
    for our_times, baseline_times in both("baseline", "failover", "freeze_times_ms"):
        if our_times[0] > BASELINE_RATIO_MAX * max(baseline_times):
            yield f"failover: the first freeze took {our_times[0]} ms, the baseline's slowest {max(baseline_times)}"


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
    parser.add_argument("--etcd", default="etcd", help="the etcd to run")
    parser.add_argument("--no-etcd", action="store_true", help="skip etcd, and the goals that need it")
    parser.add_argument("--links", type=subset_of(LINKS), default=",".join(LINKS), help="(%(default)s)")
    parser.add_argument("--phases", type=subset_of(PHASES), default=",".join(DEFAULT_PHASES), help="(%(default)s)")
    parser.add_argument("--switch-seconds", type=float, default=30, help="duration of `switch` (30)")
    parser.add_argument("--minutes", type=float, default=5, help="duration of `steady` (5)")
    parser.add_argument("--faults", type=int, default=5, help="how often the leader is killed or frozen (5)")
    parser.add_argument("--catch-up-seconds", type=float, default=75, help="timeout of `catch-up` (75)")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="where to write all figures")
    parser.add_argument("--logs", type=pathlib.Path, metavar="DIR", help="where to keep the nodes' logs")
    args = parser.parse_args()
    if min(args.switch_seconds, args.minutes, args.faults, args.catch_up_seconds) <= 0:
        parser.error("durations and --faults must be above 0")
    systems = {"stegcluster": args.binary, "baseline": args.baseline, "etcd": None if args.no_etcd else args.etcd}
    args.systems = {system: binary for system, binary in systems.items() if binary}
    for program in (*args.systems.values(), "unshare", "nsenter", "ip", "tc"):
        if not shutil.which(program):
            parser.error(f"cannot run {program}; on Debian: apt install etcd-server iproute2 util-linux")
    return args


def main():
    args = parse_arguments()
    enter_private_network()
    prepare_for_hosts()
    failover.raise_file_limit()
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
