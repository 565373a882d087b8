"""The features of the ledger, and the checks of their results. Begin with `Ledger.cases`."""

import functools
import itertools
import json
import pathlib
import sys
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

from cases import Baseline, Case, Row, Sample
from inputs import DEFAULT_COVER
from interfaces import CommandLine, Http, Workspace
from timing import Output, Timing, require, timed

# The benchmark of a growing ledger knows how to fill one.
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "watermark"))
import growth  # noqa: E402
import trials  # noqa: E402

COPIES = 10 * growth.SMALL_COPIES
PAGE_RECORDS = 100
PAGE_RECORDS_MAX = 1000


def hash_file(backup: pathlib.Path) -> Timing:
    return timed("sha256sum", backup).timing


def hash_and_copy(backup: pathlib.Path) -> Timing:
    copy = backup.with_suffix(".copy")
    copy.unlink(missing_ok=True)
    return hash_file(backup) + timed("dd", f"if={backup}", f"of={copy}", "bs=1M", "conv=fsync").timing


HASH = Baseline("hash the backup", hash_file)
HASH_AND_COPY = Baseline("hash and copy it", hash_and_copy)


def json_lines(text: bytes) -> list[Any]:
    return [json.loads(line) for line in text.splitlines()]


def copies_in(backup: bytes) -> list[Any]:
    return [line for line in json_lines(backup) if line.get("mark")]


class Ledger:
    """A node with `COPIES` records of different images, which is filled when it is first needed."""

    def __init__(self, binary: str, directory: pathlib.Path):
        self.full = Workspace(binary, directory / "ledger")
        self.empty = Workspace(binary, directory / "restored")
        self.erasures = itertools.count(1)

    def close(self) -> None:
        self.full.close()
        self.empty.close()

    @functools.cached_property
    def backup(self) -> pathlib.Path:
        """Fills the ledger, and returns its backup."""
        node = self.full.node
        template = growth.template_record(node)
        growth.restore(node, growth.unrelated_records(template, COPIES - 1, trials.generator(1), [DEFAULT_COVER]))
        return self.full.write("jsonl", self.full.curl("/admin/backup").stdout)

    @functools.cached_property
    def records(self) -> list[Any]:
        return copies_in(self.backup.read_bytes())

    def either(self, interface: str, command: list[str], path: str, *curl_flags: str) -> Output:
        """Times the command, or the request for `path`."""
        if interface == Http.name:
            return self.full.curl(path, *curl_flags)
        return self.full.command(*command, "--json")

    def listing(self, interface: str, flag: str, query: str) -> tuple[Timing, list[Any]]:
        output = self.either(interface, ["records", "list", flag], f"/api/v1/records?{query}")
        if interface == Http.name:
            return output.timing, json.loads(output.stdout)["records"]
        return output.timing, [line["record"] for line in json_lines(output.stdout)]

    def list_page(self, interface: str) -> Timing:
        timing, records = self.listing(interface, f"--limit={PAGE_RECORDS}", f"limit={PAGE_RECORDS}")
        require(len(records) == PAGE_RECORDS, f"the page has {len(records)} records")
        return timing

    def list_recipient(self, interface: str) -> Timing:
        wanted = self.records[0]
        name = wanted["mark"]["for"]
        timing, records = self.listing(interface, f"--for={name}", f"for={urllib.parse.quote(name)}")
        require([record["id"] for record in records] == [wanted["id"]], f"the list for {name} is wrong")
        return timing

    def list_all(self, interface: str) -> Timing:
        # Each erasure has added a record.
        total = self.full.get("/api/v1/records?limit=1")["total"]
        timing, records = self.listing(interface, "--all", f"limit={PAGE_RECORDS_MAX}")
        while interface == Http.name and len(records) < total:
            page_timing, page = self.listing(interface, "", f"limit={PAGE_RECORDS_MAX}&after={records[-1]['id']}")
            require(page, "the list ends too early")
            timing += page_timing
            records += page
        listed = {record["id"] for record in records}
        require(len(listed) == total, f"the list has {len(listed)} of {total} records")
        require(all(record["id"] in listed for record in self.records), "the list lacks a copy")
        return timing

    def get(self, interface: str) -> Timing:
        wanted = self.records[COPIES // 2]["id"]
        output = self.either(interface, ["records", "get", wanted], f"/api/v1/records/{wanted}")
        result = json.loads(output.stdout)
        record = result if interface == Http.name else result["record"]
        require(record["id"] == wanted, "this is another record")
        return output.timing

    def forget(self, interface: str) -> Timing:
        record = self.records[next(self.erasures)]
        name = record["mark"]["for"]
        command = ["records", "forget", f"--for={name}", "--yes"]
        output = self.either(interface, command, "/admin/forget", "--json", json.dumps({"for": name}))
        require(json.loads(output.stdout)["complete"], "the erasure is not complete")
        require(name not in json.dumps(self.full.get(f"/api/v1/records/{record['id']}")), "the name is still there")
        return output.timing

    def create_backup(self, interface: str) -> Timing:
        backup = self.full.new_path("jsonl")
        output = self.either(interface, ["backup", "create", f"--out={backup}"], "/admin/backup", "-o", str(backup))
        require(len(copies_in(backup.read_bytes())) == COPIES, "the backup lacks records")
        backup.unlink()
        return output.timing

    def verify_backup(self, _interface: str) -> Timing:
        # The exit code is the verdict.
        return self.full.offline("backup", "verify", self.backup).timing

    def restore_backup(self, interface: str) -> Timing:
        if interface == Http.name:
            timing = Timing()
            for start in range(0, COPIES, growth.RESTORE_BATCH):
                lines = "\n".join(map(json.dumps, self.records[start : start + growth.RESTORE_BATCH]))
                batch = self.empty.write("jsonl", lines.encode())
                timing += self.empty.curl("/admin/backup/restore", "--data-binary", f"@{batch}").timing
                batch.unlink()
        else:
            timing = self.empty.command("backup", "restore", self.backup).timing
        require(self.empty.get("/api/v1/records?limit=1")["total"] == COPIES, "the restored ledger lacks records")
        self.empty.close()
        return timing

    def list_keys(self, interface: str) -> Timing:
        output = self.either(interface, ["keys", "list"], "/admin/keys")
        require(self.full.get("/admin/keys")["keys"][0]["id"].encode() in output.stdout, "the active key is missing")
        return output.timing

    def rotate_key(self, interface: str) -> Timing:
        before = self.full.get("/admin/keys")["keys"]
        output = self.either(interface, ["keys", "rotate"], "/admin/keys/rotate", "--json", "{}")
        require(len(self.full.get("/admin/keys")["keys"]) == len(before) + 1, "there is no new key")
        return output.timing

    def status(self, interface: str) -> Timing:
        output = self.either(interface, ["status"], "/api/v1/status")
        require(json.loads(output.stdout)["quorum"], "the status shows no quorum")
        return output.timing

    def empty_request(self, _backup: pathlib.Path) -> Timing:
        return self.full.curl("/healthz").timing

    def sample(self, measure: Callable[[str], Timing], interface: str) -> Sample:
        # This fills the ledger before the first measurement.
        backup = self.backup
        return Sample(measure(interface), backup)

    def cases(self) -> Iterator[Case]:
        """Yields one run of each feature."""
        request = Baseline("empty request", self.empty_request)
        both = (CommandLine.name, Http.name)
        features = [
            ("status", self.status, request, both),
            ("records get", self.get, request, both),
            ("records list", self.list_page, request, both),
            ("records list --for", self.list_recipient, request, both),
            ("records list --all", self.list_all, HASH, both),
            ("backup create", self.create_backup, HASH_AND_COPY, both),
            ("backup verify", self.verify_backup, HASH, (CommandLine.name,)),
            ("backup restore", self.restore_backup, HASH_AND_COPY, both),
            ("records forget", self.forget, HASH_AND_COPY, both),
            ("keys list", self.list_keys, request, both),
            ("keys rotate", self.rotate_key, request, both),
        ]
        for name, measure, baseline, interfaces in features:
            for interface in interfaces:
                row = Row(f"`{name}`", interface, f"{COPIES:,} copies", baseline)
                yield Case(row, functools.partial(self.sample, measure, interface))
