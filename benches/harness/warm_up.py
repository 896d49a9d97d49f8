"""Warms a system up, so that the work of a JVM's compiler is not counted as the broker's."""

import contextlib
import math
import os
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from harness.systems import note, stat_cpu_seconds

STEPS_MAX = 80
# Three brokers on two cores are still compiling after 90 seconds.
SECONDS_MAX = 360
# A step must be this much cheaper than all before it to count as a fall.
FALL = 0.03
# A compiler that is busy all the time also gives a level cost, so its share must be small as well.
COMPILER_SHARE_MAX = 0.05
COMPILER_NICENESS = -10

# The bench that is running.
bench_name = ""
# For each warm-up of JVMs so far, its bench and whether it became steady.
outcomes: list[tuple[str, bool]] = []


def compiler_threads(pids: Sequence[int]) -> Iterator[int]:
    for pid in pids:
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if "CompilerThre" in (task / "comm").read_text():
                    yield int(task.name)


def compiler_cpu_seconds(pids: Sequence[int]) -> float:
    seconds = 0.0
    for thread in compiler_threads(pids):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            seconds += stat_cpu_seconds(f"{thread}/task/{thread}")
    return seconds


@contextlib.contextmanager
def compilers_first(pids: Sequence[int]) -> Iterator[None]:
    """A load that fills all cores leaves the compilers little time. Only root may give them more."""

    def set_niceness(niceness: int) -> None:
        for thread in compiler_threads(pids):
            with contextlib.suppress(PermissionError, ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, thread, niceness)

    set_niceness(COMPILER_NICENESS)
    yield
    set_niceness(os.getpriority(os.PRIO_PROCESS, 0))


def until_steady(kind: str, pids: Sequence[int], step: Callable[[], object], scale: float) -> None:
    """Repeats `step`, a fixed amount of work, until its CPU stops falling. Native programs run it once."""
    if kind == "apache":
        with compilers_first(pids):
            outcomes.append((bench_name, _warm_jvms(pids, step, min(1, scale))))
    else:
        step()
    # Otherwise the system that warmed up longer would be measured while the kernel writes its data back.
    os.sync()


def _warm_jvms(pids: Sequence[int], step: Callable[[], object], scale: float) -> bool:
    deadline = time.monotonic() + SECONDS_MAX * scale
    costs: list[float] = []
    is_steady, compiler_share = False, 0.0
    while not is_steady and len(costs) < STEPS_MAX and time.monotonic() < deadline:
        before, compiler_before = sum(map(stat_cpu_seconds, pids)), compiler_cpu_seconds(pids)
        step()
        cost = sum(map(stat_cpu_seconds, pids)) - before
        compiler_share = (compiler_cpu_seconds(pids) - compiler_before) / cost if cost else 0
        is_steady = cost >= (1 - FALL) * min(costs, default=math.inf) and compiler_share <= COMPILER_SHARE_MAX
        costs.append(cost)
    steps = " ".join(f"{cost:.2f}" for cost in costs)
    state = "steady" if is_steady else "NOT steady"
    note(f"    warm-up {state}: CPU seconds of each step {steps}; the compiler has {compiler_share:.0%}")
    return is_steady


def remarks() -> list[str]:
    """What a reader of the figures must know about the warm-ups."""
    if not outcomes:
        return []
    unsteady = [f"`{name}`" for name, is_steady in outcomes if not is_steady]
    text = f"Of {len(outcomes)} warm-ups of Apache Kafka, {len(outcomes) - len(unsteady)} became steady."
    if unsteady:
        text += f" The rest were in {', '.join(dict.fromkeys(unsteady))}, where the figures may favour kavka."
    return [text]
