#!/usr/bin/env python3
"""Measures what it costs that every member and every backup has the references. The phases:

  backup    `backup restore` and `backup create` on a single node, beside a copy of the file with fsync.
  member    A new member of three gets all references on loopback, beside `cp -r` and `sync` of their directory.
  mark      The first copy of each large photo on a simulated hotspot, beside a release whose nodes share no references.

Prints a Markdown table of medians. Needs what `network.py` needs.
"""

import argparse
import contextlib
import functools
import itertools
import json
import os
import pathlib
import random
import statistics
import subprocess
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator

import nodes
from network import Host, Link, Network, enter_private_network, prepare_for_hosts

HOTSPOT = Link("hotspot", delay_ms=5, jitter_ms=2, rate_kbit_s=30_000)
PHASES = ["backup", "member", "mark"]
REPEATS = 5
TIMEOUT_S = 300
# From src/server/references/file.rs and checksum.rs.
REFERENCE_VERSION, CHECKSUM_BYTES = 1, 4

# What was measured, its time, what it is compared with, and the time of that.
Row = tuple[str, list[float], str, list[float]]
Path = pathlib.Path
FOREIGN_PHOTO = Path(__file__).parents[3] / "assets/dandelions.jpg"


def timed(command: list[str | Path], environment: dict[str, str] | None = None) -> float:
    os.sync()
    started = time.monotonic()
    subprocess.run(command, env=environment, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - started


def run_on(node: nodes.Node, binary: str, *args: str | Path) -> float:
    return timed([binary, *args, f"--servers=127.0.0.1:{node.http_port}"], node.environment())


def wait_until(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not is_done():
        if time.monotonic() > deadline:
            raise SystemExit(f"nothing has happened for {TIMEOUT_S} s")
        time.sleep(0.05)


def has_references(node: nodes.Node, count: int) -> bool:
    with contextlib.suppress(FileNotFoundError):
        return sum(len(name) == 64 for name in os.listdir(Path(node.data_dir, "references"))) == count
    return False


def make_backup(binary: str, photos: list[Path], count: int, backup: Path) -> None:
    """Marks the photos, and repeats their records and references under other ids, up to `count`."""
    with nodes.running(binary) as cluster:
        node = cluster.nodes[0]
        run_on(node, binary, "mark", *photos, "--for=archive", f"--out={cluster.directory}/copies/")
        headers = node.admin_headers() | {"X-Backup-References": "false"}
        records = map(json.loads, nodes.fetch(f"{node.url}/admin/backup", headers=headers)[1].splitlines()[1:-1])
        directory, rng = Path(node.data_dir, "references"), random.Random(1)
        for record in itertools.islice(itertools.cycle(records), count - len(photos)):
            name = rng.randbytes(32).hex()
            content = (directory / record["mark"]["pixel_digest"]).read_bytes()[CHECKSUM_BYTES:]
            checksum = zlib.crc32(bytes.fromhex(name) + content, REFERENCE_VERSION)
            (directory / name).write_bytes(checksum.to_bytes(CHECKSUM_BYTES, "little") + content)
            mark = record["mark"] | {"id": name[:16], "pixel_digest": name}
            clone = record | {"id": name[:32], "cover_sha256": name[::-1], "stego_sha256": name, "mark": mark}
            status, body = nodes.fetch(f"{node.url}/admin/backup/restore", json.dumps(clone).encode(), headers)
            if status != 200:
                raise SystemExit(f"cannot add a record: {status} {body[:300]!r}")
        run_on(node, binary, "backup", "create", "--out", backup)


def backups(binary: str, backup: Path) -> Iterator[Row]:
    restore_s, create_s, copy_s = [], [], []
    for _ in range(REPEATS):
        with nodes.running(binary) as cluster:
            node, directory = cluster.nodes[0], cluster.directory
            copy_s.append(timed(["dd", f"if={backup}", f"of={directory}/copy", "bs=1M", "conv=fsync", "status=none"]))
            restore_s.append(run_on(node, binary, "backup", "restore", backup))
            # The restarted node does not index the references meanwhile.
            node.stop()
            cluster.start(node, binary)
            cluster.wait_healthy()
            create_s.append(run_on(node, binary, "backup", "create", "--out", directory / "new.jsonl"))
    yield "`backup create`", create_s, "a copy of the file with `fsync`", copy_s
    yield "`backup restore`", restore_s, "the same", copy_s


def new_members(binary: str, backup: Path, count: int) -> Iterator[Row]:
    fetch_s, copy_s = [], []
    with nodes.running(binary, 3) as cluster:
        first, _, last = cluster.nodes
        run_on(first, binary, "backup", "restore", backup)
        secret = Path(last.data_dir, "cluster.secret").read_bytes()
        for repeat in range(REPEATS):
            wait_until(lambda: all(has_references(node, count) for node in cluster.nodes))
            # A trace completes the index, after which the node is idle.
            for node in cluster.nodes:
                nodes.post_form(node, "trace", {"file": FOREIGN_PHOTO.read_bytes()})
            last.stop()
            # Soon after a deletion, ext4 takes much longer to create a file.
            os.rename(last.data_dir, cluster.directory / f"old-{repeat}")
            os.mkdir(last.data_dir, 0o700)
            Path(last.data_dir, "cluster.secret").write_bytes(secret)
            copy = cluster.directory / f"copy-{repeat}"
            copy_s.append(timed(["sh", "-c", 'cp -r "$0" "$1" && sync', Path(first.data_dir, "references"), copy]))
            started = time.monotonic()
            cluster.start(last, binary)
            wait_until(functools.partial(has_references, last, count))
            fetch_s.append(time.monotonic() - started)
    yield "a new member, from its start", fetch_s, "`cp -r` and `sync`", copy_s


@contextlib.contextmanager
def laptops(number: int, binary: str) -> Iterator[Callable[[Path], float]]:
    """Yields a function that times a mark on the first of three laptops."""
    network = Network(number, 3, HOTSPOT)
    with nodes.unstarted(3) as cluster:
        members: list[tuple[nodes.Node, Host]] = list(zip(cluster.nodes, network.hosts, strict=True))
        peers = ",".join(f"{node.name}={host.address}" for node, host in members)
        for node, host in members:
            node.url = f"http://{host.address}:8081"
            flags = [f"--id={node.name}", f"--peers={peers}", f"--data-dir={node.data_dir}"]
            node.spawn(host.command([binary, "serve", *flags]))
        cluster.wait_healthy()
        network.make_slow()
        node, host = members[0]
        mark = host.command([binary, "mark", "--servers=127.0.0.1", "--for=anna", f"--out={cluster.directory}/copies/"])
        yield lambda photo: timed([*mark, photo], node.environment())


def first_copies(binary: str, earlier: str, photos: list[Path]) -> Iterator[Row]:
    prepare_for_hosts()
    with laptops(1, binary) as mark, laptops(2, earlier) as mark_with_earlier:
        now_s, earlier_s = [], []
        for photo in photos:
            earlier_s.append(mark_with_earlier(photo))
            now_s.append(mark(photo))
            # The third member gets its reference meanwhile.
            time.sleep(1)
    yield "the first copy on the hotspot", now_s, "the earlier release", earlier_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--photos", type=Path, required=True, help="a directory with JPEGs of about 2 megapixels")
    parser.add_argument("--count", type=int, default=2000, help="the number of references")
    parser.add_argument("--backup", type=Path, help="keeps the backup of the marked photos here, or uses it again")
    parser.add_argument("--large", type=Path, help="a directory with JPEGs of 12 megapixels, for the phase mark")
    parser.add_argument("--earlier", type=os.path.abspath, help="the binary of 0.8.0, for the phase mark")
    parser.add_argument("--phases", nargs="*", choices=PHASES, default=PHASES)
    args = parser.parse_args()
    if "mark" in args.phases and not (args.large and args.earlier):
        parser.error("the phase mark needs --large and --earlier")
    enter_private_network()
    with tempfile.TemporaryDirectory() as scratch:
        backup = args.backup or Path(scratch, "backup.jsonl")
        if args.phases != ["mark"] and not backup.exists():
            make_backup(args.binary, sorted(args.photos.glob("*.jpg")), args.count, backup)
        phases = {
            "backup": lambda: backups(args.binary, backup),
            "member": lambda: new_members(args.binary, backup, args.count),
            "mark": lambda: first_copies(args.binary, args.earlier, sorted(args.large.glob("*.jpg"))),
        }
        rows = [row for phase in args.phases for row in phases[phase]()]
    print("| | time | compared with | its time |\n|---|---|---|---|")
    for title, times_s, baseline, baseline_s in rows:
        print(f"| {title} | {statistics.median(times_s):.2f} s | {baseline} | {statistics.median(baseline_s):.2f} s |")


if __name__ == "__main__":
    main()
