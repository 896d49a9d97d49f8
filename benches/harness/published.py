"""The run of `scripts/bench --publish`, and the tables that it writes into the manual and the README.

A run replaces all tables, so that the page never mixes the figures of two runs.
"""

import re
import statistics
from argparse import Namespace
from collections.abc import Sequence

from harness.figures import Figures, number, ratio
from harness.systems import ROOT, note

PAGES = (ROOT / "docs" / "reference" / "broker" / "performance.md", ROOT / "README.md")
MINUTES = 45
BOTH, ALONE = "apache,kavka", "kavka"
# The systems and the loads of each bench. The most important come first, because the time may run out.
# Apache Kafka takes part only with its full warm-up, or where a cold start is what is measured.
# The exception is `syncs`, and the conditions on the page say if its shorter warm-ups were not steady.
# The bare program is left out, because it does not sync and so is no limit for durable acknowledgements.
BENCHES = {
    "production": (BOTH, "^(Java|librdkafka), zstd"),
    "startup": (BOTH, ""),
    "dev": (ALONE, ""),
    "produce": (BOTH, "1 KiB$"),
    "fetch": (BOTH, "1 KiB(, 10 consumers)?$"),
    # It comes before the benches that delete many files, after which ext4 is slow to create files.
    "partitions": (ALONE, ""),
    "sizing": (ALONE, ""),
    "cluster": (BOTH, "^batches"),
    # This bench runs Apache Kafka's tools against a node of kavka.
    "tools": (ALONE, "list topics|describe a group|produce one record"),
    "mirror": (ALONE, "speed of kavka"),
    "backup": (ALONE, "speed"),
    "checks": (ALONE, "zstd, full speed"),
    "durable": (ALONE, "steady rate|transactions"),
    "syncs": (BOTH, ""),
    "cloud": (ALONE, "^2 ms, (no work|creation|later rolls|purges|fail-over)"),
    "registry": (ALONE, "look-ups"),
    "console": (ALONE, "pages"),
    "guards": (ALONE, ""),
}

# The rows of each table of the page: the text of a row, by the bench and the name of its figure.
TABLES: dict[str, dict[tuple[str, str], str]] = {
    "headline": {
        ("production", "Java, zstd, 5,000 a second: CPU"): "CPU for a record, at 5,000 a second",
        (
            "production",
            "Java, zstd, 5,000 a second: end to end p99",
        ): "p99 from producer to consumer at that rate",
        ("production", "Java, zstd, full speed: throughput"): "records at full speed",
        ("production", "resident memory of the three nodes"): "memory of the three nodes",
        ("startup", "start to first acknowledged record"): "one node, from its start to the first record",
    },
    "dev": {
        ("dev", f"{nodes}: until ready"): f"until ready, {nodes}" for nodes in ("one node", "three nodes")
    },
    "production": {
        **{
            ("production", f"{client}, zstd, {figure}"): f"{client}: {text}"
            for client in ("Java", "librdkafka")
            for figure, text in (
                ("5,000 a second: CPU", "CPU for a record, at 5,000 a second"),
                ("5,000 a second: end to end p99", "p99 from producer to consumer at that rate"),
                ("full speed: throughput", "records at full speed"),
                ("full speed: CPU", "CPU for a record at full speed"),
            )
        },
        ("production", "resident memory of the three nodes"): "memory of the three nodes",
    },
    "one node": {
        ("startup", "start to first acknowledged record"): "from the start to the first acknowledged record",
        ("startup", "idle: resident memory"): "memory when idle",
        ("startup", "program (jars without the JVM)"): "size of the program, or of the jars without the JVM",
        ("produce", "produce 1 KiB: throughput"): "four producers: throughput",
        ("produce", "produce 1 KiB: CPU"): "four producers: CPU",
        ("fetch", "fetch 1 KiB: throughput"): "one consumer: throughput",
        ("fetch", "fetch 1 KiB: CPU"): "one consumer: CPU",
        ("fetch", "fetch 1 KiB, 10 consumers: throughput"): "ten consumers: throughput",
        ("fetch", "fetch 1 KiB, 10 consumers: CPU"): "ten consumers: CPU",
    },
    "three replicas": {
        ("cluster", figure): figure
        for size in ("16 KiB", "1 MB")
        for figure in (f"batches of {size}: throughput", f"batches of {size}: CPU")
    },
    "partitions": {
        ("partitions", "10000 partitions: created in"): "time to create 10,000 partitions",
        ("partitions", "10000 partitions: resident memory"): "memory of the node with them",
        ("sizing", "partitions with records: memory more"): "memory that 4,000 partitions with records add",
        ("sizing", "idle TLS connections: memory more"): "memory that 5,000 idle TLS connections add",
    },
    "durable": {
        ("durable", "steady rate, 1,000 partitions: acknowledgement p50"): "median wait for `acks=all`",
        ("durable", "steady rate, 1,000 partitions, setting off: acknowledgement p50"): (
            "median wait with `kavka.durable.acks.enable=false`"
        ),
        ("durable", "transactions, 1 producer"): "transactions of one producer",
        ("durable", "transactions, 50 producers"): "transactions of 50 producers together",
    },
    "syncs": {
        ("syncs", "asynchronous commits"): "commits of a librdkafka consumer that commits after each record",
        ("syncs", "small batches"): "records of librdkafka in small batches on 1,000 partitions",
        ("syncs", "Kafka Streams"): "records of Kafka Streams with exactly-once",
        ("syncs", "8 synchronous producers: median wait"): "median wait of 8 synchronous producers",
        ("syncs", "64 synchronous producers: median wait"): "median wait of 64 synchronous producers",
        **{
            ("syncs", f"first records after {event}: over the second ones"): (
                f"time for the first records of 1,000 partitions after {event}, over that for the second ones"
            )
            for event in ("their creation", "a fail-over", "a restart")
        },
        ("syncs", "transaction, one record: in a row"): "wait of a transaction of one record",
        ("syncs", "transaction, with offsets: in a row"): "wait of a transaction with offsets",
        ("syncs", "journal threads: share of the CPU"): "the journal's share of the CPU, on a fast disk",
    },
    "cloud": {
        ("cloud", "2 ms, no work: longest wait"): "longest wait without other work",
        ("cloud", "2 ms, creation of topics: longest wait"): "while the partitions are created",
        ("cloud", "2 ms, later rolls: longest wait"): "while they all roll a segment",
        ("cloud", "2 ms, purges: longest wait"): "while DeleteRecords shortens them all",
        ("cloud", "2 ms, fail-over: longest wait"): "while another node shuts down",
        ("cloud", "2 ms, from a clean stop until its partitions take records"): (
            "time from that node's SIGTERM until its partitions take records again"
        ),
    },
    "checks": {
        ("checks", f"{form}, zstd, full speed, values.{mode}: more than with no list"): f"more CPU for {text}"
        for form, mode, text in (
            ("Avro", "id", "checking only the schema's id"),
            ("Avro", "full", "checking Avro in full"),
            ("Protobuf", "full", "checking Protobuf in full"),
            ("JSON", "full", "checking JSON Schema in full"),
        )
    },
    "guards": {
        ("guards", f"{load}: CPU with / without ACLs and quotas"): f"CPU to {load}, compared with none"
        for load in ("produce", "fetch")
    },
    "tools": {
        ("tools", "list topics"): "`topics --list`",
        ("tools", "describe a group"): "`consumer-groups --describe`",
        ("tools", "produce one record"): "`console-producer` with one record",
    },
    "mirror": {
        ("mirror", "a backlog: throughput"): "throughput with a backlog",
        ("mirror", "a backlog: CPU"): "CPU with a backlog",
        ("mirror", "500 records a second: median lag"): "median lag at 500 records a second",
    },
    "backup": {
        ("backup", figure): figure
        for figure in (
            *(f"{it}: {what}" for it in ("backup", "restore") for what in ("throughput", "peak memory")),
            "the disk: throughput",
        )
    },
    "registry": {
        ("registry", "alone: until ready"): "from the start until it answers",
        ("registry", "alone: resident memory"): "memory",
        ("registry", "look-ups by id: for a second of CPU"): "look-ups by id, for each core that it uses",
    },
    "console": {
        ("console", "pages: ./"): "the overview",
        ("console", "pages: topics"): "the list of topics",
        ("console", "pages: broker-restart?id=1"): "the check whether a broker can restart",
    },
}
UNITS = {"us/record": "µs", "records/s": "a second", "/s": "a second", "1/s": "a second", "ratio": "times"}


def options_of(bench: str, options: Namespace) -> Namespace:
    only, match = BENCHES[bench]
    return Namespace(**vars(options) | {"only": only, "match": match})


def cell(values: Sequence[float], unit: str) -> str:
    least, greatest = number(min(values)), number(max(values))
    median = f"{number(statistics.median(values))} {UNITS.get(unit, unit)}"
    return median if least == greatest else f"{median} ({least} to {greatest})"


def table(figures: Figures, rows: dict[tuple[str, str], str]) -> str:
    """A row that the run has not measured is left out."""
    found = {key[:2]: (key[2], by_system) for key, by_system in figures.values.items()}
    lines = []
    for (bench, figure), text in rows.items():
        unit, by_system = found.get((bench, figure), ("", {}))
        # Apache Kafka takes part in only some rows of `syncs`.
        is_alone = bench == "syncs" and "apache" not in by_system
        is_compared = (BENCHES[bench][0] == BOTH and not is_alone) or bench == "tools"
        if "kavka" not in by_system or (is_compared and "apache" not in by_system):
            note(f"not measured, so not published: {bench}, {figure}")
        elif is_compared:
            apache, kavka = by_system["apache"], by_system["kavka"]
            lines.append([text, cell(apache, unit), cell(kavka, unit), ratio(kavka, apache)])
        elif margin := found.get((bench, f"{figure.partition(':')[0]}: give or take")):
            lines.append([text, f"{by_system['kavka'][0]:z.0f} ± {margin[1]['kavka'][0]:.0f} {unit}"])
        else:
            lines.append([text, cell(by_system["kavka"], unit)])
    if not lines:
        return "The run did not measure this."
    titles = ["kavka"]
    if any(len(line) > 2 for line in lines):
        titles = ["Apache Kafka", "kavka", "kavka / Apache Kafka"]
        lines = [line if len(line) > 2 else [line[0], "", line[1], ""] for line in lines]
    head = [["what is measured", *titles], ["---", *["---:"] * len(titles)]]
    return "\n".join(f"| {' | '.join(line)} |" for line in head + lines)


def publish(figures: Figures, conditions: Sequence[str]) -> None:
    """Replaces what stands between each `<!-- bench: NAME -->` and the next `<!-- end -->`."""
    parts = {name: table(figures, rows) for name, rows in TABLES.items()}
    parts["conditions"] = "\n".join(f"- {line}" for line in conditions)
    marked = re.compile(r"(<!-- bench: ([a-z ]+) -->).*?(<!-- end -->)", re.DOTALL)
    for page in PAGES:
        page.write_text(marked.sub(lambda it: f"{it[1]}\n\n{parts[it[2]]}\n\n{it[3]}", page.read_text()))
        note(f"written: {page}")
