"""The Raft timers of a running cluster: `raft.election_timeout` and `raft.heartbeat_interval`.

`apply` refuses to change them, as it did in 1.0.0, and all releases must derive the same state from one log. So a
change is a `Record` in the history. A controller lays the newest one over the stored settings (`in_force`). The leader
repeats it before the history forgets it.

Members apply an entry at different moments. So a change takes up to three entries (`planner/timers.py`):
1. Every member sends at the faster pace, old or new, and waits for the others with the longer timeout.
2. All have confirmed that. The new timers are in force.
3. No longer lease from before can still run. Until then, a failover that relies on the lease waits for the old one."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

import msgspec

from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState, HistoryEntry, Settings

replace = msgspec.structs.replace

ELECTION_TIMEOUT_MIN: Final = 0.05  # seconds; with less, normal pauses of a machine look like a dead leader
ELECTION_TIMEOUT_MAX: Final = 60.0  # for a change; a lease then lasts four minutes
HEARTBEAT_INTERVAL_MIN: Final = 0.005


class Timers(msgspec.Struct, frozen=True, kw_only=True):
    """The `detail` of a record. Times are in seconds. These fields are stored: add only fields with defaults.

    `serial`: grows with each record. Of two records with the same serial, the first one counts.
    `election_timeout`, `heartbeat_interval`: what the operator has asked for.
    `patience`: the election timeout with which members wait for each other now.
    `pace`, `pace_heartbeat`: the election timeout and heartbeat interval by which they send now.
    `lease_timeout`: the longest election timeout under which a lease that may still run was granted.

    For `raftctl config undo`:
    `election_before`, `heartbeat_before`: the values before the operator's last change of the timers.
    `changes`: how many changes concerned the timers alone. The stored `settings_number` does not count them.
    `stored_number`: the stored `settings_number` after that last change. `alone`: it concerned the timers alone."""

    serial: int
    election_timeout: float
    heartbeat_interval: float
    patience: float
    pace: float
    pace_heartbeat: float
    lease_timeout: float
    election_before: float
    heartbeat_before: float
    changes: int = 0
    stored_number: int = -1
    alone: bool = False

    @property
    def wanted(self) -> tuple[float, float]:
        return self.election_timeout, self.heartbeat_interval

    @property
    def is_settled(self) -> bool:
        return (self.patience, self.pace, self.pace_heartbeat) == (self.election_timeout, *self.wanted)

    def record(self, state: ClusterState, *, member: str, why: str, by: str = "raftctl") -> Record:
        detail = msgspec.structs.asdict(self)
        return Record(kind=Event.CHANGE_TIMERS, member=member, epoch=state.epoch, why=why, by=by, detail=detail)


def times_of(settings: Settings) -> tuple[float, float]:
    return settings.election_timeout, settings.heartbeat_interval


def with_times(settings: Settings, election_timeout: float, heartbeat_interval: float) -> Settings:
    return replace(settings, election_timeout=election_timeout, heartbeat_interval=heartbeat_interval)


def default_heartbeat(election_timeout: float) -> float:
    return min(0.3, 0.3 * election_timeout)


def what_is_wrong(election_timeout: float, heartbeat_interval: float) -> str | None:
    """Return why a running cluster must not get these timers, None if it may."""
    if not ELECTION_TIMEOUT_MIN <= election_timeout <= ELECTION_TIMEOUT_MAX:
        limits = f"{ELECTION_TIMEOUT_MIN * 1000:g}ms and {ELECTION_TIMEOUT_MAX:g}s"
        return f"election_timeout must be between {limits}, not {election_timeout:g}s"
    if not HEARTBEAT_INTERVAL_MIN <= heartbeat_interval <= election_timeout / 2:
        limits = f"{HEARTBEAT_INTERVAL_MIN * 1000:g}ms and half of election_timeout ({election_timeout:g}s)"
        return f"heartbeat_interval must be between {limits}, not {heartbeat_interval:g}s"
    return None


def unchanged(settings: Settings) -> Timers:
    """Return the timers of a cluster whose history has no record of a change."""
    election, heartbeat = times_of(settings)
    return Timers(
        serial=0,
        election_timeout=election,
        heartbeat_interval=heartbeat,
        patience=election,
        pace=election,
        pace_heartbeat=heartbeat,
        lease_timeout=election,
        election_before=election,
        heartbeat_before=heartbeat,
    )


def newest(history: Iterable[HistoryEntry]) -> tuple[Timers, HistoryEntry] | None:
    """Return the timers that count, with their entry. None if `history` has no valid record of them."""
    found = [(timers, entry) for entry in history if entry.kind == Event.CHANGE_TIMERS and (timers := _read(entry))]
    return max(found, key=lambda one: one[0].serial, default=None)


def _read(entry: HistoryEntry) -> Timers | None:
    try:
        timers = msgspec.convert(entry.detail, Timers)
    except msgspec.ValidationError:
        return None
    beats = 0 < timers.pace_heartbeat <= timers.heartbeat_interval < timers.election_timeout
    waits = 0 < timers.pace <= timers.election_timeout <= timers.patience <= timers.lease_timeout < math.inf
    return timers if beats and waits else None


def in_force(stored: ClusterState, timers: Timers) -> ClusterState:
    """Return the state by which a controller acts: `stored` with the timers that hold now."""
    before, times = stored.settings_before, timers.wanted
    if timers.stored_number == stored.settings_number:  # no other setting has changed since
        before, times = stored.settings if timers.alone else before, (timers.election_before, timers.heartbeat_before)
    return replace(
        stored,
        settings=with_times(stored.settings, timers.patience, timers.pace_heartbeat),
        settings_number=stored.settings_number + timers.changes,
        settings_before=with_times(before, *times) if before else None,
    )
