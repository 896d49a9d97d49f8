"""delegation-tokens."""

from comparison import Comparison

TOOL = "delegation-tokens @ADMIN"
DATE = r"\d{4}-\d\d-\d\dT\d\d:\d\d"
# A token's id and its HMAC are random.
NEW_TOKEN = rf"{DATE}|[\w+/]{{86}}==|(?<=tokenId : )\S{{22}}|(?<=\n)\S{{22}}(?= )"
HOUR_MS = 3_600_000


def compare(it: Comparison) -> None:
    create(it)
    flags = f"--max-life-time-period {HOUR_MS} --owner-principal User:dt-bob --renewer-principal User:admin"
    (token,) = it.json(f"{TOOL} --create {flags}")["tokens"]
    assert (token["owner"], token["requester"], token["renewers"]) == (
        "User:dt-bob",
        "User:admin",
        ["User:admin"],
    )
    assert token["max_timestamp_ms"] - token["issue_timestamp_ms"] == HOUR_MS
    describe, hmac = f"{TOOL} --describe --owner-principal User:dt-bob", f"--hmac {token['hmac']}"
    assert it.json(describe) == {"tokens": [token]}
    it.same(describe)
    it.same(f"{describe} --owner-principal User:dt-eve")
    it.same(f"{TOOL} --describe --owner-principal User:dt-nobody")
    it.same("delegation-tokens @ALICE --describe --owner-principal User:dt-bob")
    java, ours = it.differs(f"{TOOL} --describe", "without `--owner-principal`")
    assert "Total number of tokens : 0\n" in java.text and token["token_id"] in ours.text, (java, ours)

    # These periods reach beyond the token's life, so the new expiry is always the same.
    it.same(f"{TOOL} --renew {hmac} --renew-time-period -1")
    it.same(f"{TOOL} --renew {hmac.rstrip('=')} --renew-time-period {2 * HOUR_MS}")
    it.same(f"{TOOL} --expire {hmac} --expiry-time-period {2 * HOUR_MS}")
    it.same(f"{TOOL} --expire {hmac} --expiry-time-period 600000", mask=DATE)
    renewed = it.json(f"{TOOL} --renew {hmac} --renew-time-period -1")
    assert renewed == {"expiry_timestamp_ms": token["max_timestamp_ms"]}
    failures(it, hmac)
    for each in it.json(f"{TOOL} --describe --owner-principal User:dt-eve --owner-principal User:dt-bob")[
        "tokens"
    ]:
        user = "@ALICE" if each["owner"] == "User:alice" else "@ADMIN"
        it.prepare(f"delegation-tokens {user} --expire --hmac {each['hmac']} --expiry-time-period -1")
    assert it.json(describe) == {"tokens": []}


def create(it: Comparison) -> None:
    for line in [
        f"{TOOL} --create --max-life-time-period -1",
        "delegation-tokens @ALICE --create --max-life-time-period 60000 --renewer-principal User:dt-eve",
        f"{TOOL} --create --max-life-time-period {HOUR_MS} --owner-principal User:dt-eve "
        "--renewer-principal User:admin --renewer-principal ' User:dt-two'",
    ]:
        it.same(line, mask=NEW_TOKEN)


def failures(it: Comparison, hmac: str) -> None:
    plain = f"delegation-tokens @B --command-config {it.file('dt.properties', '')}"
    for line, message in [
        (f"{plain} --create --max-life-time-period -1", "not allowed on PLAINTEXT"),
        (f"{plain} --describe --owner-principal User:dt-bob", "not allowed on PLAINTEXT"),
        (f"{TOOL} --create --max-life-time-period -1 --renewer-principal Group:dt", "not supported"),
        (f"{TOOL} --create --max-life-time-period -1 --renewer-principal dt", "principalType:principalName"),
        (f"{TOOL} --create --max-life-time-period -1 --owner-principal dt", "principalType:principalName"),
        (
            "delegation-tokens @ALICE --create --max-life-time-period -1 --owner-principal User:dt-bob",
            "failed",
        ),
        (f"delegation-tokens @ALICE --renew {hmac} --renew-time-period -1", "not valid Owner/Renewer"),
        (f"{TOOL} --renew --hmac AAAA --renew-time-period -1", "not found"),
        (f"{TOOL} --expire --hmac AAAA --expiry-time-period -1", "not found"),
        (f"{TOOL} --expire --hmac 'no hmac' --expiry-time-period -1", None),
        (f"{TOOL} --create", "max-life-time-period"),
        (f"{TOOL} --renew {hmac}", "renew-time-period"),
        (f"{TOOL} --expire --expiry-time-period -1", "hmac"),
        (f"{TOOL} --describe {hmac}", "can't be used with"),
        (f"{TOOL} --create --describe", None),
        ("delegation-tokens @B --describe", "command-config"),
    ]:
        it.same(line, code=1, in_stderr=message)
