"""The parts of the benchmark, and the order in which their clusters run.

Each kind of fault gets new clusters, one system after the other, in each round. So what disturbs the machine disturbs
all systems alike."""

from __future__ import annotations

import itertools
import traceback
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from tests.bench import (
    address,
    busy_or_slow,
    comparisons,
    drivers,
    flusher,
    footprint,
    group_commits,
    names,
    outages,
    package,
    purge,
    replica_loss,
    source,
    throughput,
    witness_log,
    zones,
)
from tests.bench.backups import on_clusters, on_one_server, verification
from tests.bench.choices import Choices, in_turn
from tests.bench.clusters import START, System
from tests.bench.production import course
from tests.bench.results import Results, Samples

Step = Callable[[System, Choices], Samples]
Measured = tuple[str, str, Samples]  # with its part and its system


class Part(NamedTuple):
    """The `steps` run one after the other on a cluster. `is_harmless`: the next part can use that cluster.

    The steps in `once` follow in the first round only."""

    systems: tuple[str, ...]
    steps: tuple[Step, ...] = ()
    is_harmless: bool = False
    once: tuple[Step, ...] = ()


THROUGHPUT: Final = "throughput"  # it has no steps: its clusters exist side by side
ADDRESS: Final = "address"
NEW_LOGIN: Final = "new-login"
DRIVERS: Final = "drivers"
ZONES: Final = "zones"
PACKAGE: Final = "package"  # its two clusters exist side by side
BACKUPS: Final = "backups"  # each of its steps starts what it needs
PRODUCTION: Final = "production"  # its clusters serve all rounds
VERIFICATION: Final = "verification"
COMPARISONS: Final = "comparisons"
SOURCE: Final = "source"
WITNESS: Final = "witness"
BUSY: Final = "busy"
SLOW_PRIMARY: Final = "slow-primary"
_WITH_DEFAULTS: Final = {BUSY: busy_or_slow.busy, SLOW_PRIMARY: busy_or_slow.slow_primary}  # on their own clusters
_WHOLE: Final = {
    VERIFICATION: verification.measure,
    COMPARISONS: comparisons.measure,
    SOURCE: source.measure,
    PACKAGE: package.measure,
}
_OF_BACKUPS: Final = {"data": on_one_server.data, "archive": on_clusters.archive, "outage": on_clusters.outage}
_ENGINES: Final = (names.RAFTCTL, names.ENGINE_GROUP)
_GROUPS: Final = (names.GROUP, names.GROUP_TUNED)
_SILENT: Final = (*_ENGINES, *_GROUPS, names.FIVE, names.HASTY)
PARTS: Final = {
    THROUGHPUT: Part((names.RAFTCTL, names.FROM_MEMORY, names.PLAIN, names.EACH_EVENT)),
    "idle": Part(_ENGINES, (footprint.idle,), is_harmless=True),
    "commands": Part(_ENGINES, (footprint.commands,), is_harmless=True),
    "clusters": Part((names.FIVE,), (footprint.clusters,), is_harmless=True),
    "switchover": Part((*_ENGINES, *_GROUPS, names.SCRIPT), (outages.switchover,), is_harmless=True),
    "group-commits": Part((names.ENGINE_GROUP, *_GROUPS), (group_commits.commits,), is_harmless=True),
    "killed": Part(
        (*_ENGINES, names.OLD_KERNEL, *_GROUPS, names.SCRIPT, names.SCRIPT_OF_NINE, names.NINE), (outages.killed,)
    ),
    "flusher": Part((names.RAFTCTL, names.WITHOUT_FLUSHER), (outages.switchover, outages.killed), once=(flusher.bulk,)),
    "aged": Part((names.RAFTCTL, names.MEDIUM, names.LARGE), (outages.killed, footprint.idle)),
    "frozen": Part(_SILENT, (outages.frozen,)),
    "host-lost": Part(_SILENT, (outages.host_lost,)),
    "isolated": Part(_SILENT, (outages.isolated,)),
    ADDRESS: Part(
        (names.WITH_VIP,),
        (address.killed, address.host_lost, address.host_lost_impatient, address.isolated),
        once=(address.without_controllers, address.hangs),
    ),
    NEW_LOGIN: Part((names.WITH_VIP,), (address.killed_while_searching,)),
    DRIVERS: Part(names.WITH_DRIVERS, drivers.STEPS),
    "bare-switchover": Part((names.RAFTCTL, names.SCRIPT), (outages.switchover,)),
    "replica-loss": Part((names.TWO, names.TWO_AVAILABLE), (outages.killed, replica_loss.pauses)),
    WITNESS: Part((names.TWO, names.TWO_AVAILABLE, names.TWO_EARLIER)),
    "purge": Part((names.RAFTCTL, names.PLAIN), (purge.pause,)),
    "returned": Part((names.RAFTCTL,), (outages.returned,)),
    "outage": Part(_ENGINES, (outages.outage,)),
    "majority-lost": Part((*_ENGINES, names.GROUP), (outages.majority_lost,)),
    PACKAGE: Part((names.RAFTCTL,)),
    ZONES: Part((names.PLAIN_ZONED, names.ZONED, names.WITH_REGION), (zones.links, zones.commits, zones.losses)),
    PRODUCTION: Part((*_ENGINES, names.SCRIPT)),
    BUSY: Part(_ENGINES),
    SLOW_PRIMARY: Part(_ENGINES),
    BACKUPS: Part((names.RAFTCTL,)),
    VERIFICATION: Part((names.RAFTCTL,)),
    COMPARISONS: Part((names.RAFTCTL,)),
    SOURCE: Part((names.RAFTCTL,)),
}


def lives(parts: Collection[str]) -> list[list[str]]:
    """Return which parts share a cluster: all harmless ones. A fault needs a cluster without work left to do."""
    stepped = [part for part in PARTS if part in parts and PARTS[part].steps]
    harmless = [part for part in stepped if PARTS[part].is_harmless]
    return [life for life in (harmless, *([part] for part in stepped if part not in harmless)) if life]


def measure(
    results: Results, systems: Mapping[str, Collection[str]], choices: Choices, failed: set[str]
) -> Iterator[Measured]:
    """Measure the parts that `results` names, each on its `systems`.

    A part in which a cluster fails goes on, and is added to `failed`."""

    def guarded(parts: Sequence[str], measured: Iterator[Measured]) -> Iterator[Measured]:
        try:
            yield from measured
        except Exception:  # noqa: BLE001 (the samples of the other clusters still count)
            traceback.print_exc()
            failed.update(parts)

    if THROUGHPUT in results:
        chosen = [name for name in PARTS[THROUGHPUT].systems if name in systems[THROUGHPUT]]
        found = throughput.measure(chosen, choices, results[THROUGHPUT])
        yield from guarded([THROUGHPUT], ((THROUGHPUT, name, samples) for name, samples in found))
    for step in choices.steps if BACKUPS in results else ():
        yield from guarded([BACKUPS], ((BACKUPS, names.RAFTCTL, samples) for samples in _OF_BACKUPS[step](choices)))
    for part, whole in _WHOLE.items():
        if part in results:
            yield from guarded([part], ((part, names.RAFTCTL, samples) for samples in whole(choices)))
    if PRODUCTION in results:
        yield from guarded(
            [PRODUCTION], ((PRODUCTION, *found) for found in course.measure(systems[PRODUCTION], choices))
        )
    if WITNESS in results:
        yield from guarded([WITNESS], ((WITNESS, *found) for found in witness_log.measure(systems[WITNESS], choices)))
    for part, name in itertools.product(_WITH_DEFAULTS, _ENGINES):
        if part in results and name in systems[part]:
            yield from guarded([part], ((part, name, samples) for samples in _WITH_DEFAULTS[part](name, choices)))
    if ZONES in results:
        yield from guarded([ZONES], ((ZONES, names.WITH_REGION, samples) for samples in zones.simulated()))
    for number, life in itertools.product(range(choices.rounds), lives(results)):
        chosen = list(dict.fromkeys(name for part in life for name in systems[part]))
        for name in in_turn(chosen, number):
            parts = [part for part in life if name in systems[part]]
            yield from guarded(parts, _on_new_clusters(name, parts, choices, is_first=not number))


def _on_new_clusters(name: str, parts: Sequence[str], choices: Choices, *, is_first: bool) -> Iterator[Measured]:
    # The script survives only one fault. It is the yardstick, so it needs as many samples as raftctl.
    is_used_up = name == names.SCRIPT and outages.killed in PARTS[parts[0]].steps
    for _ in range(choices.faults if is_used_up else 1):
        with START[name]() as system:
            for part in parts:
                for step in PARTS[part].steps + (PARTS[part].once if is_first else ()):
                    yield part, name, step(system, choices)
