"""What a verification costs, beside the base backup and the `backup verify` that a DBA would run instead."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Final

from raftctl.bootstrap.backups import settings_for
from tests.bench import sysbench
from tests.bench.backups.on_clusters import backed_up
from tests.bench.backups.on_one_server import MORE_ROWS, ROW_BYTES
from tests.bench.choices import Choices, in_turn
from tests.bench.results import Samples
from tests.bench.unmanaged import DATABASE
from tests.support.backups import answer, write
from tests.support.stage import Stage

TRANSACTIONS: Final = 5000  # between two base backups
_COMMANDS: Final = {"base": ("backup", "create"), "verification": ("backup", "create", "--verify")}


def measure(choices: Choices) -> Iterator[Samples]:
    """`backup create --verify` runs the job of a scheduled verification."""
    with backed_up(60, nodes=2, witnesses=1) as (system, _), ThreadPoolExecutor(1) as thread:
        stage, login = system.stage, system.endpoint(system.primary)
        sysbench.prepare(login)
        rows = _fill(stage, min(choices.gigabytes))

        def load(**limit: int) -> sysbench.Report:
            return sysbench.run(login, "oltp_write_only", clients=4, rows=rows, **{"seconds": 3600} | limit)

        def timed(*words: str) -> tuple[float, float]:
            """Return the command's seconds, and the most MB that it has needed."""
            stage.wait_equal(system.primary)
            os.sync()
            began, running, peak = time.monotonic(), thread.submit(answer, stage, *words), 0.0
            while wait([running], 0.3).not_done:
                peak = max(peak, _work_megabytes(stage))
            running.result()
            return time.monotonic() - began, peak

        for number in range(choices.rounds):
            timed(*_COMMANDS["base"])
            for name in in_turn(list(_COMMANDS), number):
                load(transactions=TRANSACTIONS)
                by_hand = timed("backup", "verify")[0] if name == "base" else 0.0
                seconds, room = timed(*_COMMANDS[name])
                yield {f"seconds {name}": [seconds + by_hand], f"room {name}": [room]}
            for name in in_turn(list(_COMMANDS), number):
                stage.wait_equal(system.primary)
                running, rates = thread.submit(answer, stage, *_COMMANDS[name]), []
                while not running.done():
                    rates.append(load(seconds=2).tps)
                running.result()
                yield {f"tps {name}": [sum(rates) / len(rates)]}


def _fill(stage: Stage, gigabytes: float) -> int:
    steps = range(sysbench.ROWS, int(gigabytes * 1e9 / ROW_BYTES / sysbench.TABLES), sysbench.ROWS)
    numbers = "CREATE TABLE t.numbers (id INT PRIMARY KEY)", f"INSERT INTO t.numbers SELECT id FROM {DATABASE}.sbtest1"
    write(stage, "CREATE DATABASE t", *numbers)
    for number in range(1, sysbench.TABLES + 1):
        write(stage, *(MORE_ROWS.format(table=f"{DATABASE}.sbtest{number}", rows=at) for at in steps))
    return (len(steps) + 1) * sysbench.ROWS


def _work_megabytes(stage: Stage) -> float:
    inventory, total = stage.cluster.inventory, 0
    for settings in filter(None, (settings_for(inventory, host) for host in inventory.hosts)):
        with contextlib.suppress(FileNotFoundError):
            total += sum(path.lstat().st_blocks for path in Path(settings.work_dir).rglob("*"))
    return total * 512 / 1e6
