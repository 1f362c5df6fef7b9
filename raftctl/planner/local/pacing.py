"""Slow down what repeats without progress: a controller's probes and actions, and a replica's lockouts."""

from __future__ import annotations

import dataclasses
from typing import Final

from raftctl.backoff import doubled
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import LocalPlan

FREE_TRIES: Final = 3  # so many attempts follow each other without a pause
REPORTED_TRIES: Final = 5  # an action that has succeeded this often in a row has no lasting effect
PAUSE_SHARE: Final = 0.25  # of the time since the first attempt. So a short fault causes only a short delay
PAUSE_SECONDS_MAX: Final = 10.0
SETTLED_SECONDS: Final = 3.0  # an action that is not needed again within this time has reached its goal

STAYED_SECONDS: Final = 30.0  # a replica that is locked out sooner after its admission is flapping
READMISSION_SECONDS: Final = 5.0  # doubles with each further lockout
READMISSION_SECONDS_MAX: Final = 900.0

# These wait for something else, so they repeat although nothing is wrong.
_WAITING: Final = (
    do.WaitApplied,
    do.FreeApplier,
    do.FreeAccounts,
    do.FreeWriters,
    do.EndQueries,
    do.FlushPendingAcks,
    do.DisconnectReaders,
    do.EndTransactions,
    do.UnlockAccounts,
    do.RepairAccounts,
    do.EndChannels,
)
_CLOSING: Final = (
    do.Fence,
    do.StopReceiver,
    do.StopWriting,
    do.RaiseAcks,
    do.ResumeFsyncs,
    do.LockAccounts,
    do.LeaveGroup,
    do.HoldWrites,
    do.RefuseClients,
    do.EndSessions,
    do.EndChannels,
)
# Clients wait for these.
_URGENT: Final = (do.BecomeSource, do.ForceGroup)

STEADY_SECONDS: Final = 0.5  # the pause between two observations while nothing changes
CHANGING_SECONDS: Final = 0.02  # the shortest pause during a change
RETRY_SECONDS: Final = 0.2  # the pause after a failed action
_SHARE: Final = 0.05


def closes(action: do.Action) -> bool:
    """Whether `action` restricts mysqld, so that safety depends on it."""
    return isinstance(action, _CLOSING) or (isinstance(action, do.KeepSettings) and not action.persisted)


def is_step_of_change(state: ClusterState, plan: LocalPlan) -> bool:
    """Whether `plan` quickly does what a change of primary waits for."""
    if any(isinstance(action, do.WaitApplied | do.ResumeFsyncs) for action in plan.actions):
        return False  # these take long, and replicas that stand by need each report of the backlog
    match state.phase:
        case Phase.SWITCHOVER | Phase.FAILOVER:
            steps: tuple[type[do.Action], ...] = (do.StopWriting, do.StopReceiver)
        case Phase.PROMOTING:
            steps = (do.EnableWrites, do.PointTo)
        case _:
            return False
    return any(isinstance(action, steps) for action in plan.actions)


@dataclasses.dataclass
class _Streak:
    action: do.Action
    since: float
    began: float  # the last attempt
    ended: float | None = None  # the first observation after it
    tries: int = 1
    error: str | None = None

    @property
    def pause(self) -> float:
        if self.tries < FREE_TRIES:
            return 0.0
        return min(max(RETRY_SECONDS, PAUSE_SHARE * (self.began - self.since)), PAUSE_SECONDS_MAX)

    def is_over(self, now: float) -> bool:
        return self.ended is not None and now - max(self.ended, self.began + self.pause) > SETTLED_SECONDS


class ActionBackoff:
    """Notices actions that are needed again and again, because they fail or because their effect does not last."""

    def __init__(self) -> None:
        self._version = 0
        self._streaks: list[_Streak] = []

    def note(self, version: int, now: float) -> None:
        """Call this after each observation. A new `version` of the cluster state ends all pauses."""
        self._streaks = [s for s in self._streaks if version == self._version and not s.is_over(now)]
        self._version = version
        for streak in self._streaks:
            streak.ended = now if streak.ended is None else streak.ended

    def _find(self, action: do.Action) -> _Streak | None:
        return next((streak for streak in self._streaks if streak.action == action), None)

    def is_due(self, action: do.Action, now: float, *, is_urgent: bool) -> bool:
        """Whether `action` may run now. `is_urgent`: writes or a closing action wait for it, so pauses are short."""
        streak = self._find(action)
        if streak is None or isinstance(action, do.RaiseAcks):  # until then, an outsider's acknowledgement counts
            return True
        # Memory never delays the fence of a writable server. That of a read-only one can wait.
        is_urgent = is_urgent or isinstance(action, _URGENT) or (closes(action) and not isinstance(action, do.Fence))
        return now - streak.began >= (min(streak.pause, RETRY_SECONDS) if is_urgent else streak.pause)

    def begins(self, action: do.Action, now: float) -> None:
        if streak := self._find(action):
            streak.began, streak.ended, streak.tries = now, None, streak.tries + 1
        else:
            self._streaks.append(_Streak(action, since=now, began=now))

    def ends(self, action: do.Action, error: str | None) -> None:
        if streak := self._find(action):
            if error is None and (streak.error is not None or isinstance(action, _WAITING)):
                self._streaks.remove(streak)
            streak.error = error
        if error is None and isinstance(action, do.RaiseAcks):
            # Each time an outsider reconnects, the number goes up and later down again. Both have had their effect.
            changes_acks = (do.RaiseAcks, do.BecomeSource)
            self._streaks = [s for s in self._streaks if s.error or not isinstance(s.action, changes_acks)]

    def trouble(self, note: str) -> str:
        """Describe the action that has repeated most often, "" if none repeats.

        `note` is the plan's note. It has the cause if an action succeeds and a thread then stops again."""
        lasting = [s for s in self._streaks if s.tries >= (FREE_TRIES if s.error else REPORTED_TRIES)]
        streak = max(lasting, key=lambda s: (s.error is not None, s.tries), default=None)
        if streak is None:
            return ""
        if streak.error is not None:
            return f"{streak.error} ({streak.tries} attempts)"
        text = f"had to {do.GOALS[type(streak.action)]} {streak.tries} times in a row"
        return f"{text}: {note}" if note else text


@dataclasses.dataclass
class _Flapping:
    lockouts: int = 0
    admitted_at: float = float("-inf")
    rests_until: float = float("-inf")


class ReadmissionBackoff:
    """Decides how long a replica stays locked out if it fails again soon after each admission.

    Each such cycle can hold up commits, and adds up to six entries to the history."""

    def __init__(self) -> None:
        self._epoch = 0
        self._members: dict[str, _Flapping] = {}

    def _of(self, member: str, epoch: int) -> _Flapping:
        if epoch != self._epoch:
            self._epoch, self._members = epoch, {}
        return self._members.setdefault(member, _Flapping())

    def number(self, member: str, epoch: int, now: float) -> int:
        """Return how many lockouts in a row a lockout at this time would make."""
        known = self._of(member, epoch)
        return known.lockouts + 1 if now - known.admitted_at < STAYED_SECONDS else 1

    def locked_out(self, member: str, epoch: int, now: float) -> None:
        known = self._of(member, epoch)
        known.lockouts = self.number(member, epoch, now)
        if (further := known.lockouts - FREE_TRIES) > 0:
            known.rests_until = now + doubled(READMISSION_SECONDS, further - 1, most=READMISSION_SECONDS_MAX)

    def admitted(self, member: str, epoch: int, now: float) -> None:
        known = self._of(member, epoch)
        known.admitted_at = known.rests_until = now

    def resting(self, epoch: int, now: float) -> dict[str, int]:
        """Return the members that should not be admitted yet, each with its number of lockouts in a row."""
        members = self._members if epoch == self._epoch else {}
        return {member: known.lockouts for member, known in members.items() if now < known.rests_until}


class Pace:
    """Chooses how long to wait between two observations of mysqld."""

    def __init__(self) -> None:
        self._situation: object = None
        self._since = 0.0

    def rest(self, situation: object, *, settled: bool, now: float) -> float:
        """Return the seconds until the next observation.

        If `settled` (nothing is changing), return STEADY_SECONDS. Otherwise the pause starts short whenever `situation`
        changes, to notice progress at once. It then grows, to put less load on mysqld."""
        if situation != self._situation:
            self._situation, self._since = situation, now
        if settled:
            return STEADY_SECONDS
        return min(max(CHANGING_SECONDS, _SHARE * (now - self._since)), STEADY_SECONDS)


def delays_change(state: ClusterState, me: str) -> bool:
    """Whether a change of primary waits for the mysqld of `me`."""
    match state.phase:
        case Phase.STEADY | Phase.UNINITIALIZED:
            return False
        case Phase.PREPARING:
            return me in state.early
        case Phase.SWITCHOVER:
            return me in (state.previous_primary, state.target)
        case Phase.PROMOTING:
            return me == state.primary
        case Phase.FAILOVER:
            return True
