"""Neither a schema, nor an export, nor sending a record again takes a user past the ACLs."""

import json
import subprocess

from results import expect
from secured import password_of
from shop import Shop
from stage import Stage
from web import Form, Visitor, link, url_of

# The topic `copies` holds an order, whose schema belongs to the topic `orders`.
USERS = {
    "clerk": ["Read --topic orders --topic copies --topic address.avsc", "Write --topic copies"],
    "outsider": ["Read --topic copies", "Write --topic copies"],
    "writer": ["Write --topic orders --topic copies"],
}
COPY = {"topic": "copies", "partition": 0, "offset": 0}
ORDER = COPY | {"topic": "orders"}
TEXT = {"key-format": "null", "value-format": "text", "value": "sent"}


def prepare(shop: Shop, stage: Stage) -> None:
    shop.create("copies", shop.written["orders"][:1], 1)
    for user, permissions in USERS.items():
        for permission in permissions:
            stage.tool(f"acls --add --allow-principal User:{user} --operation {permission}")
    stage.wait_for_metadata()


def tool(shop: Shop, stage: Stage, user: str, words: str, given: str = "") -> tuple[int, str]:
    command = [*stage.command(words, user), "--schema-registry", shop.registry_url]
    command.append(f"--command-property=basic.auth.user.info={user}:{password_of(user)}")
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stdout + done.stderr


def form_for(visitor: Visitor, record: dict[str, object]) -> Form:
    """The form that sends a record again, also for a user who is not offered it."""
    return Form(link("produce", **record), visitor.get("topics").forms[0].fields)


def export_and_sending_again_need_read(shop: Shop, stage: Stage) -> None:
    writer, before = Visitor(url_of(stage[1])).log_in("writer"), shop.read("copies")
    for answer in (
        writer.get("records-export", topic="orders"),
        writer.send("records-export?topic=orders&as=csv"),
        writer.get("produce", **ORDER),
        writer.submit(form_for(writer, ORDER), to="copies", **TEXT),
    ):
        answer.says("Read on the topic orders", 403)
        assert b"Ada" not in answer.body and not answer.changes, answer.text
    code, printed = tool(shop, stage, "writer", "search --topic orders")
    assert code == 1 and "Read on the topic orders" in printed, printed
    expect(shop.read("copies"), before)


def schema_is_only_for_those_who_may_describe_its_topic(shop: Shop, stage: Stage) -> None:
    """The clerk goes first, so that a cache would have the schema when the outsider asks."""
    schema_id, value = (
        shop.registry.get_latest_version("orders-value").schema_id,
        '{"id": 1, "customer": "Eva"}',
    )
    for user, is_allowed in [("clerk", True), ("outsider", False)]:
        visitor, count = Visitor(url_of(stage[1])).log_in(user), len(shop.read("copies"))
        pages = [link(page, **COPY) for page in ("record", "produce")] + ["records-live?topic=copies&after=0"]
        pages += [f"{page}?topic=copies" for page in ("records", "records-export")]
        pages += ["records-export?topic=copies&as=csv"]
        texts = {page: visitor.send(page).says("").text for page in pages}
        for words in ("search", "console-consumer --decode --partition 0 --offset 0"):
            texts[words] = tool(shop, stage, user, f"{words} --topic copies --max-messages 1")[1]
        for place, text in texts.items():
            expect("quantity" in text, is_allowed, f"whether {user} sees a field's name in {place}")
        # A match would tell the name of a field too.
        code, _ = tool(shop, stage, user, "search --topic copies --field quantity=2")
        expect(code, 0 if is_allowed else 2, f"the exit code for {user}")
        form = visitor.get("produce", topic="copies").changes[0]
        for schema in (schema_id, "orders-value"):
            fields = {"value": value, "value-format": "schema", "value-schema": schema}
            answer = visitor.submit(form, **fields)
            expect(answer.status == 200, is_allowed, f"whether {user} produces with {schema}")
            tool(shop, stage, user, f"console-producer --topic copies --value-schema {schema}", value)
        line = json.dumps({"value": {"format": "avro", "schema": schema_id, "data": json.loads(value)}})
        tool(shop, stage, user, "console-producer --topic copies --input json", line)
        expect(len(shop.read("copies")) - count, 5 * is_allowed, f"the records of {user}")


def sending_again_needs_write_and_a_console_that_may_change(shop: Shop, stage: Stage) -> None:
    clerk, read_only = Visitor(url_of(stage[1])).log_in("clerk"), Visitor(url_of(stage[2])).log_in("admin")
    before = shop.read("orders")
    for record in (ORDER, COPY):
        clerk.submit(form_for(clerk, record), to="orders", **TEXT).says("Write on the topic orders", 403)
    assert "send again" not in read_only.get("record", **ORDER).says("order-0").text
    assert not read_only.get("produce", **ORDER).changes
    expect(read_only.submit(form_for(read_only, ORDER), **TEXT).status, 403, "the read-only console")
    read_only.get("records-export", topic="orders").says("order-5")
    expect(shop.read("orders"), before)
    clerk.submit(form_for(clerk, ORDER), to="copies", **TEXT).says("of copies.")


TESTS = [
    export_and_sending_again_need_read,
    schema_is_only_for_those_who_may_describe_its_topic,
    sending_again_needs_write_and_a_console_that_may_change,
]
