"""Say how many transactions per second `acknowledge_from: disk` allows on the hosts. A slow disk is never a failure.

With `sync_relay_log = 1`, a replica's receiver syncs each event in turn. So the limit is 1 / (events * time of an
fsync), with any number of clients."""

from __future__ import annotations

import posixpath
import statistics
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from raftctl.bootstrap.checks.finding import Finding, passed, warning
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.script import SCRIPT_SECONDS, ask_hosts, error_text, run_python
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import CALL_SECONDS
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.errors import HostError, RaftctlError
from raftctl.hosts.base import Host
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost

CHECK: Final = "fsync"
# A transaction that changes four rows, as in sysbench's oltp_write_only: GTID, BEGIN, four times a table map and a
# row event, and XID. Compression packs all but the GTID into one event.
EVENTS: Final = 11
EVENTS_COMPRESSED: Final = 2
AMPLE_PER_SECOND: Final = 2000  # it takes a disk with a protected write cache
_FSYNC_SECONDS_MIN: Final = 1e-6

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


class Disk(NamedTuple):
    """The disk of a host's relay log. `fsync_seconds`: None if no fsync ended in time."""

    directory: str
    fsync_seconds: float | None
    is_compressed: bool = False

    @property
    def per_second(self) -> float:
        """The most small transactions that a replica can sync."""
        seconds = WAITING_SECONDS if self.fsync_seconds is None else max(self.fsync_seconds, _FSYNC_SECONDS_MIN)
        return 1 / (seconds * (EVENTS_COMPRESSED if self.is_compressed else EVENTS))


def check_write_rate(cluster: ClusterInventory, facts: Mapping[str, HostFacts], *, has_cluster: bool) -> list[Finding]:
    """Measure on each data member whose mysqld answers; other members never acknowledge. Never raises."""
    data = [host.name for host in cluster.hosts if host.role is MemberRole.DATA]
    servers = {name: mysql.variables for name in data if (mysql := facts[name].mysql) is not None}
    if not cluster.engine.traits.counts_acks or not servers:
        return []
    # The source compresses, and any member may be the source.
    is_compressed = all(variables.get("binlog_transaction_compression") == "ON" for variables in servers.values())

    def measure(host: InventoryHost) -> Disk | str:
        directory = relay_log_directory(servers[host.name])
        try:
            return Disk(directory, measure_fsync(reach(host), host.mysql_socket, directory), is_compressed)
        except HostError as error:
            return f"{directory}: {error_text(error, host)}"

    disks = ask_hosts(map(cluster.host, servers), measure, 2 * SCRIPT_SECONDS)
    source = running_state(cluster, facts) if has_cluster else cluster
    settings = source.settings if source else None
    mode = settings.acknowledge_from if settings and settings.durability != "async" else None
    return list(judge(cluster.name, disks, acknowledge_from=mode, has_cluster=has_cluster))


def relay_log_directory(variables: Mapping[str, str]) -> str:
    datadir = variables.get("datadir", "")
    return posixpath.normpath(posixpath.join(datadir, posixpath.dirname(variables.get("relay_log_basename", ""))))


def running_state(cluster: ClusterInventory, facts: Mapping[str, HostFacts]) -> ClusterState | None:
    """Return the cluster's own members and settings, which the inventory need not show. None if nobody answers."""
    running = {name: member for name, member in cluster.members().items() if facts[name].controller_active}
    try:
        answers = api_of(cluster).fetch_all(running, "/v1/member", CALL_SECONDS, MemberFacts)
    except RaftctlError:
        return None
    states = [answer.state for answer in answers.values() if not isinstance(answer, str)]
    return max(states, key=lambda state: (state.incarnation, state.version), default=None)


def judge(
    cluster: str, disks: Mapping[str, Disk | str], *, acknowledge_from: str | None, has_cluster: bool
) -> Iterator[Finding]:
    """Yield a finding for each host, and advice for a cluster on `disk`. A text in `disks` is an error. No I/O."""
    for host, disk in disks.items():
        if isinstance(disk, str):
            yield warning(host, CHECK, f"cannot measure fsync: {disk}", "check the disk, and run this as root")
        elif disk.fsync_seconds is None:
            what = f"no fsync in {disk.directory} ended within {WAITING_SECONDS:g} s"
            yield warning(host, CHECK, what, "check the disk and its load: every commit waits for an fsync")
        else:
            verb = "allows" if acknowledge_from == "disk" else "would allow"
            limit = f"`acknowledge_from: disk` {verb} {_rate(disk)}"
            yield passed(host, CHECK, f"{disk.fsync_seconds * 1000:.2f} ms in {disk.directory}: {limit}")
    measured = {host: disk for host, disk in disks.items() if isinstance(disk, Disk)}
    if acknowledge_from == "disk" and measured:
        slowest = min(measured, key=lambda host: measured[host].per_second)
        yield _advice(cluster, slowest, measured[slowest], has_cluster=has_cluster)


def _advice(cluster: str, host: str, disk: Disk, *, has_cluster: bool) -> Finding:
    what = f"with `acknowledge_from: disk`, {host} can receive {_rate(disk)}, with any number of clients"
    how = "run `raftctl config set acknowledge_from=memory`" if has_cluster else "set `acknowledge_from: memory`"
    fix = f"if you need more, {how} (docs/understand/failures.md has its RPO)"
    if not disk.is_compressed:
        fix += (
            ". Or set binlog_transaction_compression = ON on all members, which saves most fsyncs; "
            "first check that your CDC readers can unpack it"
        )
    if disk.per_second >= AMPLE_PER_SECOND:
        return passed(cluster, CHECK, f"{what}; {fix}")
    return warning(cluster, CHECK, what, fix)


def _rate(disk: Disk) -> str:
    rounded = float(f"{disk.per_second:.2g}")
    return f"at most about {rounded:,.{0 if rounded >= 1 else 1}f} transactions per second of four row changes each"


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
