"""The clusters of the part `production`, and the order of their cases.

A cluster serves all rounds, because one in production shape takes long to start."""

from __future__ import annotations

import contextlib
import shutil
import time
import traceback
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final

from tests.bench import names
from tests.bench.aged import PRODUCTION, Age, start_aged
from tests.bench.choices import Choices
from tests.bench.clusters import REPEATED, START, System
from tests.bench.production import cases, load
from tests.bench.production.cases import Bench
from tests.bench.results import Samples
from tests.bench.slow_disk import slow_disk

Case = Callable[[Bench], Iterator[Samples]]

LOGS: Final = Path("build/bench-logs")
STARTS_MAX: Final = 3
# A server that restarts begins a new binary log, so the switchover comes first.
_FAULTS: Final = {"switchover": cases.switchover, "killed": cases.killed, "host-lost": cases.host_lost}
_BEHIND: Final = {"one-behind": cases.one_behind, "all-behind": cases.all_behind, "all-slow": cases.all_slow}
_CLUSTERS: Final = (
    (names.RAFTCTL, "production", _FAULTS),
    (names.RAFTCTL, "empty", _FAULTS | _BEHIND),
    (names.SCRIPT, "empty", {"all-behind": cases.by_hand, "last-write": cases.last_write}),
    (names.ENGINE_GROUP, "production", _FAULTS),
    (names.ENGINE_GROUP, "empty", _FAULTS),
)


def measure(systems: Collection[str], choices: Choices) -> Iterator[tuple[str, Samples]]:
    """Yield samples with their system. After a failure, the next case gets a new cluster.

    Raises RuntimeError at the end if something has failed."""
    failed = []
    for name, shape, known in _CLUSTERS:
        left = [case for key, case in known.items() if key in choices.cases]
        if name not in systems or shape not in choices.shapes:
            continue
        for _ in range(STARTS_MAX):
            if not left:
                break
            try:
                yield from ((name, samples) for samples in _on_one_cluster(name, shape, choices, left))
            except Exception:  # noqa: BLE001 (the other cases still count)
                traceback.print_exc()
                failed.append(f"{name} ({shape})")
    if failed:
        raise RuntimeError(f"cases have failed on {'; '.join(failed)}. The logs are in {LOGS}")


def _on_one_cluster(name: str, shape: str, choices: Choices, left: list[Case]) -> Iterator[Samples]:
    with started(name, shape, choices) as bench:
        if shape == "production":
            cases.fill_log(bench)
        while left:
            case = left.pop(0)
            for _ in range(choices.rounds):
                yield from case(bench)


@contextlib.contextmanager
def started(name: str, shape: str, choices: Choices) -> Iterator[Bench]:
    with slow_disk() as disk, contextlib.ExitStack() as stack:
        if name == names.SCRIPT:
            system = stack.enter_context(START[name]())
        else:
            engine = "group" if name == names.ENGINE_GROUP else "semi-sync"
            settings = (REPEATED, "switchover.grace=0s", f"engine={engine}")
            age = PRODUCTION if shape == "production" else Age()
            system = System(*stack.enter_context(start_aged(age, settings=settings)))
            stack.callback(_keep_logs, system, LOGS / f"{time.strftime('%F-%H%M%S')}-{engine}-{shape}")
        bench = Bench(system, shape, disk, choices)
        with bench.root(system.primary) as root:
            load.prepare(root)
        yield bench


def _keep_logs(system: System, directory: Path) -> None:
    for name in system.names:
        shutil.copytree(system.sandbox.directory / name / "log", directory / name)
    (directory / "history.json").write_text(system.stage.raftctl("history", "-o", "json").stdout)
