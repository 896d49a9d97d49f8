"""Builds the images with Docker and saves them for containerd. No tag stays behind."""

import shutil
from collections.abc import Sequence
from pathlib import Path

from tools import attempt, run

import servers

ARCHIVE = "images.tar"


def name(directory: Path, tag: str) -> str:
    """The folder keeps two runs apart."""
    return f"localhost/kavka-helm-{directory.stat().st_ino}:{tag}"


def names(directory: Path) -> tuple[str, str]:
    """The image of kavka and that of a pod's sandbox."""
    return name(directory, "kavka"), name(directory, "pause")


def save(given: str | None, directory: Path, target: str = "default", **others: Sequence[object]) -> None:
    """`others` has the arguments of `docker build` for further images, by their tags."""
    kavka, pause = names(directory)
    builds = {name(directory, tag): arguments for tag, arguments in others.items()}
    try:
        if given:
            run("docker", "tag", given, kavka)
        else:
            binary = directory / "binary"
            binary.mkdir()
            shutil.copy(servers.kavka_binary(), binary / "kavka")
            source = ["-f", servers.ROOT / "docker" / "Dockerfile", "--build-context", f"binary={binary}"]
            run("docker", "build", *source, "--target", target, "-t", kavka, servers.ROOT)
        run("docker", "build", "-t", pause, "-", stdin=f'FROM {kavka}\nENTRYPOINT ["sleep", "inf"]\n')
        for image, arguments in builds.items():
            run("docker", "build", "-t", image, *arguments)
        run("docker", "save", "-o", directory / ARCHIVE, kavka, pause, *builds)
    finally:
        attempt("docker", "rmi", pause, kavka, *builds)
