"""A file system whose blocks can be made unreadable. It needs root and btrfs-progs.

btrfs answers EIO for a block whose checksum is wrong, until that block is written again, as a disk does.
"""

import errno
import fcntl
import os
import re
import struct
import subprocess
from pathlib import Path

import lies

PAGE = 4096
FS_IOC_FIEMAP = 0xC020660B


class BadBlocks:
    """The mount ends with the mount namespace."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.image = folder, folder.with_suffix(".image")
        with self.image.open("wb") as image:
            image.truncate(512 << 20)
        folder.mkdir()
        subprocess.run(["mkfs.btrfs", "--quiet", self.image], check=True, capture_output=True)
        # Small files would otherwise lie in the file system's own trees.
        subprocess.run(["mount", "-o", "loop,max_inline=0", self.image, folder], check=True)

    def spoil(self, path: Path) -> None:
        position = lies.middle(path.read_bytes()) // PAGE * PAGE
        subprocess.run(["sync", "--file-system", self.folder], check=True)
        with self.image.open("r+b") as image:
            os.pwrite(image.fileno(), os.urandom(PAGE), self._position_in_image(path, position))
        lies.evict(path)

    def _position_in_image(self, path: Path, position: int) -> int:
        request = bytearray(struct.pack("QQIIII", position, PAGE, 0, 0, 1, 0) + bytes(56))
        with path.open("rb") as file:
            fcntl.ioctl(file, FS_IOC_FIEMAP, request)
        in_file, extent = struct.unpack_from("QQ", request, 32)
        address = int(extent + position - in_file)
        command = ["btrfs", "inspect-internal", "dump-tree", "--tree", "chunk", str(self.image)]
        pattern = r"CHUNK_ITEM (\d+)\).*?length (\d+).*?stripe 0 devid 1 offset (\d+)"
        for chunk in re.findall(pattern, subprocess.check_output(command, text=True), re.DOTALL):
            start, length, in_image = map(int, chunk)
            if start <= address < start + length:
                return in_image + address - start
        raise AssertionError(f"{path} has no block at {position}")


def is_unreadable(path: Path) -> bool:
    try:
        path.read_bytes()
    except OSError as error:
        return error.errno == errno.EIO
    return False
