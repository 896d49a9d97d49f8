"""Runs Apache Kafka's classes with as little processor time as a short test allows."""

import hashlib
import os
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import servers


def libs(version: str = servers.APACHE_VERSION) -> Path:
    """The folder with the jars of a release of Apache Kafka."""
    folder = servers.maven_libs(f"apache-{version}", "lib/apache-kafka", version)
    if folder is None:
        raise RuntimeError("Apache Kafka needs java and mvn, which are not installed")
    return Path(folder)


def class_archive(version: str) -> Path:
    """Where the class-data sharing archive of a release is kept. A JVM starts without it if it is missing."""
    return Path(servers.class_archive(libs(version)))


def quick_flags(version: str = servers.APACHE_VERSION) -> list[str]:
    return ["-Xmx512m", *servers.quick_flags(libs(version))]


def command(
    main: str | Path,
    *arguments: object,
    version: str = servers.APACHE_VERSION,
    flags: Sequence[str] | None = None,
    log_level: str = "error",
) -> list[str]:
    """The command that runs a class of Apache Kafka, or a Java source file that uses its jars."""
    class_path = f"{libs(version)}/*"
    if isinstance(main, Path):
        class_path += os.pathsep + str(_compile(main))
        main = main.stem
    return [
        "java",
        *(quick_flags(version) if flags is None else flags),
        "-Djava.awt.headless=true",
        *servers.NO_JVM_WARNINGS,
        f"-Dlog4j2.configurationFile={servers.LOG4J_CONFIG}",
        f"-Dcompat.log.level={log_level}",
        *("-cp", class_path, main),
        *map(str, arguments),
    ]


def _compile(source: Path) -> Path:
    classes = servers.CACHE / f"{source.stem}-{hashlib.sha256(source.read_bytes()).hexdigest()[:12]}"
    if not classes.exists():
        partial = tempfile.mkdtemp(dir=servers.CACHE)
        javac = [*servers.QUICK_JAVAC, "-cp", f"{libs()}/*"]
        subprocess.run([*javac, "-d", partial, source], check=True)
        if not classes.exists():
            os.rename(partial, classes)
    return classes


class Tools:
    """Runs many of Apache Kafka's command-line tools in one JVM."""

    def __init__(
        self, version: str = servers.APACHE_VERSION, log_level: str = "off", with_log: bool = False
    ) -> None:
        """`with_log` makes what a tool logs a part of its errors, as it is in a JVM of its own."""
        flags = [*quick_flags(version), f"-Dcompat.log.follow={str(with_log).lower()}"]
        source = Path(__file__).with_name("Driver.java")
        driver = command(source, version=version, flags=flags, log_level=log_level)
        self._process = subprocess.Popen(driver, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, main_class: str, *arguments: object) -> tuple[int, str]:
        """The tool's exit code and what it printed, with errors after the output."""
        assert self._process.stdin and self._process.stdout
        print(main_class, *arguments, sep="\t", file=self._process.stdin, flush=True)
        printed = ""
        for line in self._process.stdout:
            text, is_last, code = line.partition("\0")
            printed += text
            if is_last:
                return int(code), printed
        raise RuntimeError(f"the JVM ended while it ran {main_class} {arguments}")

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
