"""How long writes pause without the only replica, against the loss of the primary: two data hosts and a witness."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from functools import partial

from raftctl.sandbox.base import Target
from tests.bench import outages
from tests.bench.choices import Choices
from tests.bench.clusters import GIVE_UP_SECONDS, System
from tests.bench.results import Samples
from tests.support.flushers import THROUGH_FLUSHER, wait_for_way
from tests.support.waiting import wait_until


def pauses(system: System, choices: Choices) -> Samples:
    """Return the longest pause of each fault and of the replica's return, in seconds."""
    sandbox, mysqld, host = system.sandbox, Target.MYSQLD, Target.HOST

    def back_to_flusher(name: str) -> None:
        """A failure within a minute would count as a repeated one, and make the next return take longer."""
        wait_for_way(system.stage, [name], THROUGH_FLUSHER)
        sandbox.stop(name, Target.CONTROLLER)
        sandbox.start(name, Target.CONTROLLER)

    faults = {
        "killed": (system.kill_mysqld, system.start_mysqld),
        "frozen": (partial(sandbox.freeze, target=mysqld), partial(sandbox.thaw, target=mysqld)),
        "host_frozen": (partial(sandbox.freeze, target=host), partial(sandbox.thaw, target=host)),
        "isolated": (lambda name: sandbox.partition([[name]], one_way=False), lambda _: sandbox.heal()),
        "stopped": (partial(sandbox.stop, target=mysqld), system.start_mysqld),
        "flusher_killed": (partial(sandbox.kill, target=Target.FLUSHER), back_to_flusher),
        "flusher_frozen": (partial(sandbox.freeze, target=Target.FLUSHER), back_to_flusher),
    }
    found = outages.host_lost(system, choices)
    for _, (key, (begin, end)) in itertools.product(range(choices.faults), faults.items()):
        primary = system.primary
        (replica,) = set(system.names) - {primary}
        with system.writing() as acknowledged:
            times = acknowledged[primary]
            found.setdefault(f"replica_{key}", []).append(_pause(times, partial(begin, replica)))
            found.setdefault("replica_back", []).append(_pause(times, partial(end, replica), system.settle))
    return found


def _pause(times: list[float], *steps: Callable[[], object]) -> float:
    first = len(times) - 1
    for step in steps:
        step()
    enough = len(times) + 100
    wait_until(lambda: len(times) > enough, what="writes", timeout=GIVE_UP_SECONDS)
    return max(later - earlier for earlier, later in itertools.pairwise(times[first:]))
