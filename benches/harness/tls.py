"""Produce and fetch over TLS. The column of the limit shows what the cipher alone costs."""

import subprocess
from typing import Any

import servers
from certificates import Authority
from harness.benches import GB, Round, bench, fetch, find, produce
from harness.systems import System, note

# Both brokers prefer this suite. It is set all the same, so that the limit is that of the same cipher.
SUITE = "TLS_AES_256_GCM_SHA384"
SMALL_BATCHES = "over TLS, 1 KiB"
LARGE_BATCHES = "over TLS, 1 KiB, batches of 256 KiB"
MANY_CONSUMERS = "over TLS, 1 KiB, 10 consumers"


def cipher_seconds_per_gb(*options: str) -> float:
    command = ["openssl", "speed", "-mr", "-seconds", "2", "-bytes", "16384", "-evp", "aes-256-gcm", *options]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return GB / float(find(r"\+F:.*:([\d.]+)", output))


def measure_cipher(round: Round) -> None:
    decrypt, encrypt = cipher_seconds_per_gb("-decrypt"), cipher_seconds_per_gb()
    for figure, cost in (
        (f"produce {SMALL_BATCHES}", decrypt),
        (f"produce {LARGE_BATCHES}", decrypt),
        (f"fetch {SMALL_BATCHES}", encrypt),
        (f"fetch {MANY_CONSUMERS}", encrypt),
    ):
        if round.wants(figure):
            round.lower(f"{figure}: CPU", "s/GB", cost)


def start_with_tls(system: System) -> dict[str, Any]:
    """Returns the options that send the load to the new listener."""
    assert system.server
    authority, port = Authority(system.directory / "authority"), servers.free_ports(1)[0]
    controller = f"CONTROLLER://127.0.0.1:{system.server.controller_port}"
    listeners = f"PLAINTEXT://{system.address},SSL://127.0.0.1:{port},{controller}"
    properties = {
        "listeners": listeners,
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
        "ssl.cipher.suites": SUITE,
        **authority.issue("node").key_store(),
    }
    with system.config_path.open("a") as file:
        file.writelines(f"{key}={value}\n" for key, value in properties.items())
    system.start()
    return {"tls_port": port, "tls_authority": authority.certificate}


@bench("tls", rounds=3, seconds=150, starts=True)
def tls(round: Round, system: System) -> None:
    """Produce and fetch over TLS 1.3, beside `openssl speed`."""
    if system.kind == "bare":
        measure_cipher(round)
        return
    options = start_with_tls(system)
    produce(round, system, SMALL_BATCHES, 1000, warm_up=400, **options)
    produce(round, system, LARGE_BATCHES, 1000, warm_up=400, batch_records=256, **options)
    topic = system.topic(6)
    system.load("run", topic=topic, producers=4, partitions=6, bytes=round.bytes(600), **options)
    fetch(round, system, SMALL_BATCHES, topic, 3000, warm_up=1500, **options)
    fetch(round, system, MANY_CONSUMERS, topic, 3000, consumers=10, **options)
    if system.kind == "kavka":
        note(f"    kTLS was {'used' if '(kTLS)' in system.log_path.read_text() else 'not used'}")
