"""What an outside source adds to a failover, `source add --copy` beside `mysqldump | mysql`, and the cutover."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from shlex import join
from typing import Final

from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.layout import Shape
from tests.bench import outages, sysbench
from tests.bench.backups.on_one_server import MORE_ROWS, ROW_BYTES
from tests.bench.choices import Choices, in_turn
from tests.bench.clusters import managed
from tests.bench.results import Samples
from tests.bench.sandboxes import place, planned
from tests.support.outside_source import OutsideSource, outside_source
from tests.support.stage import SideClient, Stage, stage_of
from tests.support.waiting import wait_until

COPY_SECONDS: Final = 3600.0
SMALL_GIGABYTES: Final = 0.01
_COLUMNS: Final = "id INT PRIMARY KEY, k INT NOT NULL, c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL, KEY (k)"


def measure(choices: Choices) -> Iterator[Samples]:
    """Each sample of a copy gets a new cluster."""
    for number in range(choices.rounds):
        for name in in_turn(["with", "without"], number):
            yield {f"killed {name}": _failovers(choices, follows=name == "with")}
    yield from moves(min(choices.gigabytes), choices.rounds)


def moves(gigabytes: float, rounds: int) -> Iterator[Samples]:
    with outside_source() as large, outside_source() as small:
        _fill(large, gigabytes)
        _fill(small, SMALL_GIGABYTES)
        for number in range(rounds):
            for name in in_turn(["copy", "pipe", "small"], number):
                with planned(Shape(3)) as sandbox:
                    stage, source = stage_of(sandbox), small if name == "small" else large
                    found = _copy(stage, source, by_hand=name == "pipe")
                    if name != "pipe":
                        found["cutover"] = _cutover(stage, source)
                yield {f"{key} {name}": [value] for key, value in found.items()}


def _cutover(stage: Stage, source: OutsideSource) -> float:
    """Return for how long the applications can write nowhere."""
    began = time.monotonic()
    source.sql("SET GLOBAL super_read_only = ON")
    done = stage.raftctl("source", "cutover", "old", "--yes")
    seconds = time.monotonic() - began
    assert (done.returncode, done.stderr.count("warning")) == (0, 0), done.stderr  # it warns unless all was compared
    source.sql("SET GLOBAL read_only = OFF")
    return seconds


def _failovers(choices: Choices, *, follows: bool) -> list[float]:
    """The source takes writes in both cases, because it shares the machine."""
    with managed() as system, outside_source(system.sandbox) as source:
        source.sql("CREATE DATABASE moved", "CREATE TABLE moved.side (id SERIAL PRIMARY KEY)")
        if follows:
            _run(_source_add(system.stage, source))
        with SideClient(source.endpoint, "moved", time.monotonic):
            system.settle()
            gaps = outages.killed(system, choices)["killed"]
        if follows:
            wait_until(lambda: source.executed() <= system.stage.executed(system.primary), what="the source's writes")
        return gaps


def _copy(stage: Stage, source: OutsideSource, *, by_hand: bool) -> dict[str, float]:
    primary, command = stage.healthy_primary(), [*_source_add(stage, source), "--copy", "moved"]
    if by_hand:
        *loader, mysql = find_or_fetch().client_argv
        dump = [*loader, f"{mysql}dump", f"--defaults-file={source.defaults_file}", "--single-transaction"]
        load = [*loader, mysql, "--no-defaults", "--user=root", f"--socket={place(stage.sandbox, primary).socket}"]
        command = ["bash", "-o", "pipefail", "-c", f"{join(dump)} --set-gtid-purged=OFF -B moved | {join(load)}"]
    os.sync()
    began = time.monotonic()
    memory = _run(command)
    seconds, loaded = time.monotonic() - began, stage.executed(primary)
    members = stage.sandbox.layout.names
    wait_until(lambda: all(loaded <= stage.executed(name) for name in members), what="replicas", timeout=COPY_SECONDS)
    return {"seconds": seconds, "everywhere": time.monotonic() - began, "memory": memory}


def _source_add(stage: Stage, source: OutsideSource) -> list[str]:
    program = [sys.executable, "-m", "raftctl", "-i", str(stage.sandbox.inventory)]
    return [*program, "source", "add", "old", "--defaults-file", str(source.defaults_file), "--yes"]


def _run(command: list[str]) -> float:
    """Return the peak resident MB of the command with its children."""
    peak = 0.0
    with subprocess.Popen(["timeout", str(COPY_SECONDS), *command], stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            peak = max(peak, _megabytes(process.pid))
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(1.0)
    assert process.returncode == 0, command
    return peak


def _megabytes(root: int) -> float:
    parents, kilobytes = {}, {}
    for path in Path("/proc").glob("[0-9]*/status"):
        with contextlib.suppress(OSError):
            if found := re.search(rb"\nPid:\s+(\d+)\nPPid:\s+(\d+).*VmRSS:\s+(\d+)", path.read_bytes(), re.DOTALL):
                parents[int(found[1])], kilobytes[int(found[1])] = int(found[2]), int(found[3])

    def below(pid: int) -> int:
        return sum(kilobytes[child] + below(child) for child, parent in parents.items() if parent == pid)

    return below(root) * 1024 / 1e6


def _fill(source: OutsideSource, gigabytes: float) -> None:
    rows = int(gigabytes * 1e9 / ROW_BYTES / sysbench.TABLES)
    step = min(rows, sysbench.ROWS)
    numbers = f"WITH RECURSIVE n (id) AS (SELECT 1 UNION SELECT id + 1 FROM n WHERE id < {step}) TABLE n"
    source.sql("CREATE DATABASE moved", "CREATE DATABASE t")
    source.sql(f"SET cte_max_recursion_depth = {sysbench.ROWS}", f"CREATE TABLE t.numbers {numbers}")
    steps = range(0, rows, step)
    for table in (f"moved.sbtest{number}" for number in range(sysbench.TABLES)):
        source.sql(f"CREATE TABLE {table} ({_COLUMNS})", *(MORE_ROWS.format(table=table, rows=at) for at in steps))
    source.sql("FLUSH BINARY LOGS")
