"""acls."""

from comparison import Comparison
from replica_cases import same_but_for_the_order, same_up_to_the_stack_trace

BOB, EVE = "User:acl-bob", "User:acl-eve"
OURS = f"acls @B --list --principal {BOB} --principal {EVE}"
RESOURCES = (
    "--topic acl-a --topic acl-b --topic acl- --group acl-g --transactional-id acl-t "
    "--delegation-token acl-d --user-principal User:acl-u"
)
CLEAR = [
    f"acls @B --remove --force {RESOURCES} --resource-pattern-type any",
    f"acls @B --remove --force --cluster --allow-principal {BOB} "
    "--operation IdempotentWrite --operation Alter",
]
READ = f"--topic acl-a --allow-principal {BOB} --operation Read"
PREFIXED = f"--topic acl- --resource-pattern-type prefixed --deny-principal {EVE} --operation Write"


def compare(it: Comparison) -> None:
    add(it)
    list_and_remove(it)
    questions(it)
    failures(it)
    it.prepare(*CLEAR)
    assert it.json(OURS) == {"acls": []}


def add(it: Comparison) -> None:
    for flags in [
        f"@B {READ}",
        f"@C {READ}",
        f"@ADMIN {PREFIXED}",
        f"@B --group ' acl-g ' --allow-principal ' {BOB}' --allow-host 192.0.2.1",
        f"@B --cluster --allow-principal {BOB} --operation alter",
        f"@B --transactional-id acl-t --deny-principal {EVE} --deny-host ::1 --operation TwoPhaseCommit",
        f"@B --delegation-token acl-d --allow-principal {BOB} --operation DESCRIBE",
        f"@B --user-principal User:acl-u --allow-principal {BOB} --operation CreateTokens",
    ]:
        it.same(f"acls --add {flags}", before=CLEAR, then=OURS)
    it.same(f"acls @B {READ} --add", before=[f"acls @B --add {READ}"])
    it.same(f"acls @B --add {READ} --operation DescribeConfigs", before=[*CLEAR, f"acls @B --add {READ}"])
    for flags in [
        "--producer --topic acl-a --topic acl-b",
        "--producer --topic acl-a --transactional-id acl-t --idempotent --group acl-g",
        "--consumer --topic acl-a --group acl-g",
        "--producer --consumer --topic acl- --group acl-g --cluster --resource-pattern-type PREFIXED",
        f"--topic acl-a --group acl-g --deny-principal {EVE} --allow-host ::1 --allow-host 192.0.2.1",
    ]:
        same_but_for_the_order(it, f"acls @B --add --allow-principal {BOB} {flags}", CLEAR, OURS)


def list_and_remove(it: Comparison) -> None:
    both = [f"acls @B --add {READ}", f"acls @B --add {PREFIXED}"]
    it.prepare(*CLEAR, *both)
    for flags in [
        "@B --topic acl-a",
        "@C --topic acl-a",
        "@B --topic acl-b",
        "@B --topic acl-b --resource-pattern-type match",
        "@B --topic acl- --resource-pattern-type any",
        "@B --topic acl- --resource-pattern-type prefixed --group acl-g",
        f"@B --principal {BOB}",
        f"@B --principal {EVE} --principal User:acl-nobody --principal {BOB} --principal {EVE}",
        f"@B --principal {EVE} --topic acl-a",
        "@B --topic acl-a --principal",
    ]:
        it.same(f"acls --list {flags}")
    same_but_for_the_order(it, "acls @B --list")
    same_but_for_the_order(it, "acls @B --list --topic acl-a --resource-pattern-type match")
    read = {
        "resource_type": "TOPIC",
        "resource_name": "acl-a",
        "pattern_type": "LITERAL",
        "principal": BOB,
        "host": "*",
        "operation": "READ",
        "permission_type": "ALLOW",
    }
    assert it.json(f"acls @B --list --principal {BOB}") == {"acls": [read]}
    assert it.json(f"acls @B --remove --force {READ}") == {"removed": [read]}
    assert it.json(f"acls @B --add {READ}") == {"added": [read]}
    for flags in [
        f"@B {READ}",
        f"@C {PREFIXED}",
        f"@B {READ} --allow-host 192.0.2.1",
        f"@B --topic acl-a --allow-principal {BOB}",
        "@B --topic acl-a --operation Read",
        "@B --topic acl-a --resource-pattern-type match",
        f"@B --consumer --topic acl-a --group acl-g --allow-principal {BOB}",
    ]:
        it.same(f"acls --remove --force {flags}", before=both, then=OURS)
    line = "acls @B --remove --force --topic acl-a --operation Write"
    for is_java, is_kept in [(True, False), (False, True)]:
        it.prepare(*both)
        outcome = it.java(line) if is_java else it.link(line)
        it.cluster.wait_for_metadata()
        assert (outcome.code, outcome.stdout) == (0, b""), outcome
        assert (read in it.json(OURS)["acls"]) == is_kept


def questions(it: Comparison) -> None:
    for flags in (READ, "--topic acl-a"):
        line, before = f"acls @B --remove {flags}", [f"acls @B --add {READ}"]
        # Without a terminal, Apache Kafka's tool fails after its question.
        java, ours = it.differs(line, "answer from stdin", before=before, stdin=b"Y\n")
        assert java.text.startswith(ours.text) and ours.text.endswith("(y/n)\n"), (java, ours)
        assert ours.code == 0 and not it.json("acls @B --list --topic acl-a")["acls"], ours
        it.prepare(*before)
        for answer, code in [(b"n\n", 0), (b"yes\n", 0), (b"\n", 0), (b"", 1)]:
            assert it.link(line, answer).code == code, answer
        assert it.json("acls @B --list --topic acl-a")["acls"]


def failures(it: Comparison) -> None:
    allow = f"--allow-principal {BOB}"
    for flags, message in [
        ("--topic acl-a", None),
        ("--add --remove --topic acl-a", None),
        ("@C --list", None),
        (f"--add {allow}", "You must provide at least one resource"),
        ("--remove --force", "You must provide at least one resource"),
        (f"--add --cluster --resource-pattern-type prefixed {allow}", "at least one resource"),
        ("--add --topic acl-a", "You must specify one of: --allow-principal, --deny-principal"),
        (f"--add {READ} --resource-pattern-type match", "'MATCH' is not valid when adding acls"),
        (f"--add --group acl-g {allow} --operation Write", "ResourceType GROUP only supports operations"),
        (f"--add --topic acl-a {allow} --operation Reed", "ResourceType TOPIC only supports operations"),
        (f"--list {allow}", "can't be used with option"),
        (f"--add --producer {READ}", "can't be used with option"),
        (f"--add {READ} --principal {BOB}", "only available if --list is set"),
        (f"--add --producer {allow}", "With --producer you must specify a --topic"),
        (f"--add {READ} --idempotent", "only available if --producer is set"),
        (f"--add --consumer --topic acl-a {allow}", "With --consumer you must specify"),
    ]:
        it.same(f"acls @B {flags}", code=1, in_stderr=message)
    for flags in [
        "--add --topic acl-a --allow-principal bob",
        "--list --resource-pattern-type regex",
        f"--add --topic '' {allow}",
    ]:
        same_up_to_the_stack_trace(it, f"acls @B {flags}")
    for action in ("--list", f"--add {READ}", f"--remove --force {READ}"):
        outcome = it.link(f"acls @ALICE {action}")
        assert outcome.code == 1 and "ClusterAuthorizationException" in outcome.text, outcome
