"""Puts each fixture of the manual beside a test that uses it, and runs that with its language's usual tool.

Each test sends a record, and reads it as a member of a group. No folder of `kavka dev` may be left.
"""

import functools
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import programs
import results
import servers
from cluster import wait_for

HERE = Path(__file__).resolve().parent
PAGE = servers.ROOT / "docs/reference/setup/dev.md"


def fixture_of(language: str) -> str:
    (block,) = re.findall(f"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)
    return str(block)


def run(folder: str, language: str, file: str, command: Sequence[object], passed: str) -> None:
    """`passed` is what the tool prints if it has really run the test."""
    with tempfile.TemporaryDirectory() as directory:
        project, on_path, temporary = (Path(directory, name) for name in ("project", "bin", "tmp"))
        shutil.copytree(HERE / folder, project)
        (project / file).write_text(fixture_of(language))
        on_path.mkdir()
        temporary.mkdir()
        (on_path / "kavka").symlink_to(servers.kavka_binary())
        environment = os.environ | {"PATH": f"{on_path}:{os.environ['PATH']}", "TMPDIR": str(temporary)}
        words = [str(word) for word in command]
        done = subprocess.run(words, cwd=project, env=environment, stdout=subprocess.PIPE, text=True)
        print(done.stdout)
        assert done.returncode == 0 and passed in done.stdout, f"{words} has failed"
        wait_for("the folder of kavka dev to go", lambda: not list(temporary.glob("kavka-*")))


def main() -> None:
    python, node = programs.python_with("pytest"), programs.kafkajs_command(Path("orders.test.mjs"))
    fixtures: list[tuple[str, str, str, Sequence[object], str]] = [
        ("pytest", "python", "conftest.py", [python, "-m", "pytest"], "1 passed"),
        ("junit", "java", "src/test/java/KafkaFixture.java", ["mvn", "-B", "test"], "Tests run: 1,"),
        ("go", "go", "kafka_test.go", ["env", "GOTOOLCHAIN=local", "go", "test", "-v"], "--- PASS"),
        ("node", "js", "kafka.mjs", node, "pass 1"),
    ]
    for fixture in fixtures:
        results.check("kavka dev", f"the fixture for {fixture[0]}", functools.partial(run, *fixture))
    results.finish()


if __name__ == "__main__":
    main()
