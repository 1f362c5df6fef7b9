"""The rows of `source add --copy` and its comparison, between two single servers."""

from __future__ import annotations

import contextlib
import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from raftctl.checksum.limits import Limits
from raftctl.checksum.members import Roles
from raftctl.checksum.report import Report
from raftctl.checksum.run import compare
from raftctl.checksum.source import WithSource
from raftctl.hosts.programs import program_source
from raftctl.mysql.sources import copy_load, copy_tables, large_values
from raftctl.mysql.sources.login import connect_to_source, read_login
from raftctl.mysql.table_definitions import tables
from raftctl.secret import Secret
from raftctl.waiting import Deadline
from tests.support.outside_source import OutsideSource

SIDE = "source old"
COPY_SECONDS = 600


def piped(source: OutsideSource, target: OutsideSource, database: str, python: str = sys.executable) -> str:
    """Copy the database's tables with pipe_dump.py, in place of an earlier copy. Return its error, or ""."""
    login, socket = read_login(source.defaults_file), str(target.server.socket)
    target.sql(f"DROP DATABASE IF EXISTS {database}")
    with connect_to_source(*login, timeout=60) as there, target.root() as here:
        order = {
            "read": copy_load.read_order(*login),
            "snapshot": copy_load.SNAPSHOT,
            "snapshot_seconds": 60,
            "after_table": copy_load.AFTER_TABLE,
            "dumps": [],
            "load": copy_load.load_order("root", Secret(""), socket),
            "limits": large_values.limits(here, [target.root]),
            "first": copy_load.FIRST_STATEMENTS + copy_tables.create_database(there, database),
        }
        parts = [copy_tables.table_order(there, one) for one in sorted(tables(there)) if one.database == database]
    command = [python, "-c", program_source("pipe_dump"), "copy", socket, ""]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def ask(line: str) -> dict:
            process.stdin.write(f"{line}\n".encode())
            process.stdin.flush()
            return json.loads(process.stdout.readline().removeprefix(b"+"))

        for part in (order, *parts):
            assert ask(json.dumps(part))["error"] == ""
        for _ in Deadline(COPY_SECONDS).tries(0.01):
            if (report := ask(""))["is_done"] or report["error"]:
                return report["error"]
    raise AssertionError("the copy has not ended")


def compared(source: OutsideSource, target: OutsideSource, database: str) -> Report:
    """The target does not follow the source, so that must have been filled without the binary log."""

    def log_in(name: str):
        return connect_to_source(*read_login(source.defaults_file), timeout=60) if name == SIDE else target.root()

    limits = Limits(statement_seconds=120.0, lag_seconds=1.0, rests=False)
    sides = WithSource(["db1"], log_in, lambda: Roles(SIDE), limits, {database: {"SELECT"}})
    return sides.explained(compare(sides, (), lambda *_: None, (), sides.choose))


@contextlib.contextmanager
def memory_growth(server: OutsideSource) -> Iterator[list[float]]:
    """Restart it, so that it has no freed memory to use again. After the block, the list has its peak growth in MB."""
    server.sql("FLUSH BINARY LOGS")  # a start reads the last log, and would keep the memory of its largest event
    server.server.restart(signal.SIGTERM)
    with peak_growth(server.server.pid) as growth:
        yield growth


@contextlib.contextmanager
def peak_growth(pid: int) -> Iterator[list[float]]:
    status, growth = Path(f"/proc/{pid}/status"), []

    def megabytes(name: str) -> float:
        return int(re.search(rf"{name}:\s+(\d+)", status.read_text())[1]) * 1024 / 1e6

    status.with_name("clear_refs").write_text("5")  # resets the peak
    before = megabytes("VmRSS")
    yield growth
    growth.append(megabytes("VmHWM") - before)
