"""What a controller remembers about its member of a MySQL group: what fails again, and for how long.

`planner.local.memory.Memory` calls this module. Times are monotonic seconds."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.backoff import Backoff, doubled
from raftctl.cluster.commands import Cause
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.group.local import is_closing, last_resort
from raftctl.planner.local import actions as do
from raftctl.planner.local.stalls import HANGING_SECONDS, Stopwatch
from raftctl.planner.plans import Closure, LocalContext, Relief
from raftctl.reports.facts import STALLED_SECONDS, Stall
from raftctl.reports.group_view import GroupState, GroupView, lacks_members
from raftctl.reports.observation import MySQLObservation

STARTING_SECONDS: Final = 300.0  # a long relay log delays mysqld's first answer, and does so again after a kill
LAST_MEMBER_SECONDS: Final = 300.0  # after a kill, a member without a majority needs the lost members to go on
PLUGIN_SECONDS: Final = 120.0  # MySQL itself gives up on a join after 60 s
EXPELLED_SECONDS: Final = 60.0  # once the network is back, an expelled member learns of that within this time
APPLIER_FAILURES: Final = 3  # at the same transaction; then only a rebuild helps
REBUILD_SECONDS: Final = 30.0  # the pause after a rebuild, if the applier fails again. It doubles each time
REBUILD_SECONDS_MAX: Final = 3600.0
RELIEF_SECONDS: Final = 5.0  # for MySQL to recover once the sessions have ended
RELAPSE_SECONDS: Final = 60.0  # if it hangs again within this time, ending them has not helped
_STILL_RUNS: Final = 3663  # MySQL's error if an earlier START or STOP GROUP_REPLICATION has not ended


class FailingApplier:
    """Notices an applier that fails at the same transaction after each join, and spaces out the rebuilds."""

    def __init__(self) -> None:
        self._server_uuid = ""
        self._executed = GTIDSet()
        self._failures: set[str] = set()  # the times of the errors, as MySQL shows them
        self.rebuilds = Backoff(REBUILD_SECONDS, REBUILD_SECONDS_MAX)

    def note(self, seen: MySQLObservation, group: GroupView, now: float) -> None:
        if seen.server_uuid != self._server_uuid and self._failures:  # it was rebuilt
            if now - self.rebuilds.not_before > REBUILD_SECONDS_MAX:
                self.rebuilds.reset()
            self.rebuilds.failed(now)
        works = group.state is GroupState.ONLINE and seen.holds <= seen.gtid_executed
        if works or (seen.server_uuid, seen.gtid_executed) != (self._server_uuid, self._executed):
            self._server_uuid, self._executed, self._failures = seen.server_uuid, seen.gtid_executed, set()
        if group.failed_at and not self.fails_for_good:
            self._failures.add(group.failed_at)

    @property
    def fails_for_good(self) -> bool:
        return len(self._failures) >= APPLIER_FAILURES


class HeldWrites:
    """Knows whether a read-only primary only waits for enough members, and for neither MySQL nor a person."""

    def __init__(self) -> None:
        self.is_held = False
        self._was_open = False  # so MySQL will not make it writable by itself

    def note(self, state: ClusterState, seen: MySQLObservation, group: GroupView, *, stays_closed: bool) -> None:
        if not (group.is_primary and seen.read_only):
            self.is_held, self._was_open = False, group.is_primary
        elif group.was_held or state.is_failover_automatic:
            # A member that stops holds the writes before it leaves. `stays_closed` gives it time for that.
            self.is_held |= stays_closed or (self._was_open and lacks_members(state, group))


class EndedSessions:
    """Remembers that the sessions of a mysqld that hangs were ended, until it is clear whether that has helped."""

    def __init__(self) -> None:
        self.relief = Relief.UNTRIED
        self._since = Stopwatch()
        self._stall: Stall | None = None  # the last one before that

    def tried(self, *, has_worked: bool) -> None:
        self.relief = Relief.AWAITED if has_worked else Relief.TRIED

    def note(self, stall: Stall | None, now: float) -> Stall | None:
        """Return `stall`. It vanishes with the waiting clients, so one that returns with the next ones counts on."""
        seconds = self._since.note(self.relief is not Relief.UNTRIED, now)
        if self.relief is Relief.AWAITED and seconds >= RELIEF_SECONDS:
            self.relief = Relief.TRIED
        elif seconds >= RELAPSE_SECONDS:
            self.relief = Relief.UNTRIED
            self._since.stop()
        if self.relief is Relief.UNTRIED:
            self._stall = stall
        elif stall and self._stall and stall.where == self._stall.where and stall.seconds >= STALLED_SECONDS:
            return msgspec.structs.replace(stall, seconds=max(stall.seconds, self._stall.seconds))
        return stall


class GroupMemory:
    """`error`: why the member is not ONLINE, in MySQL's words. "" if it is, or if nothing has failed."""

    def __init__(self) -> None:
        self.error = ""
        self._server_uuid = ""  # of the data that `error` is about; a rebuild changes it
        self._group: GroupView | None = None  # the last view of the running mysqld
        self._is_starting = False  # mysqld was down, and has not answered since
        self._observed_at = 0.0
        self._kills = 0  # since the member was last ONLINE
        self._plugin_hangs = Stopwatch()
        self._stop_hangs = False  # else it is the start
        self._switchover = Stopwatch()
        self._applier = FailingApplier()
        self._writes = HeldWrites()
        self._sessions = EndedSessions()
        self._cut_off_at = float("-inf")
        self._cut_off_from: int | None = None  # the origin of that group

    def mysqld_starts(self) -> None:
        self._group, self._is_starting = None, True
        self._sessions = EndedSessions()
        self._plugin_hangs.stop()

    def observed(
        self, state: ClusterState, seen: MySQLObservation | None, context: LocalContext, now: float
    ) -> LocalContext:
        """Record an observation. Return `context` with the fields about the group."""
        stall = self._sessions.note(context.stall, now)
        if seen is None or (group := seen.group) is None:
            return context
        self._group, self._is_starting, self._observed_at = group, False, now
        self._applier.note(seen, group, now)
        self._writes.note(state, seen, group, stays_closed=context.group.closure is Closure.UNEXPLAINED)
        if seen.server_uuid != self._server_uuid:
            self._server_uuid, self.error = seen.server_uuid, ""
        if group.state is GroupState.ONLINE:
            self.error, self._kills = "", 0
            self._plugin_hangs.stop()
        else:
            self.error = group.error or self.error
        if group.state is GroupState.RECOVERING and not self._stop_hangs:
            self._plugin_hangs.stop()  # the start has ended, and catching up may take hours
        if group.state is not GroupState.ONLINE:
            self._cut_off_at = float("-inf")
        elif not group.has_majority:
            self._cut_off_at, self._cut_off_from = now, group.origin
        is_changing = (state.phase is Phase.SWITCHOVER and not context.is_draining) or is_closing(seen)
        remembered = msgspec.structs.replace(
            context.group,
            error=self.error,
            applier_fails_for_good=self._applier.fails_for_good,
            may_rebuild=self._applier.rebuilds.is_due(now),
            closure=Closure.HELD if self._writes.is_held else context.group.closure,
            was_cut_off=now - self._cut_off_at < EXPELLED_SECONDS,
            is_back=group.has_majority and group.origin == self._cut_off_from,
            switchover_seconds=self._switchover.note(is_changing, now),
            plugin_hangs=self._plugin_hangs.seconds(now) >= self._longer(PLUGIN_SECONDS),
            relief=self._sessions.relief,
        )
        return msgspec.structs.replace(context, stall=stall, group=remembered)

    def must_kill(self, state: ClusterState, me: str, unanswered_seconds: float, *, killed: bool) -> bool:
        """Whether to kill a mysqld that does not answer. `killed`: that was done in this failover already.

        No rule depends on the kill: a mysqld that starts is in no group, and locked accounts keep an old one out."""
        group, is_inside = self._group, self._group is not None and bool(self._group.members)
        patience = self._longer(STARTING_SECONDS) if self._is_starting else HANGING_SECONDS
        hangs = unanswered_seconds >= patience
        if me in state.locked and (hangs or is_inside):
            return True
        if state.phase is Phase.FAILOVER:
            # A failover never kills the mysqld that it promotes, because some writes may exist only in its memory.
            # In a group of two, killing that mysqld could also let the other member accept writes.
            return state.target != me and (hangs or not (killed or self._is_starting))
        if group is not None and is_inside and not group.has_majority:
            hangs = unanswered_seconds >= LAST_MEMBER_SECONDS
        return hangs and state.primary == me and state.is_failover_automatic

    def end_silent(self, state: ClusterState, me: str) -> tuple[do.Action, ...]:
        """Return the next step once `must_kill` holds. A primary may only be overloaded by its clients.

        Any other server must leave its group whatever its sessions do, and one that starts has none."""
        may_be_spared = state.primary == me and not self._is_starting
        return last_resort(self._sessions.relief if may_be_spared else Relief.TRIED)

    def _longer(self, seconds: float) -> float:
        """Double the time for each kill, after the first, that has not helped."""
        return doubled(seconds, self._kills - 1, most=256 * seconds)

    def done(self, action: do.Action) -> None:
        if isinstance(action, do.EndSessions):
            self._sessions.tried(has_worked=True)
        if isinstance(action, do.HoldWrites):
            self._writes.is_held = True  # the members may be back before the next observation
        if isinstance(action, do.LeaveGroup | do.JoinGroup | do.FoundGroup):
            self._plugin_hangs.stop()
        if isinstance(action, do.LeaveGroup) and action.kill:
            self._kills += 1
            self.mysqld_starts()

    def failed(self, action: do.Action, error: str, code: int) -> None:
        if isinstance(action, do.EndSessions):
            self._sessions.tried(has_worked=False)
        if isinstance(action, do.LeaveGroup | do.JoinGroup | do.FoundGroup):
            self.error, self._stop_hangs = error, isinstance(action, do.LeaveGroup)
            self._plugin_hangs.note(self._stop_hangs or code == _STILL_RUNS, self._observed_at)


def why_to_end(running: do.Action | None, state: ClusterState) -> str | None:
    """Return why to kill mysqld in the failover that has just begun, None to let `running` finish."""
    if isinstance(running, (do.FoundGroup, do.JoinGroup)):
        return "its group is lost, and START GROUP_REPLICATION would block for a minute"
    # Then every member must report, and the next plan would kill this one, too.
    if isinstance(running, do.ForceGroup) and state.failover_cause == Cause.GROUP_LOST:
        return "the lost member has returned, and group_replication_force_members would block for a minute"
    return None
