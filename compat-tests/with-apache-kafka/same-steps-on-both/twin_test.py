"""Gives Apache Kafka and kavka the same steps, and compares them whenever both have settled.

TWIN_SEEDS is a count of seeds, or a range such as 17..18. TWIN_JOBS seeds run at a time.
"""

import concurrent.futures
import dataclasses
import functools
import os
import time

import results
import twin_steps as steps
from cluster import APACHE, KINDS, PATIENCE_SECONDS, Struct
from twin_cluster import Twin
from twin_rules import KEEPS_OLD_SEGMENT, History, Policy

STEPS = 100


class Comparison:
    def __init__(self, reference: Twin, tested: Twin) -> None:
        self._twins = reference, tested
        self._histories: dict[steps.Partition, History] = {}
        self._policies: dict[str, Policy] = {}

    def take(self, step: steps.Step) -> None:
        # Apache Kafka accepts such defaults, but cannot start with them.
        if isinstance(step, steps.Restart) and self._twins[0].has_conflicting_lags():
            self.take(steps.Configure(None, {"log.cleaner.max.compaction.lag.ms": None}))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            expected, answer = pool.map(lambda twin: twin.carry_out(step), self._twins)
        results.expect(answer, expected, "the answer")
        self._note(step, answer)
        if isinstance(step, steps.Write | steps.DeleteRecords):
            self._settle(step.partition)
        else:
            self.compare_all()

    def compare_all(self) -> None:
        for topic in sorted({topic for topic, _ in self._histories}):
            for broker in (1, 2):
                expected, configs = (twin.configs(broker, topic) for twin in self._twins)
                for key in expected | configs:
                    results.expect(configs.get(key), expected.get(key), f"topic {topic} on broker {broker}")
            self._policies[topic] = Policy({key: config["value"] for key, config in expected.items()})
        for partition in self._histories:
            self._settle(partition)

    def _note(self, step: steps.Step, answer: Struct) -> None:
        if isinstance(step, steps.MoveToOtherDisk | steps.Restart) and step.meanwhile:
            self._note(step.meanwhile, answer)
        match step:
            case steps.Write(partition, records) if answer["errorCode"] == 0:
                if answer["hasLogAppendTime"]:
                    records = [dataclasses.replace(record, age_ms=0) for record in records]
                self._histories[partition].append(records, self._policies[partition[0]])
            case steps.DeleteRecords(partition, offset) if answer["errorCode"] == 0:
                history = self._histories[partition]
                below = len(history.written) if offset == -1 else offset
                history.deleted_below = max(history.deleted_below, below)
            case steps.CreateTopic(topic):
                self._histories = {each: it for each, it in self._histories.items() if each[0] != topic}
                self._histories[topic, 0] = History()
            case steps.AddPartition(partition):
                self._histories[partition] = History()
            case steps.Reassign(partition) | steps.MoveToOtherDisk(partition):
                self._histories[partition].note_copy()

    def _settle(self, partition: steps.Partition) -> None:
        self._histories[partition].allow(self._policies[partition[0]])
        deadline = time.monotonic() + PATIENCE_SECONDS
        while difference := self._difference(partition):
            assert time.monotonic() < deadline, f"{partition}: {difference}"
            time.sleep(0.05)

    def _difference(self, partition: steps.Partition) -> str | None:
        history, policy = self._histories[partition], self._policies[partition[0]]
        try:
            views = [twin.view(partition) for twin in self._twins]
        except OSError as error:
            return str(error)
        shown = "".join(f"\n{twin.kind}: {view}" for twin, view in zip(self._twins, views, strict=True))
        for twin, view in zip(self._twins, views, strict=True):
            if harm := history.harm(view):
                raise AssertionError(f"{partition}: {twin.kind} {harm}{shown}")
            if work := history.work_left(view, policy):
                if work == KEEPS_OLD_SEGMENT and twin.kind != APACHE:
                    twin.age_segments(partition)
                return f"{twin.kind} {work}{shown}"
        if history.is_determined and views[0] != views[1]:
            return f"the twins differ{shown}"
        return None


def run(seed: int) -> None:
    script = steps.Script(seed, STEPS)
    taken = [f"the files: {script.files}"]
    kind = KINDS[os.environ["COMPAT_AGAINST"]]
    reference, tested = Twin(APACHE, script.files), Twin(kind, script.files)
    with reference, tested:
        comparison = Comparison(reference, tested)
        try:
            for step in script.steps:
                taken.append(str(step))
                comparison.take(step)
            comparison.compare_all()
        except Exception as error:
            replay = f"TWIN_SEEDS={seed}..{seed + 1} compat-tests/run --family same-steps-on-both"
            lines = [
                f"Seed {seed} fails at the last of these steps.",
                *taken,
                *str(error).splitlines(),
                replay,
            ]
            print("".join(f"REPORT\t{line}\n" for line in lines), end="", flush=True)
            print(tested.log_tail(), flush=True)
            raise


def main() -> None:
    seeds = range(*map(int, os.environ.get("TWIN_SEEDS", "2").split("..")))
    with concurrent.futures.ThreadPoolExecutor(int(os.environ.get("TWIN_JOBS", "1"))) as pool:
        for seed in seeds:
            pool.submit(results.check, "twin", f"seed {seed}", functools.partial(run, seed))
    results.finish()


if __name__ == "__main__":
    main()
