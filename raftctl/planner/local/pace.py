"""How often a controller observes its mysqld."""

from __future__ import annotations

from typing import Final

STEADY_SECONDS: Final = 0.5  # the pause between two observations while nothing changes
CHANGING_SECONDS: Final = 0.02  # the shortest pause during a change
RETRY_SECONDS: Final = 0.2  # the pause after a failed action
_SHARE: Final = 0.05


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
