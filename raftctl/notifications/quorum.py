"""Tell that the quorum is lost, and that it is back. Every controller does this: there is no leader then."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.notifications import from_status as issues
from raftctl.notifications.model import Message, Occurrence, Problem, Situation
from raftctl.notifications.scheduler import Flaps, Look
from raftctl.status.model import IssueCode

ELECTION_PATIENCES: Final = 4  # if enough voters answer, they get so many times `Look.patience` to elect a leader
UPDATES_MAX: Final = 3  # messages about writes that stop or resume while the quorum is lost
_KEY: Final = (IssueCode.NO_QUORUM.value, "")


class QuorumTeller:
    """Of the members that reach each other, the first by name tells. The same member tells the end."""

    def __init__(self) -> None:
        self.problem: Problem | None = None  # what has been told
        self._flaps = Flaps()
        self._lost_at: float | None = None
        self._back_at: float | None = None
        self._basis: tuple[object, ...] = ()
        self._writes: list[bool | None] = []  # what each message has said about writes

    def has_quorum(self) -> None:
        """Call this instead of `step` while there is a leader and no `problem`."""
        self._lost_at = None

    def step(self, look: Look) -> Message | None:
        """Return the message that is due."""
        situation = issues.situation(look.status, look.me)
        event = self._back(look, situation) if look.status.quorum.ok else self._lost(look, situation)
        return Message((event,), situation) if event else None

    def _lost(self, look: Look, situation: Situation) -> Occurrence | None:
        status, self._back_at = look.status, None
        self._lost_at = look.now if self._lost_at is None else self._lost_at
        missing = [row.name for row in status.members if row.raft.state is None]
        if self.problem is None:
            if min(row.name for row in status.members if row.name not in missing) != look.me:
                return None
            since, patience = self._lost_at, ELECTION_PATIENCES * look.patience
            if status.quorum.reachable < status.quorum.required:
                since = look.now - min((look.silent.get(name, 0.0) for name in missing), default=0.0)
                patience = look.patience
            if look.now - since < patience:
                return None
            self.problem = Problem(*_KEY, look.wall_ms(since))
            self._basis = status.cluster, status.term, look.history[-1].index if look.history else 0
            self._writes = []
        elif situation.accepts_writes in (self._writes[-1], None) or len(self._writes) > UPDATES_MAX:
            return None
        basis = (*self._basis, len(self._writes), situation.accepts_writes)
        self._writes.append(situation.accepts_writes)
        event = issues.begun(issues.by_key(status)[_KEY], status, self.problem.since_ms, basis=basis)
        text = f"{event.text}. Without a quorum there is no failover."
        if missing:
            text += f" {look.me} does not reach {', '.join(missing)}."
        if len(missing) >= status.quorum.required:
            text += " If those still reach each other, they go on and send their own message."
        if situation.accepts_writes:
            text += f" Writes go on only while enough replicas reach {situation.primary}."
        summary = event.summary + (", writes have stopped" if situation.accepts_writes is False else "")
        return msgspec.structs.replace(event, summary=summary, text=text)

    def _back(self, look: Look, situation: Situation) -> Occurrence | None:
        self._lost_at = None
        if self.problem is None:
            return None
        self._back_at = look.now if self._back_at is None else self._back_at
        resuming = 0.0 if situation.accepts_writes else issues.TRANSIENT_SECONDS
        if look.now - self._back_at < max(resuming, self._flaps.quiet_seconds(_KEY, look.now)):
            return None
        problem, self.problem = self.problem, None
        self._flaps.ended(_KEY, look.now)
        return issues.ended(problem, look.status, look.wall_ms(self._back_at), basis=self._basis)
