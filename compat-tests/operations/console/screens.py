"""Drives each screen in Chromium: with traffic, as a user with few rights, and with a dead broker.

Each test goes on from where the last one has left the cluster.
"""

import contextlib
import functools
import itertools
import json
import re
import subprocess
import threading
from collections.abc import Iterator

from playwright.sync_api import Browser, expect

import results
import wire
from asking import ask_any, produce, reassign
from chromium import HOSTILE, Tab, chromium
from cluster import wait_for
from raw_clients import RELEASE, ShareMember, fresh, open_transaction
from secured import password_of
from stage import Stage
from web import link, url_of

LARGEST = str(2**63 - 1)
SCREENS = ["", "brokers", "topics", "topic?name=orders", "records?topic=orders", "groups", "moves", "access"]


@contextlib.contextmanager
def traffic(stage: Stage) -> Iterator[None]:
    """Orders arrive in waves. The group `billing` keeps up, and `archive` has stopped."""
    stage.tool("topics --create --topic orders --partitions 6 --config min.insync.replicas=2")
    stage.tool("topics --create --topic payments --partitions 3")
    stage.tool("topics --create --topic audit --replica-assignment 3:1:2")
    stage.tool("consumer-groups --reset-offsets --group archive --topic orders --to-earliest --execute")
    writing = stage.command("console-producer --topic orders --timeout 5 --reader-property parse.key=true")
    consume = stage.command("console-consumer --topic orders --group billing --from-beginning")
    consume += ["--command-property=auto.commit.interval.ms=500", f"--command-property=client.id={HOSTILE}"]
    stop = threading.Event()

    def feed(producer: subprocess.Popen[bytes]) -> None:
        assert producer.stdin
        for turn in itertools.takewhile(lambda _: not stop.wait(0.1), itertools.count()):
            for item in range(5 + abs(turn % 400 - 200) // 10):
                order = {"order": turn * 100 + item, "customer": f"c-{item}", "total": 19.5, "state": "paid"}
                producer.stdin.write(f"c-{item}\t{json.dumps(order)}\n".encode())
            producer.stdin.flush()

    with (
        subprocess.Popen(writing, stdin=subprocess.PIPE) as producer,
        subprocess.Popen(consume, stdout=subprocess.DEVNULL) as consumer,
    ):
        feeder = threading.Thread(target=feed, args=[producer])
        feeder.start()
        try:
            yield
        finally:
            stop.set()
            feeder.join()
            producer.kill()
            consumer.kill()


def sees_no_trouble(tab: Tab) -> None:
    """The disk of the machine that runs the test may really be almost full."""
    expect(tab.main).to_contain_text(re.compile("All is well|% full"))
    expect(tab.main.locator(".findings h2").filter(has_not_text="% full")).to_have_count(0)


def topic_is_created_written_read_and_deleted(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.follow("Topics", "orders", "payments", picture="topics")
    tab.follow("Create a topic", picture="topic-create")
    tab.fill(name=HOSTILE)
    tab.main.locator("button.primary").click()
    expect(tab.page.get_by_role("alert")).to_be_visible()
    expect(tab.main.locator("[name=name]")).to_have_value(HOSTILE)
    tab.fill(name="trial", partitions="2")
    tab.main.locator("button.primary").click()
    tab.sees("was created")
    tab.open("records?topic=trial", picture="records-empty")
    tab.open("produce?topic=trial", picture="produce")
    value = json.dumps({"text": HOSTILE})[:-1] + f', "id": {LARGEST}, "price": 1.10}}'
    tab.fill(key=HOSTILE, key_format="text", value=value, value_format="json", partition="1")
    tab.fill(headers=f"{HOSTILE.replace('=', ' ')}={HOSTILE}")
    tab.main.locator("button.primary").click()
    tab.sees("offset 0")
    tab.open("records?topic=trial", LARGEST, "1.10", HOSTILE)
    tab.open("records?topic=trial&format=json", f'"id": {LARGEST}', picture="records-json")
    tab.open("records?topic=trial&format=hex", "22 27 3e 3c")
    tab.open(link("records", topic="trial", q=HOSTILE, **{"from": "time"}, at="2001-01-01"), LARGEST)
    tab.open("record?topic=trial&partition=1&offset=0", LARGEST, HOSTILE, picture="record")
    assert LARGEST in stage.tool("console-consumer --topic trial --partition 1 --offset 0 --max-messages 1")
    tab.open("topic-configs?name=trial&q=retention.ms", picture="configs")
    tab.follow("Change retention.ms", picture="config")
    tab.fill(value="3600000")
    tab.follow("Preview", "does not come back", "60 min", picture="config-preview")
    tab.follow("Change it", "was changed", "3600000")
    tab.open("topic-grow?name=trial", picture="topic-grow")
    tab.open("records-delete?name=trial", picture="records-delete")
    tab.open("records-delete-preview?name=trial", picture="records-delete-preview")
    tab.open("topic-delete?name=trial", picture="topic-delete")
    assert "trial" in stage.tool("topics --list")
    tab.fill(confirm="trial")
    tab.main.locator("button.danger").click()
    tab.sees("was deleted")
    assert "trial" not in stage.tool("topics --list")


def records_are_filtered_paged_and_followed(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.open("topic?name=orders", "Partitions", picture="topic")
    tab.follow("Records", "customer", picture="records")
    tab.page.keyboard.press("/")
    with tab.page.expect_navigation():
        tab.page.keyboard.type('"c-3"\n')
    rows = tab.main.locator(".records tbody tr")
    assert rows.count() > 0 and all("c-3" in row for row in rows.all_inner_texts()), rows.all_inner_texts()
    tab.open("records?topic=orders&partition=0&from=offset&at=0", "customer")
    tab.open("records?topic=payments")
    tab.page.locator("#follow").click()
    stage.tool("console-producer --topic payments", given=f"{HOSTILE}\n")
    tab.sees(HOSTILE)
    tab.page.locator("#follow").click()
    tab.sees("Paused")


def group_is_shown_and_reset_after_a_preview(stage: Stage, tab: Tab, browser: Browser) -> None:
    hostile = f"../{HOSTILE}"
    stage.tool(
        [
            *"consumer-groups --reset-offsets --topic orders --to-earliest --execute".split(),
            f"--group={hostile}",
        ]
    )
    tab.follow("Groups", "archive", "billing", hostile, picture="groups")
    tab.follow(hostile, hostile, "orders")
    tab.open(link("group-delete", id=hostile), hostile, picture="group-delete")
    tab.main.locator("button.danger").click()
    tab.sees("was deleted")
    tab.open("group-members?id=billing", HOSTILE, picture="group-members")
    tab.open("topic-groups?name=orders", "billing", picture="topic-groups")
    tab.open("group?id=archive")
    expect(tab.main.locator(".chart polyline")).to_be_attached()
    tab.sees("orders", "over the last", "it has no members", picture="group")
    with tab.page.expect_navigation():
        tab.main.get_by_title("Show the record that the group reads next.").first.click()
    tab.sees("customer")
    tab.open("group-reset?id=archive", picture="group-reset")
    tab.fill(to="shift", value="2")
    tab.follow("Preview", picture="group-reset-preview")

    def offsets() -> set[str]:
        rows = stage.tool("consumer-groups --describe --group archive").splitlines()
        return {row.split()[3] for row in rows if row.startswith("archive")}

    results.expect(offsets(), {"0"})
    tab.main.locator("button.danger").click()
    tab.sees("reset")
    assert "2" in offsets(), offsets()


def table_is_sorted_and_stays_so(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.open("topics")
    tab.follow("Size on disk", picture="topics-sorted")
    names = tab.main.locator("tbody td:first-child")
    expect(names.first).to_have_text("orders")
    # The link has the focus again, so the keyboard turns the order.
    with tab.page.expect_navigation():
        tab.page.keyboard.press("Enter")
    expect(tab.main.locator("[aria-sort=ascending]")).to_have_text("Size on disk")
    expect(names.last).to_have_text("orders")
    tab.open("group?id=billing")
    tab.follow("Partition")
    tab.sees("over the last", picture="group-sorted")
    expect(tab.main.locator("tbody td:nth-child(2)")).to_have_text(list("543210"))
    expect(tab.main.locator("[aria-sort=descending] a")).to_be_focused()


def transactions_and_records_in_flight_are_shown(stage: Stage, tab: Tab, browser: Browser) -> None:
    stage.tool("topics --create --topic ledger")
    tab.follow("Transactions", "No transactions to show", picture="transactions-empty")
    ending = open_transaction(stage, HOSTILE, "ledger")
    verification = "configs --alter --broker-defaults --add-config transaction.partition.verification.enable"
    stage.tool(f"{verification}=false")
    stray = fresh("stray", producer_id=7777, producer_epoch=0, sequence=0, transactional=True)
    produce(stage, "payments", stray, "stray")
    tab.open("transactions", HOSTILE, "Ongoing", "hangs", picture="transactions")
    stage.tool(tab.main.locator(".command").inner_text().split()[1:])
    tab.follow(HOSTILE, "ledger", picture="transaction")
    tab.follow("0", "undecided")
    ask_any(stage.brokers, "EndTxn", 3, committed=True, **ending)

    tab.follow("Groups")
    tab.fill(id="jobs")
    tab.follow("Configure a group before it starts", "no such group yet")
    tab.follow("Change share.auto.offset.reset", "by_duration", picture="group-config")
    tab.fill(value="earliest")
    tab.follow("Preview")
    tab.follow("Change it", "was changed", "earliest")
    stage.tool("share-groups --reset-offsets --group jobs --topic orders --to-earliest --execute")
    with ShareMember(stage, "jobs", "orders") as member:
        member.acquire()
        member.acknowledge(0, 0, RELEASE)
        tab.open("group?id=jobs", "In flight", picture="share-group")
        tab.follow("In flight", "awaits redelivery", "one that is not listed", picture="group-in-flight")
    tab.follow("Configs", "this group", picture="group-configs")


def access_is_listed_and_changed(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.follow("Access", picture="access-empty")
    tab.open("acl-add", picture="acl-add")
    tab.fill(principal=f"User:{HOSTILE}", type="GROUP", name=HOSTILE)
    tab.main.locator("[name=operation][value=READ]").check()
    tab.main.locator("button.primary").click()
    tab.sees(f"User:{HOSTILE}", picture="access")
    with tab.page.expect_navigation():
        tab.main.locator("a[href*=acl-delete]").click()
    tab.sees(HOSTILE, picture="acl-delete")
    tab.main.locator("button.danger").click()
    tab.sees("deleted")
    assert "injected" not in stage.tool("acls --list")
    tab.open("user-password", picture="user-password")
    tab.fill(user=HOSTILE, password="a secret", repeated="a secret")
    tab.main.locator("button.primary").click()
    tab.sees(HOSTILE, "SCRAM-SHA", picture="users")
    tab.open("quota-set", picture="quota-set")
    tab.fill(client_id=HOSTILE, key="producer_byte_rate", value="1000000")
    tab.main.locator("button.primary").click()
    tab.sees(HOSTILE, "producer_byte_rate", picture="quotas")
    assert "a secret" not in stage[1].log()


def healthy_cluster_has_its_graphs(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.follow("Brokers", "Broker 3", picture="brokers")
    tab.follow("Broker 2", "orders-0", picture="broker")
    tab.follow("Restart check", "can stop now", picture="broker-restart")
    tab.follow("Moves", picture="moves-empty")
    tab.open("balance", picture="balance")
    tab.open("leaders", picture="leaders")
    tab.follow("Overview")
    sees_no_trouble(tab)
    for title in (
        "Throughput of all brokers",
        "Produce latency of broker 1",
        "Records produced",
        "Consumer lag of all groups",
    ):
        expect(tab.page.get_by_role("img", name=title)).to_be_visible()
    tab.sees("archive", picture="overview")
    tab.open("broker?id=1", picture="broker-graphs")
    expect(tab.page.get_by_role("img", name="Throughput of broker 1")).to_be_visible()
    tab.page.locator("#theme").click()
    tab.page.reload()
    expect(tab.page.locator("html")).to_have_css("color-scheme", "dark")
    tab.page.evaluate("localStorage.clear()")


def user_with_few_rights_sees_only_their_own(stage: Stage, tab: Tab, browser: Browser) -> None:
    stage.tool("acls --add --allow-principal User:guest --operation Read --topic orders --group archive")
    guest = Tab(browser, url_of(stage[1]), "guest")
    for page in SCREENS:
        guest.open(page, picture=f"guest-{page.split('?')[0] or 'overview'}")
        text = guest.main.inner_text()
        assert not any(word in text for word in ("payments", "billing", "Throughput", "User:")), text
    guest.open("records?topic=orders", "customer")
    guest.open("records?topic=payments", "Not allowed", picture="guest-denied")
    guest.open("transactions", "No transactions to show", "Describe on the cluster")
    guest.open("group-delete?id=archive")
    guest.follow("Delete the group", "Delete on the group archive", picture="guest-refused")
    guest.open("produce?topic=orders")
    guest.fill(value="forbidden")
    guest.main.locator("button.primary").click()
    guest.sees("lacks a permission")
    guest.follow("Log out", "Log in")
    guest.page.close()


def clients_and_changes_are_shown(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.open("topic?name=orders", "Written byconsole-producer", HOSTILE, picture="topic-users")
    tab.follow("Delete the topic", "Written byconsole-producer", HOSTILE, picture="topic-delete-users")
    tab.follow("Clients", "console-producer", HOSTILE, "group billing", picture="clients")
    tab.follow(HOSTILE, "group billing", picture="clients-filtered")
    expect(tab.main.locator("tbody tr")).to_have_count(1)
    tab.follow("Idle topics", "audit", "on nodes 1, 2, 3", picture="idle-topics")
    expect(tab.main).not_to_contain_text("orders")
    address = f"{stage[2].host}:{stage[2].other_ports['USERS']}"
    with wire.Connection(address, "leaked", login=("PLAIN", "guest", password_of("guest"))) as connection:
        connection.ask("Metadata", 12, topics=[])
        tab.open("clients?user=guest&connected=yes", "leaked")
        tab.follow("Close this user's connections", "connect again", picture="clients-close")
        tab.follow("Close the connections", "Closed ")
        wait_for("the end", lambda: "leaked" not in stage.tool("clients --connected yes"))
    tab.follow("Changes", "delete topic", "denied", HOSTILE, picture="changes")
    tab.follow("trial", "retention.ms=3600000", "User:admin", picture="changes-filtered")
    expect(tab.main.get_by_text("3600000", exact=True).first).to_have_css("white-space", "nowrap")
    expect(tab.main).not_to_contain_text("orders")


def mirror_and_backup_have_pages(stage: Stage, tab: Tab, browser: Browser) -> None:
    stage.report_copies(HOSTILE, "s3://backups/shop", stopped_topic="payments")
    tab.open("")
    tab.follow(HOSTILE, "old-site", "payments", "The source has deleted it.", picture="mirror")
    tab.open("")
    tab.follow("s3://backups/shop", "kavka backup list --from s3://backups/shop", picture="backup")
    tab.open("topic-delete?name=_kavka_mirrors", "cannot be promoted", picture="topic-delete-internal")


def dead_broker_is_named_first_and_hides_nothing(stage: Stage, tab: Tab, browser: Browser) -> None:
    tab.open("")
    sees_no_trouble(tab)
    # A topic with one replica is a finding itself, so it comes only now.
    stage.tool("topics --create --topic lonely --replica-assignment 3")
    stage.kill(3)
    tab.sees("Broker 3 is down.", "1 partition is offline.", "under-replicated", picture="dead-overview")
    expect(tab.main.locator(".findings h2").first).to_have_text("Broker 3 is down.")
    stage.tool("topics --create --topic moving --replica-assignment 1")
    reassign(stage, "moving", [3])
    texts = ["Broker 3", "down", "lonely", "Partitions", "customer", "billing", "moving", "User:guest"]
    for page, text in zip(SCREENS, texts, strict=True):
        tab.open(page, text, picture=f"dead-{page.split('?')[0] or 'overview'}")
    tab.open("clients", "does not cover node 3", "console-producer", picture="dead-clients")
    tab.open("records?topic=lonely", "leader", picture="dead-lonely")
    tab.open("broker-restart?id=2", "cannot stop now", picture="dead-restart")
    tab.open("moves-cancel", "moving", picture="moves-cancel")
    tab.main.locator("button.danger").click()
    tab.sees("Cancelled 1 move.")
    assert "moving" not in stage.tool("reassign-partitions --list")


def run() -> None:
    stage = Stage(["guest"])
    with stage, traffic(stage), chromium() as browser:
        tab = Tab(browser, url_of(stage[1]), "admin")
        for test in (
            topic_is_created_written_read_and_deleted,
            records_are_filtered_paged_and_followed,
            group_is_shown_and_reset_after_a_preview,
            table_is_sorted_and_stays_so,
            transactions_and_records_in_flight_are_shown,
            access_is_listed_and_changed,
            user_with_few_rights_sees_only_their_own,
            healthy_cluster_has_its_graphs,
            clients_and_changes_are_shown,
            dead_broker_is_named_first_and_hides_nothing,
            mirror_and_backup_have_pages,
        ):
            results.check(
                "Chromium", test.__name__.replace("_", " "), functools.partial(test, stage, tab, browser)
            )
