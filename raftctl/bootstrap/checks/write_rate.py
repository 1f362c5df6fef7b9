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
from raftctl.bootstrap.checks.script import ask_hosts, error_text, run_python
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import CALL_SECONDS
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.errors import HostError, RaftctlError
from raftctl.hosts.base import Host
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.reports.facts import MemberFacts
from raftctl.waiting import COMMAND_SECONDS

CHECK: Final = "fsync"
# A transaction that changes four rows, as in sysbench's oltp_write_only: GTID, BEGIN, four times a table map and a
# row event, and XID. Compression packs all but the GTID into one event.
EVENTS: Final = 11
EVENTS_COMPRESSED: Final = 2
AMPLE_PER_SECOND: Final = 2000  # it takes a disk with a protected write cache
_FSYNC_SECONDS_MIN: Final = 1e-6

WRITING_SECONDS: Final = 0.2
WAITING_SECONDS: Final = 0.8

_MEASURE: Final = program_source("measure_fsync")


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

    disks = ask_hosts(map(cluster.host, servers), measure, 2 * COMMAND_SECONDS)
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
