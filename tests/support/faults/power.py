"""File systems that can lose their power: ext4 on a loop device.

The image is the disk: what has reached the loop device survives, and what is only in the file system's page cache does
not. As on a real host, the kernel also writes old data by itself (vm.dirty_expire_centisecs, usually after 30 s), and
each fsync commits all new and renamed directory entries."""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
import subprocess
from pathlib import Path

from tests.support.waiting import wait_until

_EXT4_IOC_SHUTDOWN = 0x8004587D  # linux/fs/ext4/ext4.h; xfstests cuts the power with it (`godown`)
_GOING_FLAGS_NOLOGFLUSH = 2  # not even the journal is written out
_IMAGE_BYTES = 32 << 20
_TIMEOUT = 60.0
# ext4 would otherwise write unsynced data: with a commit of its journal, and when a file replaces another one
_OPTIONS = "loop,data=writeback,noauto_da_alloc"


class PoweredDisk:
    """An ext4 file system of its own at `mountpoint`."""

    def __init__(self, *, image: Path, mountpoint: Path, size: int = _IMAGE_BYTES) -> None:
        self._image = image
        self._mountpoint = mountpoint
        with image.open("wb") as file:
            file.truncate(size)
        _run("mkfs.ext4", "-q", "-m", "0", "-F", str(image))
        mountpoint.mkdir(exist_ok=True)
        self.plug_in()

    def plug_in(self) -> None:
        """Mount it. ext4 replays its journal."""
        _run("mount", "-o", _OPTIONS, str(self._image), str(self._mountpoint))

    def sync(self) -> None:
        _run("sync", "--file-system", str(self._mountpoint))

    def cut_power(self) -> None:
        """Drop all data that are not on the disk, and write nothing more."""
        fd = os.open(self._mountpoint, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(fd, _EXT4_IOC_SHUTDOWN, struct.pack("I", _GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(fd)

    def unplug(self) -> None:
        """Unmount it, once no process has an open file there.

        A container that starts copies all mounts for a moment. While such a copy exists, mounting the same image would
        give the same file system again, without power."""
        wait_until(self._unmount, what="nobody uses the disk", timeout=_TIMEOUT)
        wait_until(
            lambda: not _run("losetup", "--associated", str(self._image)), what="the disk is free", timeout=_TIMEOUT
        )

    def _unmount(self) -> bool:
        done = subprocess.run(["umount", str(self._mountpoint)], check=False, timeout=_TIMEOUT, capture_output=True)
        return done.returncode == 0


def unavailable() -> str:
    """Return why this machine cannot have such a disk, "" if it can."""
    if os.geteuid() != 0:
        return "loop devices need root"
    if not Path("/dev/loop-control").exists():
        return "this machine has no loop devices"
    return ""


def try_disk(directory: Path) -> str:
    """Mount a disk. Return why that is impossible, "" if it works."""
    try:
        disk = PoweredDisk(image=directory / "probe.img", mountpoint=directory / "probe")
    except (OSError, subprocess.CalledProcessError) as error:
        return f"no ext4 file system can be mounted on a loop device: {error}"
    disk.unplug()
    with contextlib.suppress(OSError):
        (directory / "probe.img").unlink()
    return ""


def _run(*command: str) -> bytes:
    return subprocess.run(command, check=True, timeout=_TIMEOUT, capture_output=True).stdout
