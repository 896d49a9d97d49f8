"""The tool `configs`."""

from comparison import Comparison

QUOTAS = "producer_byte_rate=1e9,consumer_byte_rate=2000000000,request_percentage=9000.5"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


def compare(it: Comparison) -> None:
    it.prepare(
        "topics @B --create --topic cf-a --config retention.ms=86400000",
        "topics @B --create --topic cf-b",
    )
    for part in (topics, files, brokers, loggers, groups, subscriptions, quotas, credentials, misusing):
        part(it)
    it.prepare("topics @B --delete --topic cf-.*")


def add_and_delete(it: Comparison, entity: str, added: str, keys: str, *, via: str = "@B") -> None:
    """Compares adding configs, describing them and deleting them, and leaves none behind."""
    add = f"configs {via} --alter {entity} --add-config '{added}'"
    delete = f"configs {via} --alter {entity} --delete-config {keys}"
    describe = f"configs {via} --describe {entity}"
    it.same(add, before=[add, delete], then=describe)
    it.same(describe)
    it.same(delete, before=[add], then=describe)


def topics(it: Comparison) -> None:
    added = "cleanup.policy=[compact, delete], segment.ms = 600000,leader.replication.throttled.replicas=,"
    keys = "cleanup.policy,segment.ms --delete-config leader.replication.throttled.replicas"
    add_and_delete(it, "--entity-type topics --entity-name cf-b", added, keys)
    for flags in ["--topic cf-a", "--topic cf-a --all", "--topic cf-none", "--entity-type topics"]:
        it.same(f"configs @B --describe {flags}")
    it.same("configs @ALICE --describe --topic cf-a")
    it.same("configs @B --alter --topic cf-a --delete-config segment.ms")
    it.same("configs @C --describe --topic cf-a --all")
    for line in [
        "@B --describe --topic cf-none --all",
        "@B --describe --topic 'cf a'",
        "@ALICE --describe --topic cf-a --all",
        "@C --describe --topic cf-a",
        "@B --alter --topic cf-none --add-config retention.ms=1",
        "@ALICE --alter --topic cf-a --add-config retention.ms=1",
        "@B --alter --topic cf-a --add-config retention.ms=1 --delete-config retention.ms",
    ]:
        it.same(f"configs {line}", code=1)
    for added, cause in [
        ("no.such=1", "Unknown topic config name"),
        ("retention.ms=soon", "Not a number"),
        ("cleanup.policy=compact,delete", "Invalid entity config"),
        ("a/b=1", "Invalid character found for config key: a/b"),
    ]:
        it.same(f"configs @B --alter --topic cf-a --add-config {added}", code=1, in_stderr=cause)

    [entity] = it.json("configs @B --describe --topic cf-a")["entities"]
    [config] = entity["configs"]
    assert (entity["entity_type"], entity["entity_name"]) == ("topics", "cf-a")
    assert (config["name"], config["value"], config["is_sensitive"]) == ("retention.ms", "86400000", False)
    assert config["source"] == config["synonyms"][0]["source"] == "DYNAMIC_TOPIC_CONFIG"
    missing = it.kavka("configs @B --describe --topic cf-none --output json")
    assert (missing.code, missing.text) == (1, '{"entities":[]}\n'), missing


def files(it: Comparison) -> None:
    text = "# A comment\ncleanup.policy = compact,\\\n  delete\nsegment.ms: 700000\n\n"
    add = "configs @B --alter --topic cf-b --add-config-file"
    reset = "configs @B --alter --topic cf-b --delete-config cleanup.policy,segment.ms"
    describe = "configs @B --describe --topic cf-b"
    it.same(f"{add} {it.file('cf.properties', text)}", before=[reset], then=describe)
    expected = it.link(describe).text
    assert "cleanup.policy=compact,delete" in expected
    from_windows = it.file("cf-windows.properties", text.replace("\n", "\r\n").encode("utf-8-sig"))
    it.prepare(reset, f"{add} {from_windows}")
    assert it.link(describe).text == expected
    it.prepare(reset, f"{add} {it.file('cf-wide.properties', text.encode('utf-16'))}")
    assert it.link(describe).text == expected
    it.same(f"{add} /no/such/file", code=1, in_stderr="/no/such/file")
    it.same(f"{add} /no/such/file --add-config a=b", code=1, in_stderr="Only one of")


def brokers(it: Comparison) -> None:
    key = "log.cleaner.backoff.ms"
    add_and_delete(it, "--broker 2", f"{key}=14000", key)
    add_and_delete(it, "--entity-type brokers --entity-default", f"{key}=13000", key)
    add_and_delete(it, "--broker-defaults", f"{key}=12000", key, via="@C")
    # A client of the controllers cannot wait for the brokers.
    it.cluster.wait_for_metadata()
    for line in [
        "@B --describe --entity-type brokers",
        "@B --describe --broker 1 --all",
        "@B --describe --broker-defaults --all",
        "@B --describe --broker 99",
        "@C --describe --entity-type brokers",
        "@C --describe --broker 3 --all",
    ]:
        it.same(f"configs {line}")
    it.same("configs @B --describe --broker one", code=1, in_stderr="valid integer broker id")
    it.same("configs @B --alter --broker 1 --add-config node.id=7", code=1, in_stderr="Cannot update")
    it.same("configs @ALICE --describe --broker 1", code=1)
    mistyped = it.kavka(f"configs @B --alter --broker 99 --add-config {key}=1")
    assert mistyped.code == 1 and b"which are 1, 2, 3" in mistyped.stderr, mistyped
    entities = it.json("configs @B --describe --entity-type brokers")["entities"]
    assert [each["entity_name"] for each in entities] == [None, "1", "2", "3"]


def loggers(it: Comparison) -> None:
    [entity] = it.json("configs @B --describe --broker-logger 2")["entities"]
    levels = {each["name"]: each["value"] for each in entity["configs"]}
    name = min(each for each in levels if each != "root" and levels[each] == levels["root"])
    add_and_delete(it, "--entity-type broker-loggers --entity-name 2", f"{name}=FATAL", name)
    add_and_delete(it, "--broker-logger 3", f"{name}=FATAL", name, via="@C")
    alter = "configs @B --alter --broker-logger 2"
    it.same(f"{alter} --add-config no.such=INFO", code=1, in_stderr="Invalid broker logger(s): no.such")
    it.same(f"{alter} --add-config {name}=LOUD", code=1)
    it.same(f"{alter} --delete-config root", code=1)
    it.same("configs @B --describe --broker-logger 99")


def groups(it: Comparison) -> None:
    key = "consumer.session.timeout.ms"
    add_and_delete(it, "--group cf-group", f"{key}=50000", key)
    it.same("configs @B --describe --group cf-none --all")
    it.same("configs @ALICE --describe --group cf-none", code=1)
    partial = it.kavka("configs @ALICE --describe --entity-type groups --output json")
    assert partial.code == 1 and b"may be missing" in partial.stderr, partial
    it.same(f"configs @B --alter --group cf-group --add-config {key}=1", code=1)
    it.prepare(f"configs @B --alter --group cf-group --add-config {key}=50000")
    # Groups with the same hash come in the order in which their brokers answer.
    line = "configs @B --describe --entity-type groups"
    java, ours = (sorted(outcome.text.splitlines()) for outcome in (it.java(line), it.link(line)))
    assert java == ours and "Dynamic configs for group cf-group are:" in ours
    it.prepare(f"configs @B --alter --group cf-group --delete-config {key}")


def subscriptions(it: Comparison) -> None:
    added = "metrics=[cf.a,cf.b],match=[client_id=cf.*],interval.ms=60000"
    add_and_delete(it, "--client-metrics cf-metrics", added, "metrics,match,interval.ms")
    it.same("configs @B --describe --entity-type client-metrics")
    it.same("configs @B --describe --client-metrics cf-none --all")
    it.same("configs @B --alter --client-metrics cf-metrics --add-config interval.ms=1", code=1)


def quotas(it: Comparison) -> None:
    keys = "producer_byte_rate,consumer_byte_rate,request_percentage"
    for entity in [
        "--user cf-user",
        "--client-defaults",
        "--user cf-user --client cf-client",
        "--entity-type users --entity-default --entity-type clients --entity-name cf-client",
        "--entity-type clients --entity-type users --entity-default --entity-default",
    ]:
        add_and_delete(it, entity, QUOTAS, keys)
    for entity in ["--ip 127.0.0.77", "--ip-defaults"]:
        add_and_delete(it, entity, "connection_creation_rate=100000", "connection_creation_rate")

    entities = ["--user-defaults", "--user cf-1 --client cf-2", *(f"--user cf-{name}" for name in "abcde")]
    it.prepare(*(f"configs @B --alter {each} --add-config controller_mutation_rate=1e7" for each in entities))
    for types in ["users", "users --entity-type clients", "users --entity-name cf-1 --entity-type clients"]:
        it.same(f"configs @B --describe --entity-type {types}")
    assert it.json("configs @B --describe --user cf-1 --client cf-2") == {
        "quotas": [
            {"entity": {"user": "cf-1", "client_id": "cf-2"}, "values": {"controller_mutation_rate": 1e7}}
        ],
        "scram_credentials": [],
    }
    it.prepare(*(f"configs @B --alter {each} --delete-config controller_mutation_rate" for each in entities))

    for flags, cause in [
        ("--user cf-user --add-config no_such=1", "Unexpected config names: no_such"),
        ("--client cf-client --add-config SCRAM-SHA-256=[password=a]", "Unexpected config names"),
        ("--ip 127.0.0.77 --add-config producer_byte_rate=1", "Unexpected config names"),
        ("--user cf-user --add-config producer_byte_rate=much", "Cannot parse quota"),
        ("--user cf-user --add-config producer_byte_rate=-1", "greater than 0"),
        ("--user cf-user --delete-config producer_byte_rate", "Invalid config(s): producer_byte_rate"),
    ]:
        it.same(f"configs @B --alter {flags}", code=1, in_stderr=cause)
    it.same("configs @ALICE --describe --entity-type users", code=1)
    it.same("configs @C --describe --entity-type ips", code=1)


def credentials(it: Comparison) -> None:
    add_and_delete(it, "--user cf-scram", "SCRAM-SHA-512=[iterations=8192,password=a]", "SCRAM-SHA-512")
    alter = "configs @B --alter --user cf-scram"
    it.prepare(
        f"{alter} --add-config SCRAM-SHA-256=[password=a,b=ä]",
        f"{alter} --add-config SCRAM-SHA-512=[password=c]",
    )
    # Each broker of Apache Kafka has its own order of a user's mechanisms.
    line = "configs @B --describe --entity-type users --entity-name cf-scram"
    words = [sorted(outcome.text.replace(",", " ,").split()) for outcome in (it.java(line), it.link(line))]
    assert words[0] == words[1] and "SCRAM-SHA-512=iterations=4096" in words[0], words
    described = it.json("configs @B --describe --user cf-scram")["scram_credentials"]
    assert {"user": "cf-scram", "mechanism": "SCRAM-SHA-256", "iterations": 4096} in described

    # Java's client logs in with what our tool has stored.
    login = it.file(
        "cf-scram.properties",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        f'sasl.jaas.config={SCRAM_MODULE} required username="cf-scram" password="a,b=\\u00e4";\n',
    )
    it.same(f"configs {' '.join(it.words('@ADMIN')[:2])} --command-config {login} --describe --topic cf-none")
    it.prepare(f"{alter} --delete-config SCRAM-SHA-256", f"{alter} --delete-config SCRAM-SHA-512")

    for flags in [
        "--add-config SCRAM-SHA-256=[iterations=10,password=hidden]",
        "--add-config SCRAM-SHA-256=[iterations=16385,password=hidden]",
        "--add-config SCRAM-SHA-256=[hidden]",
        "--add-config SCRAM-SHA-256=password=hidden",
        "--add-config SCRAM-SHA-256=[password=]",
        "--add-config SCRAM-SHA-256=[password=hidden],producer_byte_rate=1",
        "--add-config SCRAM-SHA-256=[password=hidden],SCRAM-SHA-512=[password=hidden]",
        "--delete-config SCRAM-SHA-256",
    ]:
        it.same(f"{alter} {flags}", code=1)
        assert b"hidden" not in it.link(f"{alter} {flags}").stderr
    it.same("configs @B --alter --user-defaults --add-config SCRAM-SHA-256=[password=a]", code=1)
    line = "configs @C --alter --user cf-scram --add-config SCRAM-SHA-256=[password=a]"
    java, ours = it.differs(line, "also changes SCRAM credentials with `--bootstrap-controller`")
    assert (java.code, ours.code) == (1, 0)
    bracketed = it.file("cf-scram.txt", "SCRAM-SHA-256=[password=a]\n")
    java, ours = it.differs(f"{alter} --add-config-file {bracketed}", "with its brackets")
    assert (java.code, ours.code) == (1, 0)
    it.prepare(f"{alter} --delete-config SCRAM-SHA-256")


def misusing(it: Comparison) -> None:
    for flags in [
        "--topic cf-a",
        "--describe",
        "--describe --alter --topic cf-a",
        "--describe --topic cf-a --add-config a=b",
        "--describe --entity-type topic",
        "--describe --entity-type topics --entity-type topics",
        "--describe --topic cf-a --broker 1",
        "--describe --entity-type users --client cf-client",
        "--describe --entity-type topics --entity-default",
        "--describe --entity-type broker-loggers",
        "--describe --entity-type users --entity-name a --entity-name b",
        "--describe --topic cf-a @C",
        "--alter --topic cf-a",
        "--alter --entity-type topics --add-config a=b",
        "--alter --entity-type brokers --add-config a=b",
        "--alter --entity-type users --entity-type clients --entity-name a --add-config producer_byte_rate=1",
    ]:
        it.same(f"configs @B {flags}", code=1)
    it.same("configs --describe --topic cf-a", code=1)
