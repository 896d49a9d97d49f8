"""Share groups on one partition, with records of 100 bytes. The loads are in benches/franz-go/share."""

from harness.benches import Round, bench
from harness.systems import TICKS, Report, System, build_franz_go, generator_command, run_generator
from harness.warm_up import until_steady

MILLION = 1_000_000
RELEASES = 20
# The records of one sample, and how they are acknowledged.
LOADS: dict[str, tuple[int, dict[str, object]]] = {
    "in batches of 500": (MILLION, {"members": 4}),
    "singly": (20_000, {"members": 4, "singly": "true"}),
    "200 members, 10 at a time": (100_000, {"members": 200, "per_fetch": 10, "record_limit": "true"}),
}


@bench("share", rounds=3, seconds=300, systems=("apache", "kavka"))
def share(round: Round, system: System) -> None:
    """Share groups: acknowledgements, redelivery, the first record, and 200 members on one partition."""
    filled = system.topic(1)

    def run(load: str, topic: str = filled, /, **options: object) -> Report:
        options |= {"load": load, "topic": topic, "address": system.address, "pid": system.pid}
        return run_generator(generator_command([build_franz_go("share")], options), [system.pid])

    def scaled(records: float) -> int:
        return max(1000, int(records * round.scale))

    def warm_up_step() -> None:
        for records, options in LOADS.values():
            run("acknowledge", records=scaled(records / 8), **options)

    run("fill", records=scaled(MILLION))
    until_steady(system.kind, [system.pid], warm_up_step, round.warm_up_scale)
    for _ in range(round.samples):
        for name, (records, options) in LOADS.items():
            done = run("acknowledge", records=scaled(records), **options)
            cpu = done["ticks"] / TICKS * MILLION / done["records"]
            round.lower(f"{name}: CPU", "s/million records", cpu)
            round.higher(f"{name}: throughput", "records/s", done["records"] / done["seconds"])
            round.lower(f"{name}: acknowledgement p99", "us", done["latency_us"]["p99"])
        round.lower("from start to the first record", "ms", run("start")["seconds"] * 1000)
    released = run("release", system.topic(1), records=RELEASES)
    round.lower("from release to redelivery p50", "us", released["latency_us"]["p50"])
