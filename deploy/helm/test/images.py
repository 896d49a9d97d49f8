"""Builds the images with Docker and saves them for containerd. No tag stays behind."""

import shutil
from pathlib import Path

from tools import attempt, run

import servers

ARCHIVE = "images.tar"


def names(directory: Path) -> tuple[str, str]:
    """The image of kavka and that of a pod's sandbox. The folder keeps two runs apart."""
    repository = f"localhost/kavka-helm-{directory.stat().st_ino}"
    return f"{repository}:kavka", f"{repository}:pause"


def save(given: str | None, directory: Path) -> None:
    kavka, pause = names(directory)
    try:
        if given:
            run("docker", "tag", given, kavka)
        else:
            binary = directory / "binary"
            binary.mkdir()
            shutil.copy(servers.kavka_binary(), binary / "kavka")
            source = ["-f", servers.ROOT / "docker" / "Dockerfile", "--build-context", f"binary={binary}"]
            run("docker", "build", *source, "-t", kavka, servers.ROOT)
        run("docker", "build", "-t", pause, "-", stdin=f'FROM {kavka}\nENTRYPOINT ["sleep", "inf"]\n')
        run("docker", "save", "-o", directory / ARCHIVE, kavka, pause)
    finally:
        attempt("docker", "rmi", pause, kavka)
