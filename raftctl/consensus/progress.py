"""What the leader knows about one follower's log (Raft thesis 10.2.1).

While `probing`, the leader searches for the last entry that both logs share, and sends one AppendEntries at a time.
After that, the leader sends up to MAX_IN_FLIGHT messages without waiting for answers. If a message is lost, the
follower's log has missing entries. The follower then rejects the next heartbeat, and the leader probes again.
"""

from __future__ import annotations

import math
from collections import deque

MAX_IN_FLIGHT = 32


class Progress:
    def __init__(self, *, next_index: int) -> None:
        self.match_index = 0  # durable on the follower and verified against this leader's entries
        self.confirmed_index = 0  # the greatest match_index so far; match_index falls if the follower loses entries
        self.next_index = next_index
        self.probing = True
        self.commit_sent = 0  # the greatest commit index sent to this follower
        self.acked_round = 0
        self.contact_at = -math.inf  # start time of the newest heartbeat round that the follower answered
        self._in_flight: deque[int] = deque()  # last index of every unacknowledged append

    @property
    def can_send(self) -> bool:
        return len(self._in_flight) < (1 if self.probing else MAX_IN_FLIGHT)

    def sent(self, last_index: int) -> None:
        self._in_flight.append(last_index)
        self.next_index = last_index + 1

    def sent_snapshot(self, index: int) -> None:
        """Send nothing else until the snapshot is acknowledged or known to be lost."""
        self.probing = True
        self._in_flight.clear()
        self.sent(index)

    def heard(self, *, round_number: int, round_began: float | None) -> None:
        """Record that the follower answered heartbeat round `round_number`.

        `round_began` is None if the round began too long ago to be known."""
        self.acked_round = max(self.acked_round, round_number)
        if round_began is not None:
            self.contact_at = max(self.contact_at, round_began)

    def acknowledged(self, match_index: int) -> bool:
        """Record that the follower holds all entries up to `match_index`.

        Return whether the recorded index rose."""
        self.probing = False
        while self._in_flight and self._in_flight[0] <= match_index:
            self._in_flight.popleft()
        self.next_index = max(self.next_index, match_index + 1)
        advanced = match_index > self.match_index
        self.match_index = max(self.match_index, match_index)
        self.confirmed_index = max(self.confirmed_index, match_index)
        return advanced

    def rejected(self, agreed_index: int) -> None:
        """Handle a rejected AppendEntries: send the entries after `agreed_index` again.

        The follower may have lost these entries, so the leader no longer counts them as replicated.
        A delayed rejection is harmless: the leader only sends some entries twice."""
        self.match_index = min(self.match_index, agreed_index)
        self.probing = True
        self._in_flight.clear()
        self.next_index = min(self.next_index, agreed_index + 1)

    def connection_lost(self) -> None:
        """Prepare to resend all unacknowledged entries, because they may not have arrived."""
        self.probing = True
        self._in_flight.clear()
        self.next_index = self.match_index + 1
