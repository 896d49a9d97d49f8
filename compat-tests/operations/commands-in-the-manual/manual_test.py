"""Types the commands of the README, of docs/guides/cluster.md and of teams.md, as a user without Java would.

Only folders are changed, and the hosts on which the nodes of different machines listen. The commands of
cargo are left out, and so are those of Docker, which docker/test runs.
"""

import functools
import json
import os
import re
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import results
import servers
from cluster import PATIENCE_SECONDS, wait_for

# What the pages and scripts/cluster use besides kavka.
PROGRAMS = ("bash", "cat", "dirname", "mkdir", "nohup", "ps", "sed", "sleep", "tail")


class Terminal:
    def __init__(self, home: Path) -> None:
        self.home = home
        programs = home / "bin"
        programs.mkdir()
        (programs / "kavka").symlink_to(Path(servers.kavka_binary()).resolve())
        for name in PROGRAMS:
            (programs / name).symlink_to(str(shutil.which(name)))
        self.environment = {"PATH": str(programs), "HOME": str(home), "KAVKA_BIN": str(programs / "kavka")}
        self.nodes: dict[Path, subprocess.Popen[bytes]] = {}

    def type(self, block: str, folder: Path) -> str:
        """Runs each command, which must succeed, and returns what they printed. A node goes on running."""
        printed = ""
        for line in block.replace("\\\n", " ").splitlines():
            command = [str(self.home / "bin" / "bash"), "-o", "pipefail", "-c"]
            if re.fullmatch(r"kavka( \S+\.properties)?", line):
                with (folder / "node.log").open("ab") as log:
                    self.nodes[folder] = subprocess.Popen(
                        [*command, f"exec {line}"], cwd=folder, env=self.environment, stdout=log, stderr=log
                    )
            elif line and not line.startswith("cargo "):
                done = subprocess.run(
                    [*command, line],
                    cwd=folder,
                    env=self.environment,
                    capture_output=True,
                    text=True,
                    timeout=PATIENCE_SECONDS,
                    check=False,
                )
                assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
                printed += done.stdout
        return printed

    def wait_until_healthy(self, address: str, *flags: str) -> None:
        command = [f"{self.home}/bin/kavka", "health", *flags, "--bootstrap-server", address]
        wait_for(address, lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0)

    def stop(self, *folders: Path) -> None:
        for folder in folders or list(self.nodes):
            node = self.nodes.pop(folder)
            # A last node waits in vain for others to take its partitions.
            node.terminate() if folders else node.kill()
            node.wait(PATIENCE_SECONDS)


def blocks(page: str, language: str = "sh") -> list[str]:
    found = re.findall(f"```{language}\n(.*?)```", (servers.ROOT / page).read_text(), re.DOTALL)
    return [block for block in found if not block.startswith("docker ")]


def quick_start(terminal: Terminal) -> None:
    run, _tests, use, temporary_cluster = blocks("README.md")
    terminal.type(run.replace("cargo run --release", "kavka"), terminal.home)
    assert "Created topic greetings.\nhello\n" in terminal.type(use, terminal.home)
    terminal.stop()
    assert "Brokers: 3 of 3 running" in terminal.type(temporary_cluster, terminal.home)

    _, from_a_file, *_ = blocks("docs/reference/setup/installing.md")
    settings = (servers.ROOT / "config" / "server.properties").read_text()
    (terminal.home / "config").mkdir()
    (terminal.home / "config" / "server.properties").write_text(
        f"{settings}\nlog.dirs={terminal.home}/logs\n"
    )
    terminal.type(from_a_file, terminal.home)
    terminal.wait_until_healthy("localhost:9092", "--ready")


def one_machine(terminal: Terminal) -> None:
    terminal.environment["KAVKA_CLUSTER_DIR"] = str(terminal.home / "cluster")
    assert "\nhello\n" in terminal.type(blocks("docs/guides/cluster.md")[0], servers.ROOT)


def machine(terminal: Terminal, node_id: int) -> Path:
    folder = terminal.home / f"host{node_id}"
    folder.mkdir()
    (settings,) = blocks("docs/guides/cluster.md", "properties")
    settings = re.sub(r"://(host1)?:", f"://host{node_id}:", settings)
    settings = settings.replace("node.id=1", f"node.id={node_id}")
    settings = settings.replace("/var/lib/kavka", f"{folder}/disk1,{folder}/disk2")
    (folder / "server.properties").write_text(settings)
    return folder


def several_machines(terminal: Terminal) -> None:
    _, ids, start, look, add, balance, retire, restart, empty_disk, cordon = blocks("docs/guides/cluster.md")
    hosts = {node_id: machine(terminal, node_id) for node_id in (1, 2, 3, 4)}
    names = re.findall(r"(\w+)=\$", ids)
    values = terminal.type(f"{ids.strip()}; echo {' '.join(f'${name}' for name in names)}", hosts[1])
    terminal.environment.update(zip(names, values.split(), strict=True))

    def brokers_of_orders() -> set[int]:
        described = terminal.type("kavka topics --describe --topic orders", hosts[1])
        return {int(each) for ids in re.findall(r"Replicas: ([\d,]+)", described) for each in ids.split(",")}

    def voters() -> set[int]:
        described = terminal.type("kavka metadata-quorum describe --status", hosts[1])
        return {voter["id"] for voter in json.loads(re.findall(r"CurrentVoters: +(.*)", described)[0])}

    for node_id in (1, 2, 3):
        terminal.type(start, hosts[node_id])
    for node_id in (1, 2, 3):
        terminal.wait_until_healthy(f"host{node_id}:9092", "--ready")
    terminal.type(look, hosts[1])
    terminal.type("echo kept | kavka console-producer --topic orders", hosts[1])

    terminal.type(add, hosts[4])
    terminal.wait_until_healthy("host4:9092")
    terminal.type(balance, hosts[4])
    results.expect((brokers_of_orders(), voters()), ({1, 2, 3, 4}, {1, 2, 3, 4}))

    with ThreadPoolExecutor() as pool:
        retiring = pool.submit(terminal.type, retire, hosts[1])
        wait_for("node 3 to leave the quorum", lambda: retiring.done() or 3 not in voters())
        terminal.stop(hosts[3])
        assert "Node 3 is retired" in retiring.result()
    results.expect((brokers_of_orders(), voters()), ({1, 2, 4}, {1, 2, 4}))

    before, afterwards = restart.splitlines()
    terminal.type(before, hosts[1])
    terminal.stop(hosts[1])
    terminal.type("kavka server.properties", hosts[1])
    terminal.wait_until_healthy("host1:9092", "--ready")
    terminal.type(afterwards, hosts[1])

    disk = hosts[1] / "disk2"
    assert list(disk.glob("orders-*"))
    terminal.type(empty_disk.replace("/disk2", str(disk)), hosts[1])
    assert all(path.name.endswith("-delete") for path in disk.glob("orders-*"))
    terminal.type(cordon.replace("/disk2", str(disk)), hosts[1])
    read = "kavka console-consumer --topic orders --from-beginning --exit-at-end"
    results.expect(terminal.type(read, hosts[1]), "kept\n")


def teams(terminal: Terminal) -> None:
    home, node = terminal.home, terminal.home / "prod" / "node-1"
    terminal.type("kavka init --hosts host1 prod\nprod/node-1/format", home)
    with open(node / "server.properties", "a") as settings:
        settings.writelines(blocks("docs/guides/teams.md", "properties"))
    terminal.type("kavka server.properties", node)
    (home / ".config" / "kavka").mkdir(parents=True)
    shutil.copy(home / "prod/admin/profile.properties", home / ".config/kavka/prod.properties")
    terminal.environment["KAVKA_PROFILE"] = "prod"
    terminal.type("kavka topics --list --command-property default.api.timeout.ms=60000", home)
    for text in blocks("docs/guides/teams.md", "yaml"):
        (home / text.split()[1]).write_text(text)
    apply, use, drift, own, register, count, check = blocks("docs/guides/teams.md")
    terminal.type(apply, home)
    results.expect(terminal.type(use, home), "hello\n")
    assert "- topic shop-test\nThe cluster has drifted" in terminal.type(drift, home)
    results.expect(terminal.type(own, home), "No drift in topics.\n")
    assert "with the id 1" in terminal.type(register, home)
    counted = terminal.type(count, home)
    assert "of User:shop-app at" in counted and "Records that fit no schema" in counted, counted
    assert terminal.type(check, home).endswith("Refused.\n")


def main() -> None:
    assert os.getpid() == 1, "`run` must give this test its namespaces"
    with tempfile.TemporaryDirectory() as directory:
        hosts = Path(directory, "hosts")
        hosts.write_text("127.0.0.1 localhost\n" + "".join(f"127.0.1.{n} host{n}\n" for n in (1, 2, 3, 4)))
        subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        for test in (quick_start, one_machine, several_machines, teams):
            terminal = Terminal(Path(tempfile.mkdtemp(dir=directory)))
            results.check("the manual", test.__name__.replace("_", " "), functools.partial(test, terminal))
            terminal.stop()
    results.finish()


if __name__ == "__main__":
    main()
