"""Turn counters into a member's vital signs (`reports/vitals.py`). Times are monotonic seconds."""

from __future__ import annotations

import math
from collections import deque
from statistics import median_low
from typing import Final, NamedTuple

from raftctl.planner.local.stalls import Stopwatch, synced_by
from raftctl.reports.vitals import Gauge, Part, Pulse

UNCOMMITTED_SECONDS: Final = 40.0  # so long other work counts without a commit. A hung server still writes checkpoints
SENT_BYTES_MIN: Final = 256 << 10  # heartbeats need minutes for so much
BUSY_SECONDS_MAX: Final = 580.0  # later work does not count, so a busy server is given up after 10 minutes
BULK_BYTES: Final = 4 << 20  # so much shows a large commit, and not a heartbeat

WINDOW_SECONDS: Final = 14.0
SAMPLES_MIN: Final = 3
USUAL_SAMPLES: Final = 100
TIMES_SLOWER: Final = 5.0
# A smaller rise hurts nobody. TCP's round trip includes up to 40 ms by which the peer delays its acknowledgement.
FLOORS: Final = {Part.DISK: 0.02, Part.LOSS: 0.03, Part.ROUND_TRIP: 0.06}
LOAD_BYTES_PER_SECOND: Final = 8 << 20


class Signs(NamedTuple):
    """What can be seen of mysqld's work without SQL. `sent_bytes`: to the replicas that acknowledge."""

    binlog: str = ""
    binlog_bytes: int = 0
    sent_bytes: int = 0
    redo_written_ns: int = 0
    statements: int = 0  # of the probe, that it has answered


class ProbeWait:
    """Follows mysqld from the moment at which it left a probe unanswered.

    `bulk_until`: until then, it was writing, syncing or sending a large commit."""

    def __init__(self, began: float) -> None:
        self._ran_at = self._moved_at = self._committed_at = self._began = began
        self.bulk_until = -math.inf
        self._bulk_bytes = 0
        self._cpu_ns: int | None = None
        self._signs: Signs | None = None
        self._work = Pulse(0, 0).work

    def note_cpu(self, cpu_ns: int | None, now: float) -> None:
        """CPU time proves life and no more, because a hung server can spin. None: the process has ended."""
        if cpu_ns is not None and self._cpu_ns not in (None, cpu_ns):
            self._ran_at = now
        self._cpu_ns = cpu_ns

    def note_signs(self, signs: Signs, now: float) -> None:
        before = self._signs or signs
        if 0 < signs.sent_bytes - before.sent_bytes < SENT_BYTES_MIN:
            signs = signs._replace(sent_bytes=before.sent_bytes)
        self._signs = signs
        is_same = signs.binlog == before.binlog
        if grown := signs.binlog_bytes - (before.binlog_bytes if is_same else 0):
            self._committed_at, self._work = now, "its binary log grows"
            self._moved_at = synced_by(self._moved_at if is_same else now, grown, now)  # a rotation has synced the rest
        elif signs.sent_bytes > before.sent_bytes:
            self._committed_at, self._work = now, "its replicas receive"
            self._moved_at = max(self._moved_at, now)
        elif signs != before and now - self._committed_at < UNCOMMITTED_SECONDS:
            self._work = "it writes its redo log" if signs.statements == before.statements else "it answers slowly"
            self._moved_at = max(self._moved_at, now)
        self._bulk_bytes += max(grown, signs.sent_bytes - before.sent_bytes, 0)
        if self._bulk_bytes >= BULK_BYTES:
            self.bulk_until, self._bulk_bytes = self._moved_at, 0

    def pulse(self, now: float, *, is_replaceable: bool = True) -> Pulse:
        """A server that nobody would replace may be busy for any time: a restart would only lose its work."""
        moved_at = min(self._moved_at, self._began + BUSY_SECONDS_MAX) if is_replaceable else self._moved_at
        return Pulse(now - self._ran_at, max(0.0, now - moved_at), self._work)


class Sample(NamedTuple):
    """`bytes_per_second`: the traffic on this part. `noise`: a figure that overloaded processors alone could cause.

    `usual`: for a part whose usual figure the kernel knows."""

    figure: float
    bytes_per_second: float = 0.0
    noise: float = 0.0
    usual: float | None = None


class Meter:
    """Compares one part with its own past.

    A part that has become slow carries less than before. If it carries more, it is under load, and that load
    would follow the primary to any other host."""

    def __init__(self, part: Part, peer: str = "") -> None:
        self._part, self._peer = part, peer
        self._recent: deque[tuple[float, float, bool]] = deque()  # the time, the figure, whether it is raised
        self._good: deque[Sample] = deque(maxlen=USUAL_SAMPLES)
        self._usual: float | None = None
        self._raised = Stopwatch()

    def note(self, sample: Sample, now: float) -> None:
        if sample.figure < FLOORS[self._part]:
            self._good.append(sample)
        if sample.usual is not None:
            self._usual = min(sample.usual, self._usual or math.inf)
        elif self._good:
            self._usual = median_low(sample.figure for sample in self._good)
        traffic = median_low(sample.bytes_per_second for sample in self._good) if self._good else math.inf
        is_load = sample.bytes_per_second >= max(LOAD_BYTES_PER_SECOND, 1.25 * traffic) or sample.figure < sample.noise
        is_raised = not is_load and is_far_above(self._part, sample.figure, self._usual or 0.0)
        self._recent.append((now, sample.figure, is_raised))

    def read(self, now: float, *, has_commits: bool) -> Gauge | None:
        """Return None without enough recent samples. Call it regularly."""
        recent = self._recent
        # On a very slow disk, a sample itself takes seconds.
        while recent and now - recent[0][0] > WINDOW_SECONDS * (1 if len(recent) > SAMPLES_MIN else 2):
            recent.popleft()
        is_raised = sum(raised for _, _, raised in recent) >= SAMPLES_MIN
        seconds = self._raised.note(is_raised, now)
        if len(recent) < SAMPLES_MIN:
            return None
        figure = median_low(figure for _, figure, raised in recent if raised or not is_raised)
        return Gauge(self._part, figure, self._usual, self._peer, seconds if is_raised else None, has_commits)


def is_far_above(part: Part, figure: float, other: float) -> bool:
    return figure >= max(TIMES_SLOWER * other, other + FLOORS[part])
