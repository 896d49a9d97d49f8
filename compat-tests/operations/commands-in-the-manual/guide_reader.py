"""Follows the numbered steps of a page in docs/guides, and compares the output with what the page shows.

A `properties` block is written to the file that the text before it names. An `sh` block is run unchanged. A
`text` block is an excerpt of what the block before it prints, in which `...` stands for any text.
"""

import re
import subprocess
import time
from pathlib import Path

import servers
from cluster import PATIENCE_SECONDS

KEEPS_RUNNING = re.compile(r"kavka (mirror run|mirror reverse|backup run) ")
# These change nothing, so a reader repeats them until the clusters have caught up.
REPEATABLE = re.compile(r"kavka (status|changes|health|mirror verify|backup list|\S+ .*--describe)\s")
STATUS_TROUBLE = 2


def shows(excerpt: str, printed: str) -> bool:
    """True if each line of the excerpt was printed. Spacing, times, durations and sizes may differ."""

    def steady(text: str) -> str:
        text = re.sub(r"\d{4}-\d\d-\d\d[T ][\d:.]+Z?", "TIME", text)
        text = re.sub(r"(\b\d[\d.]* ?(ms|s|min|bytes|B|[kKM]i?B)\b ?)+", "AMOUNT ", text)
        return "".join(text.split())

    return all(steady(part) in steady(printed) for part in re.split(r"\n|\.\.\.", excerpt))


class Reader:
    def __init__(self, home: Path) -> None:
        self.home = home
        (home / "bin").mkdir()
        (home / "bin" / "kavka").symlink_to(Path(servers.kavka_binary()).resolve())
        self.environment = {"PATH": f"{home}/bin:/usr/bin:/bin", "HOME": str(home)}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.steps_left: dict[int, str] = {}

    def open(self, page: str) -> None:
        text = (servers.ROOT / "docs" / "guides" / page).read_text()
        introduction, *steps = re.split(r"^## (?=\d+\. )", text, flags=re.MULTILINE)
        assert "```" not in introduction, f"{page} has a block outside of its steps"
        self.steps_left = {int(step.partition(".")[0]): step for step in steps}

    def follow(self, *numbers: int) -> None:
        for number in numbers:
            step = self.steps_left.pop(number)
            for name, settings in re.findall(r"`(\S+)`:\n\n```properties\n(.*?)```", step, re.DOTALL):
                (self.home / name).write_text(settings)
            for commands, excerpt in re.findall(r"```sh\n(.*?)```(?:\s*```text\n(.*?)```)?", step, re.DOTALL):
                if service := KEEPS_RUNNING.match(commands):
                    self.start(service[1], commands)
                else:
                    self.run(commands, excerpt)

    def run(self, commands: str, excerpt: str = "", stdin: str = "") -> str:
        """Returns the stdout of the commands, which must succeed unless the excerpt shows trouble."""
        exit_code = STATUS_TROUBLE if "TROUBLE" in excerpt else 0
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            done = self.execute(commands, stdin)
            printed = done.stderr + done.stdout
            if done.returncode == exit_code and shows(excerpt, printed):
                print(f"$ {commands.strip()}\n{printed}", flush=True)
                return done.stdout
            if not REPEATABLE.match(commands) or time.monotonic() > deadline:
                raise AssertionError(
                    f"{commands} exited with {done.returncode} and printed:\n{printed}\nExpected:\n{excerpt}"
                )
            time.sleep(1)

    def execute(self, commands: str, stdin: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", commands],
            cwd=self.home,
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
            check=False,
        )

    def start(self, name: str, command: str) -> None:
        assert name not in self.running, f"{name} still runs"
        with (self.home / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(
                ["bash", "-c", f"exec {command}"], cwd=self.home, env=self.environment, stdout=log, stderr=log
            )

    def stop(self, name: str) -> None:
        assert self.running[name].poll() is None, (self.home / f"{name}.log").read_text()
        self.running[name].terminate()
        self.running[name].wait(PATIENCE_SECONDS)
        del self.running[name]

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.running.pop(name)
            process.kill()
            process.wait(PATIENCE_SECONDS)
