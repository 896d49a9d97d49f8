"""What it costs to check records against their schemas, on the load of `production` with the Java client.

One cluster of kavka takes the modes in many short turns. `--match` selects among the loads by their labels.
"""

import dataclasses
import math
import random
import statistics
import time
from collections.abc import Sequence

import secured
import wire
from cluster import COMBINED, Cluster, wait_for
from harness import free_pages, production
from harness.benches import Round, bench
from harness.checks_records import AVRO, JSON, PROTOBUF, records
from harness.cluster_limit import NODES, PARTITIONS, PROPERTIES, Topic
from harness.clusters import SAMPLES, running_cluster
from harness.production import FULL_SPEED, RATE, Application, Load, Setup
from harness.production_clients import JAVA, Client
from harness.registry import compact
from harness.systems import System, note

# It is not that of `production`, which must keep its own records.
CLIENT = Client(JAVA)
FORMS = (AVRO, PROTOBUF, JSON)
LOADS = [
    Load(f"{codec}, {pace}", Setup(CLIENT, codec), rate)
    for codec in ("zstd", "lz4")
    for pace, rate in ((f"{RATE:,} a second", RATE), ("full speed", FULL_SPEED))
]
TURNS, TURNS_OF_OTHER_FORMS = 20, 5
# A turn has this share of the records of a sample in `production`.
TURN_SHARE = 1 / 6
# A warm-up leaves this share of the time for all to each later one.
WARM_UP_RESERVE = 0.15
# The groups must not meet the bad records that are stored, so those have a topic of their own.
PROBES = "load-probes"
INVALID_RECORD, BROKER, SET, DELETE = 87, 4, 0, 1


@dataclasses.dataclass(frozen=True)
class Mode:
    label: str
    lists: dict[str, str]
    # The error codes for a value without an id, and for one that is cut off.
    errors: tuple[int, int]


NO_LIST = Mode("no list", {}, (0, 0))
OTHER_TOPICS = Mode("only other topics listed", {"full": "shop-*,invoices"}, (0, 0))
IDS = Mode("values.id", {"id": "load-*"}, (INVALID_RECORD, 0))
FULL = Mode("values.full", {"full": "load-*"}, (INVALID_RECORD, INVALID_RECORD))
MODES = (NO_LIST, OTHER_TOPICS, IDS, FULL)


def prepare() -> None:
    CLIENT.build()
    for form in FORMS:
        records(form)


def produce(cluster: Cluster, topic: str, partition: int, key: bytes, value: bytes) -> int:
    data = [{"name": topic, "partitionData": [{"index": partition, "records": wire.batch([(key, value)])}]}]
    answer = cluster.brokers[partition].ask("Produce", 9, acks=-1, timeoutMs=60_000, topicData=data)
    return int(answer["responses"][0]["partitionResponses"][0]["errorCode"])


def register(cluster: Cluster, topic: str) -> None:
    """Writes what a registry would. All formats are versions of one subject, so they can take turns."""
    for form in FORMS:
        of_form = records(form)
        name = {"subject": f"{topic}-value", "version": of_form.schema_id}
        schema = {"id": of_form.schema_id, "schemaType": form.upper(), "schema": of_form.schema}
        key, value = compact({"keytype": "SCHEMA", **name, "magic": 1}), compact(name | schema)
        if error := produce(cluster, "_schemas", 0, key.encode(), value.encode()):
            raise RuntimeError(f"a schema's record got the error {error}")


def switch(cluster: Cluster, topic: str, form: str, mode: Mode) -> None:
    """Returns when each broker refuses just the bad records that the mode should."""
    values = {f"kavka.schema.check.values.{name}": mode.lists.get(name) for name in ("id", "full")}
    configs = [
        {"name": name, "configOperation": SET if value else DELETE, "value": value}
        for name, value in values.items()
    ]
    resources = [{"resourceType": BROKER, "resourceName": "", "configs": configs}]
    answer = cluster[1].ask("IncrementalAlterConfigs", 1, resources=resources)["responses"][0]
    if answer["errorCode"]:
        raise RuntimeError(f"{mode.label} was refused: {answer}")
    bad = zip((b"no id", records(form).example[:-1]), mode.errors, strict=True)
    probes = [(partition, value, error) for value, error in bad for partition in range(NODES)]
    wait_for(
        f"the brokers to treat bad {form} as {mode.label} should",
        lambda: all(produce(cluster, PROBES, at, b"", value) == error for at, value, error in probes),
        seconds=30,
    )
    for partition, value, error in probes:
        if error and (found := produce(cluster, topic, partition, b"", value)) != error:
            raise RuntimeError(f"with {mode.label}, bad {form} in {topic} got the code {found}")


def microseconds_per_record(application: Application, load: Load, count: int) -> float:
    return application.run(count, load.rate).broker_cpu_seconds / count * 1e6


def take_turns(
    round: Round, cluster: Cluster, application: Application, load: Load, form: str, modes: Sequence[Mode]
) -> None:
    turns = max(2, int((TURNS if form == AVRO else TURNS_OF_OTHER_FORMS) * round.scale))
    count, chance = int(production.sample_records(round, load) * TURN_SHARE), random.Random(0)
    costs: dict[str, list[float]] = {mode.label: [] for mode in modes}
    CLIENT.ask("values", records(form).path)
    for _ in range(turns):
        # In a fixed order, what recurs every few seconds could always hit the same mode.
        for mode in chance.sample(modes, len(modes)):
            switch(cluster, application.topic.name, form, mode)
            costs[mode.label].append(microseconds_per_record(application, load, count))
    for mode in modes:
        label = f"{form}, {load.label}, {mode.label}"
        for cost in costs[mode.label]:
            round.lower(f"{label}: CPU", "us/record", cost)
        if mode != NO_LIST:
            pairs = zip(costs[mode.label], costs[NO_LIST.label], strict=True)
            low, median, high = statistics.quantiles([100 * (cost / base - 1) for cost, base in pairs])
            round.lower(f"{label}: more than with no list", "%", median)
            # This is the notch of a box plot, which holds the true median about 95 times in 100.
            round.lower(f"{label}: give or take", "%", 1.58 * (high - low) / math.sqrt(turns))


def measure(round: Round, cluster: Cluster, application: Application, load: Load) -> None:
    if round.scale >= 1:
        free_pages.touch(0)
    if round.system.kind == "apache":
        for _ in range(SAMPLES):
            cost = microseconds_per_record(application, load, production.sample_records(round, load))
            # Apache Kafka checks nothing, so each mode is compared with the same samples.
            for mode in MODES:
                round.lower(f"{AVRO}, {load.label}, {mode.label}: CPU", "us/record", cost)
        return
    take_turns(round, cluster, application, load, AVRO, MODES)
    if load.rate == FULL_SPEED:
        for form in (PROTOBUF, JSON):
            take_turns(round, cluster, application, load, form, (NO_LIST, FULL))


@bench("checks", rounds=1, seconds=900, systems=("apache", "kavka"), starts=True)
def checks(round: Round, system: System) -> None:
    """The load of `production` in Avro: the CPU with checks of ids and of whole records, and without."""
    loads = [load for load in LOADS if round.wants(load.label)]
    seconds = production.WARM_UP_SECONDS[system.kind] * round.warm_up_scale
    reserve = seconds * WARM_UP_RESERVE
    spare = seconds - reserve * len(loads)
    with running_cluster(system, [COMBINED] * NODES, PROPERTIES, production.secure) as cluster:
        secured.allow(cluster, f"User:{production.USER}", "load-")
        pids = [node.pid for node in cluster.brokers]
        names = {load.setup: f"load-{load.setup.codec}" for load in loads}
        for name in names.values():
            cluster.create_topic(name, PARTITIONS)
        if system.kind == "kavka":
            cluster.create_topic("_schemas", configs={"cleanup.policy": "compact"})
            cluster.create_topic(PROBES, NODES)
            for name in (PROBES, *names.values()):
                register(cluster, name)
        for setup, name in names.items():
            topic = Topic(system, cluster[1].address, name, PARTITIONS, pids)
            CLIENT.ask("values", records(AVRO).path)
            with production.application_of(topic, cluster, setup) as application:
                for load in (load for load in loads if load.setup == setup):
                    note(f"  {load.label}")
                    deadline = time.monotonic() + spare + reserve
                    production.warm(round, application, load, deadline)
                    spare = max(0, deadline - time.monotonic())
                    measure(round, cluster, application, load)
