"""The lease of rule R7: the primary's permission to accept writes. And when another controller should lead.

A leader grants the lease in its answer to the primary's report, and only while a majority follows that leader. The
lease runs from the moment when the primary *sent* that report, on the primary's own monotonic clock. So network delays
only shorten a lease, and clocks are never compared."""

from __future__ import annotations

from collections import OrderedDict

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.plans import Verdict
from raftctl.planner.refusal import Reason
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport

_REMEMBERED = 256
_CHECK_SECONDS_MIN = 0.1
_CHECK_SECONDS_MAX = 0.5  # check often: the lease may have ended while the host was suspended

# The failover begins by itself after this delay. A leader that hears the primary would not begin it.
_DELAYS = frozenset({Reason.STILL_HEARD, Reason.COOLDOWN})


class Lease:
    """The lease that this controller holds. Times are seconds of one monotonic clock."""

    def __init__(self, started: float) -> None:
        self._started = started
        self._sent: OrderedDict[int, float] = OrderedDict()
        self._epoch = 0
        self._until = started

    def asked(self, seq: int, now: float) -> None:
        """Remember when report number `seq` was sent. A lease in its answer counts from then."""
        self._sent[seq] = now
        while len(self._sent) > _REMEMBERED:
            self._sent.popitem(last=False)

    def granted(self, *, seq: int, epoch: int, ttl: float) -> None:
        """Extend the lease: the leader granted `ttl` seconds for report `seq`.

        Ignore the grant if the report is unknown. Also ignore it if `epoch` (it grows with each new primary) is old."""
        sent = self._sent.get(seq)
        if sent is None or epoch < self._epoch:
            return
        self._until = sent + ttl if epoch > self._epoch else max(self._until, sent + ttl)
        self._epoch = epoch

    def shorten(self, now: float, *, ttl: float) -> None:
        """Let the lease end within `ttl` seconds. It may have been granted under a longer election timeout."""
        self._until = min(self._until, now + ttl)

    def remaining(self, epoch: int, now: float) -> float:
        """Return the seconds until the lease ends, 0.0 if it has ended or is not for `epoch`."""
        return max(0.0, self._until - now) if epoch == self._epoch else 0.0

    def left(self, now: float) -> float:
        """Return the seconds until the lease expires, even if another member is now the primary."""
        return max(0.0, self._until - now)

    def is_over(self, now: float, *, ttl: float) -> bool:
        """Whether the lease (permission to write) has ended. If so, fence a writable mysqld.

        Always False for `ttl` seconds after the controller starts: a lease from before may still be valid."""
        return now >= self._until and now - self._started >= ttl

    def next_check(self, now: float) -> float:
        """Return the seconds to wait before the next call of `is_over`."""
        return min(self.left(now) or _CHECK_SECONDS_MIN, _CHECK_SECONDS_MAX)


def may_be_granted(state: ClusterState, report: MemberReport, *, contact_age: float) -> bool:
    """Whether the leader may answer this report with a lease (permission to accept writes).

    The sender must be the member that serves, and must know about the latest change of primary. It need not know
    yet that it steps down: on a slow disk, it takes seconds to store that entry.
    A majority must have answered the leader recently. `contact_age` says how many seconds ago.

    `state` must include every decision of earlier leaders. Otherwise a former primary could get the lease."""
    epochs = (state.epoch, state.epoch - 1) if state.steps_down(report.member) else (state.epoch,)
    return report.member == state.serving and report.epoch in epochs and contact_age <= state.settings.election_timeout


# --- passing Raft's leadership on ---------------------------------------------------------------------


def better_leaders(state: ClusterState, view: ClusterView) -> tuple[str, ...]:
    """Return the voters that hear the primary, if this leader does not hear it.

    One of them should become the leader, to renew the primary's lease. Raft alone would keep the current leader."""
    if not view.silent(state, state.primary):
        return ()
    return tuple(m for m in view.voters if (report := view.report(state, m)) and report.hears_primary)


def next_leaders(state: ClusterState, view: ClusterView, verdict: Verdict) -> tuple[str, ...]:
    """Return the voters that should lead instead of the leader that has reached `verdict`, the best one first.

    Raft keeps any leader that reaches a majority, but a failover may need data members that only another one hears.
    Leadership cannot circle while the network stays as it is: `better_leaders` gains the primary, and the rule here
    never loses the primary, and gains at least one data member."""
    if verdict.successors or not _is_stuck(state, view, verdict):
        return verdict.successors
    gains = {name: _gain(state, view, name) for name in view.voters}
    return tuple(sorted((name for name in gains if gains[name] > 0), key=lambda name: -gains[name]))


def _is_stuck(state: ClusterState, view: ClusterView, verdict: Verdict) -> bool:
    if verdict.command is not None or state.phase in (Phase.UNINITIALIZED, Phase.PREPARING, Phase.SWITCHOVER):
        return False
    if view.waited_seconds < state.settings.silence_deadline or any(
        refusal.reason in _DELAYS for refusal in verdict.refusals
    ):
        return False
    return bool(verdict.refusals) or state.phase is not Phase.STEADY or state.is_short_of_acks()


def _gain(state: ClusterState, view: ClusterView, voter: str) -> int:
    """Return how many more data members `voter` hears than this leader. 0 if it must not lead."""
    report = view.report(state, voter)
    if report is None or report.unheard is None:
        return 0
    if 2 * len(set(view.voters) - set(report.unheard)) <= len(view.voters):
        return 0  # it would depose this leader, and lose the election
    if view.report(state, state.primary) is not None and not report.hears_primary:
        return 0
    # A member that has just died counts for nobody, although the voter's last report is from before its deadline.
    long_ago = state.settings.silence_deadline + view.members[voter].age
    here = {name for name in state.data_members if name in view.members and view.members[name].age < long_ago}
    return len(set(state.data_members) - set(report.unheard)) - len(here)
