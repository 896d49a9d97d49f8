"""Sets up the clusters for the tests of records, and runs those tests."""

import contextlib
import functools
import subprocess
from collections.abc import Callable, Iterator

from playwright.sync_api import Browser, expect

import record_rights
import record_screens
import record_tools
import results
import servers
from asking import reassign
from chromium import Tab, chromium
from cluster import Cluster, Kind, Node, wait_for
from secured import password_of
from shop import Record, Shop
from stage import REGISTRY, Stage
from web import own_console, url_of


def check(client: str, test: Callable[..., None], *arguments: object) -> None:
    results.check(client, test.__name__.replace("_", " "), functools.partial(test, *arguments))


@contextlib.contextmanager
def own_registry(cluster: Cluster) -> Iterator[str]:
    address = f"127.0.0.1:{servers.free_ports(1)[0]}"
    command = [str(servers.kavka_binary()), "schema-registry", "--bootstrap-server", cluster.bootstrap]
    with subprocess.Popen([*command, "--listen", address]) as process:
        try:
            yield f"http://{address}"
        finally:
            process.terminate()


def registry_of_a_flag_decodes_and_no_page_takes_a_url(shop: Shop, browser: Browser) -> None:
    flags = ["--bootstrap-server", shop.cluster.bootstrap, "--listen", "127.0.0.1:0"]
    with browser.new_page() as page:
        with own_console(*flags, "--schema-registry", shop.registry_url) as url:
            page.goto(f"{url}records?topic=orders&field=customer=Grace")
            expect(page.locator(".records tbody tr")).to_contain_text('"total":"12.30"')
        with own_console(*flags) as url:
            page.goto(f"{url}records?topic=orders&schema-registry={shop.registry_url}")
            expect(page.locator(".records")).to_contain_text("no schema registry")


def search_follows_a_change_of_leader(shop: Shop, stage: Stage) -> None:
    """The first partition fills the pipe. Meanwhile the second moves, which is too large to be read ahead."""
    stage.create_topic("moving", replicas=[[1], [1]], configs={"retention.ms": -1})
    records = [Record(b"%d" % number, b"." * 10_000, partition=number // 200) for number in range(400)]
    shop.send("moving", records)
    with subprocess.Popen(stage.command("search --topic moving"), stdout=subprocess.PIPE) as search:
        assert search.stdout
        first = search.stdout.readline()
        reassign(stage, "moving", [2], partition=1)
        wait_for("the move", lambda: stage.partitions("moving")[1]["replicaNodes"] == [2])
        keys = [line.split(b"\t")[3] for line in [first, *search.stdout]]
    results.expect((search.returncode, keys), (0, [record.key for record in records]))


def on_any_cluster(kind: Kind, browser: Browser) -> None:
    with Cluster([Node(1, kind)]) as cluster, own_registry(cluster) as url:
        shop = Shop(cluster, url)
        check("Chromium", registry_of_a_flag_decodes_and_no_page_takes_a_url, shop, browser)
        for test in record_tools.TESTS:
            check("records", test, shop)
        shop.close()


def on_secured_nodes(browser: Browser) -> None:
    stage = Stage(record_rights.USERS, registry=True)
    with stage:
        shop = Shop(stage, f"http://{stage[1].properties[REGISTRY]}")
        shop.tool_flags = [f"--command-property=basic.auth.user.info=admin:{password_of('admin')}"]
        record_rights.prepare(shop, stage)
        for test in [*record_rights.TESTS, search_follows_a_change_of_leader]:
            check("records", test, shop, stage)
        tab = Tab(browser, url_of(stage[2]), "admin")
        check("Chromium", record_screens.without_a_registry_ids_and_raw_fields_are_shown, shop, tab)
        tab = Tab(browser, url_of(stage[1]), "admin")
        for screen in record_screens.TESTS:
            tab.errors.clear()
            check("Chromium", screen, shop, tab)
        shop.close()


def run(kind: Kind) -> None:
    with chromium() as browser:
        on_any_cluster(kind, browser)
        if not kind.apache_version:
            on_secured_nodes(browser)
