"""What `doctor` says about zones: which can be lost, and what the distances cost. None of these checks fails."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from raftctl.bootstrap.checks.finding import Finding, passed, warning
from raftctl.bootstrap.checks.layout_survey import LayoutSurvey
from raftctl.bootstrap.checks.reachability import RoundTrips
from raftctl.cluster.settings.zones import LAYOUTS, by_zone
from raftctl.cluster.state import ClusterState
from raftctl.durations import milliseconds
from raftctl.inventory.load import SETTINGS
from raftctl.planner.prediction.zone_layout import helpful_settings, judge_layout, settled
from raftctl.status.issues import zone_text

TRIPS_PER_TIMEOUT: Final = 10  # an election takes several round trips, and a busy link is slower than an idle one
_GROUP_LAYOUTS: Final = "use three zones, each with less than half of the data members (1+1+1, 2+2+1), or 1+1+witness"


def check_zones(survey: LayoutSurvey) -> list[Finding]:
    layout, has_cluster = survey.layout, survey.has_cluster
    if all(member.vote and not member.zone for member in layout.members.values()):
        return []
    return [
        *judge_zones(layout, has_cluster=has_cluster),
        *judge_round_trips(layout, survey.round_trips, has_cluster=has_cluster),
    ]


def judge_zones(layout: ClusterState, *, has_cluster: bool) -> Iterator[Finding]:
    zones = judge_layout(layout)
    if safe := [zone.name for zone in zones if zone.can_be_lost]:
        yield passed(layout.cluster, "zones", f"while all members are well, zone {' or '.join(safe)} can be lost")
    needed = [zone for zone in zones if not zone.can_be_lost]
    fix = _what_helps(layout, has_cluster=has_cluster) if needed else ""
    for zone in needed:
        yield warning(layout.cluster, "zones", zone_text(zone), fix)
    if zones and (unplaced := [name for name in layout.voting_members if not layout.members[name].zone]):
        what = f"no zone is set for {', '.join(unplaced)}, so raftctl assumes a place outside all zones"
        fix = f"run `raftctl member set {unplaced[0]} zone=ZONE`" if has_cluster else "set raftctl_zone for each host"
        yield warning(layout.cluster, "zones", what, fix)


def _what_helps(layout: ClusterState, *, has_cluster: bool) -> str:
    if changes := helpful_settings(layout):
        price = ". Writes then go on with fewer copies while a zone is lost" if "durability_policy" in changes else ""
        return _to_set(changes, has_cluster=has_cluster) + price
    return LAYOUTS if layout.engine.traits.counts_acks else _GROUP_LAYOUTS


def _to_set(changes: Mapping[str, object], *, has_cluster: bool) -> str:
    named = {key: str(changes[field]).lower() for key, field in SETTINGS.items() if field in changes}
    if has_cluster:
        return f"run `raftctl config set {' '.join(f'{key}={value}' for key, value in named.items())}`"
    return f"set {' and '.join(f'`{key}: {value}`' for key, value in named.items())} in the inventory"


# --- round trips --------------------------------------------------------------------------------------


def judge_round_trips(layout: ClusterState, trips: RoundTrips, *, has_cluster: bool) -> Iterator[Finding]:
    """Say how far apart the zones are, and what follows for commits and elections."""
    name, voters = layout.cluster, layout.voting_members
    places = {f"zone {zone}": members for zone, members in by_zone(layout.members.values()).items()}
    places |= {member.name: (member.name,) for member in layout.members.values() if not member.zone}
    for place, members in places.items():
        longest = {other: _longest(trips, set(members) & set(voters), there) for other, there in places.items()}
        found = [
            f"{milliseconds(seconds)} {'within it' if other == place else f'to {other}'}"
            for other, seconds in longest.items()
            if seconds is not None
        ]
        if found:
            yield passed(name, "round-trip", f"from {place}: {', '.join(found)}")
    if missing := [
        f"{one} to {other}" for one in voters for other in voters if one != other and (one, other) not in trips
    ]:
        yield warning(name, "round-trip", f"not measured: {', '.join(missing)}", "check these hosts and their links")
    waits = {primary: commit_seconds(layout, primary, trips) for primary in layout.data_members}
    for primary, seconds in waits.items():
        if seconds:
            what = f"as the primary, each commit waits at least {milliseconds(seconds)} for the network"
            limit = f", so one session commits at most {1 / seconds:.0f} times a second" if seconds >= 0.001 else ""
            yield passed(primary, "round-trip", what + limit)
    if (slowest := _longest(trips, voters, voters)) is not None:
        yield _election(layout, slowest, has_cluster=has_cluster)


def commit_seconds(layout: ClusterState, primary: str, trips: RoundTrips) -> float | None:
    """Return the round trip to the last replica that a commit needs. None if it needs none, or one is not measured."""
    state = settled(layout, primary)
    times = sorted(trips[primary, m] for m in state.acknowledgers if (primary, m) in trips)
    return times[state.required_acks - 1] if 0 < state.required_acks <= len(times) == len(state.acknowledgers) else None


def _election(layout: ClusterState, slowest: float, *, has_cluster: bool) -> Finding:
    timeout, needed = layout.settings.election_timeout, TRIPS_PER_TIMEOUT * slowest
    what = f"voters are up to {milliseconds(slowest)} apart, and raft.election_timeout ({timeout:g} s)"
    if timeout >= needed:
        return passed(layout.cluster, "election", f"{what} is at least {TRIPS_PER_TIMEOUT} times that")
    fix = _to_set({"election_timeout": f"{math.ceil(needed)}s"}, has_cluster=has_cluster)
    what += f" is less than {TRIPS_PER_TIMEOUT} times that: a slow moment may cause a failover"
    return warning(layout.cluster, "election", what, f"{fix}, or make distant members async, without a vote")


def _longest(trips: RoundTrips, sources: Collection[str], targets: Collection[str]) -> float | None:
    return max((trips[one, other] for one in sources for other in targets if (one, other) in trips), default=None)
