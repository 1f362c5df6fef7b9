"""Commits and outages on 2+2+witness, with delay between the zones and to a distant region.

The clients have no delay to any member, as if they were always in the primary's zone."""

from __future__ import annotations

import itertools
import statistics
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from raftctl.client.waiting import on_all
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.base import Target
from tests.bench import non_voters, outages
from tests.bench.choices import Choices
from tests.bench.clusters import GIVE_UP_SECONDS, PATIENCE_SECONDS, REGION, System
from tests.bench.results import Samples
from tests.bench.sandboxes import as_root, place
from tests.bench.unmanaged import DATABASE
from tests.support.faults.delay import round_trip_seconds
from tests.support.waiting import wait_until

# Even the region has applied a commit before the next begins. Otherwise its servers would take the processors from it.
PAUSE_SECONDS: Final = 0.04
_ACKNOWLEDGES: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_replica_status'"


def simulated() -> Iterator[Samples]:
    """Yield what needs no cluster."""
    yield non_voters.measure()


def links(system: System, choices: Choices) -> Samples:
    """Measure the round trips, in ms. They include the relay's own time."""
    layout, first = system.sandbox.layout, system.names[0]
    ends = {"zone_trip": _other_zone(system, first), "region_trip": _region(system)}
    return {key: [1000 * round_trip_seconds(layout.network(), first, there[0])] for key, there in ends.items() if there}


def commits(system: System, choices: Choices) -> Samples:
    """Return the median latency of one client's single-row inserts, in ms."""
    latencies = []
    with connect(system.endpoint(_settled_primary(system)), timeout=PATIENCE_SECONDS) as conn:
        end = time.monotonic() + choices.seconds
        while (began := time.monotonic()) < end:
            conn.execute(f"INSERT INTO {DATABASE}.side VALUES ()")
            latencies.append(1000 * (time.monotonic() - began))
            time.sleep(PAUSE_SECONDS)
    return {"commit": [statistics.median(latencies)]}


def losses(system: System, choices: Choices) -> Samples:
    """Return the seconds without writes. With a region, only the primary's host is lost."""
    if not system.stage:
        return {}
    kinds = {"host_lost": _host_lost}
    if not _region(system):
        kinds |= {"zone_lost": _zone_lost, "other_zone_lost": _other_zone_lost, "leader_lost": _zone_lost_with_leader}
    found: Samples = {key: [] for key in kinds}
    for _ in range(choices.faults):
        for key, lose in kinds.items():
            _restore_power(system)
            found[key].append(lose(system))
    return found


def _host_lost(system: System) -> float:
    return outages.gap(system, partial(_cut_power, system, [_place_primary(system, beside_leader=False)]))


def _zone_lost(system: System, *, beside_leader: bool = False) -> float:
    zone = _zone(system, _place_primary(system, beside_leader=beside_leader))
    return outages.gap(system, partial(_cut_power, system, zone))


def _zone_lost_with_leader(system: System) -> float:
    """The worst case for the comparison: the leader would have survived the loss of the primary's host."""
    return _zone_lost(system, beside_leader=True)


def _other_zone_lost(system: System) -> float:
    """The primary stays. Its commits wait until the replica in its own zone may acknowledge."""
    primary = _place_primary(system, beside_leader=True)
    with system.writing() as acknowledged:
        _cut_power(system, _other_zone(system, primary))
        times, before = acknowledged[primary], len(acknowledged[primary])
        wait_until(lambda: len(times) > before, what="writes in one zone", timeout=GIVE_UP_SECONDS)
        return max(later - earlier for earlier, later in itertools.pairwise(times))


def _cut_power(system: System, names: Sequence[str]) -> None:
    """The members hear nothing of it. A kill alone would close the connections, which they notice at once."""
    sandbox = system.sandbox
    sandbox.freeze_hosts(names)
    sandbox.partition([names], one_way=True)
    sandbox.power_off(names)


def _restore_power(system: System) -> None:
    sandbox = system.sandbox
    if off := [name for name in system.names if not sandbox.host(name).is_on()]:
        sandbox.heal()
        on_all(lambda name: sandbox.start(name, Target.HOST), off)


def _place_primary(system: System, *, beside_leader: bool) -> str:
    """Return the primary, once the Raft leader is the other member of its zone, or else outside its zone."""
    stage = system.stage
    assert stage

    def placed() -> str | None:
        primary, leader = _settled_primary(system), stage.wait_healthy().leader
        fit = [name for name in (_zone if beside_leader else _other_zone)(system, leader) if name != leader]
        if primary in fit:
            return primary
        if fit:
            stage.make_primary(fit[0])
        else:  # the witness leads
            stage.sandbox.kill(leader, Target.CONTROLLER)
            stage.wait(lambda status: status.leader not in (None, leader), "another leader")
            stage.sandbox.start(leader, Target.CONTROLLER)
        return None

    return wait_until(placed, what="the primary and the leader in their places", timeout=2 * GIVE_UP_SECONDS)


def _settled_primary(system: System) -> str:
    """Return the primary, once both replicas in the other zone acknowledge, and no other."""

    def acknowledges(name: str) -> bool:
        with as_root(place(system.sandbox, name).socket) as conn:
            return conn.query(_ACKNOWLEDGES)[0]["Value"] == "ON"

    def is_zoned() -> bool:
        primary = system.primary
        replicas = (name for name in (*system.names, *_region(system)) if name != primary)
        return list(filter(acknowledges, replicas)) == _other_zone(system, primary)

    wait_until(is_zoned, what="commits that wait for the other zone", timeout=GIVE_UP_SECONDS)
    if system.stage:
        system.settle()
    return system.primary


def _zone(system: System, name: str) -> list[str]:
    """Return the data members in this member's zone."""
    member = system.sandbox.layout.member
    return [other for other in system.names if member(other).zone == member(name).zone]


def _other_zone(system: System, name: str) -> list[str]:
    return [other for other in system.names if other not in _zone(system, name)]


def _region(system: System) -> list[str]:
    return [member.name for member in system.sandbox.layout.members if member.zone == REGION]
