"""A cluster on machines of its own, as its operator sets it up and reaches it. Node N runs on hostN."""

import functools
import json
import os
import re
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import servers
from cluster import PATIENCE_SECONDS, Struct, wait_for
from machines import Machines
from shop_librdkafka import read_settings

REGISTRY = {
    "kavka.schema.registry.listener": "https://:8081",
    "kavka.schema.registry.broker.listener.name": "EXTERNAL",
    "listener.name.registry.ssl.keystore.location": "external.pem",
}
INTERNAL_REPLICATION = (
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
)


def properties(settings: Mapping[str, object]) -> str:
    return "".join(f"{key}={value}\n" for key, value in settings.items())


def hosts(ids: Sequence[int], port: str = "") -> str:
    return ",".join(f"host{n}{port}" for n in ids)


class Site(ABC):
    """All its nodes are brokers and voters. `disk` has the variables that give a node its slow disk."""

    def __init__(self, machines: Machines, name: str, disk: Mapping[str, str]) -> None:
        self.machines, self.name = machines, name
        self.folder = machines.home / name
        # The nodes that have been added and not retired.
        self.members: list[int] = []
        # The slow disk's filter would end a shell that executes the node, so only the node gets it.
        self._launcher = machines.home / f"{name}-bin/kavka"
        self._launcher.parent.mkdir()
        variables = " ".join(f"{key}='{value}'" for key, value in disk.items())
        self._launcher.write_text(f"#!/bin/sh\n{variables} exec '{servers.kavka_binary()}' \"$@\"\n")
        self._launcher.chmod(0o755)

    @abstractmethod
    def add(self, racks: Mapping[int, str]) -> None:
        """Sets these nodes up and starts them. The first call founds the cluster."""

    @abstractmethod
    def login(self, user: str, library: str) -> Path:
        """The file with the user's settings for `java` or `librdkafka`."""

    @property
    def bootstrap(self) -> str:
        return hosts(self.members, ":9092")

    @property
    def connection(self) -> list[str]:
        return ["--bootstrap-server", self.bootstrap, "--command-config", str(self.login("admin", "java"))]

    def registry_settings(self) -> dict[str, object]:
        return {}

    def write_profile(self) -> Path:
        """It has the present addresses, the administrator's logins, and one line for each setting."""
        lines = self.login("admin", "java").read_text().replace("\\\n", "").splitlines(keepends=True)
        login = "".join(line for line in lines if not line.startswith(("#", "bootstrap.servers")))
        file = self.folder / "profile.properties"
        file.write_text(login + properties({"bootstrap.servers": self.bootstrap, **self.registry_settings()}))
        return file

    @property
    def librdkafka_admin(self) -> dict[str, Any]:
        return read_settings(self.login("admin", "librdkafka")) | {"bootstrap.servers": self.bootstrap}

    def run(self, *words: object, text: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a command of kavka as it is given. `text` is its input."""
        command, began = ["kavka", *map(str, words)], time.time()
        done = subprocess.run(
            command,
            input=text,
            cwd=self.machines.home,
            env=self.machines.environment,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_SECONDS,
        )
        with (self.machines.home / "commands.log").open("a") as log:
            when = f"{time.strftime('%T', time.localtime(began))}, {time.time() - began:.1f} s"
            log.write(f"$ {' '.join(command)}\n{done.stdout}{done.stderr}[{done.returncode}, {when}]\n")
        said = done.stdout + done.stderr
        assert not (check and done.returncode), f"`{words[0]}` has exited with {done.returncode}: {said}"
        return done

    def kavka(self, *words: object, text: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a tool as the administrator."""
        self.check_running()
        return self.run(*words, *self.connection, text=text, check=check)

    def ask(self, *words: object) -> Struct:
        """A tool's JSON. A tool that has none raises an OSError, so that `wait_for` tries again."""
        done = self.kavka(*words, "--output", "json", check=False)
        if not done.stdout:
            raise ChildProcessError(done.stderr)
        return dict(json.loads(done.stdout))

    def configs(self, kind: str) -> dict[str, dict[str, str]]:
        """The values in force for each of the `topics` or `brokers`."""
        entities = self.ask("configs", "--describe", "--all", "--entity-type", kind)["entities"]
        return {each["entity_name"]: {it["name"]: it["value"] for it in each["configs"]} for each in entities}

    def partitions(self) -> list[Struct]:
        topics = self.ask("topics", "--describe")["topics"]
        return [each | {"topic": topic["name"]} for topic in topics for each in topic["partitions"]]

    def voters(self) -> set[int]:
        return {voter["id"] for voter in self.ask("metadata-quorum", "describe", "--status")["voters"]}

    def settings_file(self, n: int) -> Path:
        return self.machines.folder(n) / "server.properties"

    def change_setting(self, n: int, key: str, value: str) -> None:
        lines = self.settings_file(n).read_text().splitlines(keepends=True)
        others = "".join(line for line in lines if not line.startswith(f"{key}="))
        self.settings_file(n).write_text(others + properties({key: value}))

    def disk(self, n: int) -> Path:
        return self.machines.folder(n) / "data"

    def insert_disk(self, n: int) -> None:
        """It is a file system of its own, since the nodes would otherwise see how full this machine is."""
        self.disk(n).mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1T", "disk", self.disk(n).resolve()], check=True)

    def remove_disk(self, n: int) -> None:
        subprocess.run(["umount", self.disk(n).resolve()], check=True)

    def start(self, *ids: int) -> None:
        path = f"PATH={self._launcher.parent}:{os.environ['PATH']}"
        for n in ids:
            self.machines.start(n, "env", path, "./start")

    def stop(self, n: int) -> None:
        process = self.machines.running.pop(n)
        process.terminate()
        assert (code := process.wait(PATIENCE_SECONDS)) in (0, 143), f"node {n} has stopped with {code}"

    def wait_until_ready(self, *ids: int) -> None:
        def is_ready(n: int) -> bool:
            self.check_running()
            where = ["--bootstrap-server", f"host{n}:9092", "--command-config", self.login("admin", "java")]
            return self.run("health", "--ready", *where, check=False).returncode == 0

        wait_for(f"the nodes {ids} to be ready", lambda: all(map(is_ready, ids)), pause_max=1)

    def check_running(self) -> None:
        for n, process in self.machines.running.items():
            if (code := process.poll()) is not None:
                last = (self.machines.home / f"host{n}.log").read_text().splitlines()[-1]
                raise AssertionError(f"node {n} has exited with {code}: {last}")

    def forget(self, n: int) -> None:
        """Takes a retired node out of the lists of addresses, which each process reads at its next start."""
        self.members.remove(n)
        for file in self.folder.glob("**/*.properties"):
            text = re.sub(
                "(?m)^bootstrap.servers=.*", f"bootstrap.servers={self.bootstrap}", file.read_text()
            )
            file.write_text(text)
        for other in self.members:
            self.change_setting(other, "controller.quorum.bootstrap.servers", hosts(self.members, ":9093"))


class SecuredSite(Site):
    """It comes from `kavka init`, and has a schema registry."""

    def __init__(
        self, machines: Machines, name: str, disk: Mapping[str, str], settings: Mapping[str, object]
    ) -> None:
        super().__init__(machines, name, disk)
        self._settings = {**REGISTRY, **settings}

    def add(self, racks: Mapping[int, str]) -> None:
        founding = [f"--set={key}={value}" for key, value in self._settings.items()]
        flags = ["--add", "--both-roles"] if self.members else founding
        self.run("init", *flags, "--hosts", hosts([*racks]), "--racks", ",".join(racks.values()), self.name)
        for n in racks:
            # `init` counts the ids of each cluster from 1.
            self.machines.folder(n).symlink_to(self.folder / f"node-{n - (self.members or [*racks])[0] + 1}")
            self.insert_disk(n)
            self.machines.type(f"host{n}/format")
        self.members += racks
        self.start(*racks)
        self.wait_until_ready(*racks)

    def login(self, user: str, library: str) -> Path:
        return self.folder / ("admin" if user == "admin" else f"user-{user}") / f"{library}.properties"

    def registry_settings(self) -> dict[str, object]:
        return {
            "schema.registry.url": ",".join(f"https://host{n}:8081" for n in self.members),
            "schema.registry.ssl.truststore.type": "PEM",
            "schema.registry.ssl.truststore.location": self.folder / "admin/ca.crt",
            "basic.auth.credentials.source": "USER_INFO",
            "basic.auth.user.info": f"admin:{(self.folder / 'admin/password').read_text().strip()}",
        }

    def schemas(self, *words: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.run("schemas", *words, "--command-config", self.write_profile(), check=check)

    def forget(self, n: int) -> None:
        self.run("init", "--remove", n, self.name)
        super().forget(n)


class PlainSite(Site):
    """Its files have only what docs/guides/cluster.md cannot do without, so it has no racks either."""

    def add(self, racks: Mapping[int, str]) -> None:
        founds = not self.members
        self.members += racks
        if founds:
            self._cluster_id = self._new_id()
            self.folder.mkdir()
            self.login("admin", "java").write_text(f"bootstrap.servers={self.bootstrap}\n")
        voters = ",".join(f"{n}@host{n}:9093:{self._new_id()}" for n in racks)
        quorum = f"--initial-controllers {voters}" if founds else "--no-initial-controllers"
        for n in racks:
            self._write_files(n)
            self.machines.type(
                f"cd host{n}; kavka format -c server.properties -t {self._cluster_id} {quorum}"
            )
        self.start(*racks)
        for n in () if founds else racks:
            add = f"--bootstrap-server {self.bootstrap} --command-config server.properties add-controller"
            command = functools.partial(self.machines.type, f"cd host{n}; kavka metadata-quorum {add}")
            wait_for(f"node {n} to become a voter", command, pause_max=1)
        self.wait_until_ready(*racks)

    def login(self, user: str, library: str) -> Path:
        return self.folder / "client.properties"

    def _new_id(self) -> str:
        return self.run("random-uuid").stdout.strip()

    def _write_files(self, n: int) -> None:
        self.machines.folder(n).mkdir()
        self.insert_disk(n)
        settings = {
            "process.roles": "broker,controller",
            "node.id": n,
            "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
            "advertised.listeners": f"PLAINTEXT://host{n}:9092,CONTROLLER://host{n}:9093",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": hosts(self.members, ":9093"),
            "log.dirs": self.disk(n),
        }
        if len(self.members) == 1:
            settings |= dict.fromkeys(INTERNAL_REPLICATION, 1)
        self.settings_file(n).write_text(properties(settings))
        start = self.machines.folder(n) / "start"
        start.write_text("#!/bin/sh\nexec kavka server.properties\n")
        start.chmod(0o755)
