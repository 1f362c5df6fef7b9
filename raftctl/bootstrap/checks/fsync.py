"""Measure how long a replica's disk takes to sync one event of the relay log."""

from __future__ import annotations

import statistics
from typing import Final

import msgspec

from raftctl.bootstrap.checks.script import run_python
from raftctl.errors import HostError
from raftctl.hosts.base import Host

WRITING_SECONDS: Final = 0.2
WAITING_SECONDS: Final = 0.8

# A child appends and syncs as mysqld does. It has only the rights of mysqld's user, who may swap any part of the path.
# The parent does not wait for a disk that hangs; the child then cleans up when the disk answers.
# A file without a name cannot be left behind. But ZFS and btrfs do not sync such a file, and NFS has none.
_MEASURE: Final = """import json, os, pwd, select, socket, struct, sys, time
directory, writing, waiting = sys.argv[2], float(sys.argv[3]), float(sys.argv[4])
with socket.socket(socket.AF_UNIX) as probe:
    probe.settimeout(5)
    probe.connect(sys.argv[1])
    _, uid, gid = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
try:
    groups = os.getgrouplist(pwd.getpwuid(uid).pw_name, gid)
except KeyError:
    groups = []
def create(place):
    device = os.fstat(place).st_dev
    with open("/proc/self/mountinfo", "rb") as mounts:
        kinds = [line.partition(b" - ")[2].split()[0] for line in mounts
                 if line.split()[2] == b"%d:%d" % (os.major(device), os.minor(device))]
    if kinds and kinds[0] in (b"ext4", b"xfs", b"tmpfs") and hasattr(os, "O_TMPFILE"):
        return os.open(".", os.O_WRONLY | os.O_TMPFILE, 0o600, dir_fd=place), None
    name = ".raftctl-fsync-" + os.urandom(8).hex()
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=place), name
def measure(say):
    if os.geteuid() == 0:
        os.setgroups(groups)
        os.setgid(gid)
        os.setuid(uid)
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
source, sink = os.pipe()
if os.fork() == 0:
    def say(value):
        os.write(sink, json.dumps(value).encode() + b"\\n")
    try:
        os.setsid()
        for other in (0, 1, 2, source):
            os.close(other)
        measure(say)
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
values = [json.loads(line.decode()) for line in said.split(b"\\n")[:-1]]
print(json.dumps({"seconds": [value for value in values if isinstance(value, float)],
                  "error": next((value for value in values if isinstance(value, str)), None)}))
"""


class _Answer(msgspec.Struct):
    seconds: list[float]
    error: str | None


def measure_fsync(machine: Host, socket: str, directory: str) -> float | None:
    """Return the median seconds to append to a file in `directory` and sync it. Raises HostError.

    Returns None if no fsync ends within WAITING_SECONDS. Acts as the user of the mysqld that listens at `socket`."""
    answer = run_python(machine, _MEASURE, [socket, directory, str(WRITING_SECONDS), str(WAITING_SECONDS)], _Answer)
    if answer.error:
        raise HostError(f"{machine.name}: {answer.error}")
    return statistics.median(answer.seconds) if answer.seconds else None
