"""Measures what marking and tracing cost a node: CPU time, and memory and elections under load. Needs Linux."""

import base64
import collections
import dataclasses
import itertools
import json
import pathlib
import re
import time
from concurrent.futures import ThreadPoolExecutor

import graphics
import leaks
import nodes
from client import BUSY, RECIPIENTS, Client
from images import cropped, decode, jpeg, load, resized, scaled
from trials import Case, generator, is_informed, judge, log

PHOTOS_MAX = 5
# The easy case takes only a few clock ticks, so it needs more samples.
EASY_ROUNDS = len(RECIPIENTS)
# Each leak is traced this often. With one trace, ratios varied by 0.2 between runs.
REPEATS = 3
BATCH = 1000
MEMORY_MIB = 512
CLIENTS = 8
EASY = "easy case"
CROWD = f"{EASY}, many recipients"


@dataclasses.dataclass
class Cost:
    mean_ms: float
    outcomes: list


@dataclasses.dataclass
class LoadResult:
    peaks_mib: list
    elections: int
    # Counts by column and HTTP status.
    statuses: collections.Counter
    outcomes: list


def two_megapixels(image):
    return scaled(image, (2e6 / image.shape[0] / image.shape[1]) ** 0.5)


def real_record(node, copy):
    """Returns a record with the fields that only a backup has."""
    lines = nodes.fetch(f"{node.url}/admin/backup", headers=node.admin_headers())[1].splitlines()
    return next(record for record in map(json.loads, lines) if record.get("id") == copy.record)


def recipients_of(record, count, rng):
    """Yields records that differ from this one as the records of other recipients do."""
    for _ in range(count):
        text = rng.bytes(32).hex()
        mark = record["mark"] | {"id": text[:16], "for": f"person {text[16:20]}"}
        yield record | {"id": text[32:], "stego_sha256": text, "mark": mark}


def unrelated_records(record, count, rng, others, recipients=10):
    """Yields records of other images, with so many recipients each. Their thumbnails show parts of `others`."""
    # Older builds have other names for these fields.
    hash_field, thumbnail_field = ("pdq", "thumbnail") if "pdq" in record else ("looks", "sketch")
    real = base64.b64decode(record["mark"][thumbnail_field])
    header, cells, aspect = real[:8], len(real) - 8, record["mark"]["width"] / record["mark"]["height"]
    columns = min((n for n in range(1, cells + 1) if cells % n == 0), key=lambda n: abs(n * n - cells * aspect))
    sources = [scaled(load(path)[..., 1], 0.25) for path in others]
    for first in range(0, count, recipients):
        part = cropped(sources[rng.integers(len(sources))], rng.uniform(0.1, 1), *rng.random(2))
        thumbnail = base64.b64encode(header + resized(part, columns, cells // columns).tobytes()).decode()
        image = {"cover_sha256": rng.bytes(32).hex(), hash_field: rng.bytes(32).hex()}
        image["mark"] = record["mark"] | {thumbnail_field: thumbnail}
        yield from recipients_of(record | image, min(recipients, count - first), rng)


def restore(node, records):
    """Adds records as a restore does, and waits until the node's compactions are over."""
    while batch := list(itertools.islice(records, BATCH)):
        lines = "\n".join(map(json.dumps, batch)).encode()
        status, body = nodes.fetch(f"{node.url}/admin/backup/restore", lines, node.admin_headers(), timeout=120)
        if status != 200 or json.loads(body)["added"] != len(batch):
            raise SystemExit(f"cannot add records: {status} {body[:300]}")
    wait_until_idle(node)


def wait_until_idle(node):
    for _ in range(120):
        before_s = nodes.cpu_s(node.process.pid)
        time.sleep(0.5)
        if nodes.cpu_s(node.process.pid) - before_s < 0.025:
            return


def cpu(options, running_nodes, photos, unmarked, others):
    """Returns a `Cost` by row and column. `running_nodes` has an empty node for each column; they take turns."""
    rng, costs = generator(options.seed, "cpu"), {}
    clients = {node: Client.of(node) for node in running_nodes.values()}
    originals = [options.directory / f"2mp-{photo.name}" for photo in photos[:PHOTOS_MAX]]
    for photo, original in zip(photos, originals, strict=False):
        original.write_bytes(jpeg(two_megapixels(load(photo)), 92))
    strangers = [two_megapixels(load(path)) for path in itertools.islice(itertools.cycle(unmarked), len(originals))]
    blind = [column for column in running_nodes if not is_informed(column)]
    informed = [column for column in running_nodes if is_informed(column)]
    original_count = len(originals)

    def measure_marks(kind, files):
        """Marks each file for all recipients. Returns the copies by node and file."""
        first_s, further_s = collections.Counter(), collections.Counter()
        marked = collections.defaultdict(list)
        for file, (node, client) in itertools.product(files, clients.items()):
            before_s = nodes.cpu_s(node.process.pid)
            first = client.distribute(file, RECIPIENTS[:1])
            between_s = nodes.cpu_s(node.process.pid)
            marked[node].append(first + client.distribute(file, RECIPIENTS[1:]))
            first_s[node] += between_s - before_s
            further_s[node] += (nodes.cpu_s(node.process.pid) - between_s) / len(RECIPIENTS[1:])
        for column, (row, seconds) in itertools.product(blind, (("first", first_s), ("further", further_s))):
            costs[f"mark {kind}, {row} copy", column] = Cost(1000 * seconds[running_nodes[column]] / len(files), [])
        return marked

    def measure(row, columns, make, rounds=original_count):
        """`make` takes a node and the number of a round, and returns the leak and the guilty copies."""
        seconds, outcomes = collections.Counter(), collections.defaultdict(list)
        for number, original in zip(range(rounds), itertools.cycle(originals)):
            made = {node: make(node, number) for node in {running_nodes[column] for column in columns}}
            for column in columns * REPEATS:
                node = running_nodes[column]
                file, guilty = made[node]
                before_s = nodes.cpu_s(node.process.pid)
                response = clients[node].trace(file, [original] if is_informed(column) else ())
                seconds[column] += nodes.cpu_s(node.process.pid) - before_s
                outcomes[column].append(judge("cpu", Case(row, None, guilty, []), original, column, *response))
        for column in columns:
            costs[row, column] = Cost(1000 * seconds[column] / (rounds * REPEATS), outcomes[column][::REPEATS])

    def recompressed(copy):
        return jpeg(copy.image(), 80), [copy]

    def easy(node, number):
        return recompressed(copies[node][number % len(originals)][number])

    def hard(node, number):
        copy, same_rng = copies[node][number][1], generator(options.seed, "camera", number)
        return leaks.camera(copy.image(), same_rng, others, 20, size=(1632, 1224)), [copy]

    def warm_up():
        for node, client in clients.items():
            client.trace(recompressed(copies[node][0][2])[0])

    pages = [jpeg(decode(leaks.web(image, rng, others, 720)), 80) for image in strangers]
    copies = measure_marks("a photo", originals)
    drawn = [graphics.write(kind, options.directory, options.seed) for kind in graphics.KINDS]
    measure_marks("a graphic", drawn)
    warm_up()
    measure(EASY, blind + informed, easy, EASY_ROUNDS)
    measure("nothing found: unrelated photo", blind + informed, lambda _, number: (jpeg(strangers[number], 80), []))
    measure("nothing found: unrelated web page", blind + informed, lambda _, number: (pages[number], []))
    measure("hard leak: photo of a screen", blind + informed, hard)

    # The crowd gets its own image, so that the other rows keep their twelve recipients.
    crowd, records = {}, {}
    for node in {running_nodes[column] for column in blind}:
        crowd[node] = clients[node].distribute(graphics.ASSETS / "dandelions.jpg")
        records[node] = real_record(node, crowd[node][0])
        restore(node, recipients_of(records[node], options.recipients - len(RECIPIENTS), rng))
    measure(CROWD, blind, lambda node, number: recompressed(crowd[node][number]), EASY_ROUNDS)
    for node, record in records.items():
        log(f"cpu: adding {options.records:,} records")
        restore(node, unrelated_records(record, options.records, rng, others))
    warm_up()
    measure(f"{EASY}, {options.records:,} records", blind, easy, EASY_ROUNDS)
    return costs


def peak_mib(node):
    if node.process.poll() is not None:
        raise SystemExit(f"{node.name} exited under load:\n{pathlib.Path(node.log).read_text()[-2000:]}")
    return int(re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())[1]) / 1024


def under_load(options, columns, photos, others):
    """Lets several clients trace hard leaks on three nodes, without retries."""
    with nodes.running(options.stegcluster, 3, [f"--memory-mib={MEMORY_MIB}"], options.directory / "load") as cluster:
        rng, work = generator(options.seed, "load"), []
        for photo in photos[:2]:
            copy = Client.of(cluster.nodes[0]).distribute(photo)[0]
            files = {kind: leaks.KINDS[kind](copy.image(), rng, others) for kind in ("web-400", "feed", "screen-20")}
            files["screen-20, 12 MP"] = jpeg(resized(decode(files["screen-20"]), 4000, 3000), 85)
            work += [(Case(kind, None, [copy], [photo]), file, column)
                     for kind, file in files.items() for column in columns]

        def trace_until_deadline(number):
            client, results = Client.of(cluster.nodes[number % 3]), []
            for case, file, column in itertools.islice(itertools.cycle(work), 3 * number, None):
                if time.monotonic() > deadline:
                    return results
                status, response = client.trace(file, case.originals if is_informed(column) else (), attempts=1)
                results.append((status, judge("load", case, case.originals[0], column, status, response)))
                if status in (0, *BUSY):
                    time.sleep(0.1)

        def term():
            cluster.wait_healthy()
            return max(node.status()["term"] for node in cluster.nodes)

        first_term, deadline = term(), time.monotonic() + options.seconds
        with ThreadPoolExecutor(CLIENTS) as pool:
            results = sum(pool.map(trace_until_deadline, range(CLIENTS)), [])
        peaks = [peak_mib(node) for node in cluster.nodes]
        statuses = collections.Counter((outcome.column, status) for status, outcome in results)
        return LoadResult(peaks, term() - first_term, statuses, [outcome for _, outcome in results])
