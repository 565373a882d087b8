#!/usr/bin/env python3
"""Upgrades three nodes under load from version 0.3.0, one at a time.

    benches/system/upgrade.py --old BINARY --new BINARY

Writers commit records and mark copies through all nodes, and move on to the next node if theirs is down, as the
commands do. Nodes stop with SIGTERM, as with `systemctl restart`. The leader comes last. One follower is in solo mode
just before its upgrade, and has acknowledged records and marked copies that no other node has. A node is rolled back
and upgraded again, both before and after the leader's upgrade.

In every state, the new commands mark, trace, embed and extract through each node. The old commands do the same while
all nodes are old. While the versions are mixed, each of them leads once, and sends a snapshot to a node of the other.

Fails if a request or a command fails, if a node loses or duplicates a record, if a copy does not trace, if the hash
chains differ, or if the data format changes.
"""

import argparse
import base64
import collections
import contextlib
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time

from nodes import HEALTHY_TIMEOUT_S, Cluster, Writers, audit, fetch, post_form

PHOTO = pathlib.Path(__file__).resolve().parents[2] / "tests/releases/0.1.0/original.jpg"
SECRET = b"meet at noon\n"
SNAPSHOT_EVERY_ENTRIES = 200
SETTINGS = [f"--set=snapshots.every_entries={SNAPSHOT_EVERY_ENTRIES}", "--set=snapshots.keep_entries=50"]
SNAPSHOT_INSTALLED = "snapshot received from the leader"
SOLO_RECORDS_FOUND = "an earlier version acknowledged in solo mode"
SOLO_RECORDS_ADDED = "added the records from solo mode to the ledger"
FORMAT = 4
MARK_PAUSE_S = 0.5
SOLO_ID_PREFIX = "solo"
SOLO_COPIES = 5
SOLO_COMMITS = 20


def wait_until(what, condition):
    deadline = time.monotonic() + HEALTHY_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"FAILED: waited {HEALTHY_TIMEOUT_S:.0f} s until {what}")
        time.sleep(0.05)


class Balancer:
    """Keeps the writers away from one node, as a load balancer does."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.excluded = None
        self.in_flight = collections.Counter()
        self.changed = threading.Condition()

    @contextlib.contextmanager
    def route(self, node):
        """Yields the node for one request: `node`, or another one if it is excluded."""
        with self.changed:
            if node is self.excluded:
                node = next(other for other in self.nodes if other is not self.excluded)
            self.in_flight[node] += 1
        try:
            yield node
        finally:
            with self.changed:
                self.in_flight[node] -= 1
                self.changed.notify_all()

    @contextlib.contextmanager
    def without(self, node):
        """Excludes the node, and first waits until it has responded to all requests."""
        with self.changed:
            self.excluded = node
            self.changed.wait_for(lambda: self.in_flight[node] == 0)
        try:
            yield
        finally:
            with self.changed:
                self.excluded = None


class Committers(Writers):
    """Writers that commit through a balancer."""

    def __init__(self, cluster, balancer, threads):
        self.balancer = balancer
        super().__init__(cluster, threads)

    def send(self, node, record):
        with self.balancer.route(node) as target:
            return super().send(target, record)


class Markers(Writers):
    """A writer that marks copies. Each recipient is named after the record. `copies` has their files by that name."""

    ID_PREFIX = "m"

    def __init__(self, cluster, balancer):
        self.balancer = balancer
        self.copies = {}
        super().__init__(cluster, threads=1, pause_s=MARK_PAUSE_S)

    def send(self, node, record):
        with self.balancer.route(node) as target:
            code, body = mark(target, record, "image/jpeg")
        if code == 200:
            self.copies[record] = body
        return code, body


def mark(node, record, accept):
    """Marks a copy for a recipient who is named after the record. Returns the status and the body."""
    fields = {"file": PHOTO.read_bytes(), "for": record.encode()}
    return post_form(node, "mark", fields, accept, {"Idempotency-Key": record})


def expect_local(code, body):
    """Returns the JSON of a response with which an old node has acknowledged a record in solo mode."""
    if code != 200 or json.loads(body)["durability"] != "local":
        raise SystemExit(f"FAILED: this is no acknowledgement in solo mode: {code} {body[:200]}")
    return json.loads(body)


def formats(nodes):
    """Returns the data formats that the nodes store and report."""
    stored = {json.loads(pathlib.Path(node.data_dir, "identity.json").read_text())["format"] for node in nodes}
    reported = {json.loads(fetch(f"{node.url}/cluster/node")[1])["format"] for node in nodes}
    return stored | reported


def is_solo(node):
    status = node.status()
    return status and any(it["id"] == node.name and it["mode"] == "solo" for it in status["nodes"])


def solo_records(node):
    """Returns the sorted ids of the node's records from solo mode. A duplicate with a new id has the prefix too."""
    return sorted(record for record in node.records() if record.startswith(SOLO_ID_PREFIX))


def count_in_log(node, text):
    return pathlib.Path(node.log).read_text().count(text)


class Upgrade:
    def __init__(self, directory, old, new):
        self.directory = pathlib.Path(directory)
        self.cluster = Cluster(directory, 3)
        self.binaries = {"old": old, "new": new}
        # The key in `binaries` of what each node runs.
        self.versions = {}
        self.balancer = Balancer(self.cluster.nodes)
        self.writers = None
        self.markers = None
        # The files of each mark and embed so far: recipient, copy and stego image.
        self.results = []
        # The ids of the records that an old node acknowledged in solo mode, and its copies by their recipient.
        self.solo_acknowledged = []
        self.solo_copies = {}
        self.commands = 0
        self.started_s = time.monotonic()

    def say(self, text):
        print(f"{time.monotonic() - self.started_s:6.1f} s  {text}", flush=True)

    def command(self, version, node, *args):
        """Runs a command of one version through one node. Returns its standard output."""
        command = [self.binaries[version], *map(str, args), "--servers", node.url]
        result = subprocess.run(command, cwd=self.directory, stdin=subprocess.DEVNULL, capture_output=True)
        if result.returncode != 0:
            raise SystemExit(f"FAILED with {result.returncode}: {' '.join(command)}\n{result.stderr.decode()}")
        self.commands += 1
        return result.stdout

    def start(self, node, version):
        self.cluster.start(node, self.binaries[version], SETTINGS)
        self.versions[node] = version

    def stop(self, node):
        if code := node.stop():
            raise SystemExit(f"FAILED: {node.name} exited with {code}")

    def restart(self, node, version):
        self.stop(node)
        self.start(node, version)
        self.check(f"{node.name} restarted")

    def restart_after_snapshot(self, node):
        """Keeps a follower down until the leader has purged the entries that it lacks."""
        self.stop(node)
        installed = count_in_log(node, SNAPSHOT_INSTALLED)
        goal = self.writers.count + 5 * SNAPSHOT_EVERY_ENTRIES
        wait_until("the writers have made progress", lambda: self.writers.count >= goal)
        self.start(node, self.versions[node])
        self.check(f"{node.name} got a snapshot")
        if count_in_log(node, SNAPSHOT_INSTALLED) == installed:
            raise SystemExit(f"FAILED: {node.name} caught up without a snapshot")

    def write_in_solo_mode(self, node):
        """Isolates an old node, and lets it acknowledge copies and commits. The node stays isolated."""
        code, body = fetch(f"{node.url}/admin/faults", b'{"action": "isolate"}', {"Content-Type": "application/json"})
        if not 200 <= code < 300:
            raise SystemExit(f"FAILED: {node.name} cannot be isolated: {code} {body[:200]}")
        wait_until(f"{node.name} is in solo mode", lambda: is_solo(node))
        for number in range(SOLO_COPIES):
            record = f"{SOLO_ID_PREFIX}-copy-{number}"
            response = expect_local(*mark(node, record, "application/json"))
            self.solo_copies[record] = base64.b64decode(response["image_b64"])
            self.solo_acknowledged.append(record)
        for number in range(SOLO_COMMITS):
            record = f"{SOLO_ID_PREFIX}-commit-{number}"
            expect_local(*fetch(f"{node.url}/api/commit", b"", {"Idempotency-Key": record}))
            self.solo_acknowledged.append(record)

    def upgrade_from_solo_mode(self, node):
        """Upgrades an old follower while its journal has records that no other node has."""
        with self.balancer.without(node):
            self.write_in_solo_mode(node)
            self.stop(node)
        if any(solo_records(other) for other in self.cluster.nodes if other is not node):
            raise SystemExit(f"FAILED: {node.name} drained its journal before the upgrade")
        self.start(node, "new")
        wait_until(f"{node.name} has added its records", lambda: count_in_log(node, SOLO_RECORDS_ADDED))
        if not count_in_log(node, SOLO_RECORDS_FOUND):
            raise SystemExit(f"FAILED: {node.name} did not warn of the records in its journal")
        self.check(f"{node.name} upgraded from solo mode")
        # Check now: after a rollback, the old version would drain whatever the new one has left behind.
        wait_until("each ledger has each record from solo mode once", self.has_solo_records_once)

    def has_solo_records_once(self):
        return all(solo_records(node) == sorted(self.solo_acknowledged) for node in self.cluster.nodes)

    def transfer_leadership(self, node):
        self.command("new", node, "transfer-leader", "--to", node.name)
        if self.check("leadership transfer") is not node:
            raise SystemExit(f"FAILED: {node.name} does not lead")

    def write(self, version, node):
        recipient = f"person{len(self.results)}"
        (self.directory / recipient).mkdir()
        marked = self.command(version, node, "mark", PHOTO, "--for", recipient, "--out", recipient, "--json")
        if json.loads(marked)["record"]["node"] != node.name:
            raise SystemExit(f"FAILED: another node than {node.name} has marked: {marked}")
        if "options" not in json.loads(marked)["record"]["mark"]:
            raise SystemExit(f"FAILED: this record does not have format {FORMAT}: {marked}")
        (copy,) = (self.directory / recipient).glob("*.jpg")
        # Now only the watermark identifies the copy, and not its hash.
        copy.write_bytes(copy.read_bytes() + b"changed")
        stego = self.directory / f"{recipient}.jpg"
        self.command(version, node, "embed", "secret", "--cover", PHOTO, "--out", stego)
        self.results.append((recipient, copy, stego))

    def trace(self, version, node, recipient, copy):
        verdict = self.command(version, node, "trace", copy).decode()
        if not re.search(rf"the copy made for {recipient}[ ,\n]", verdict):
            raise SystemExit(f"FAILED: {node.name} does not name {recipient}: {verdict}")

    def read(self, version, node, result):
        recipient, copy, stego = result
        self.trace(version, node, recipient, copy)
        if self.command(version, node, "extract", stego, "--out", "-") != SECRET:
            raise SystemExit(f"FAILED: {node.name} extracts another secret from {stego.name}")

    def check(self, event):
        """Writes through each node, and reads the result through the next one. Returns the leader."""
        leader = self.cluster.wait_healthy()
        nodes = self.cluster.nodes
        is_all_old = set(self.versions.values()) == {"old"}
        for node, reader in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            for version in ("old", "new") if is_all_old else ("new",):
                self.write(version, node)
                self.read(version, reader, self.results[-1])
        if (found := formats(nodes)) != {FORMAT}:
            raise SystemExit(f"FAILED: the nodes have the formats {found}, not {FORMAT}")
        versions = ", ".join(f"{node.name} {self.versions[node]}" for node in nodes)
        self.say(f"{versions}; {leader.name} leads ({event})")
        return leader

    def stop_load(self):
        for load in (self.writers, self.markers):
            if load:
                load.stop()

    def heads(self):
        """Returns the heads of the hash chains in backups of the nodes' own ledgers."""
        heads = set()
        for node in self.cluster.nodes:
            summary = self.command("new", node, "backup", "create", "--stale", "--out", f"{node.name}.jsonl")
            heads.add(re.search(r"head (\S+)", summary.decode())[1])
        return heads

    def run(self, writer_count):
        """Returns the problems that the final audit finds."""
        (self.directory / "secret").write_bytes(SECRET)
        for node in self.cluster.nodes:
            self.start(node, "old")
        self.cluster.wait_healthy()
        # A new cluster of version 0.3.0 begins in format 3, and then raises it.
        wait_until(f"the data format is {FORMAT}", lambda: formats(self.cluster.nodes) == {FORMAT})
        self.writers = Committers(self.cluster, self.balancer, writer_count)
        self.markers = Markers(self.cluster, self.balancer)
        leader = self.check("start")
        first, second = (node for node in self.cluster.nodes if node is not leader)
        self.restart(first, "new")
        self.restart_after_snapshot(first)
        self.transfer_leadership(first)
        self.restart_after_snapshot(second)
        self.transfer_leadership(leader)
        self.upgrade_from_solo_mode(second)
        self.restart(first, "old")
        self.restart(first, "new")
        self.restart(leader, "new")
        self.restart(second, "old")
        self.restart(second, "new")
        self.stop_load()
        for result in self.results:
            self.read("new", leader, result)
        for recipient, file in (self.markers.copies | self.solo_copies).items():
            (self.directory / "leak.jpg").write_bytes(file + b"changed")
            self.trace("new", leader, recipient, "leak.jpg")
        acknowledged = self.writers.acknowledged + self.markers.acknowledged + self.solo_acknowledged
        problems = self.writers.failed + self.markers.failed + audit(self.cluster, acknowledged)
        if not self.has_solo_records_once():
            problems.append("a record from solo mode is lost or duplicated")
        if len(heads := self.heads()) != 1:
            problems.append(f"the hash chains differ: {heads}")
        return problems


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--old", required=True, type=pathlib.Path)
    parser.add_argument("--new", required=True, type=pathlib.Path)
    parser.add_argument("--writers", type=int, default=4)
    args = parser.parse_args()
    old, new = str(args.old.resolve()), str(args.new.resolve())
    for name, binary in (("old", old), ("new", new)):
        print(f"{name}: {subprocess.check_output([binary, '--version'], text=True).strip()}")
    with tempfile.TemporaryDirectory(prefix="stegcluster-upgrade-") as directory:
        upgrade = Upgrade(directory, old, new)
        try:
            problems = upgrade.run(args.writers)
        except SystemExit:
            for node in upgrade.cluster.nodes:
                subprocess.run(["tail", "--verbose", "--lines=20", node.log])
            raise
        finally:
            upgrade.stop_load()
            upgrade.cluster.stop()
    if problems:
        sys.exit(f"FAILED: {problems}")
    writers = upgrade.writers
    print(f"{len(upgrade.results)} copies and stego images; {upgrade.commands} commands, 0 failed")
    print(f"{upgrade.markers.count} more copies marked under load, 0 requests failed; each traces to its recipient")
    print(f"{len(upgrade.solo_acknowledged)} records from solo mode are in every ledger once; "
          f"each of their {len(upgrade.solo_copies)} copies traces")
    print(f"{writers.count} records acknowledged, 0 requests failed, {writers.retried} retries on another node, "
          f"slowest {writers.slowest_s * 1000:.0f} ms; 0 lost, 0 duplicated; one hash chain")


if __name__ == "__main__":
    main()
