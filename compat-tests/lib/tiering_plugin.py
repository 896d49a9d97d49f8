"""Aiven's plug-in for tiered storage, and settings that Apache Kafka and kavka both take unchanged."""

import contextlib
import functools
import hashlib
import os
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import servers

PACKAGE = "io.aiven.kafka.tieredstorage"
SHIM = servers.ROOT / "compat-tests/storage/tiered-storage/plugin/ByteBufferInputStream.java"


@functools.cache
def class_path() -> str:
    """Fetches the jars and compiles the shim, if the cache lacks them."""
    jars = servers.maven_libs("tiering-plugin-1.0.0", "storage/tiered-storage/plugin")
    if jars is None:
        raise RuntimeError("the plug-in needs java and mvn, which are not installed")
    classes = Path(jars).resolve() / f"shim-{hashlib.sha256(SHIM.read_bytes()).hexdigest()[:12]}"
    if not classes.exists():
        partial = tempfile.mkdtemp(dir=jars)
        subprocess.run([*servers.QUICK_JAVAC, "-d", partial, SHIM], check=True)
        # Another run may have been quicker.
        with contextlib.suppress(OSError):
            os.rename(partial, classes)
    return f"{classes.parent}/*{os.pathsep}{classes}"


def settings(bucket: Path, replication_factor: int = 1) -> dict[str, object]:
    """Tiers to a directory, which is made here because the plug-in refuses one that is missing."""
    bucket.mkdir(parents=True, exist_ok=True)
    return {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": f"{PACKAGE}.RemoteStorageManager",
        "remote.log.storage.manager.class.path": class_path(),
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": replication_factor,
        "rlmm.config.remote.log.metadata.topic.min.isr": 1,
        "rsm.config.storage.backend.class": f"{PACKAGE}.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": bucket,
        "rsm.config.chunk.size": 4 << 20,
    }


def memory_cache(size: int, prefetch: int) -> dict[str, object]:
    """Without these, the plug-in downloads a whole chunk again for each fetch."""
    return {
        "rsm.config.fetch.chunk.cache.class": f"{PACKAGE}.fetch.cache.MemoryChunkCache",
        "rsm.config.fetch.chunk.cache.size": size,
        "rsm.config.fetch.chunk.cache.prefetch.max.size": prefetch,
    }


def encryption(folder: Path, key_pairs: Sequence[str]) -> dict[str, object]:
    """Encrypts with the last of the key pairs, and makes those that the folder lacks."""
    found: dict[str, object] = {
        "rsm.config.encryption.enabled": "true",
        "rsm.config.encryption.key.pair.id": key_pairs[-1],
        "rsm.config.encryption.key.pairs": ",".join(key_pairs),
    }
    for name in key_pairs:
        private, public = folder / f"{name}-private.pem", folder / f"{name}-public.pem"
        if not public.exists():
            _openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", private)
            _openssl("pkey", "-in", private, "-pubout", "-out", public)
        found[f"rsm.config.encryption.key.pairs.{name}.private.key.file"] = private
        found[f"rsm.config.encryption.key.pairs.{name}.public.key.file"] = public
    return found


def _openssl(*arguments: str | Path) -> None:
    subprocess.run(["openssl", *arguments], check=True, capture_output=True)
