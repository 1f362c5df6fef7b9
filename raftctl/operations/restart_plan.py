"""The decisions of a rolling restart: the order, what forbids it, and when the next mysqld may stop. No I/O."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import DEFAULT_ENGINE, ZONE_DURABILITY, Engine, MemberRole
from raftctl.errors import RefusedError, UsageError
from raftctl.mysql.connection.version import ServerVersion
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow

# A restart is as safe with these issues as without them. A single point of failure follows from other issues.
TOLERATED: Final = frozenset(
    {
        IssueCode.PAUSED,
        IssueCode.OUTSIDER_ACKNOWLEDGES,
        IssueCode.CERTIFICATE_EXPIRES,
        IssueCode.MYSQLD_CERTIFICATE,
        IssueCode.ROWS_MISSING,
        IssueCode.DATA_KEPT,
        IssueCode.SINGLE_POINT_OF_FAILURE,
    }
)
# A restart with other options cures these, so they do not count on a replica that is still to be restarted.
CURABLE: Final = frozenset({IssueCode.VIP_NOT_READY, IssueCode.CONNECTIONS_USED_UP})
# Other options may be what a replica with one of these needs, and a failover cannot count on it anyway.
AILMENTS: Final = frozenset(
    {
        IssueCode.PATH_FAILS,
        IssueCode.REPLICA_NOT_REPLICATING,
        IssueCode.NO_PROGRESS,
        IssueCode.MYSQLD_UNRESPONSIVE,
        IssueCode.MYSQLD_UNKNOWN,
    }
)
# A member has these while it catches up, which can take long.
CATCHING_UP: Final = frozenset(
    {
        IssueCode.JOINING,
        IssueCode.REBUILDING,
        IssueCode.REPLICA_LAGGING,
        IssueCode.NOT_IN_SYNC_SET,
        IssueCode.DURABILITY_LOWERED,
        IssueCode.WRITES_IN_ONE_ZONE,
        IssueCode.WITNESS_LOG,
    }
)
_IS_SECRET: Final = re.compile("password|pwd|secret|token")
_NOT_ANSWERING: Final = (MySQLState.DOWN, MySQLState.UNRESPONSIVE, MySQLState.UNKNOWN)


@dataclasses.dataclass(frozen=True)
class Plan:
    """`names`: the members in the order of their restarts. `down`: those of them whose mysqld does not run.

    `skipped`: lost members without a vote, which nobody has named. `ailing`: see `is_ailing`; it comes first."""

    names: tuple[str, ...]
    primary: str | None
    down: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()
    ailing: str = ""

    @property
    def switches_over(self) -> bool:
        return self.primary in self.names


def plan_restart(status: ClusterStatus, names: Sequence[str]) -> Plan:
    """Plan the restart of these members, or of all that have a mysqld. Raises UsageError, RefusedError.

    A named replica that is down or ailing comes first: a run that has failed at this member can then continue."""
    rows = {row.name: row for row in _members(status)}
    for name in names:
        if name not in rows:
            hint = f"the members are {', '.join(rows)}"
            raise UsageError(f"{name} is not a member of {status.cluster}", hint=hint)
        if rows[name].mysql is None:
            raise UsageError(f"{name} is a witness: it has no mysqld", hint=f"omit {name}")
    chosen = list(dict.fromkeys(names)) or [name for name, row in rows.items() if row.mysql is not None]
    down = tuple(name for name in chosen if names and is_down_replica(status, name))
    if not (names and set(chosen) <= {*drained(status), *down}):
        require_no_drain(status)
    ailing = next((name for name in chosen if names and not down and is_ailing(status, name)), "")
    chosen.sort(key=lambda name: (name == status.primary, name not in (*down, ailing)))
    skipped = tuple(name for name in chosen if not names and is_lost_non_voter(status, name))
    return Plan(tuple(name for name in chosen if name not in skipped), status.primary, down, skipped, ailing)


def pending(status: ClusterStatus, names: Sequence[str]) -> list[str]:
    """Return those of `names`, or of all members, on which a setting waits for a restart. Raises as `plan_restart`."""
    waiting = [row.name for row in _members(status) if row.mysql and row.mysql.restart_pending]
    return [name for name in plan_restart(status, names).names if name in waiting] if names else waiting


def pending_unknown(status: ClusterStatus, names: Sequence[str]) -> list[str]:
    """Return those of `names`, or of all members, whose controller or mysqld has not told what waits for a restart."""
    asked_for = [row for row in _members(status) if not names or row.name in names]
    return [row.name for row in asked_for if _is_pending_unknown(row)]


def _is_pending_unknown(row: MemberRow) -> bool:
    if row.mysql is None:  # a witness has no settings of MySQL
        return False
    controller_is_silent = not row.raft.state
    mysqld_is_unobserved = row.mysql.restart_pending is None
    return controller_is_silent or mysqld_is_unobserved


def is_lost_non_voter(status: ClusterStatus, name: str) -> bool:
    row = next((row for row in status.members if row.name == name and _is_optional(row)), None)
    if row is None or row.mysql is None:
        return False
    return not (row.raft.state and row.leader_contact) or row.mysql.state in _NOT_ANSWERING


def _is_optional(row: MemberRow) -> bool:
    """Whether neither commits nor the majority need this member."""
    return not row.should_vote and row.vote != "voter"


def waited_for(status: ClusterStatus, names: Collection[str], turn: str) -> list[str]:
    """Return those of `names` that a restart waits for. A member without a vote counts only during its `turn`."""
    optional = {row.name for row in status.members if _is_optional(row)}
    return [name for name in names if name == turn or name not in optional]


def skipped_text(name: str) -> str:
    return f"{name} does not vote and is lost, so it is left out. When it is back, run `raftctl restart {name}`"


def drained(status: ClusterStatus) -> list[str]:
    return [row.name for row in _members(status) if row.drained_until]


def require_no_drain(status: ClusterStatus, but: Collection[str] = ()) -> None:
    """Raise RefusedError if a member is drained: a restart or a switchover would disturb the work on it."""
    if name := next((name for name in drained(status) if name not in but), None):
        hint = f"wait until its maintenance is done, or run `raftctl member undrain {name}`"
        raise RefusedError(f"{name} is drained", reason=Reason.DRAINED, hint=hint)


def _versions(status: ClusterStatus) -> dict[str, ServerVersion]:
    return {r.name: ServerVersion.parse(r.mysql.version) for r in _members(status) if r.mysql and r.mysql.version}


def require_way_back_in(status: ClusterStatus, installed: ServerVersion | None) -> str:
    """Raise RefusedError if a group would not take its old primary back with the `installed` program.

    Return a member of the version that the group will elect."""
    versions, name = _versions(status), status.primary
    others = [row.name for row in _members(status) if row.role == MemberRole.DATA and row.name != name]
    successor = min(versions.keys() & others, key=lambda other: (versions[other], other))
    if installed is None or not (installed >= versions[successor] or installed.can_clone(versions[successor])):
        raise RefusedError(
            f"{name} could not join its group again: it would start with MySQL {installed or 'of an unknown version'},"
            f" and the others have {versions[successor]}",
            reason=Reason.LAST_OLD_MEMBER,
            hint=f"install MySQL {versions[successor]} on {name} first, or use playbooks/upgrade.yml",
        )
    return successor


def require_no_upgrade(status: ClusterStatus, target: str, upgraded: ServerVersion | None = None) -> None:
    """Raise RefusedError if `target` has a later series of MySQL than another member. There would be no way back.

    `upgraded`: the primary's version after its restart, if the operator has asked for just that restart."""
    versions = _versions(status) | ({status.primary: upgraded} if status.primary and upgraded else {})
    series = {name: version[:2] for name, version in versions.items()}
    if older := [name for name in series if series[name] < series.get(target, ())]:
        hint = f"to upgrade, install the new MySQL on these members, and restart {status.primary} last, alone"
        raise RefusedError(
            f"{target} has MySQL {versions[target]}, and a replica cannot be older than its source",
            causes=[f"{name} has MySQL {versions[name]}" for name in older],
            reason="older-replica",
            hint=hint,
        )


def is_down_replica(status: ClusterStatus, name: str) -> bool:
    """Whether this replica's mysqld does not run. To start it harms nothing, however the cluster is."""
    mysql = next((row.mysql for row in status.members if row.name == name), None)
    return status.primary not in (None, name) and mysql is not None and mysql.state == MySQLState.DOWN


def is_ailing(status: ClusterStatus, name: str) -> bool:
    """Whether this replica's mysqld runs, but cannot follow or be followed. A restart must not end its rebuild."""
    codes = {issue.code for issue in status.issues if issue.member == name}
    is_stuck = any(row.name == name and row.mysql and row.mysql.is_stuck for row in status.members)
    is_unwell = bool(codes & AILMENTS) or (is_stuck and IssueCode.JOINING in codes)
    return status.primary not in (None, name) and is_unwell and IssueCode.REBUILDING not in codes


def obstacles(status: ClusterStatus, pending: Collection[str], turn: str = "", ailing: str = "") -> list[Issue]:
    """Return the issues that forbid stopping a mysqld. `pending`: the members that are still to be restarted.

    `ailing`: that of the plan. Its ailments do not count until it has been restarted."""
    members = {None, *waited_for(status, [row.name for row in _members(status)], turn)}
    curable = {(code, name) for code in CURABLE for name in pending if name != status.primary}
    if ailing in pending and is_ailing(status, ailing):
        curable |= {(code, ailing) for code in AILMENTS | CATCHING_UP}
        curable |= {(IssueCode.WITNESS_LOG, member) for member in members if member}  # it stands in for that one
    return [
        issue
        for issue in status.availability_issues
        if issue.member in members and issue.code not in TOLERATED and (issue.code, issue.member) not in curable
    ]


def require_writes_go_on(status: ClusterStatus, name: str, witnesses: Mapping[str, str] | None = None) -> None:
    """Raise RefusedError if writes would stop while the member's mysqld is down.

    `witnesses`: those that may stand in, each with the reason why it cannot now."""
    left, needed = _copies(status, name)
    manually = "If writes may stop, restart mysqld on the host yourself, with systemctl"
    if left == 0:
        raise RefusedError(
            f"writes would stop during the restart of {name}: it is the only data member",
            reason=Reason.LAST_MEMBER,
            hint=f"add a member first: see `raftctl member add --help`. {manually}",
        )
    if _is_short(status, name) and status.durability.policy == "strict" and not _stand_in(status, name, witnesses):
        what = f"{needed} of the {left + 1} data members" if left < needed else "a data member in a second zone"
        raise RefusedError(
            f"writes would stop during the restart of {name}: with durability_policy: strict, each needs {what}",
            reason=Reason.WOULD_LOSE_DURABILITY,
            causes=dict.fromkeys(filter(None, (witnesses or {}).values())),
            hint=f"run `raftctl config set durability_policy=available` first, and set strict afterwards. {manually}",
        )


def _stand_in(status: ClusterStatus, name: str, witnesses: Mapping[str, str] | None) -> str:
    """Return the witness that can stand in while this member restarts, "" if none can."""
    left, needed = _copies(status, name)
    rows = _members(status)
    near = {row.zone for row in rows if row.role == MemberRole.DATA and row.name != name}
    able = [row for row in rows if (witnesses or {}).get(row.name) == ""]
    able = [row for row in able if not (_leaves_one_zone(status, name) and row.zone in near)]
    return able[0].name if able and left + 1 >= needed else ""


def _is_short(status: ClusterStatus, name: str) -> bool:
    left, needed = _copies(status, name)
    return left < needed or _leaves_one_zone(status, name)


def warning(status: ClusterStatus, plan: Plan) -> str | None:
    """Say what the policy `available` gives up during the restarts. None if writes keep all their copies."""
    for name in plan.names if status.durability.policy == "available" else ():
        left, needed = _copies(status, name)
        if left < needed and name not in plan.down:
            copies = f"have {left} copies instead of {needed}"
            if left == 1:
                copies = "are only on the primary: if that is lost meanwhile, no failover follows"
            return f"while a data member restarts, writes {copies} (durability_policy: available)"
        if _leaves_one_zone(status, name) and name not in plan.down:
            return f"while {name} restarts, writes are only in one zone (durability_policy: available)"
    return None


def describe(status: ClusterStatus, plan: Plan, target: str | None, *, elects: bool = False) -> list[str]:
    """Return the plan in words. `target`: the member that the leader would choose for a switchover now.

    `elects`: the primary is the last old member of a group, so there is no switchover."""
    lines = []
    for name in plan.names:
        if name == plan.primary and elects:
            lines.append(f"{name} leaves the group, which elects a newer member: writes pause for a moment")
        elif name == plan.primary:
            best = f"the best replica, now {target}" if target else "the best replica"
            lines.append(f"switchover from {name} to {best}: writes pause for a moment, and clients must reconnect")
        what = f"start mysqld on {name}, which is down" if name in plan.down else f"restart mysqld on {name}"
        lines.append(f"{what}; wait until it has caught up and the cluster is healthy")
    return [*lines, *_long_statements(status, plan), *filter(None, [warning(status, plan)])]


def _long_statements(status: ClusterStatus, plan: Plan) -> list[str]:
    return [
        f"{row.name} applies {row.mysql.long_statement}: the restart waits for that, or makes it begin again"
        for row in status.members
        if row.name in plan.names and row.mysql and row.mysql.long_statement
    ]


def has_restarted(facts: MemberFacts, seconds: float) -> bool:
    """Whether the controller sees a mysqld that answers, and that has started within the last `seconds`."""
    mysql, seen = facts.report.mysql, facts.report.observation
    if mysql is None or seen is None or mysql.state in _NOT_ANSWERING:
        return False
    return seen.uptime_seconds <= seconds + 1  # MySQL subtracts two times in whole seconds


def why_unusable(facts: MemberFacts | None) -> str:
    """Return the controller's error if a mysqld listens, but does not let it in. In crash recovery, none listens."""
    mysql = facts.report.mysql if facts else None
    return mysql.error if mysql and mysql.state in (MySQLState.UNRESPONSIVE, MySQLState.UNKNOWN) else ""


def changed_variables(before: Mapping[str, str], after: Mapping[str, str], from_files: Collection[str]) -> list[str]:
    """Describe what a restart has changed. `from_files`: the variables that option files set. Others vary anyway."""
    return [
        f"{name}: {before[name]} -> {after[name]}"
        for name in sorted(before.keys() & after.keys() & set(from_files))
        if before[name] != after[name] and not _IS_SECRET.search(name)
    ]


def written(status: ClusterStatus) -> GTIDSet | None:
    """Return the primary's transactions, None if they are unknown."""
    mysql = next((row.mysql for row in status.members if row.name == status.primary), None)
    return None if mysql is None or mysql.gtid_executed is None else GTIDSet.parse(mysql.gtid_executed)


def backlog(status: ClusterStatus, name: str, wanted: GTIDSet) -> int:
    """Count the `wanted` transactions that the member has not applied. A delayed replica only has to receive them."""
    mysql = next((row.mysql for row in status.members if row.name == name), None)
    if mysql is None:
        return 0  # it was removed meanwhile
    received = mysql.gtid_received if mysql.delay_seconds else ""
    return (wanted - GTIDSet.parse(mysql.gtid_executed or "") - GTIDSet.parse(received or "")).count()


def _members(status: ClusterStatus) -> list[MemberRow]:
    """Return the rows without the hosts that are only in the inventory."""
    outside = {issue.member for issue in status.issues if issue.code is IssueCode.NOT_A_MEMBER}
    return [row for row in status.members if row.name not in outside]


def _copies(status: ClusterStatus, name: str) -> tuple[int, int]:
    """Return how many data members are left without `name`, and how many a write needs, the primary included."""
    data = [row.name for row in _members(status) if row.role == MemberRole.DATA]
    needed = (status.durability.required_acks or 0) + 1 if _counts_acks(status) else len(data) // 2 + 1
    return len(data) - (name in data), needed


def _leaves_one_zone(status: ClusterStatus, name: str) -> bool:
    """Whether `durability: zone` needs this member, whichever of the others is the primary then."""
    zones = {row.name: row.zone for row in _members(status) if row.role == MemberRole.DATA}
    left = {zone for member, zone in zones.items() if member != name}
    return status.durability.mode == ZONE_DURABILITY and len(left) == 1 < len(set(zones.values()))


def _counts_acks(status: ClusterStatus) -> bool:
    return Engine(status.engine or DEFAULT_ENGINE).traits.counts_acks
