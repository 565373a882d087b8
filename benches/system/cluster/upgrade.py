#!/usr/bin/env python3
"""Upgrades three nodes under load from version 0.4.0, one at a time.

    benches/system/cluster/upgrade.py --old BINARY --new BINARY

Writers commit records and mark copies through all nodes, and move on to the next node if theirs is down, as the
commands do. Nodes stop with SIGTERM, as with `systemctl restart`. The leader comes last. A node is rolled back
and upgraded again, before the leader's upgrade.

In every state, the commands of both versions mark, trace and embed through each node. Both commands and each node
extract. While the versions are mixed, each of them leads once, and sends a snapshot to a node of the other.

Fails if a request or a command fails, if a node loses or duplicates a record, if a copy does not trace, if the hash
chains differ, or unless the data format rises exactly with the last upgrade.
"""

import argparse
import json
import pathlib
import re
import subprocess
import sys
import time

from nodes import HEALTHY_TIMEOUT_S, ROOT, Writers, audit, fetch, post_form, unstarted

PHOTO = ROOT / "tests/releases/0.1.0/original.jpg"
SECRET = b"meet at noon\n"
SNAPSHOT_EVERY_ENTRIES = 200
SETTINGS = [f"--set=snapshots.every_entries={SNAPSHOT_EVERY_ENTRIES}", "--set=snapshots.keep_entries=50"]
SNAPSHOT_INSTALLED = "snapshot received from the leader"
FORMATS = {"old": 4, "new": 5}
MARK_PAUSE_S = 0.5


def wait_until(what, condition):
    deadline = time.monotonic() + HEALTHY_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"FAILED: waited {HEALTHY_TIMEOUT_S:.0f} s until {what}")
        time.sleep(0.05)


class Markers(Writers):
    """A writer that marks copies. Each recipient is named after the record. `copies` has their files by that name."""

    ID_PREFIX = "m"

    def __init__(self, cluster):
        self.copies = {}
        super().__init__(cluster, threads=1, pause_s=MARK_PAUSE_S)

    def send(self, node, record):
        fields = {"file": PHOTO.read_bytes(), "for": record.encode()}
        code, body = post_form(node, "mark", fields, "image/jpeg", {"Idempotency-Key": record})
        if code == 200:
            self.copies[record] = body
        return code, body


def formats(nodes):
    """Returns the data formats that the nodes store and report."""
    stored = {json.loads(pathlib.Path(node.data_dir, "identity.json").read_text())["format"] for node in nodes}
    reported = {json.loads(fetch(f"{node.url}/cluster/node")[1])["format"] for node in nodes}
    return stored | reported


def count_in_log(node, text):
    return pathlib.Path(node.log).read_text().count(text)


class Upgrade:
    def __init__(self, cluster, old, new):
        self.directory = cluster.directory
        self.cluster = cluster
        self.binaries = {"old": old, "new": new}
        # The key in `binaries` of what each node runs.
        self.versions = {}
        self.writers = None
        self.markers = None
        # The files of each mark and embed so far: recipient, copy and stego image.
        self.results = []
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
        if "pixel_digest" in json.loads(marked)["record"]["mark"] and "old" in self.versions.values():
            raise SystemExit(f"FAILED: the old nodes cannot store this record: {marked}")
        (copy,) = (self.directory / recipient).glob("*.jpg")
        # Now only the watermark identifies the copy, and not its hash.
        copy.write_bytes(copy.read_bytes() + b"changed")
        stego = self.directory / f"{recipient}.jpg"
        status, image = post_form(node, "embed", {"file": SECRET, "cover": PHOTO.read_bytes()}, "image/jpeg")
        if status != 200:
            raise SystemExit(f"FAILED: {node.name} does not embed: {image}")
        stego.write_bytes(image)
        self.results.append((recipient, copy, stego))

    def trace(self, version, node, recipient, copy):
        verdict = self.command(version, node, "trace", copy).decode()
        if not re.search(rf"the copy made for {recipient}[ ,\n]", verdict):
            raise SystemExit(f"FAILED: {node.name} does not name {recipient}: {verdict}")

    def read(self, version, node, result):
        recipient, copy, stego = result
        self.trace(version, node, recipient, copy)
        extract = [self.binaries[version], "extract", stego, "--out", "-"]
        if subprocess.run(extract, capture_output=True, check=True).stdout != SECRET:
            raise SystemExit(f"FAILED: the {version} command extracts another secret from {stego.name}")
        if post_form(node, "extract", {"file": stego.read_bytes()}, "application/octet-stream") != (200, SECRET):
            raise SystemExit(f"FAILED: {node.name} extracts another secret from {stego.name}")

    def check(self, event):
        """Writes through each node, and reads the result through the next one. Returns the leader."""
        leader = self.cluster.wait_healthy()
        nodes = self.cluster.nodes
        for node, reader in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            for version in ("old", "new"):
                self.write(version, node)
                self.read(version, reader, self.results[-1])
        expected = min(FORMATS[version] for version in self.versions.values())
        if (found := formats(nodes)) != {expected}:
            raise SystemExit(f"FAILED: the nodes have the formats {found}, not {expected}")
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
        for node in self.cluster.nodes:
            self.start(node, "old")
        self.cluster.wait_healthy()
        self.writers = Writers(self.cluster, writer_count)
        self.markers = Markers(self.cluster)
        leader = self.check("start")
        first, second = (node for node in self.cluster.nodes if node is not leader)
        self.restart(first, "new")
        self.restart_after_snapshot(first)
        self.transfer_leadership(first)
        self.restart_after_snapshot(second)
        self.transfer_leadership(leader)
        self.restart(second, "new")
        self.restart(first, "old")
        self.restart(first, "new")
        self.restart(leader, "new")
        self.stop_load()
        for result in self.results:
            self.read("new", leader, result)
        for recipient, file in self.markers.copies.items():
            (self.directory / "leak.jpg").write_bytes(file + b"changed")
            self.trace("new", leader, recipient, "leak.jpg")
        acknowledged = self.writers.acknowledged + self.markers.acknowledged
        problems = self.writers.failed + self.markers.failed + audit(self.cluster, acknowledged)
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
    with unstarted(3) as cluster:
        upgrade = Upgrade(cluster, old, new)
        try:
            problems = upgrade.run(args.writers)
        except SystemExit:
            for node in cluster.nodes:
                subprocess.run(["tail", "--verbose", "--lines=20", node.log])
            raise
        finally:
            upgrade.stop_load()
    if problems:
        sys.exit(f"FAILED: {problems}")
    writers = upgrade.writers
    print(f"{len(upgrade.results)} copies and stego images; {upgrade.commands} commands, 0 failed")
    print(f"{upgrade.markers.count} more copies marked under load, 0 requests failed; each traces to its recipient")
    print(f"{writers.count} records acknowledged, 0 requests failed, {writers.retried} retries on another node, "
          f"slowest {writers.slowest_s * 1000:.0f} ms; 0 lost, 0 duplicated; one hash chain")


if __name__ == "__main__":
    main()
