"""How much of its disk a witness's log may take, and how fast it grows."""

from __future__ import annotations

import contextlib
import shutil
from collections import deque
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.hosts.services import CONTROLLER_UNIT, UNIT_DIRECTORY
from raftctl.member_files.layout import HostLayout

RESERVE_BYTES_MIN: Final = 256 << 20
RESERVE_BYTES_MAX: Final = 2 << 30
RESERVE_SHARE: Final = 0.05
GROWTH_SECONDS: Final = 600.0
GROWTH_SECONDS_MIN: Final = 3.0


class Room(NamedTuple):
    """`usable`: the free space and the log's own bytes, without the reserve for the Raft logs.

    `clusters`: how many have their witness on this host."""

    usable: int
    clusters: int

    def limit(self, max_log: int) -> int:
        """Return how large the log may become. `max_log`: the setting, 0 for a share of the disk."""
        return min(max_log or self.usable // max(2, self.clusters), self.usable)

    def why_full(self, max_log: int, needed: int) -> str:
        """Say why the log cannot grow to `needed` bytes."""
        limit = f"{self.limit(max_log) / (1 << 20):,.1f} MiB"
        if needed > self.usable:
            return "the witness's disk is full, apart from a reserve for the Raft logs"
        if max_log:
            return f"the witness's log has reached its limit of {limit} (witness.max_log)"
        return f"the witness's log has reached this cluster's share of the disk, {limit}; witness.max_log can raise it"


def measure(directory: Path, *, own_bytes: int, clusters: int) -> Room:
    """Blocks. Raises OSError."""
    disk = shutil.disk_usage(directory)
    reserve = min(max(int(disk.total * RESERVE_SHARE), RESERVE_BYTES_MIN), RESERVE_BYTES_MAX)
    return Room(max(0, disk.free + own_bytes - reserve), clusters)


def count_clusters(directory: Path, units: Path = Path(UNIT_DIRECTORY)) -> int:
    """Count the controllers' units, which each of them may read. `directory`: this controller's state. Blocks.

    A controller that is not among them runs in a sandbox, and counts only itself."""
    own = "ConditionPathExists=" + HostLayout(str(directory.parent)).config.replace("%", "%%")
    found = []
    for unit in units.glob(CONTROLLER_UNIT.replace(".service", "*.service")):
        with contextlib.suppress(OSError):
            found.append(unit.read_text(errors="replace").splitlines())
    return len(found) if any(own in lines for lines in found) else 1


class Growth:
    """The sizes that one log has had in the last GROWTH_SECONDS."""

    def __init__(self) -> None:
        self._sizes: deque[tuple[float, int]] = deque()

    def note(self, now: float, size: int) -> None:
        if self._sizes and size < self._sizes[-1][1]:  # a cut must not hide the growth before it
            lost = self._sizes[-1][1] - size
            self._sizes = deque((then, earlier - lost) for then, earlier in self._sizes)
        self._sizes.append((now, size))
        while len(self._sizes) > 2 and self._sizes[1][0] <= now - GROWTH_SECONDS:
            self._sizes.popleft()

    @property
    def bytes_per_second(self) -> float:
        if not self._sizes:
            return 0.0
        (began, first), (ended, last) = self._sizes[0], self._sizes[-1]
        return (last - first) / (ended - began) if ended - began >= GROWTH_SECONDS_MIN else 0.0
