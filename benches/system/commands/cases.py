"""What `features` and `ledger` give to `run` for measuring."""

import dataclasses
import pathlib
from collections.abc import Callable

from timing import Timing


@dataclasses.dataclass(frozen=True)
class Baseline:
    name: str
    measure: Callable[[pathlib.Path], Timing]


@dataclasses.dataclass(frozen=True)
class Sample:
    timing: Timing
    baseline_input: pathlib.Path


@dataclasses.dataclass(frozen=True)
class Row:
    feature: str
    interface: str
    size: str
    baseline: Baseline

    def __str__(self) -> str:
        return f"{self.feature}, {self.interface}, {self.size}"


@dataclasses.dataclass(frozen=True)
class Case:
    """One run of a row. `measure` also prepares what the run needs, so a case that is skipped costs nothing."""

    row: Row
    measure: Callable[[], Sample]
