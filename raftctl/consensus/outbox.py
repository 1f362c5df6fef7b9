"""Collect the messages and events that the Raft algorithm hands to its caller.

Some messages must wait until a disk write is done. Each disk write has a number, called its ticket.
The caller reports the ticket when the write is done. All other messages are sent at once."""

from __future__ import annotations

import math
from collections import deque
from typing import Any

from raftctl.consensus.types import AnyMessage, AppendEntriesReply, EventKind, RaftEvent, ReadResult


class Outbox:
    def __init__(self) -> None:
        self.messages: list[AnyMessage] = []
        self.reads: list[ReadResult] = []
        self.events: list[RaftEvent] = []
        self.issued_ticket = 0
        self.persisted_ticket = 0
        self.hard_state_changed = False  # True from a change until its disk write gets a ticket
        self._hard_state_ticket = 0  # ticket of the write with the newest hard state
        self._gated: deque[tuple[int, AnyMessage]] = deque()
        self._writing: deque[tuple[int, float]] = deque()  # (ticket, start time) of each unfinished write

    def send(self, message: AnyMessage) -> None:
        """Send `message` at once. Use this only if it does not depend on a pending disk write."""
        self.messages.append(message)

    def send_when_durable(self, message: AnyMessage, *, unstaged: bool) -> None:
        """Send `message` after the current log, term and vote have been written to disk.

        `unstaged`: True if the log has changes whose write to disk has not started yet."""
        if unstaged or self.hard_state_changed:
            self._gated.append((self.issued_ticket + 1, message))
        elif self.issued_ticket > self.persisted_ticket:
            self._gated.append((self.issued_ticket, message))
        else:
            self.messages.append(message)

    def report(self, kind: EventKind, **detail: Any) -> None:
        self.events.append(RaftEvent(kind, detail))

    @property
    def hard_state_durable(self) -> bool:
        return not self.hard_state_changed and self._hard_state_ticket <= self.persisted_ticket

    def write_hard_state(self) -> None:
        """Request a disk write of `HardState`. For a new term or vote, use `change_hard_state`."""
        self.hard_state_changed = True

    def change_hard_state(self) -> None:
        """Request a disk write of the new term or vote. Drop the unsent AppendEntries replies.

        Those replies belong to an earlier term. They could acknowledge entries that a new leader has since replaced."""
        self.hard_state_changed = True
        self._gated = deque(
            (ticket, message) for ticket, message in self._gated if not isinstance(message, AppendEntriesReply)
        )

    @property
    def writing_since(self) -> float:
        """Return when the oldest unfinished disk write was requested, or math.inf if none."""
        return self._writing[0][1] if self._writing else math.inf

    def open_ticket(self, now: float) -> int:
        """Register a new write to disk, and return its number (its ticket)."""
        self.issued_ticket += 1
        self._writing.append((self.issued_ticket, now))
        if self.hard_state_changed:
            self._hard_state_ticket = self.issued_ticket
            self.hard_state_changed = False
        return self.issued_ticket

    def close_ticket(self, ticket: int) -> list[AnyMessage]:
        """Record that all disk writes up to number `ticket` are done.

        Return the messages that waited for these writes. They may now be sent."""
        assert self.persisted_ticket <= ticket <= self.issued_ticket, f"ticket {ticket} was not issued"
        self.persisted_ticket = ticket
        while self._writing and self._writing[0][0] <= ticket:
            self._writing.popleft()
        released = []
        while self._gated and self._gated[0][0] <= ticket:
            released.append(self._gated.popleft()[1])
        return released
