"""Should this replica's channel go through the flusher now?

Without it, the replica connects directly and syncs each event, which is slow and just as safe. So one failure is enough
to leave the flusher. Each change costs a reconnection, so the pause before the return doubles."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.backoff import Backoff
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local.stalls import Stopwatch
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation, ReceiverState

BLOCKED_SECONDS: Final = 1.5  # the receiver tries once a second, so it has failed twice
RETURN_SECONDS: Final = 5.0
RETURN_SECONDS_MAX: Final = 3600.0
SOUND_SECONDS: Final = 60.0  # after so long without a failure, the next one counts as the first
REPORTED_SECONDS: Final = 10.0  # a start or an upgrade of the flusher is over by then
BLOCKED: Final = "replication does not reach its source through it; a firewall or a security policy may be in the way"


class FlusherFacts(msgspec.Struct, frozen=True):
    """`trouble`: "" if it is ready for this member's source, None until it was asked.

    `is_allowed`: every controller knows that a received transaction may not be on disk."""

    trouble: str | None = None
    is_allowed: bool = False


class FlusherChoice:
    """`is_wanted` is the answer. `report`: for `MemberReport.flusher`. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.is_wanted = False
        self.report: str | None = None
        self._backoff = Backoff(RETURN_SECONDS, RETURN_SECONDS_MAX)
        self._blocked, self._sound, self._troubled = Stopwatch(), Stopwatch(), Stopwatch()
        self._was_blocked = False

    def note(
        self,
        state: ClusterState,
        me: str,
        seen: MySQLObservation | None,
        facts: FlusherFacts,
        source: MemberReport | None,
        now: float,
    ) -> None:
        """`source`: the report of this member's source, if that is heard."""
        if not state.engine.traits.counts_acks or me not in state.data_members:
            self.is_wanted, self.report = False, None
            return
        in_use = seen is not None and seen.uses_flusher
        receives = seen is not None and seen.channel is not None and seen.channel.receiver is ReceiverState.ON
        is_blocked = self._blocked.note(in_use and _fails_to_reach(state, seen, source), now) >= BLOCKED_SECONDS
        if self._sound.note(in_use and receives, now) >= SOUND_SECONDS or me == state.primary:
            self._backoff.reset()
        if facts.trouble or is_blocked:
            if self.is_wanted and in_use:
                self._backoff.failed(now)
                self._was_blocked = not facts.trouble
            self.is_wanted = False
        elif not (facts.is_allowed and state.settings.acknowledge_from == "disk" and not state.is_async):
            self.is_wanted = False
            self._backoff.reset()
        elif facts.trouble is None:
            self.is_wanted = in_use
        elif not self.is_wanted:
            # Return only from a connection that works, and when no change of primary would wait for it.
            is_calm = state.phase is Phase.STEADY and (receives or in_use)
            self.is_wanted = not self._backoff.failures or (self._backoff.is_due(now) and is_calm)
        self._update_report(facts.trouble, is_direct=receives and not in_use, now=now)

    def _update_report(self, trouble: str | None, *, is_direct: bool, now: float) -> None:
        if trouble == "" and is_direct and self._backoff.failures > 1 and not self.is_wanted:
            trouble = BLOCKED if self._was_blocked else "it fails again and again"
        lasts = self._troubled.note(bool(trouble), now) >= REPORTED_SECONDS
        self.report = trouble if lasts or trouble == "" else None


def _fails_to_reach(state: ClusterState, seen: MySQLObservation | None, source: MemberReport | None) -> bool:
    """Whether the receiver cannot connect to a source that is up."""
    if seen is None or seen.channel is None or source is None or source.mysql is None:
        return False
    is_up = source.mysql.state in (MySQLState.PRIMARY, MySQLState.JOINING, MySQLState.REPLICA)
    member = state.members.get(source.member)
    return is_up and seen.channel.cannot_connect and member is not None and seen.channel.source == member.mysql
