"""The steps by which the leader changes the Raft timers of a running cluster (`cluster/timers.py`)."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.state import HISTORY_LIMIT, ClusterState, HistoryEntry, Settings
from raftctl.cluster.timers import Timers, times_of, what_is_wrong
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView

replace = msgspec.structs.replace

OLD_LEADER_TIMEOUTS: Final = 1.25  # a former leader grants leases for one election timeout; clocks may differ


def refuse_change(state: ClusterState, view: ClusterView, wanted: Settings, *, first: Settings) -> list[Refusal]:
    """Return why the cluster cannot get the timers of `wanted` now. `first`: the settings of its bootstrap."""
    if not state.primary:
        return [Refusal(Reason.CHANGE_UNDER_WAY, f"a {state.phase.value} is in progress")]
    if times_of(wanted) == times_of(first):
        return []  # every release can work with these
    if wrong := what_is_wrong(*times_of(wanted)):
        return [Refusal(Reason.INVALID_SETTINGS, wrong)]
    hint = "start it, and upgrade it with `raftctl bootstrap`. If it is lost for good, run `raftctl member remove`"
    text = "does not answer, or its raftctl is too old to change the Raft timers"
    return [
        Refusal(Reason.NEEDS_UPGRADE, f"{name} {text}", name, hint)
        for name in state.members
        if (report := view.report(state, name)) is None or report.timers is None
    ]


def begin_change(now: Timers, wanted: Settings, *, stored_number: int, alone: bool) -> tuple[Timers, str]:
    """Return the first record of a change, and its reason. An earlier change may still be under way."""
    election, heartbeat = times_of(wanted)
    first = Timers(
        serial=now.serial + 1,
        election_timeout=election,
        heartbeat_interval=heartbeat,
        patience=max(now.patience, election),
        pace=min(now.pace, election),
        pace_heartbeat=min(now.pace_heartbeat, heartbeat),
        lease_timeout=max(now.lease_timeout, election),
        election_before=now.election_timeout,
        heartbeat_before=now.heartbeat_interval,
        changes=now.changes + alone,
        stored_number=stored_number,
        alone=alone,
    )
    pairs = zip(("election_timeout", "heartbeat_interval"), now.wanted, first.wanted, strict=True)
    return first, "; ".join(f"{name}: {old:g} s -> {new:g} s" for name, old, new in pairs if old != new)


def next_step(
    stored: ClusterState, view: ClusterView, now: Timers, entry: HistoryEntry, *, state: ClusterState
) -> tuple[Timers, str] | None:
    """Return the next record and its reason, None if none is due.

    `stored`: the state as `apply` made it. `state`: the state in force. `entry`: the record of `now`."""
    heard = {name: report.timers for name in state.members if (report := view.report(state, name))}
    following = replace(now, serial=now.serial + 1)
    old = [name for name, serial in heard.items() if serial is None]
    if old and now.wanted != times_of(stored.settings):
        # After a rollback. As the leader, this member would not wait for a lease that is longer than it knows.
        back, why = begin_change(now, stored.settings, stored_number=stored.settings_number, alone=True)
        return back, f"{why}: {', '.join(old)} runs a raftctl that knows only the timers of the bootstrap"
    # Members that are silent are not awaited. When they return, the pre-vote keeps them from causing an election.
    listened = view.listening_seconds >= state.settings.silence_deadline or heard.keys() == state.members.keys()
    confirmed = listened and all(serial in (None, now.serial) for serial in heard.values())
    if confirmed and not now.is_settled:
        election, heartbeat = now.wanted
        return replace(following, patience=election, pace=election, pace_heartbeat=heartbeat), "the timers are in force"
    # A controller shortens its own lease when it applies a shorter timeout. `listening_seconds` begins anew then.
    is_late = view.listening_seconds >= OLD_LEADER_TIMEOUTS * now.lease_timeout
    if confirmed and is_late and heard.get(state.primary) == now.serial and now.lease_timeout > now.patience:
        return replace(following, lease_timeout=now.patience), "no longer lease from before can still run"
    if len(stored.history) > HISTORY_LIMIT // 2 and entry.index < stored.history[-HISTORY_LIMIT // 2].index:
        return following, "unchanged; repeated before the history forgets them"
    return None
