"""What the pages say is true, also of a cluster in an odd state. Each test has a cluster of its own."""

import contextlib
import re
import time
from collections.abc import Iterator

import wire
from asking import ask_any, produce
from cluster import BROKER, KAVKA, TEST_PROPERTIES, Cluster, Node, wait_for
from guards import tool
from results import expect
from secured import AUTHORIZER, SCRAM_MODULE, Properties, SecuredNode, jaas, password_of
from web import Answer, Visitor, own_console, serve_console, url_of


@contextlib.contextmanager
def one_node(properties: Properties | None = None) -> Iterator[tuple[SecuredNode, Visitor]]:
    cluster = SecuredNode(KAVKA, properties)
    serve_console(cluster.node)
    with cluster:
        yield cluster, Visitor(url_of(cluster.node))


def commit(cluster: Cluster, group: str, offset: int) -> None:
    ask_any(cluster.brokers, "FindCoordinator", 3, key=group)
    topics = [{"name": "orders", "partitions": [{"partitionIndex": 0, "committedOffset": offset}]}]
    ask_any(cluster.brokers, "OffsetCommit", 8, groupId=group, generationIdOrMemberEpoch=-1, topics=topics)


def fresh(*values: str, **options: int) -> bytes:
    """A batch that retention leaves alone."""
    return bytes(wire.batch(values, timestamp=int(time.time() * 1000), **options))


def follow(visitor: Visitor, page: Answer, part: str) -> Answer:
    return visitor.send(next(link for link in page.links if part in link))


def offset_outside_the_log_is_named_and_adds_no_lag() -> None:
    state = {
        f"share.coordinator.state.topic.{key}": 1
        for key in ("num.partitions", "replication.factor", "min.isr")
    }
    with one_node(state) as (cluster, visitor):
        cluster.create_topic("orders")
        produce(cluster, "orders", fresh(*["x"] * 100))
        for group, offset in [("low", 10), ("high", 5000), ("sound", 95)]:
            commit(cluster, group, offset)
        tool(
            cluster,
            *"share-groups --reset-offsets --group jobs --topic orders --to-earliest --execute".split(),
        )
        cut = [{"name": "orders", "partitions": [{"partitionIndex": 0, "offset": 90}]}]
        ask_any(cluster.brokers, "DeleteRecords", 2, topics=cut, timeoutMs=20_000)
        visitor.get("group", id="low").says("Lag10records").says("missed up to 80 deleted records")
        visitor.get("group", id="high").says("Lag0records").says("beyond the end")
        visitor.get("group", id="jobs").says("Lag10records").says("missed up to 90 deleted records")
        assert "outside" not in visitor.get("group", id="sound").says("Lag5records").text
        for page in (visitor.get("groups"), visitor.get("topic-groups", name="orders")):
            page.says("before the log's start 10").says("beyond the log's end 0")


def open_transaction_is_named_where_it_holds_records_back() -> None:
    with one_node({"transaction.partition.verification.enable": False}) as (cluster, visitor):
        cluster.create_topic("orders")
        produce(cluster, "orders", fresh("early"))
        commit(cluster, "waiting", 1)
        assert "open transaction" not in visitor.get("records", topic="orders", isolation="committed").text
        opening = fresh("open", producer_id=7, producer_epoch=0, sequence=0, transactional=True)
        produce(cluster, "orders", opening, "payer")
        produce(cluster, "orders", fresh("late", "later"))
        commit(cluster, "passed", 2)
        visitor.get("records", topic="orders", isolation="committed").says("the last 3 offsets")
        visitor.get("records", topic="orders", isolation="committed", q="late").says("found so far")
        visitor.get("group", id="waiting").says("An open transaction blocks").says("offset 1 of orders-0")
        assert "transaction" not in visitor.get("group", id="passed").says("Lag2records").text


def search_denies_a_record_only_after_it_has_read_all() -> None:
    denial = "No record holds this text"
    with one_node() as (cluster, visitor):
        cluster.create_topic("narrow")
        cluster.create_topic("wide", 502)
        produce(cluster, "narrow", fresh("Привет", "last"))
        data = [{"name": "wide", "partitionData": [{"index": 501, "records": fresh("far away")}]}]
        ask_any(cluster.brokers, "Produce", 9, acks=-1, timeoutMs=20_000, topicData=data)
        visitor.get("records", topic="narrow", q="пРИВЕТ").says("Привет")
        visitor.get("records", topic="narrow", q="absent").says(denial)
        visitor.send("records?topic=narrow&q=absent&from=offset&at=1").says("from here on")
        first = visitor.get("records", topic="wide", q="far").says(
            "No record was found in partitions 0 to 499"
        )
        follow(visitor, first, "partition=500-501").says("far away")


def new_user_can_log_in_and_a_refusal_is_logged() -> None:
    cluster = SecuredNode(KAVKA, AUTHORIZER, scram_users=("admin",))
    cluster.listen("USERS", "SASL_PLAINTEXT", {"scram-sha-512.sasl.jaas.config": jaas(SCRAM_MODULE)})
    serve_console(cluster.node, broker_listener_name="USERS")
    with cluster, own_console("--bootstrap-server", cluster.bootstrap, "--listen", "127.0.0.1:0") as url:
        admin = Visitor(url_of(cluster.node)).log_in("admin")
        # The second console has no login, and learns the mechanisms from the broker's configs.
        for visitor, user in [(admin, "bob"), (Visitor(url), "carol")]:
            page = visitor.get("user-password")
            [chosen] = re.findall(r'value="([^"]*)" selected', page.body.decode())
            fields = {"user": user, "password": password_of(user)}
            assert (
                "But" not in visitor.submit(page.changes[0], **fields, mechanism=chosen).says("was set").text
            )
            newcomer = Visitor(url_of(cluster.node)).log_in(user)
            visitor.submit(page.changes[0], **fields, mechanism="SCRAM-SHA-256").says("But no listener")
        newcomer.submit(newcomer.get("topic-create").changes[0], name="forbidden").says(
            "lacks a permission", 403
        )
        logged = 'action="topic-create" outcome="Your user lacks a permission'
        wait_for("the line of the refusal", lambda: logged in cluster.node.log())


def config_of_a_listener_is_set_and_taken_back() -> None:
    with one_node() as (_, visitor):
        listed = visitor.get("broker-configs", id=1, q="ssl.key.password")
        choice = follow(visitor, listed, "key=ssl.key.password").says("Choose the listener")
        form = follow(visitor, choice, "key=listener.name.plaintext.ssl.key.password")
        visitor.submit(form.changes[0], value="a secret").says("was changed")
        listed = visitor.get("broker-configs", id=1, q="ssl.key.password")
        preview = follow(visitor, follow(visitor, listed, "key=listener.name"), "config-preview")
        visitor.submit(preview.changes[0]).says("has returned to its default")
        visitor.get("config", broker=1, key="listener.name.plaintext.max.connections").says("New value")
        visitor.get("config", broker=1, key="listener.name.plaintext.num.partitions").says("no config", 404)


def broker_that_is_dead_but_not_fenced_is_not_in_sync() -> None:
    properties = {
        **TEST_PROPERTIES,
        "broker.session.timeout.ms": 600_000,
        "kavka.fast.failover.enable": False,
    }
    cluster = Cluster([Node(1), Node(2, roles=BROKER)], properties=properties)
    with cluster, own_console("--bootstrap-server", cluster[1].address, "--listen", "127.0.0.1:0") as url:
        for name, replicas in [("alone", [2]), ("pair", [1, 2]), ("safe", [1])]:
            cluster.create_topic(name, replicas=[replicas])
        cluster.kill(2)
        page = Visitor(url).get("topics")
        page.says("alone1 offline").says("pair1 under-replicated").says("safein sync")
        cluster.kill(1)
        page = Visitor(url).get("")
        expect(("check that the nodes run" in page.text, "The overview says" in page.text), (True, False))


TESTS = [
    offset_outside_the_log_is_named_and_adds_no_lag,
    open_transaction_is_named_where_it_holds_records_back,
    search_denies_a_record_only_after_it_has_read_all,
    new_user_can_log_in_and_a_refusal_is_logged,
    config_of_a_listener_is_set_and_taken_back,
    broker_that_is_dead_but_not_fenced_is_not_in_sync,
]
