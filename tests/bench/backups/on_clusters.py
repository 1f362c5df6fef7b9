"""What backups cost a cluster: the throughput beside the archive, and a failover while the repository hangs."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.reports.backups import Duty
from tests.bench import outages
from tests.bench.choices import Choices, in_turn
from tests.bench.clusters import GIVE_UP_SECONDS, System, managed
from tests.bench.results import Cell, Samples
from tests.bench.slow_disk import slow_disk
from tests.bench.throughput import Contender
from tests.support.backups import sandbox_settings
from tests.support.faults.repository import hanging, job_processes
from tests.support.waiting import wait_until

LOAD: Final = Cell("oltp_write_only", "local", 16)


@contextlib.contextmanager
def backed_up(interval_seconds: int, **shape: int) -> Iterator[tuple[System, Path]]:
    """Yield a cluster whose first base backup is done, and its repository."""
    with (
        tempfile.TemporaryDirectory() as directory,
        managed(*sandbox_settings(Path(directory), interval=f"{interval_seconds}s", is_quick=False), **shape) as system,
    ):
        assert system.stage
        system.stage.wait(
            lambda status: (row := status.backup) and row.last_backup and not (row.backing_up or row.maintaining),
            "the first base backup",
            timeout=3 * GIVE_UP_SECONDS,
        )
        yield system, Path(directory, "repository")


def archive(choices: Choices) -> Iterator[Samples]:
    """A sample lasts as long as the archive's interval, so it includes the work of one round."""
    seconds = choices.archive_seconds
    with slow_disk() as disk, contextlib.ExitStack() as stack:
        without = Contender(stack.enter_context(managed()), disk)
        system, repository = stack.enter_context(backed_up(seconds))
        host, archiving = system.sandbox.host(system.primary), Contender(system, disk)

        def off() -> Samples:
            with without.awake(LOAD.workload):
                return {"tps off": without.measure(LOAD, seconds)[LOAD.key("tps")]}

        def on() -> Samples:
            with archiving.awake(LOAD.workload):
                before = _snapshots(repository)
                job, *_ = wait_until(lambda: job_processes(host, Duty.ARCHIVE), what="the archiver", timeout=60)
                used = _cpu_seconds(job)
                tps = archiving.measure(LOAD, seconds)[LOAD.key("tps")]
                assert _snapshots(repository) - before, "nothing was archived"
                return {"tps on": tps, "archiver_cpu": [100 * (_cpu_seconds(job) - used) / seconds]}

        for number in range(choices.rounds):
            for name in in_turn(["on", "off"], number):
                yield on() if name == "on" else off()


def _snapshots(repository: Path) -> set[Path]:
    return set((repository / "snapshots").iterdir())


def _cpu_seconds(pid: int) -> float:
    """Return the processor time of a process and of its children that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def outage(choices: Choices) -> Iterator[Samples]:
    with managed() as system:
        yield {"killed off": outages.killed(system, choices)["killed"]}
    with backed_up(5) as (system, repository):
        for _ in range(choices.faults):
            old = system.primary
            with hanging(repository) as somebody_waits:
                wait_until(somebody_waits, what="the archiver to hang", timeout=GIVE_UP_SECONDS)
                yield {"killed hanging": [outages.gap(system, partial(system.kill_mysqld, old))]}
            system.start_mysqld(old)
            system.settle()
