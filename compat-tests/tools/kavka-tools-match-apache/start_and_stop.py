"""Starts and stops nodes by Kafka's scripts: start_and_stop.py KAVKA FOLDER

It must be the first process of a namespace of its own. Then it is also the parent of each daemon.
"""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import servers
from cluster import wait_for

NOTHING_TO_STOP = (1, "No kafka server to stop\n")


def run(*command: object, **variables: str) -> tuple[int, str]:
    done = subprocess.run(
        list(map(str, command)), env=os.environ | variables, stdout=subprocess.PIPE, text=True
    )
    return done.returncode, done.stdout


def configure(kavka: str, name: str, node_id: int) -> int:
    """Writes the file of a formatted node, and returns its port."""
    port, controller_port = servers.free_ports(2)
    Path(name).write_text(
        f"process.roles=broker,controller\nnode.id={node_id}\ncontroller.listener.names=CONTROLLER\n"
        f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}\n"
        f"controller.quorum.voters={node_id}@127.0.0.1:{controller_port}\nlog.dirs=data-{node_id}\n"
    )
    assert run(kavka, "storage", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qk", "-c", name)[0] == 0
    return int(port)


def wait_until_healthy(kavka: str, port: int) -> None:
    command = [kavka, "health", "--bootstrap-server", f"127.0.0.1:{port}"]
    wait_for(f"the node at {port}", lambda: subprocess.run(command, capture_output=True).returncode == 0)


def next_exit_code() -> int:
    return os.waitstatus_to_exitcode(os.wait()[1])


def main(kavka: str, home: Path) -> None:
    assert os.getpid() == 1, "this would stop the nodes of others"
    assert run(kavka, "links", home / "bin")[0] == 0
    os.chdir(home)
    os.environ.pop("LOG_DIR", None)
    Path("config").mkdir()
    start, stop = "bin/kafka-server-start.sh", home / "bin/kafka-server-stop.sh"
    files = ["config/1.properties", "storage", "config/3.properties"]
    ports = [configure(kavka, name, node_id) for node_id, name in enumerate(files, 1)]
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        tool = subprocess.Popen(["bin/kafka-topics", "--list", "--bootstrap-server", address])
        assert run(stop) == NOTHING_TO_STOP
        assert run(start)[0] == 1
        assert run(kavka, "server-start", "-daemon", "absent.properties")[0] == 1

        assert run(start, "-daemon", files[0], "--override", "num.partitions=2") == (0, "")
        # This file is named like a tool.
        second = subprocess.Popen([kavka, files[1]], stdout=subprocess.DEVNULL)
        third = [kavka, "server-start", "-daemon", "-name", "third", "-loggc", files[2]]
        assert run(*third, LOG_DIR="other/logs") == (0, "")
        for port in ports:
            wait_until_healthy(kavka, port)
        os.chdir("config")
        assert run(stop, "--process-role=broker") == (0, "")
        assert run(kavka, "server-stop", "--node-id", 4) == NOTHING_TO_STOP
        code, text = run(stop, "--node-id=2", "--process-role=broker,controller")
        assert code == 0 and "node-id will take precedence" in text, text
        assert second.wait() == 0
        assert run(stop, "--node-id=3", SIGNAL="KILL") == (0, "")
        assert next_exit_code() == -signal.SIGKILL
        wait_until_healthy(kavka, ports[0])
        assert run(stop, "--process-role=controller,broker") == (0, "")
        assert next_exit_code() == 0

        os.chdir(home)
        assert run("bin/kafka-run-class", "-daemon", "kafka.Kafka", files[0]) == (0, "")
        wait_until_healthy(kavka, ports[0])
        assert run(stop) == (0, "")
        assert next_exit_code() == 0
        assert run(stop) == NOTHING_TO_STOP
        assert tool.poll() is None, "a tool was stopped"
    for log in ("logs/kafkaServer.out", "logs/kafkaServer.out.1", "other/logs/third.out"):
        assert Path(log).read_text().count("is starting") == 1, log


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
