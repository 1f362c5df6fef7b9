"""When a rebuild may be tried again. The caller has the clock."""

from __future__ import annotations

import math
from typing import Final

from raftctl.backoff import doubled

RETRY_SECONDS: Final = 5.0
RETRY_SECONDS_MAX: Final = 300.0


def _pause(count: int) -> float:
    """Return the pause after the `count`th attempt of a kind."""
    return doubled(RETRY_SECONDS, count - 1, most=RETRY_SECONDS_MAX)


class RebuildPauses:
    """The pause before the next attempt, which doubles with each attempt that came equally far.

    An attempt ends as a refusal, which changes nothing; as a kill, after which the data directory is kept; or as a
    copy. Each kind has its own count, so that a long row of refusals does not delay the steps that follow it."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._refusals = self._kills = self._copies = 0
        self._not_before = -math.inf
        self._refused_at = math.inf  # unless the last attempt was refused

    def is_due(self, now: float, *, writes_wait: bool) -> bool:
        """While `writes_wait`, a refusal earns only the first pause: the donor may just have to apply its backlog."""
        return now >= self._not_before or (writes_wait and now >= self._refused_at + RETRY_SECONDS)

    def began(self, now: float) -> None:
        """Set the pause for an attempt whose end is never reported."""
        self._not_before, self._refused_at = now + RETRY_SECONDS, math.inf

    def refused(self, now: float, *, is_queued: bool = False, writes_wait: bool = False) -> None:
        """The count begins anew with a refusal that earns only the first pause; see `is_due` and `copy_failed`."""
        self._refusals = 1 if is_queued or writes_wait else self._refusals + 1
        self._not_before, self._refused_at = now + _pause(self._refusals), now

    def killed(self, now: float) -> None:
        """The first kill only prepares the copy, which need not wait. A further one shows that nothing was kept."""
        self._kills += 1
        self._not_before = now if self._kills == 1 else now + _pause(self._kills)

    def copying(self, now: float) -> None:
        """Count a copy at its start, because one that MySQL completes can still prove to be damaged."""
        self._copies += 1
        self._not_before = now + _pause(self._copies)

    def copy_failed(self, now: float, *, is_queued: bool) -> None:
        """The count begins anew if this member `is_queued`: a donor serves one CLONE at a time, and must not idle."""
        if is_queued:
            self._copies = 1
        self._not_before = now + _pause(self._copies)
