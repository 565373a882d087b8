"""Times a program together with the node that serves it. Begin with `timed`. Needs Linux."""

import contextlib
import dataclasses
import os
import pathlib
import resource
import subprocess
import time
from collections.abc import Callable, Mapping

import nodes

# A node is idle once it uses less than a tenth of a core for this long.
IDLE_INTERVAL_S = 0.01
IDLE_CPU_S_MAX = IDLE_INTERVAL_S / 10
IDLE_TIMEOUT_S = 30.0
CPUCLOCK_SCHED = 2

Argument = str | pathlib.Path


@dataclasses.dataclass(frozen=True)
class Timing:
    elapsed_s: float = 0.0
    cpu_s: float = 0.0

    def __add__(self, other: "Timing") -> "Timing":
        return Timing(self.elapsed_s + other.elapsed_s, self.cpu_s + other.cpu_s)


@dataclasses.dataclass(frozen=True)
class Output:
    timing: Timing
    stdout: bytes


class CheckError(Exception):
    """A program failed, or its result is wrong."""


def require(is_true: object, problem: str) -> None:
    if not is_true:
        raise CheckError(problem)


def tree_cpu_s(pid: int) -> float:
    """Returns the CPU time of a process and all its descendants, such as a node's image decoders."""
    # This is clock_getcpuclockid(3), which Python lacks. /proc counts only in steps of 10 ms.
    total_s = time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    ended_children_ticks = int(fields[13]) + int(fields[14])
    total_s += ended_children_ticks / os.sysconf("SC_CLK_TCK")
    for children in pathlib.Path(f"/proc/{pid}/task").glob("*/children"):
        # A thread or a child may end at any time.
        with contextlib.suppress(OSError):
            total_s += sum(tree_cpu_s(int(child)) for child in children.read_text().split())
    return total_s


def idle_cpu_s(node: nodes.Node | None) -> float:
    """Waits until the node has finished its background work. Returns its CPU time since its start."""
    if node is None or node.process is None:
        return 0.0
    deadline = time.monotonic() + IDLE_TIMEOUT_S
    before_s = tree_cpu_s(node.process.pid)
    while time.monotonic() < deadline:
        time.sleep(IDLE_INTERVAL_S)
        now_s = tree_cpu_s(node.process.pid)
        if abs(now_s - before_s) < IDLE_CPU_S_MAX:
            return before_s
        before_s = now_s
    raise CheckError(f"the node is still busy after {IDLE_TIMEOUT_S:.0f} s")


def timed(
    *command: Argument, node: nodes.Node | None = None, env: Mapping[str, str] | None = None, exit_code: int = 0
) -> Output:
    """Runs a program, which must end with `exit_code`. The CPU time includes what `node` does for it, even later."""

    def cpu_s() -> float:
        return idle_cpu_s(node) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before_s = cpu_s()
    started_s = time.perf_counter()
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, env=env, check=False)
    timing = Timing(time.perf_counter() - started_s, cpu_s() - before_s)
    messages = (result.stdout[-300:] + result.stderr[-300:]).decode(errors="replace")
    require(result.returncode == exit_code, f"{' '.join(map(str, command))} ended with {result.returncode}: {messages}")
    return Output(timing, result.stdout)


def timed_call(function: Callable[[], object]) -> Timing:
    before_s = time.process_time()
    started_s = time.perf_counter()
    function()
    return Timing(time.perf_counter() - started_s, time.process_time() - before_s)
