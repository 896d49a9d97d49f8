"""The tool `client-metrics`."""

from comparison import Comparison

CREATE = "client-metrics @B --alter --name cm-a --metrics cm.a,cm.b --interval 60000 --match client_id=cm.*"
DELETE = "client-metrics @B --delete --name cm-a"
DESCRIBE = "client-metrics @B --describe --name cm-a"


def compare(it: Comparison) -> None:
    it.same("client-metrics @B -list")
    changing(it)
    showing(it)
    failing(it)


def changing(it: Comparison) -> None:
    it.same(CREATE, before=[DELETE], then=DESCRIBE)
    for flags in ["--interval ''", "--metrics '' --match=", "--metrics cm.c,,cm.d --metrics cm.e", ""]:
        it.same(f"client-metrics @B --alter --name cm-a {flags}", before=[CREATE], then=DESCRIBE)
    it.same(DELETE, before=[CREATE], then=DESCRIBE)
    it.same("client-metrics @B --delete --name cm-none")

    known = names(it)
    it.same("client-metrics @B --alter --generate-name --metrics cm.a", mask=r"for [\w-]{22}\.")
    generated = names(it) - known
    assert len(generated) == 2, generated
    it.prepare(*(f"client-metrics @B --delete --name {name}" for name in generated))


def names(it: Comparison) -> set[str]:
    return {each["name"] for each in it.json("client-metrics @B --list")["subscriptions"]}


def showing(it: Comparison) -> None:
    it.prepare(CREATE, "client-metrics @B --alter --name cm-b --interval 70000")
    for flags in ["--list", "--describe", "--describe --name cm-b", "--describe --name cm-none"]:
        it.same(f"client-metrics @B {flags}")
    expected = {
        "name": "cm-a",
        "metrics": ["cm.a", "cm.b"],
        "interval_ms": 60000,
        "match": ["client_id=cm.*"],
    }
    assert it.json(DESCRIBE) == {"subscriptions": [expected]}
    assert it.kavka("client-metrics @B --describe --name cm-none --output json").code == 1
    it.prepare(DELETE, "client-metrics @B --delete --name cm-b")


def failing(it: Comparison) -> None:
    for flags in ["--list", "--describe", "--alter --name cm-a --interval 500", "--delete --name cm-a"]:
        it.same(f"client-metrics @ALICE {flags}", code=1)
    for flags in [
        "--alter --name cm-a --interval 1",
        "--alter --name cm-a --interval soon",
        "--alter --name cm-a --match no_such=a",
        "--alter --name '' --interval 500",
        "--alter --name cm-a --generate-name",
        "--alter",
        "--delete",
        "--delete --name cm-a --metrics a",
        "--describe --name a --name b",
        "--list --name cm-a",
        "--list --describe",
    ]:
        it.same(f"client-metrics @B {flags}", code=1)
