"""When `after_promote` and `after_demote` are due on a member. For both engines.

They follow what mysqld does, not the entries of the log: a primary that is cut off or fenced sees no entry."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.cluster.state import ClusterState, Phase
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.hook_facts import HookFailure

AFTER_PROMOTE: Final = "after_promote"
AFTER_DEMOTE: Final = "after_demote"
_COMPLETE: Final = (Phase.STEADY, Phase.PREPARING)

replace = msgspec.structs.replace


class Standing(enum.Enum):
    OPEN = "open"  # it is the primary, and accepts writes
    CLOSED = "closed"  # it is known to accept no writes as the primary
    UNCERTAIN = "uncertain"


class RoleRecord(msgspec.Struct, frozen=True):
    """What a member must remember about its hooks, also across a reboot.

    `is_open`: it has accepted writes as the primary, and was not seen closed since.
    `promoted_epoch`: the epoch for which `after_promote` has begun since it opened, else 0.
    `running`, `run_name`: the hook that has begun, until its result is known.
    `failed`: the last hook that has ended, if it has failed."""

    cluster_id: str
    is_open: bool = False
    promoted_epoch: int = 0
    owes_demote: bool = False
    running: str = ""
    run_name: str = ""
    failed: HookFailure | None = None


def standing(
    state: ClusterState, report: MemberReport, *, confirmed: bool, is_open_primary: bool, may_be_writable: bool
) -> Standing:
    """Judge a member by its own report. `confirmed`: `state` is not an old one, from the replay of the log."""
    if report.mysql is None:
        return Standing.UNCERTAIN
    mysqld, seen = report.mysql.state, report.mysql.observation
    if mysqld is MySQLState.DOWN or not may_be_writable:
        return Standing.CLOSED
    if state.engine.traits.elects_primary and seen and seen.group and not seen.group.has_majority:
        return Standing.CLOSED  # its commits wait, although read_only is off
    if not confirmed:
        return Standing.UNCERTAIN
    if is_open_primary and state.primary == report.member:
        return Standing.OPEN
    if mysqld is MySQLState.UNRESPONSIVE and state.primary not in ("", report.member):
        return Standing.CLOSED  # it can acknowledge nothing any more (rule R3), even if it cannot be killed
    # A group that is too small holds writes. With several primaries, MySQL closes none: only the log tells.
    if state.phase is Phase.SWITCHOVER and mysqld is MySQLState.REPLICA:
        return Standing.UNCERTAIN
    is_judged = state.engine.traits.elects_primary and report.version == state.version
    return Standing.CLOSED if is_judged and mysqld in (MySQLState.FENCED, MySQLState.REPLICA) else Standing.UNCERTAIN


def first_record(cluster_id: str, state: ClusterState, me: str) -> RoleRecord:
    """Return the record of a member that has none. An upgrade or a new hook is no promotion."""
    if state.primary == me and state.phase in _COMPLETE:
        return RoleRecord(cluster_id, is_open=True, promoted_epoch=state.epoch)
    return RoleRecord(cluster_id)


def observed(record: RoleRecord, now: Standing) -> RoleRecord:
    if now is Standing.OPEN:
        return replace(record, is_open=True)
    if now is Standing.CLOSED and record.is_open:
        return replace(record, is_open=False, promoted_epoch=0, owes_demote=True)
    return record


def due(record: RoleRecord, state: ClusterState, now: Standing) -> str | None:
    """Return the hook to run next.

    `after_promote` is never owed: on a member that has closed again, it would send clients to the wrong server."""
    if record.owes_demote:
        return AFTER_DEMOTE
    if now is Standing.OPEN and state.phase in _COMPLETE and record.promoted_epoch != state.epoch:
        return AFTER_PROMOTE
    return None


def is_overtaken(record: RoleRecord, state: ClusterState, me: str, *, is_current: bool) -> bool:
    """Whether an `after_promote` runs on a member that is no longer the primary. It could undo its successor's work."""
    return record.running == AFTER_PROMOTE and (record.owes_demote or (is_current and state.primary != me))


def pending(record: RoleRecord, state: ClusterState, me: str, now: Standing) -> list[str]:
    """Return the hooks that run or are due, and those that will be due once mysqld has followed the log."""
    is_replaced = record.is_open and state.primary not in ("", me)
    is_promoted = state.primary == me and now is not Standing.CLOSED and record.promoted_epoch != state.epoch
    expected = {AFTER_DEMOTE: record.owes_demote or is_replaced, AFTER_PROMOTE: is_promoted}
    return [hook for hook, is_expected in expected.items() if is_expected or hook == record.running]


def begun(record: RoleRecord, event: str, run_name: str, epoch: int) -> RoleRecord:
    record = replace(record, running=event, run_name=run_name)
    return replace(record, owes_demote=False) if event == AFTER_DEMOTE else replace(record, promoted_epoch=epoch)


def ended(record: RoleRecord, *, has_run: bool) -> RoleRecord:
    """Return the record after the running hook. One that may not have run is due again."""
    idle = replace(record, running="", run_name="")
    if has_run:
        return idle
    return replace(idle, owes_demote=True) if record.running == AFTER_DEMOTE else replace(idle, promoted_epoch=0)
