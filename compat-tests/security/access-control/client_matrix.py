"""Six clients try each way to log in, and must end up as they do with Apache Kafka.

A program in agents/ reads one case a line, as JSON. It produces `value`, waits `pause_ms`, produces it again
and fetches that record. It prints a line of JSON with the `value` that it read, or with the class of its
`error` and a `message`. Producers do not retry, so a session is outlived only by re-authentication. The
exception is aiokafka, which has none and connects again.
"""

import dataclasses
import json
import os
import re
import subprocess
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import jvm
import programs
import secrecy
import tool_logins
from client_cases import Case, MatrixNode
from cluster import PATIENCE_SECONDS
from identity_provider import IdentityProvider
from kdc import Kdc
from results import check
from transcript import Lines, compare

AGENTS = Path(__file__).resolve().parent / "agents"
# A value spans several TLS records.
VALUE_BYTES = 40_000
# These parts of an error message come from the node or name the cause.
CAUSE = re.compile(
    r"Authentication failed(: Invalid username or password| during [\w -]*\w)|\{\"status\".*?\}"
    r"|certificate has expired|unable to (get local issuer|verify the first) certificate|Hostname"
)


def agent_commands(cluster: MatrixNode) -> dict[str, Sequence[object]]:
    go = programs.build_go(AGENTS / "go", "security-go")
    flags = [*jvm.quick_flags(), cluster.kdc.jvm_flag, cluster.provider.jvm_flag]
    (aiokafka,) = programs.python_with("aiokafka").parents[1].glob("lib/*/site-packages")
    return {
        "java": jvm.command(AGENTS / "SecureAgent.java", flags=flags, log_level="off"),
        "librdkafka": [programs.python_with("librdkafka"), AGENTS / "librdkafka_agent.py"],
        "franz-go": [go, "franz-go"],
        "sarama": [go, "sarama"],
        "kafkajs": programs.kafkajs_command(AGENTS / "kafkajs_agent.js"),
        # The system's Python has the module gssapi, which pip would have to compile.
        "aiokafka": ["env", f"PYTHONPATH={aiokafka}", "/usr/bin/python3", AGENTS / "aiokafka_agent.py"],
    }


def supports(client: str, case: Case) -> bool:
    if case.is_delegated:
        return client in ("java", "franz-go")
    return (client, case.mechanism) != ("kafkajs", "GSSAPI")


def value_of(case: Case) -> str:
    return case.name.ljust(VALUE_BYTES, ".")


def describe(case: Case, outcome: dict[str, str]) -> str:
    if "value" in outcome:
        return "produced and fetched" if outcome["value"] == value_of(case) else "fetched another value"
    cause = CAUSE.search(outcome["message"])
    return f"{outcome['error']} ({cause[0]})" if cause else outcome["error"]


def run_agent(cluster: MatrixNode, client: str, command: Sequence[object], cases: list[Case]) -> str:
    shared = {
        "topic": f"matrix-{client}",
        "authority": str(cluster.authority.certificate),
        "keytab": str(cluster.kdc.keytab("writer")),
        "realm": cluster.kdc.realm,
        "token_url": cluster.provider.token_url,
    }
    cluster.create_topic(shared["topic"])
    text = ""
    for case in cases:
        listener = {"address": cluster.address(case.listener), "protocol": cluster.protocols[case.listener]}
        text += json.dumps(dataclasses.asdict(case) | shared | listener | {"value": value_of(case)}) + "\n"
    done = subprocess.run(
        list(map(str, command)),
        input=text,
        env=os.environ | cluster.kdc.environment,
        capture_output=True,
        text=True,
        timeout=3 * PATIENCE_SECONDS,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def transcript_of(cases: list[Case], printed: Future[str]) -> Lines:
    for case, line in zip(cases, printed.result().splitlines(), strict=True):
        outcome = json.loads(line)
        if "error" in outcome:
            print(f"{case.name}: {line}")
        yield f"{case.name}: {describe(case, outcome)}"


def main() -> None:
    with Kdc() as kdc, IdentityProvider() as provider:
        cluster = MatrixNode(kdc, provider)
        secrecy.show_everything(cluster)
        kdc.environment["KRB5CCNAME"] = str(kdc.ticket_cache("writer"))
        commands = agent_commands(cluster)
        with cluster, ThreadPoolExecutor(len(commands)) as pool:
            cases = cluster.prepare_cases()
            transcripts = {}
            for client, command in commands.items():
                chosen = [case for case in cases if supports(client, case)]
                transcripts[client] = transcript_of(
                    chosen, pool.submit(run_agent, cluster, client, command, chosen)
                )
            for client, lines in transcripts.items():
                compare(cluster, f"client-{client}", lines)
            check("security", "kavka's tools log in", lambda: tool_logins.check_logins(cluster, cases))
            secrets = {secret for case in cases for secret in (case.password, case.token.rpartition(".")[2])}
            check(
                "security",
                "no secret of a client is shown",
                lambda: secrecy.expect_no_secrets(cluster, secrets),
            )
