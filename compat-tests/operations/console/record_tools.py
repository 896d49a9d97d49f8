"""The command line decodes, finds and sends records. These tests need no node of kavka."""

import csv
import json
import os
import re
import subprocess

from confluent_kafka.serialization import DoubleDeserializer, IntegerDeserializer

import servers
from cluster import PATIENCE_SECONDS
from results import expect
from shop import DELIVERY, ODD, PARCEL, SAMPLES, Json, Record, Shop

FIRST_ORDER: Json = {
    "id": 0,
    "customer": "Ada",
    "quantity": 2,
    "total": "10.30",
    "placed": "2025-01-31T00:00:00.120Z",
    "due": "2025-02-14",
    "address": {"city": "Praha"},
    "items": [{"sku": "B-1"}, {"sku": "A-0"}],
}


def found(shop: Shop, words: str, code: int = 0) -> list[Json]:
    printed, _ = shop.run(f"search --output json --topic {words}", code=code)
    return [json.loads(line) for line in printed.split("\n")[:-1]]


def search_decodes_what_serializers_wrote(shop: Shop) -> None:
    expect(found(shop, "orders")[0]["value"]["data"], FIRST_ORDER)
    expect(found(shop, "documents")[0]["value"]["data"], PARCEL)
    expect(found(shop, "guids")[0]["value"]["data"]["customer"], "Adam")
    parcel, *deliveries = (line["value"] for line in found(shop, "parcels"))
    expect({name: parcel["data"][name] for name in PARCEL}, PARCEL)
    expect([(it["message"], it["data"]) for it in deliveries], [("shop.Delivery", DELIVERY)] * 2)
    (line,) = found(shop, "numbers --key-format int32 --value-format float64")
    expect((line["key"]["data"], line["value"]["data"]), (-42, 2.5))
    expect(["error" in line["value"] for line in found(shop, "damaged")], [False, True, True, False])


def search_finds_by_each_condition(shop: Shop) -> None:
    for conditions, numbers in {
        "--key order-4": [4],
        "--key order": [],
        "--header source=phone": [5],
        "--header source --partition 1": [1, 4],
        "--field customer=Ada": [0],
        "--field items.sku=A-3 --field total=13.30": [3],
        "--field items.sku=A-3 --header source=phone": [],
        "--text ADA": [0, 1],
        "--text ZÜRICH": [2],
        "--since 2025-01-31T02:00Z --until 2025-01-31T04:00Z": [2, 3],
    }.items():
        lines = found(shop, f"orders {conditions}")
        expect(sorted(line["value"]["data"]["id"] for line in lines), numbers, conditions)
    expect(len(found(shop, "numbers --key=-42")), 1)
    expect(len(found(shop, f"{shop.fresh(ODD[4])} --text ü")), 1, "the matches for an escaped letter")
    consume = "console-consumer --topic orders --output json --decode --max-messages 1"
    for conditions in ("--since 2025-01-31T05:00Z", "--from-beginning --key order-5"):
        expect(json.loads(shop.run(f"{consume} {conditions}")[0])["value"]["data"]["id"], 5, conditions)


def search_says_none_only_if_it_has_read_everything(shop: Shop) -> None:
    nowhere = f"--schema-registry http://127.0.0.1:{servers.free_ports(1)[0]}"
    for words, code, note in [
        ("orders --field customer=Nobody", 0, "Found no record in 6 offsets"),
        ("orders --max-messages 2", 0, "Found 2 records, and stopped"),
        (f"orders --field customer=Ada {nowhere}", 2, "6 records could not be decoded"),
        ("damaged --field customer=Grace", 2, "Found 1 record, but not all"),
        ("ledger --text open --isolation-level read_committed", 2, "open transaction"),
        ("absent", 1, "does not exist"),
        ("orders --partition 3", 1, "no partition 3"),
        ("orders --since never", 1, "not a time"),
    ]:
        _, notes = shop.run(f"search --topic {words}", code=code)
        assert note in notes and ("no record" in notes) == ("no record" in note), f"{words}: {notes}"
    marks = [(line["value"], line.get("transaction")) for line in found(shop, "ledger")]
    expect(marks, [("kept", None), ("undone", "aborted"), ("open", "pending")])


def json_lines_come_back_byte_for_byte(shop: Shop) -> None:
    records = [
        it for topic in ("odd", "parcels", "documents", "guids", "numbers") for it in shop.written[topic]
    ]
    records += [*shop.written["damaged"], *shop.written["orders"]]
    for flags in ("", "--decode", "--key-format int32 --value-format float64", "--value-format hex"):
        topic = shop.fresh(*records)
        consume = f"console-consumer --topic {topic} --from-beginning --max-messages {len(records)}"
        lines, _ = shop.run(f"{consume} --output json {flags}")
        shop.run(f"console-producer --topic {topic} --input json", given=lines)
        twice = sorted(records * 2, key=lambda it: it.partition)
        expect(shop.read(topic), twice, f"the records with {flags!r}")


def deserializers_read_corrected_lines(shop: Shop) -> None:
    lines, topic = [], shop.create("corrected", [], 1)
    for sample in SAMPLES:
        line = found(shop, f"{sample.topic} --partition 0")[sample.offset]
        line["value"]["data"][sample.field] = sample.corrected
        lines.append(json.dumps(line))
    shop.run(f"console-producer --topic {topic} --input json", given="\n".join(lines))
    for sample, record in zip(SAMPLES, shop.read(topic), strict=True):
        shop.expect_correction(sample, record)


def producer_encodes_with_a_schema_or_refuses(shop: Shop) -> None:
    topic = shop.create("encoded", [], 1)
    produce = f"console-producer --topic {topic}"
    schemas = ["orders-value", "parcels-value", "parcels-value#Delivery", "documents-value"]
    for schema, value in zip(schemas, [FIRST_ORDER, PARCEL, DELIVERY, PARCEL], strict=True):
        shop.run(f"{produce} --value-schema {schema}", given=json.dumps(value))
        _, notes = shop.run(
            f"{produce} --value-schema {schema}", given=json.dumps(value | {"extra": 1}), code=1
        )
        assert "extra" in notes, notes
    numbers = "--key-format int32 --value-format float64 --reader-property parse.key=true"
    shop.run(f"{produce} {numbers}", given="-7\t0.1")
    for refused in (json.dumps(found(shop, "ledger")[1]), '{"value": "a", "kee": "b"}'):
        shop.run(f"{produce} --input json", given=refused, code=1)
    *records, last = shop.read(topic)
    for sample, record in zip(SAMPLES[:4], records, strict=True):
        expect(shop.deserialized(sample, record), sample.value)
    expect((IntegerDeserializer()(last.key), DoubleDeserializer()(last.value)), (-7, 0.1))


def csv_keeps_text_as_text(shop: Shop) -> None:
    printed, _ = shop.run("search --topic odd --output csv")
    rows = list(csv.DictReader(printed.removeprefix("\ufeff").splitlines()))
    expect(len(rows), len(ODD), "the rows")
    expect((rows[5]["key"], rows[5]["value"], rows[2]["value"]), ("'007", "'=1+1;'@A1", ""))


def commands_of_the_manual_work(shop: Shop) -> None:
    """This test adds to the orders, so it comes last."""
    shop.create("counts", [Record((42).to_bytes(8, "big"), b"counted")], 1)
    shop.create("blobs", [], 1)
    shop.run("consumer-groups --reset-offsets --group billing --topic orders --to-earliest --execute")
    # A console consumer would never end.
    kavka = """kavka() {
        if [ "$1" = console-consumer ]; then set -- "$@" --max-messages 1; fi
        "$PROGRAM" "$@" --bootstrap-server "$BROKERS"
    }"""
    blocks = re.findall(
        r"```sh\n(.*?)```", (servers.ROOT / "docs/reference/tools/records.md").read_text(), re.DOTALL
    )
    places = {"PROGRAM": str(servers.kavka_binary()), "BROKERS": shop.cluster.bootstrap}
    printed = subprocess.check_output(
        ["bash", "-euo", "pipefail", "-c", "\n".join([kavka, *blocks])],
        cwd=shop.cluster.directory,
        env=os.environ | places | {"SCHEMA_REGISTRY_URL": shop.registry_url},
        text=True,
        timeout=PATIENCE_SECONDS,
    )
    for text in ('"customer":"Ada"', "42\tcounted", '"billing"'):
        assert text in printed, f"{text} is not in {printed}"
    assert "Zürich" in (shop.cluster.directory / "zurich.csv").read_text()
    orders = shop.read("orders")
    shop.expect_correction(SAMPLES[0], [it for it in orders if it.key == b"order-0"][1])
    expect([shop.deserialized(SAMPLES[0], it)["id"] for it in orders if it.key is None], [7])
    expect([(it.key, it.value) for it in shop.read("blobs")], [((42).to_bytes(8, "big"), b"\x00\xff")])


TESTS = [
    search_decodes_what_serializers_wrote,
    search_finds_by_each_condition,
    search_says_none_only_if_it_has_read_everything,
    json_lines_come_back_byte_for_byte,
    deserializers_read_corrected_lines,
    producer_encodes_with_a_schema_or_refuses,
    csv_keeps_text_as_text,
    commands_of_the_manual_work,
]
