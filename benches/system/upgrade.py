#!/usr/bin/env python3
"""Upgrades three nodes under load from an earlier release, one at a time.

    benches/system/upgrade.py --old BINARY --new BINARY

Writers commit records through all nodes, and move on to the next node if theirs is down, as the commands do.
Nodes stop with SIGTERM, as with `systemctl restart`. The leader comes last. Then one node is rolled back, and
upgraded again. In every state, the commands of both versions mark, trace, embed and extract through each
node. While the versions are mixed, each of them leads once, and sends a snapshot to a node of the other.

Fails if a request or a command fails, if a node loses or duplicates a record, or if the hash chains differ.
"""

import argparse
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import time

from nodes import HEALTHY_TIMEOUT_S, Cluster, Writers, audit

PHOTO = pathlib.Path(__file__).resolve().parents[2] / "tests/releases/0.1.0/original.jpg"
SECRET = b"meet at noon\n"
SNAPSHOT_EVERY_ENTRIES = 200
SETTINGS = [f"--set=snapshots.every_entries={SNAPSHOT_EVERY_ENTRIES}", "--set=snapshots.keep_entries=50"]
SNAPSHOT_INSTALLED = "snapshot received from the leader"


class Upgrade:
    def __init__(self, directory, old, new):
        self.directory = pathlib.Path(directory)
        self.cluster = Cluster(directory, 3)
        self.binaries = {"old": old, "new": new}
        # The key in `binaries` of what each node runs.
        self.versions = {}
        self.writers = None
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

    def wait_for_records(self, count):
        goal, deadline = self.writers.count + count, time.monotonic() + HEALTHY_TIMEOUT_S
        while self.writers.count < goal:
            if time.monotonic() > deadline:
                raise SystemExit(f"FAILED: the writers make no progress: {self.writers.failed[:3]}")
            time.sleep(0.05)

    def restart_after_snapshot(self, node):
        """Keeps a follower down until the leader has purged the entries that it lacks."""
        log = pathlib.Path(node.log)
        self.stop(node)
        installed = log.read_text().count(SNAPSHOT_INSTALLED)
        self.wait_for_records(5 * SNAPSHOT_EVERY_ENTRIES)
        self.start(node, self.versions[node])
        self.check(f"{node.name} got a snapshot")
        if log.read_text().count(SNAPSHOT_INSTALLED) == installed:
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
        (copy,) = (self.directory / recipient).glob("*.jpg")
        # Now only the watermark identifies the copy, and not its hash.
        copy.write_bytes(copy.read_bytes() + b"changed")
        stego = self.directory / f"{recipient}.jpg"
        self.command(version, node, "embed", "secret", "--cover", PHOTO, "--out", stego)
        self.results.append((recipient, copy, stego))

    def read(self, version, node, result):
        recipient, copy, stego = result
        verdict = self.command(version, node, "trace", copy).decode()
        if f"the copy made for {recipient} " not in verdict:
            raise SystemExit(f"FAILED: {node.name} does not name {recipient}: {verdict}")
        if self.command(version, node, "extract", stego, "--out", "-") != SECRET:
            raise SystemExit(f"FAILED: {node.name} extracts another secret from {stego.name}")

    def check(self, event):
        """Writes through each node, and reads the result through the next one. Returns the leader."""
        leader = self.cluster.wait_healthy()
        nodes = self.cluster.nodes
        for node, reader in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            for version in self.binaries:
                self.write(version, node)
                self.read(version, reader, self.results[-1])
        versions = ", ".join(f"{node.name} {self.versions[node]}" for node in nodes)
        self.say(f"{versions}; {leader.name} leads ({event})")
        return leader

    def heads(self):
        """Returns the heads of the hash chains in backups of the nodes' own ledgers."""
        heads = set()
        for node in self.cluster.nodes:
            summary = self.command("new", node, "backup", "--stale", "--out", f"{node.name}.jsonl")
            heads.add(re.search(r"head (\S+)", summary.decode())[1])
        return heads

    def run(self, writer_count):
        """Returns the problems that the final audit finds."""
        (self.directory / "secret").write_bytes(SECRET)
        for node in self.cluster.nodes:
            self.start(node, "old")
        self.cluster.wait_healthy()
        self.writers = Writers(self.cluster, writer_count)
        leader = self.check("start")
        first, second = (node for node in self.cluster.nodes if node is not leader)
        self.restart(first, "new")
        self.restart_after_snapshot(first)
        self.transfer_leadership(first)
        self.restart_after_snapshot(second)
        self.restart(second, "new")
        self.transfer_leadership(leader)
        self.restart(leader, "new")
        self.restart(first, "old")
        self.restart(first, "new")
        for result in self.results:
            self.read("new", leader, result)
        self.writers.stop()
        problems = self.writers.failed + audit(self.cluster, self.writers.acknowledged)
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
            if upgrade.writers:
                upgrade.writers.stop()
            upgrade.cluster.stop()
    if problems:
        sys.exit(f"FAILED: {problems}")
    writers = upgrade.writers
    print(f"{len(upgrade.results)} copies and stego images; {upgrade.commands} commands, 0 failed")
    print(f"{writers.count} records acknowledged, 0 requests failed, {writers.retried} retries on another node, "
          f"slowest {writers.slowest_s * 1000:.0f} ms; 0 lost, 0 duplicated; one hash chain")


if __name__ == "__main__":
    main()
