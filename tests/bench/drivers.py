"""What applications on real drivers see in a planned switchover."""

from __future__ import annotations

import itertools
import math
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Final

from raftctl.cluster.request_bodies import SwitchoverRequest
from raftctl.operations.requests import PrimaryChange
from tests.bench.address import both_addresses
from tests.bench.choices import WAYS, Choices
from tests.bench.clusters import System
from tests.bench.results import Samples
from tests.support.drivers.programs import DRIVERS
from tests.support.drivers.run import READ_ONLY, Attempt, Load, longest_pause, longest_wait, run_driver

SESSION_AGE_SECONDS: Final = 1.6  # a pool's sessions are old; raftctl would let young ones end by themselves
QUIET_SECONDS: Final = 1.0  # after the last client has moved, pauses still count and nobody asks for the status


def switchovers(system: System, choices: Choices, *, driver: str, way: str) -> Samples:
    if driver not in choices.drivers or way not in choices.ways:
        return {}
    assert system.stage
    with (
        both_addresses(system) as addresses,
        run_driver(driver, addresses[way], system.stage.database, think_ms=choices.think_ms) as load,
    ):
        spans, moved = [], time.monotonic()
        for _ in range(choices.switchovers):
            began, moved = _switch_over(system, load, not_before=moved + SESSION_AGE_SECONDS)
            spans.append((began, moved + QUIET_SECONDS))
            _sleep_until(moved + QUIET_SECONDS)
    found = figures(load.attempts(), spans) | {"lost": [len(load.lost(system.endpoint(system.primary)))]}
    return {f"{driver} {way} {figure}": samples for figure, samples in found.items()}


STEPS: Final = tuple(partial(switchovers, driver=driver, way=way) for way, driver in itertools.product(WAYS, DRIVERS))


def _switch_over(system: System, load: Load, *, not_before: float) -> tuple[float, float]:
    """Make the next member the primary. Returns the time of the request, and when the last client had moved."""
    assert system.stage
    before = system.stage.wait_healthy()
    target = system.names[(system.names.index(before.primary) + 1) % len(system.names)]
    change = PrimaryChange(system.stage.cluster, before, "switchover", SwitchoverRequest(target=target), None)
    change.plan()
    old = load.commits()[-1].server
    _sleep_until(not_before)
    began = time.monotonic()
    change.send()
    time.sleep(QUIET_SECONDS)
    return began, load.wait_for_all(began, other_than=old)


def _sleep_until(moment: float) -> None:
    time.sleep(max(0.0, moment - time.monotonic()))


def figures(attempts: Sequence[Attempt], spans: Sequence[tuple[float, float]]) -> Samples:
    """Return a sample for each switchover, and the total of each kind of error.

    Errors count until the next switchover, because a pool may hand out a dead connection much later."""
    found: Samples = defaultdict(list)
    failed = [one for one in attempts if one.code]
    borders = itertools.pairwise([-math.inf, *(began for began, _ in spans[1:]), math.inf])
    for span, (since, until) in zip(spans, borders, strict=True):
        errors = [one for one in failed if since < one.at <= until]
        found["pause"].append(longest_pause(attempts, *span))
        found["wait"].append(longest_wait(attempts, *span))
        found["errors"].append(len(errors))
        found["read_only"].append(sum(one.code == READ_ONLY for one in errors))
        found["refused"].append(sum(one.stage == "connect" for one in errors))
        found["in_doubt"].append(sum(one.is_in_doubt for one in errors))
    return found | {key: [count] for key, count in Counter(f"error {one.stage} {one.code}" for one in failed).items()}
