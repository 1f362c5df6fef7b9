"""Print how long syncs take. Arguments: mysqld's socket, a directory, seconds to write, seconds to wait.

A child appends and syncs as mysqld does. It has only the rights of mysqld's user, who may swap any part of the path.
The parent does not wait for a disk that hangs; the child then cleans up when the disk answers.
A file without a name cannot be left behind. But ZFS and btrfs do not sync such a file, and NFS has none."""

import json
import os
import pwd
import select
import socket
import struct
import sys
import time
from typing import Callable, List, Optional, Tuple


def create(place: int) -> Tuple[int, Optional[str]]:
    device = os.fstat(place).st_dev
    with open("/proc/self/mountinfo", "rb") as mounts:
        kinds = [
            line.partition(b" - ")[2].split()[0]
            for line in mounts
            if line.split()[2] == b"%d:%d" % (os.major(device), os.minor(device))
        ]
    if kinds and kinds[0] in (b"ext4", b"xfs", b"tmpfs") and hasattr(os, "O_TMPFILE"):
        return os.open(".", os.O_WRONLY | os.O_TMPFILE, 0o600, dir_fd=place), None
    name = ".raftctl-fsync-" + os.urandom(8).hex()
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=place), name


def become(uid: int, gid: int, groups: List[int]) -> None:
    if os.geteuid() == 0:
        os.setgroups(groups)
        os.setgid(gid)
        os.setuid(uid)


def measure(directory: str, writing: float, say: Callable[[float], None]) -> None:
    place = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    file, name = create(place)
    try:
        end = time.monotonic() + writing
        for _ in range(50):
            began = time.monotonic()
            os.write(file, os.urandom(200))
            os.fdatasync(file)
            say(time.monotonic() - began)
            if time.monotonic() > end:
                break
    finally:
        if name:
            os.unlink(name, dir_fd=place)


def main() -> None:
    directory, writing, waiting = sys.argv[2], float(sys.argv[3]), float(sys.argv[4])
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(5)
        probe.connect(sys.argv[1])
        _, uid, gid = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    try:
        groups = os.getgrouplist(pwd.getpwuid(uid).pw_name, gid)
    except KeyError:
        groups = []
    source, sink = os.pipe()
    if os.fork() == 0:

        def say(value: object) -> None:
            os.write(sink, json.dumps(value).encode() + b"\n")

        try:
            os.setsid()
            for other in (0, 1, 2, source):
                os.close(other)
            become(uid, gid, groups)
            measure(directory, writing, say)
        except OSError as error:
            say(error.strerror)
        finally:
            os._exit(0)
    os.close(sink)
    said, end = b"", time.monotonic() + waiting
    while len(said) < 4096 and select.select([source], [], [], max(0, end - time.monotonic()))[0]:
        more = os.read(source, 4096)
        if not more:
            break
        said += more
    values = [json.loads(line.decode()) for line in said.split(b"\n")[:-1]]
    print(
        json.dumps(
            {
                "seconds": [value for value in values if isinstance(value, float)],
                "error": next((value for value in values if isinstance(value, str)), None),
            }
        )
    )


if __name__ == "__main__":
    main()
