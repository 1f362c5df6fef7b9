"""Change a stopped controller's Raft log, to continue without a majority (rule R10).

`raftctl force-members` runs these functions on the hosts. Each function is safe to repeat. A new log takes effect only
in the last step, which writes `incarnation.json`."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import msgspec

from raftctl import presence
from raftctl.cluster.commands import ForceMembers, Rejection
from raftctl.cluster.state import ClusterState
from raftctl.consensus.types import EntryKind
from raftctl.durable_file import sync_directory
from raftctl.errors import HostError
from raftctl.member_files import config, incarnation
from raftctl.migrations.log import edge
from raftctl.raftnode import forced_membership
from raftctl.raftnode.wal import Wal
from raftctl.raftnode.wal_records import Recovered


class LogEnd(msgspec.Struct, frozen=True):
    """Where a controller's log ends. The cluster continues with the most advanced log."""

    incarnation: int
    last_term: int
    last_index: int
    branch: str = ""


def log_end(config_path: Path) -> LogEnd:
    """Return the last position in this host's Raft log.

    Raises LogInUseError if the controller is running. Also raises UsageError, CorruptLogError, HostError."""
    settings = config.load(config_path)
    directory = Path(settings.directory)
    try:
        now = incarnation.read(directory)
        log = incarnation.log_directory(directory, now.incarnation)
        end = forced_membership.position(log, cluster_id=settings.cluster_id, node_id=settings.node)
    except OSError as error:
        raise HostError(f"cannot read the Raft log in {directory}: {error.strerror or error}") from None
    return LogEnd(now.incarnation, end.last_term, end.last_index, now.branch)


def logged_state(config_path: Path) -> ClusterState:
    """Return the cluster state after all entries of this host's log, committed or not.

    If `force-members` chooses this log, all these entries take effect. The function reads a copy of the log,
    so it is safe to call while the controller runs. Raises UsageError, CorruptLogError, HostError."""
    settings = config.load(config_path)
    directory = Path(settings.directory)
    try:
        log = incarnation.log_directory(directory, incarnation.current(directory))
        if not presence.exists(log):  # no controller has run since `join_with_empty_log`
            return edge.initial_state()
        with tempfile.TemporaryDirectory(dir=directory, prefix=".log-") as copy:
            shutil.copytree(log, copy, dirs_exist_ok=True)
            wal, recovered = Wal.open(Path(copy), cluster_id=settings.cluster_id, node_id=settings.node)
            wal.close()
    except (OSError, shutil.Error) as error:
        raise HostError(f"cannot read the Raft log in {directory}: {error}") from None
    return _state_of(recovered)


def _state_of(recovered: Recovered) -> ClusterState:
    state = edge.read_snapshot(recovered.snapshot.data) if recovered.snapshot else edge.initial_state()
    for entry in recovered.entries:
        if entry.kind is EntryKind.COMMAND:
            state, _ = edge.apply_entry(state, entry.data, entry.index)
    return state


def become_sole_voter(config_path: Path, command: ForceMembers) -> LogEnd:
    """Switch this host to a copy of its Raft log in which it is the only voter.

    `command` is the last entry of the copy. Return where the copy ends. Raises the same errors as `log_end`."""
    settings = config.load(config_path)
    directory = Path(settings.directory)
    if settings.node not in command.survivors:
        raise HostError(f"{settings.node} is not one of the surviving members: {', '.join(command.survivors)}")
    try:
        before = incarnation.current(directory)
        if before < command.incarnation:
            _branch(directory, settings, before, command)
    except OSError as error:
        raise HostError(f"cannot write in {directory}: {error.strerror or error}") from None
    return log_end(config_path)


def _branch(directory: Path, settings: config.ControllerConfig, before: int, command: ForceMembers) -> None:
    identity = {"cluster_id": settings.cluster_id, "node_id": settings.node}
    old, new = (incarnation.log_directory(directory, number) for number in (before, command.incarnation))
    draft = new.with_name(f".{new.name}.draft")
    wal, recovered = Wal.open(old, **identity)  # also locks the log, so no controller starts until we are done
    try:
        for leftover in (draft, new):  # an interrupted attempt left them
            shutil.rmtree(leftover, ignore_errors=True)
        entry = _entry_for(_state_of(recovered), command)
        shutil.copytree(old, draft)
        forced_membership.make_sole_voter(draft, **identity, learners=command.learners, command=entry)
        sync_directory(draft)
        draft.rename(new)
        sync_directory(directory)
        incarnation.adopt(directory, command.incarnation, command.branch)
    finally:
        wal.close()


def _entry_for(state: ClusterState, command: ForceMembers) -> bytes:
    """Encode `command`. Raises HostError if the cluster state does not allow it."""
    entry = edge.write_entry(state, command)
    if isinstance(entry, Rejection):
        rejection = entry
    elif (found := edge.apply_entry(state, entry, 0)[1].rejection) is None:
        return entry
    else:
        rejection = found
    raise HostError(
        f"the cluster state on this host does not allow `force-members`: {rejection.value}",
        hint="nothing was changed: run `raftctl force-members` again, with `--dry-run` first",
    )


def join_with_empty_log(config_path: Path, number: int, branch: str) -> None:
    """Give this host an empty Raft log, so that it can rejoin after `force-members`.

    Each run of `force-members` has a sequence `number` and a random id, `branch`. Raises HostError if another
    run with the same or a higher number has already changed this host. May also raise CorruptLogError."""
    directory = Path(config.load(config_path).directory)
    try:
        if incarnation.current(directory) < number:
            incarnation.join_with_empty_log(directory, number, branch)
        now = incarnation.read(directory)
    except OSError as error:
        raise HostError(f"cannot write in {directory}: {error.strerror or error}") from None
    if now != incarnation.CurrentIncarnation(number, branch):  # this host could become a second cluster
        raise HostError(f"another run of `force-members` (run {now.incarnation}) has already changed this host")
