"""The backups of a ledger with references, and the checks of their results. Begin with `Archive.cases`."""

import contextlib
import functools
import pathlib
import sys
from collections.abc import Iterator

from cases import Case, Row, Sample
from inputs import Photo
from interfaces import CommandLine, Http, Workspace
from ledger import HASH_AND_COPY
from timing import Timing, require

# The benchmark of shared references knows how to make such a backup.
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "cluster"))
import references  # noqa: E402

REFERENCE_COUNTS = (20, 1000)


class Archive:
    """A backup with `count` references of the tiles of `photo`, which is made when it is first needed."""

    def __init__(self, binary: str, photo: Photo, count: int):
        self.photo = photo
        self.count = count
        self.workspace = Workspace(binary, photo.directory / f"archive-{count}")

    @functools.cached_property
    def backup(self) -> pathlib.Path:
        backup = self.workspace.new_path("jsonl")
        references.make_backup(self.workspace.binary, sorted(self.photo.tiles().iterdir()), self.count, backup)
        return backup

    def fill(self) -> Timing:
        timing = self.workspace.command("backup", "restore", self.backup).timing
        require(references.has_references(self.workspace.node, self.count), "the node lacks references")
        return timing

    def restore(self) -> Sample:
        with contextlib.closing(self.workspace):
            return Sample(self.fill(), self.backup)

    def create(self, interface: str) -> Sample:
        with contextlib.closing(self.workspace) as workspace:
            self.fill()
            new = workspace.new_path("jsonl")
            if interface == Http.name:
                output = workspace.curl("/admin/backup", "-o", new)
            else:
                output = workspace.command("backup", "create", f"--out={new}")
        require(new.stat().st_size > 0.99 * self.backup.stat().st_size, "the backup lacks references")
        new.unlink()
        return Sample(output.timing, self.backup)

    def cases(self) -> Iterator[Case]:
        """Yields one run of each feature."""
        size = f"{self.count:,} references"
        yield Case(Row("`backup restore`", CommandLine.name, size, HASH_AND_COPY), self.restore)
        for interface in (CommandLine.name, Http.name):
            row = Row("`backup create`", interface, size, HASH_AND_COPY)
            yield Case(row, functools.partial(self.create, interface))
