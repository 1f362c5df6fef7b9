"""A primary that works hard must keep its place, and one with a slow disk must hand over. Both use default settings."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import HistoryEntry
from raftctl.waiting import Deadline
from tests.bench import names, sysbench
from tests.bench.choices import Choices
from tests.bench.results import Samples
from tests.support.heavy_work import GIGABYTE_ROWS, GROUP_ROWS, INTERVENTIONS, TOUR, HeavyWork, interventions
from tests.support.stage import Stage, start_stage

LOGS: Final = Path("build/bench-logs")
WORK_SECONDS: Final = 10.0  # of each step of the tour, unless its work takes longer
FSYNC_SECONDS: Final = 0.3
SLOW_SECONDS: Final = 60.0
SAMPLE_SECONDS: Final = 15
CLIENTS: Final = 8
POLL_SECONDS: Final = 0.5
_NAMING: Final = ("member-slow", "primary-slow")


@contextlib.contextmanager
def _cluster(system: str, part: str) -> Iterator[Stage]:
    engine = "group" if system == names.ENGINE_GROUP else "semi-sync"
    kept = LOGS / f"{part}-{engine}-{time.strftime('%m%d-%H%M%S')}"
    with start_stage(settings=(f"engine={engine}",)) as stage:
        _say(f"{system} runs in {stage.sandbox.directory}; its logs will stay in {kept}")
        try:
            yield stage
        finally:
            for name in stage.sandbox.layout.names:
                shutil.copytree(stage.sandbox.directory / name / "log", kept / name)
            (kept / "history.txt").write_text(stage.raftctl("history", "--steps", "-n", "5000", "-o", "wide").stdout)


def _say(text: str, at: float | None = None) -> None:
    print(time.strftime("%H:%M:%S", time.localtime(at)), text, flush=True)


def busy(system: str, choices: Choices) -> Iterator[Samples]:
    """Tour the work once, whatever the number of rounds. A step lasts until the replicas have applied it."""
    with _cluster(system, "busy") as stage, stage.writing(patience=60):
        seen = {entry.index for entry in stage.history()}
        found: Samples = {key: [] for key in ("seconds", "errors", *INTERVENTIONS)}

        def count(during: str) -> None:
            news = [entry for entry in stage.history() if entry.index not in seen]
            seen.update(entry.index for entry in news)
            _tell(news, during)
            for key, times in _counts(news).items():
                found[key].append(times)
                if times:
                    found.setdefault(f"{key} during {during}", []).append(times)

        work = HeavyWork(stage, GROUP_ROWS if system == names.ENGINE_GROUP else GIGABYTE_ROWS)
        work.settle()
        count("the first load")
        for kinds in itertools.cycle([one.split("+") for one in choices.work] or TOUR):
            name, began = "+".join(kinds), time.monotonic()
            _say(name)
            try:
                errors = work.run(kinds, WORK_SECONDS)
                for error in errors:
                    _say(f"  a client failed in {error}")
                work.settle()
            finally:
                count(name)
            found["errors"].append(len(errors))
            found["seconds"].append(time.monotonic() - began)
            if sum(found["seconds"]) >= 60 * choices.minutes:
                break
    yield {key: [sum(values)] for key, values in found.items()} | {"steps": [len(found["seconds"])]}


def _counts(news: list[HistoryEntry]) -> dict[str, int]:
    """A group's election that only completes a switchover or a failover is no further one."""
    begins, is_under_way, kinds = (Event.BEGIN_SWITCHOVER, Event.BEGIN_FAILOVER), False, []
    for entry in news:
        if not (is_under_way and entry.kind == Event.GROUP_ELECTED):
            kinds.append(entry.kind)
        if entry.kind in (*begins, Event.GROUP_ELECTED, Event.ABORT_SWITCHOVER, Event.COMPLETE_PROMOTION):
            is_under_way = entry.kind in begins
    return {key: sum(kind in counted for kind in kinds) for key, counted in INTERVENTIONS.items()}


def _tell(news: list[HistoryEntry], during: str) -> None:
    for entry in news:
        if interventions([entry]) or Event(entry.kind).severity is not Severity.INFO:
            _say(f"  during {during}: {entry.kind} {entry.member}: {entry.why}", entry.at_ms / 1000)


def slow_primary(system: str, choices: Choices) -> Iterator[Samples]:
    """The disk is still slow during the second sample. What does not happen within the minute has no sample."""
    for _ in range(choices.rounds):
        with _cluster(system, "slow-primary") as stage, ThreadPoolExecutor(1) as pool:
            old, found = stage.healthy_primary(), {}
            sysbench.prepare(stage.endpoint(old))
            _throughput(stage, 5)
            before, last = _throughput(stage, SAMPLE_SECONDS), max(entry.index for entry in stage.history())
            stage.slow_disk(old, FSYNC_SECONDS)
            began, minute = time.monotonic(), Deadline(SLOW_SECONDS)
            load = pool.submit(_keep_writing, stage, minute)
            for _ in minute.tries(POLL_SECONDS):
                status = stage.status()
                if any(issue.code in _NAMING and issue.member == old for issue in status.issues):
                    found.setdefault("named", [time.monotonic() - began])
                if status.primary not in (None, old):
                    found.setdefault("moved", [time.monotonic() - began])
            load.result()
            after = _throughput(stage, SAMPLE_SECONDS)
            news = [entry for entry in stage.history() if entry.index > last]
            _tell(news, "the slow disk")
            found |= {key: [times] for key, times in _counts(news).items()}
        yield found | {"before": [before], "after": [after], "ratio": [after / before]}


def _throughput(stage: Stage, seconds: int) -> float:
    primary = stage.wait(lambda status: status.primary, "a primary").primary
    return sysbench.run(stage.endpoint(primary), "oltp_write_only", clients=CLIENTS, seconds=seconds).tps


def _keep_writing(stage: Stage, deadline: Deadline) -> None:
    for _ in deadline.tries(POLL_SECONDS):
        if seconds := int(deadline.left):
            with contextlib.suppress(RuntimeError):  # sysbench ends when its server is no longer the primary
                _throughput(stage, seconds)
