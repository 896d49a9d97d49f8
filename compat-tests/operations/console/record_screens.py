"""Chromium reads, finds, exports and sends records that real serializers wrote."""

import dataclasses
import json
import os
import re
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from playwright.sync_api import Locator, expect

import results
from chromium import HOSTILE, SCREENSHOTS, Tab
from record_tools import FIRST_ORDER
from shop import DELIVERY, MIDNIGHT_MS, ODD, PARCEL, SAMPLES, Record, Shop
from web import link

IS_LONG = bool(os.environ.get("KAVKA_LONG"))
FIRST = "record?topic=orders&partition=0&offset=0"


def rows(tab: Tab) -> Locator:
    return tab.main.locator(".records tbody tr")


def keys(tab: Tab) -> list[str]:
    return list(rows(tab).locator(".key .payload").all_text_contents())


def value_card(tab: Tab) -> Locator:
    return tab.main.locator(".card:has(pre)").nth(1)


def keep_dark_picture(tab: Tab, name: str) -> None:
    if SCREENSHOTS:
        tab.page.emulate_media(color_scheme="dark")
        tab.page.screenshot(path=Path(SCREENSHOTS) / f"{name}-dark.png", full_page=True, caret="initial")
        tab.page.emulate_media(color_scheme="light")


def schemas_and_formats_are_decoded(shop: Shop, tab: Tab) -> None:
    tab.open("records?topic=orders", '"10.30"', "2025-02-14", "Zürich", "Avro, schema", picture="avro")
    keep_dark_picture(tab, "avro")
    tab.open("records?topic=parcels", "Plzeň", "shop.Order", "shop.Delivery", picture="protobuf")
    expect(rows(tab).filter(has_text=DELIVERY["time"])).to_have_count(2)
    tab.open("records?topic=documents", "Plzeň", "JSON, schema", "onerror")
    tab.open("records?topic=guids", '"Adam"', picture="guid")
    tab.open("records?topic=numbers", "ff ff ff d6")
    tab.fill(key_format="int32", value_format="float64")
    tab.follow("Show", picture="numbers")
    expect(rows(tab).locator(".payload")).to_have_text(["-42", "2.5"])
    tab.follow("0", "Partition 0, offset 0")
    expect(tab.main.locator("pre")).to_have_text(["-42", "2.5"])
    tab.fill(key_format="int64", value_format="hex")
    tab.follow("Show", "does not fit the format int64", "40 04 00")
    shop.run("consumer-groups --reset-offsets --group billing --topic orders --to-earliest --execute")
    tab.open("records?topic=__consumer_offsets&q=billing", '"billing"', '"orders"', picture="internal")


def json_is_coloured_folded_and_copied(shop: Shop, tab: Tab) -> None:
    tab.open(FIRST, "order-0", "source", picture="avro-record")
    keep_dark_picture(tab, "avro-record")
    card = value_card(tab)
    tokens = [card.locator(kind).first for kind in ("pre", ".name", ".string", ".word")]
    results.expect(len({it.evaluate("it => getComputedStyle(it).color") for it in tokens}), 4, "the colours")
    fold = card.get_by_role("button", name="Fold").nth(1)
    fold.click()
    expect(card.get_by_text("Praha")).to_be_hidden()
    expect(card.get_by_text('"Ada"')).to_be_visible()
    tab.page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    card.get_by_role("button", name="Copy").click()
    tab.sees("Copied", picture="folded")
    results.expect(json.loads(tab.page.evaluate("navigator.clipboard.readText()")), FIRST_ORDER)
    fold.click()
    expect(card.get_by_text("Praha")).to_be_visible()


def doubtful_records_are_marked_and_end_no_listing(shop: Shop, tab: Tab) -> None:
    tab.open("records?topic=damaged", '"Ada"', '"Grace"', "no schema 999", picture="damaged")
    results.expect([row.locator(".problem").count() for row in rows(tab).all()], [0, 1, 1, 0])
    tab.open("records?topic=damaged&field=customer=Nobody", "could not be decoded", "found so far")
    tab.open("records?topic=ledger", picture="transactions")
    expect(rows(tab)).to_have_text([re.compile(it) for it in ("pending.*open", "aborted.*undone", "kept")])
    expect(rows(tab).locator(".badge")).to_have_count(2)
    tab.follow("2", "transaction was aborted", picture="aborted")
    tab.follow("Edit and send again", "They will get the one that you send")
    tab.open("records?topic=ledger&isolation=committed&q=open", "No committed record was found so far")
    tab.open("records?topic=odd", HOSTILE, "null", "empty", picture="odd")


def each_condition_finds_and_marks(shop: Shop, tab: Tab) -> None:
    between = {"from": "time", "at": "2025-01-31 02:00", "until": "2025-01-31 04:00"}
    searches: list[tuple[dict[str, str], list[int], list[str]]] = [
        ({"key": "order-4"}, [4], ["order-4"]),
        ({"header": "source=phone"}, [5], []),
        ({"field": "items.sku=A-1"}, [1], ["A-1"]),
        ({"q": "ZÜRICH"}, [2], ["Zürich"]),
        ({"q": "<img id=injected"}, [3], ["<img id=injected"]),
        (between, [2, 3], []),
    ]
    tab.open("records?topic=orders")
    for fields, numbers, marks in searches:
        tab.fill(**dict.fromkeys(("q", "key", "header", "field"), "") | fields)
        tab.follow("Show", picture=f"found-by-{next(iter(fields))}")
        results.expect(keys(tab), [f"order-{number}" for number in numbers], f"the keys for {fields}")
        marked = [text.strip('"') for text in tab.main.locator("mark").all_text_contents()]
        results.expect(marked, marks, f"the marks for {fields}")
        expect(rows(tab).locator(".wanted")).to_have_count(int("header" in fields))
    tab.open(link("records", topic="orders", field=f"customer={HOSTILE}"), "order-3")
    tab.follow("1", "onerror")
    expect(value_card(tab).locator("mark")).to_contain_text("onerror")
    tab.open(link("records", topic="orders", key=HOSTILE, header=HOSTILE, field=HOSTILE), "No record matches")
    tab.open(link("records", topic="orders", until=HOSTILE), "is not a time")


def long_search_is_cancelled_and_resumed(shop: Shop, tab: Tab) -> None:
    """A step reads at most 500 partitions. The test holds each further step back until it has looked."""
    shop.cluster.create_topic("wide", replicas=[[1]] * 1001, configs={"retention.ms": -1})
    places = ["0", "1000", "499", "500", "999"]
    shop.send("wide", [Record(place.encode(), b"needle", partition=int(place)) for place in places])
    held: list[Any] = []

    def next_step() -> Any:
        while not held:
            tab.page.wait_for_timeout(10)
        return held.pop()

    tab.page.route(re.compile("so-far="), lambda route: held.append(route))
    try:
        tab.open("records?topic=wide&q=needle", "Searching.", picture="searching")
        expect(tab.page.get_by_role("progressbar")).to_be_visible()
        step, before = next_step(), keys(tab)
        tab.page.get_by_role("link", name="Cancel").click()
        with tab.page.expect_request_finished():
            step.continue_()
        tab.sees("The search was cancelled.", picture="cancelled")
        results.expect((keys(tab), held), (before, []), "the rows and the requests after cancelling")
    finally:
        tab.page.unroute(re.compile("so-far="))
    tab.page.get_by_role("link", name="Continue the search").click()
    expect(tab.page.locator("#search-on")).to_have_count(0)
    tab.sees("5 records in 5 offsets", picture="searched")
    results.expect(sorted(keys(tab)), places)
    tab.page.route(re.compile("so-far="), lambda route: held.append(route))
    try:
        tab.open("records?topic=wide&q=absent")
        step = next_step()
        tab.sees("Searching.", picture="searching-nothing")
        assert "No record holds" not in tab.main.inner_text(), tab.main.inner_text()
        step.continue_()
    finally:
        tab.page.unroute(re.compile("so-far="))
    tab.sees("No record holds this text", picture="none")


def steps_within_partitions_lose_and_repeat_nothing(shop: Shop, tab: Tab) -> None:
    """The records inflate to more than one step may read."""
    shop.create("deep", [], 2)
    producer, filler = Producer(shop.config | {"compression.type": "zstd"}), b"." * 900_000
    names = [f"needle-{number}" if number % 20 < 1 else "hay" for number in range(700)]
    records = [
        Record(name.encode(), filler, [], MIDNIGHT_MS + at, at % 3 % 2) for at, name in enumerate(names)
    ]
    shop.send("deep", records, producer)
    for start in ("newest", "beginning"):
        with tab.page.expect_request(re.compile("so-far=")):
            tab.open(f"records?topic=deep&q=needle&from={start}")
        tab.sees("35 records in 700 offsets")
        results.expect(sorted(keys(tab)), sorted(set(names) - {"hay"}), f"the rows from the {start}")


def exports_are_what_the_tool_prints(shop: Shop, tab: Tab) -> None:
    def exported(query: str) -> list[str]:
        tab.open(f"records?topic={query}")
        texts = []
        for name in ("JSON lines", "CSV"):
            with tab.page.expect_download() as download:
                tab.main.get_by_role("link", name=name).click()
            texts.append(Path(download.value.path()).read_bytes().decode())
        return texts

    many = shop.fresh(*ODD * 10)
    for page, words in [("orders&q=ada", "orders --text ada"), (many, many)]:
        printed = [shop.run(f"search --output {output} --topic {words}")[0] for output in ("json", "csv")]
        results.expect(exported(page), printed)
    for text in exported("damaged&field=customer=Ada"):
        assert "incomplete" in text.splitlines()[-1].lower(), text


def form_encodes_with_a_schema_or_refuses(shop: Shop, tab: Tab) -> None:
    tab.open("produce?topic=documents")
    expect(tab.main.locator("[name=value-schema]")).to_have_value("documents-value")
    tab.fill(value=json.dumps(PARCEL | {HOSTILE: 1}))
    tab.follow("Produce", "The value cannot be sent", picture="produce-refused")
    expect(tab.page.get_by_role("alert")).to_contain_text("onerror")
    expect(tab.main.locator("[name=value]")).to_have_value(json.dumps(PARCEL | {HOSTILE: 1}))
    results.expect(shop.read("documents"), shop.written["documents"])
    topic = shop.create("encoded", [], 1)
    schemas = ["orders-value", "parcels-value", "parcels-value#Delivery", "documents-value"]
    tab.open(f"produce?topic={topic}")
    for offset, (schema, value) in enumerate(
        zip(schemas, [FIRST_ORDER, PARCEL, DELIVERY, PARCEL], strict=True)
    ):
        tab.fill(value=json.dumps(value), value_format="schema", value_schema=schema)
        tab.follow("Produce", f"offset {offset} of")
    for sample, record in zip(SAMPLES[:4], shop.read(topic), strict=True):
        results.expect(shop.deserialized(sample, record), sample.value)


def record_is_corrected_in_its_topic(shop: Shop, tab: Tab) -> None:
    samples = SAMPLES if IS_LONG else [SAMPLES[0], SAMPLES[3], SAMPLES[5]]
    # Their key would choose another partition.
    originals = [dataclasses.replace(shop.written[it.topic][it.offset], partition=2) for it in samples]
    topic = shop.fresh(*originals)
    for offset, sample in enumerate(samples):
        tab.open(f"record?topic={topic}&partition=2&offset={offset}")
        tab.follow("Edit and send again", picture="" if offset else "send-again")
        value = json.loads(tab.main.locator("[name=value]").input_value())
        tab.fill(value=json.dumps(value | {sample.field: sample.corrected}, ensure_ascii=False))
        tab.follow(
            "Produce", "is in partition 2", str(sample.corrected), picture="" if offset else "sent-again"
        )
    for sample, record in zip(samples, shop.read(topic)[len(samples) :], strict=True):
        shop.expect_correction(sample, record)
        assert record.time_ms > MIDNIGHT_MS, record


def unchanged_parts_reach_another_topic_byte_for_byte(shop: Shop, tab: Tab) -> None:
    chosen = [*ODD, *shop.written["parcels"]] if IS_LONG else [ODD[0], ODD[2], ODD[3], ODD[6]]
    originals = [dataclasses.replace(it, partition=0) for it in chosen]
    source, target = shop.fresh(*originals), shop.create("target", [], 1)

    def send_again(offset: int, **changes: str) -> None:
        tab.open(f"produce?topic={source}&partition=0&offset={offset}")
        tab.fill(to=target, **changes)
        tab.main.get_by_label("Keep the original's time").check()
        tab.follow("Produce", f"of {target}.")

    for offset in range(len(originals)):
        send_again(offset)
    send_again(0, value="edited", value_format="text")
    results.expect(shop.read(target), [*originals, dataclasses.replace(ODD[0], value=b"edited")])


def without_a_registry_ids_and_raw_fields_are_shown(shop: Shop, tab: Tab) -> None:
    """The tab must be that of a console without a registry."""
    schema_id = shop.registry.get_latest_version("orders-value").schema_id
    tab.open("records?topic=orders", f"schema {schema_id}", "no schema registry", picture="no-registry")
    tab.open("records?topic=parcels", "raw Protobuf", "Plzeň", '"1":7', picture="raw-protobuf")
    tab.open("records?topic=documents", '"city"')
    tab.open("records?topic=orders&field=customer=Ada", "6 records could not be decoded", "found so far")


TESTS = [
    schemas_and_formats_are_decoded,
    json_is_coloured_folded_and_copied,
    doubtful_records_are_marked_and_end_no_listing,
    each_condition_finds_and_marks,
    exports_are_what_the_tool_prints,
    form_encodes_with_a_schema_or_refuses,
    record_is_corrected_in_its_topic,
    unchanged_parts_reach_another_topic_byte_for_byte,
    long_search_is_cancelled_and_resumed,
    *([steps_within_partitions_lose_and_repeat_nothing] if IS_LONG else []),
]
