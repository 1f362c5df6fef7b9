"""The Raft timers of a running cluster: `raft.election_timeout` and `raft.heartbeat_interval`.

Members apply an entry at different moments. So a change takes up to three entries (`planner/settings/timers.py`):
1. `ChangeSettings`. Every member sends at the faster pace, old or new, and waits with the longer timeout.
2. `AdvanceTimers`. All have confirmed that. The new timers are in force.
3. `AdvanceTimers`. No longer lease from before can still run. Until then, a failover that relies on the lease waits
   for the old one."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.commands import AdvanceTimers, Rejection
from raftctl.cluster.state import ClusterState, Settings, Timers

replace = msgspec.structs.replace

ELECTION_TIMEOUT_MIN: Final = 0.05  # seconds; with less, normal pauses of a machine look like a dead leader
ELECTION_TIMEOUT_MAX: Final = 60.0  # for a change; a lease then lasts four minutes
HEARTBEAT_INTERVAL_MIN: Final = 0.005


def times_of(settings: Settings) -> tuple[float, float]:
    return settings.election_timeout, settings.heartbeat_interval


def with_times(settings: Settings, election_timeout: float, heartbeat_interval: float) -> Settings:
    return replace(settings, election_timeout=election_timeout, heartbeat_interval=heartbeat_interval)


def what_is_wrong(election_timeout: float, heartbeat_interval: float) -> str | None:
    """Return why a running cluster must not get these timers, None if it may."""
    if not ELECTION_TIMEOUT_MIN <= election_timeout <= ELECTION_TIMEOUT_MAX:
        limits = f"{ELECTION_TIMEOUT_MIN * 1000:g}ms and {ELECTION_TIMEOUT_MAX:g}s"
        return f"election_timeout must be between {limits}, not {election_timeout:g}s"
    if not HEARTBEAT_INTERVAL_MIN <= heartbeat_interval <= election_timeout / 2:
        limits = f"{HEARTBEAT_INTERVAL_MIN * 1000:g}ms and half of election_timeout ({election_timeout:g}s)"
        return f"heartbeat_interval must be between {limits}, not {heartbeat_interval:g}s"
    return None


def timers_of(state: ClusterState) -> Timers:
    election, heartbeat = times_of(state.settings)
    return state.timers or Timers(
        serial=0, election_timeout=election, heartbeat_interval=heartbeat, pace=election, lease_timeout=election
    )


def asked_for(state: ClusterState) -> Settings:
    """Return the settings as the administrator gave them. Their timers may not be in force yet."""
    return with_times(state.settings, *timers_of(state).wanted)


def is_settled(state: ClusterState) -> bool:
    timers = timers_of(state)
    return times_of(state.settings) == timers.wanted and timers.pace == timers.election_timeout


def with_settings(state: ClusterState, wanted: Settings) -> ClusterState:
    """Give the state new settings. New timers take their first step; an earlier change may still be under way."""
    now, (election, heartbeat) = timers_of(state), times_of(wanted)
    if (election, heartbeat) == now.wanted:
        return replace(state, settings=with_times(wanted, *times_of(state.settings)))
    timers = Timers(
        serial=now.serial + 1,
        election_timeout=election,
        heartbeat_interval=heartbeat,
        pace=min(now.pace, election),
        lease_timeout=max(now.lease_timeout, election),
    )
    times = max(state.settings.election_timeout, election), min(state.settings.heartbeat_interval, heartbeat)
    return replace(state, settings=with_times(wanted, *times), timers=timers)


def advance(state: ClusterState, command: AdvanceTimers) -> ClusterState | Rejection:
    if state.timers is None or command.serial != state.timers.serial:
        return Rejection.STALE
    timers = replace(state.timers, serial=command.serial + 1, pace=state.timers.election_timeout)
    if is_settled(state):
        timers = replace(timers, lease_timeout=timers.election_timeout)
    return replace(state, settings=asked_for(state), timers=timers)
