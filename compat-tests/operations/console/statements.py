"""What the pages say is true, also of a cluster in an odd state. Each test has a cluster of its own."""

import contextlib
import itertools
import re
from collections.abc import Iterator

from asking import ask_any, produce
from cluster import BROKER, KAVKA, TEST_PROPERTIES, Cluster, Node, wait_for
from guards import tool
from raw_clients import ACCEPT, PATIENT_GROUPS, RELEASE, Member, ShareMember, fresh, open_transaction
from results import expect
from secured import AUTHORIZER, SCRAM_MODULE, Properties, SecuredNode, jaas, password_of
from web import Answer, Visitor, own_console, serve_console, url_of

SMALL_TOPICS = {
    f"{topic}.{key}": 1
    for topic in ("share.coordinator.state.topic", "transaction.state.log")
    for key in ("num.partitions", "replication.factor", "min.isr")
}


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


def follow(visitor: Visitor, page: Answer, part: str) -> Answer:
    return visitor.send(next(link for link in page.links if part in link))


def offset_outside_the_log_is_named_and_adds_no_lag() -> None:
    with one_node(SMALL_TOPICS) as (cluster, visitor):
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
        for group, place in [("low", "&from=offset&at=90"), ("sound", "&from=offset&at=95"), ("high", "")]:
            assert f"records?topic=orders&partition=0{place}" in visitor.get("group", id=group).links, group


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
        hanging = visitor.get("transactions").says("abort --topic orders --partition 0 --start-offset 1")
        expect(hanging.rows[0][:3], ["orders-0", "hangs", "1"])
        hanging.says("Ask the application before you abort").says("may have been committed in other")


def tables_sort_by_value_across_their_pages() -> None:
    with one_node() as (cluster, visitor):
        names = ["orders", *(f"topic-{index:02}" for index in range(59))]
        topics = [{"name": name, "numPartitions": 1, "replicationFactor": 1} for name in names]
        ask_any(cluster.brokers, "CreateTopics", 7, topics=topics)
        for name, count in [("orders", 1200), ("topic-57", 90), ("topic-58", 200)]:
            produce(cluster, name, fresh(*["x"] * count))
        for index in range(60):
            commit(cluster, f"group-{index:02}", {58: 0, 59: 300}.get(index, 1200 - index))
        first = visitor.get("topics", q="o", page=2)
        largest = follow(visitor, first, "sort=-size-on-disk")
        expect(largest.column(0)[:4], ["orders", "topic-58", "topic-57", "topic-00"])
        smallest = follow(visitor, follow(visitor, largest, "sort=size-on-disk"), "page=2")
        expect(smallest.column(0)[-4:], ["topic-56", "topic-57", "topic-58", "orders"])
        expect(visitor.get("topics", sort="-topic").column(0)[0], "topic-58")
        expect(visitor.get("groups", sort="-lag").column(1)[:4], ["1,200", "900", "57", "56"])
        expect(visitor.get("topic-groups", name="orders", sort="lag", page=2).column(3)[-1], "1,200")
        values = visitor.get("topic-configs", name="orders", q=".ms", sort="value").column(1)
        numbers = [int(value.split()[0]) for value in values]
        expect(numbers, sorted(numbers))
        # Each column of each table has a link, and the page that it leads to is sorted by that column.
        for page in ("", "brokers", "broker?id=1", "topic?name=orders", "group?id=group-58", "balance"):
            answer = visitor.send(page)
            links = [link for link in answer.links if "sort=" in link and link.startswith(page or "?")]
            expect(len(links), answer.body.count(b'scope="col"'), f"the links of {page!r}")
            for link in links:
                name = link.split("=")[-1].removeprefix("-")
                marked = f'aria-sort="[a-z]+"><a id="[a-z-]*sort-{name}"'
                assert re.search(marked, visitor.send(link).says("").body.decode()), link


def group_says_when_it_will_have_caught_up() -> None:
    with one_node({**SMALL_TOPICS, **PATIENT_GROUPS}) as (cluster, visitor):
        cluster.create_topic("orders")
        produce(cluster, "orders", fresh(*["x"] * 1000))
        reading = Member(cluster, "reading", "orders")
        reading.commit(0)
        commit(cluster, "stopped", 0)
        for group in ("reading", "stopped"):
            visitor.get("group", id=group).says("known at the next refresh")
        ending = open_transaction(cluster, "payer", "orders")
        reading.commit(10)
        wait_for("the rates", lambda: "over the last" in visitor.get("group", id="stopped").text)
        visitor.get("group", id="stopped").says("Outlook\N{EN DASH}it has no members")
        wait_for("the rates", lambda: "Catches up in " in visitor.get("group", id="reading").text)

        cluster.create_topic("busy")
        slow, offsets = Member(cluster, "slow", "busy"), itertools.count()

        def falls_behind() -> bool:
            produce(cluster, "busy", fresh(*["x"] * 1000))
            slow.commit(next(offsets))
            return "Falls behind" in visitor.get("group", id="slow").text

        wait_for("the rates", falls_behind, pause_max=1)

        listed = visitor.get("transactions").says("No transaction hangs")
        expect(listed.rows[0][:2], ["payer", "Ongoing"])
        transaction = follow(visitor, listed, "id=payer").says("Timeout10 min")
        follow(visitor, transaction, "at=1000").says("undecided")
        ask_any(cluster.brokers, "EndTxn", 3, committed=True, **ending)
        wait_for(
            "the marker", lambda: "No transaction is open" in visitor.get("transaction", id="payer").text
        )
        expect(visitor.get("transactions").rows[0][:3], ["payer", "CompleteCommit", "\N{EN DASH}"])
        visitor.get("transaction", id="absent").says("No running broker knows", 404)
        # Only the marker is left to read.
        reading.commit(1001)
        assert "records?topic=orders&partition=0" in visitor.get("group", id="reading").links


def share_group_is_configured_and_shows_its_records_in_flight() -> None:
    with one_node(SMALL_TOPICS) as (cluster, visitor):
        cluster.create_topic("orders")
        produce(cluster, "orders", fresh(*["x"] * 10))
        visitor.get("group-configs", id="jobs").says("no such group yet")
        preview = visitor.get("config-preview", group="jobs", key="share.auto.offset.reset", value="earliest")
        changed = visitor.submit(preview.changes[0]).says("was changed")
        expect(changed.rows[0][:3], ["share.auto.offset.reset", "earliest", "this group"])
        tool(
            cluster,
            *"share-groups --reset-offsets --group jobs --topic orders --to-earliest --execute".split(),
        )
        assert "streams." not in visitor.get("group-configs", id="jobs").text
        with ShareMember(cluster, "jobs", "orders") as member:
            member.acquire()
            member.acknowledge(2, 4, ACCEPT)
            member.acknowledge(5, 5, RELEASE)
            visitor.get("group", id="jobs").says("In flight7")
            expect(
                [[*row[2:6], row[7]] for row in visitor.get("group-in-flight", id="jobs").rows],
                [
                    ["0", "2", "acquired", "1", "one that is not listed"],
                    ["5", "1", "awaits redelivery", "1", "\N{EN DASH}"],
                    ["6", "4", "acquired", "1", "one that is not listed"],
                ],
            )
            joining = {"groupId": "jobs", "memberId": "worker", "subscribedTopicNames": ["orders"]}
            ask_any(cluster.brokers, "ShareGroupHeartbeat", 1, memberEpoch=0, **joining)
            expect(visitor.get("group-in-flight", id="jobs").rows[0][7], "raw")
            ask_any(cluster.brokers, "ShareGroupHeartbeat", 1, memberEpoch=-1, **joining)
        wait_for("the end", lambda: "No record is in" in visitor.get("group-in-flight", id="jobs").text)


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
            fields = {"user": user, "password": password_of(user), "repeated": password_of(user)}
            assert (
                "But" not in visitor.submit(page.changes[0], **fields, mechanism=chosen).says("was set").text
            )
            newcomer = Visitor(url_of(cluster.node)).log_in(user)
            page = visitor.get("user-password", user=user)
            visitor.submit(page.changes[0], **fields, mechanism="SCRAM-SHA-256").says("But no listener")
        acl = {"principal": "User:bob", "host": "*", "name": "orders", "operation": "READ"}
        acl |= {"type": "TOPIC", "pattern": "literal", "permission": "allow"}
        for field, typed, reason in [
            ("principal", "user:bob", "matches no client"),
            ("host", "db.example", "Names are not resolved"),
            ("name", "orders-*", "a star matches only a star"),
        ]:
            admin.submit(admin.get("acl-add").changes[0], **(acl | {field: typed})).says(reason, 400)
        newcomer.submit(newcomer.get("topic-create").changes[0], name="forbidden").says(
            "lacks a permission for this: Create on the topic forbidden.", 403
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


def self_healing_and_maintenance_are_shown_and_left_alone() -> None:
    properties = {
        **TEST_PROPERTIES,
        "kavka.self.healing": "on",
        "kavka.self.healing.delay.ms": 3000,
        "replica.fetch.max.bytes": 1000,
    }
    cluster = Cluster([Node(1), Node(2, roles=BROKER), Node(3, roles=BROKER)], properties=properties)
    with cluster, own_console("--bootstrap-server", cluster[1].address, "--listen", "127.0.0.1:0") as url:
        visitor = Visitor(url)
        cluster.create_topic("orders", replicas=[[1, 3]])
        for _ in range(20):
            produce(cluster, "orders", fresh("x" * 10_000))
        # A broker's own rate overrides that of self-healing, so the move does not end.
        tool(
            cluster, *"configs --alter --broker 2 --add-config follower.replication.throttled.rate=1".split()
        )
        cluster.stop(3)
        wait_for("the task to run", lambda: "to rebuild the replicas of broker 3" in visitor.get("").text)
        visitor.get("").says("Self-healing is on, done by broker")
        wait_for("the move to be marked", lambda: "self-healing" in visitor.get("moves").text)
        expect([it for it in visitor.get("moves").links if "cancel" in it], [])
        visitor.get("moves-cancel").says("would start them again", 400)
        visitor.get("balance").says("A balance would make it wait")
        page = visitor.get("broker-configs", id=1, q="journal").says("kept by self-healing")
        expect([it for it in page.links if "key=" in it], [])
        tool(cluster, "maintenance", "--node", "1")
        wait_for("the maintenance", lambda: "in maintenance" in visitor.get("brokers").text)
        visitor.get("").says("--node 1 --end")


TESTS = [
    tables_sort_by_value_across_their_pages,
    group_says_when_it_will_have_caught_up,
    share_group_is_configured_and_shows_its_records_in_flight,
    offset_outside_the_log_is_named_and_adds_no_lag,
    open_transaction_is_named_where_it_holds_records_back,
    search_denies_a_record_only_after_it_has_read_all,
    new_user_can_log_in_and_a_refusal_is_logged,
    config_of_a_listener_is_set_and_taken_back,
    broker_that_is_dead_but_not_fenced_is_not_in_sync,
    self_healing_and_maintenance_are_shown_and_left_alone,
]
