"""How long a comparison rests after each read: briefly while the host has a processor to spare, and long otherwise."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Final

SPARE_PROCESSORS: Final = 0.75
BUSY_FACTOR: Final = 60.0  # without them, it works for one part of the time, and rests for this many
_MEASURE_SECONDS: Final = 0.5


class Throttle:
    """For one thread."""

    def __init__(self) -> None:
        self._at, self._idle = time.monotonic(), _idle_seconds()
        self._has_spare = False

    def rest_seconds(self, busy_seconds: float, *, is_urgent: bool) -> float:
        if (now := time.monotonic()) - self._at >= _MEASURE_SECONDS:
            idle = _idle_seconds()
            self._has_spare = idle - self._idle >= SPARE_PROCESSORS * (now - self._at)
            self._at, self._idle = now, idle
        return busy_seconds * (1.0 if is_urgent or self._has_spare else BUSY_FACTOR)


def _idle_seconds() -> float:
    """Of all processors together. Time that they wait for a disk does not count."""
    with Path("/proc/stat").open() as file:
        return int(file.readline().split()[4]) / os.sysconf("SC_CLK_TCK")
