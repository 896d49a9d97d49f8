"""Gives each kind of file each kind of fault, on one node of three. Each such *cell* has a result.

The kinds are listed from a real directory. Cells share a trial where they cannot hide each other. If the node
then exits, or harm is done that no cell's partition explains, the trial is repeated in parts.
"""

import concurrent.futures
import itertools
import os
import pickle
import re
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import lies
import sample_data
import servers
from cluster import METADATA_TOPIC
from examination import ORDERS, PARTITION_COUNTS
from sample_data import VICTIM, Sample
from trial import LOG_DIRECTORY, RUNNING, STATES, STOPPED, Cell, Trial, Verdict, folder_of

IN_CI = (
    "^stopped: (orders|latest|__consumer_offsets|__transaction_state), .*, (bit|zeroed block)$"
    "|running: orders, .*(index|snapshot|checkpoint), (bit|zeroed block)$"
    "|all stopped: (orders|latest), .*, (last epoch|cut|removed)$"
    "|all stopped: log directory, log-start-offset-checkpoint, last number"
    "|^stopped: __cluster_metadata, newest .log, last epoch"
)
# A remedy tells the operator what to do.
REMEDY = re.compile(
    r"[.;:,] (?i:(then )?(copy|delete|empty|format|move|remove|repair|replace|restore|run|start)) "
)
# Most of a trial is waiting.
JOBS = int(os.environ.get("DISK_FAULTS_JOBS", 3 * len(os.sched_getaffinity(0))))


def list_cells(sample: Sample, state: str) -> Iterator[Cell]:
    data = sample.running_data if state == RUNNING else sample.data(VICTIM)
    places = {path.name.rpartition("-")[0] for path in data.iterdir() if path.is_dir()}
    usual_kinds = lies.files_by_kind(folder_of(data, ORDERS))
    for place in [LOG_DIRECTORY, *sorted(places)]:
        for kind, path in lies.files_by_kind(folder_of(data, place)).items():
            if place in (LOG_DIRECTORY, METADATA_TOPIC):
                # Each of these cells takes a trial. Only an election is harder if the others have gone on.
                is_wanted = state != STOPPED or kind in ("newest .log", "quorum-state")
            else:
                # The other topics differ from `orders` only in who reads their segments.
                is_wanted = place == ORDERS or kind.endswith(".log") or kind not in usual_kinds
            if is_wanted:
                yield from (Cell(state, place, kind, it) for it in lies.FAULTS if lies.applies(it, path))


def plan(cells: list[Cell]) -> list[list[Cell]]:
    groups: dict[object, list[Cell]] = defaultdict(list)
    counters: dict[object, Iterator[int]] = defaultdict(itertools.count)
    for cell in cells:
        if not cell.is_of_node:
            # A topic may have more cells than partitions.
            earlier = next(counters[cell.state, cell.fault, cell.place])
            groups[cell.state, cell.fault, earlier // PARTITION_COUNTS[cell.place]].append(cell)
        elif cell.state == RUNNING:
            groups[cell.state, cell.fault].append(cell)
        else:
            # At a start, one damaged file of the node could make it distrust the others.
            groups[cell].append(cell)
    return sorted(groups.values(), key=len, reverse=True)


def run_isolated(trial: Trial, work: Path) -> Verdict:
    directory = Path(tempfile.mkdtemp(prefix="trial-", dir=work))
    (directory / "cells").write_text(
        "".join(f"{it.state}: {it}: {trial.partition_of(it)}\n" for it in trial.cells)
    )
    path = directory / "trial"
    path.write_bytes(pickle.dumps(trial))
    isolated = [*servers.UNSHARE, "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
    code = subprocess.call([*isolated, sys.executable, "-c", "import trial; trial.main()", path])
    # librdkafka aborts on some damaged batches.
    crash = Verdict({None: f"the process of the clients has ended with {code}"})
    verdict: Verdict = crash if code else pickle.loads(path.read_bytes())
    if not os.environ.get("KAVKA_COMPAT_KEEP") or not (verdict.harm or verdict.last_words):
        shutil.rmtree(directory)
    return verdict


def parts_to_repeat(trial: Trial, verdict: Verdict) -> list[list[Cell]]:
    cells = [cell for cell in trial.cells if cell not in verdict.missed]
    is_explained = verdict.harm.keys() <= set(map(trial.partition_of, cells))
    if len(cells) <= 1 or (verdict.last_words is None and is_explained):
        return []
    words = verdict.last_words or ""
    if words and cells[0].fault == lies.READ_ERROR:
        # Most of these end the node, so halves would only take longer.
        return [[cell] for cell in cells]
    named = [
        it
        for it in cells
        if not it.is_of_node and re.search(r"{}-{}\b".format(*trial.partition_of(it)), words)
    ]
    others = [cell for cell in cells if cell not in named]
    if named:
        return [[cell] for cell in named] + [others] * bool(others)
    return [cells[: len(cells) // 2], cells[len(cells) // 2 :]]


def outcome_of(cell: Cell, trial: Trial, verdict: Verdict) -> tuple[str, str]:
    if cell in verdict.missed:
        return "absent", "the file had nothing to damage at that moment"
    is_alone = len(trial.cells) - len(verdict.missed) == 1
    for partition in [trial.partition_of(cell), *verdict.harm] if is_alone else [trial.partition_of(cell)]:
        if partition in verdict.harm:
            return (
                "fail",
                f"{'{}-{}'.format(*partition) if partition else 'the cluster'}: {verdict.harm[partition]}",
            )
    if verdict.last_words is None:
        return "pass", "heals"
    if REMEDY.search(verdict.last_words):
        return "pass", f"stops: {verdict.last_words}"
    return "fail", f"stops without a remedy: {verdict.last_words}"


def run_matrix(sample: Sample, cells: list[Cell], work: Path) -> bool:
    has_passed = True
    with concurrent.futures.ThreadPoolExecutor(JOBS) as pool:
        running: dict[concurrent.futures.Future[Verdict], Trial] = {}
        waiting = plan(cells)
        while waiting or running:
            trials = [Trial(sample, group) for group in waiting]
            running |= {pool.submit(run_isolated, trial, work): trial for trial in trials}
            done = next(concurrent.futures.as_completed(running))
            trial, verdict = running.pop(done), done.result()
            waiting = parts_to_repeat(trial, verdict)
            if waiting and verdict.harm:
                # The parts only say which cell is to blame. The harm counts even if none repeats it.
                has_passed, first = False, trial.cells[0]
                name, harm = f"{len(trial.cells)} cells from {first}", " ".join(str(verdict.harm).split())
                print(f"RESULT\t{first.state}\t{name}\tfail\t{harm:.1000}", flush=True)
            for cell in verdict.missed if waiting else trial.cells:
                outcome, detail = outcome_of(cell, trial, verdict)
                has_passed &= outcome != "fail"
                print(f"RESULT\t{cell.state}\t{cell}\t{outcome}\t{' '.join(detail.split())}", flush=True)
    return has_passed


def main() -> None:
    chosen = os.environ.get("DISK_FAULTS") or IN_CI
    os.environ["KAVKA_BIN"] = str(servers.kavka_binary())
    work = Path(tempfile.mkdtemp(prefix="kavka-disk-faults-"))
    try:
        sample = sample_data.prepare(work / "sample")
        cells = [cell for state in STATES for cell in list_cells(sample, state)]
        cells = [cell for cell in cells if chosen == "all" or re.search(chosen, f"{cell.state}: {cell}")]
        print(f"REPORT\t{len(cells)} cells in {len(plan(cells))} trials, in {work}", flush=True)
        sys.exit(0 if cells and run_matrix(sample, cells, work) else 1)
    finally:
        if not os.environ.get("KAVKA_COMPAT_KEEP"):
            shutil.rmtree(work)


if __name__ == "__main__":
    main()
