"""What the benchmark measures with."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftctl.cluster.gtid import GTIDSet
from tests.bench import aged, footprint, names, outages, parts, sysbench
from tests.bench.choices import Choices, in_turn
from tests.bench.results import Run
from tests.bench.slow_disk import slow_disk

SYNCS = """import os, sys, time
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
print(flush=True)
for line in sys.stdin:
    began = time.monotonic()
    os.fsync(file)
    os.fdatasync(file)
    print(time.monotonic() - began, flush=True)
"""
REPORT = """
    transactions:                        612    (301.57 per sec.)
    queries:                             3672   (1809.42 per sec.)
Latency (ms):
         max:                                  140.11
         99th percentile:                      121.08
"""


@pytest.mark.skipif(not shutil.which("cc"), reason="no C compiler")
def test_the_slow_disk_is_switched_while_a_process_runs(tmp_path: Path) -> None:
    command = [sys.executable, "-S", "-c", SYNCS, tmp_path / "file"]
    with slow_disk() as disk, subprocess.Popen(command, stdin=-1, stdout=-1, text=True) as process:

        def sync(added: float) -> float:
            disk.add(added)
            print(file=process.stdin, flush=True)
            return float(process.stdout.readline())

        process.stdout.readline()
        assert (disk.controls(process.pid), disk.controls(os.getppid())) == (True, False)
        assert sync(0.02) >= 0.04
        assert disk.delayed_calls == 2
        sync(0)
        assert disk.delayed_calls == 2


def test_the_report_of_sysbench_is_read() -> None:
    assert sysbench.parse(REPORT) == (612, 301.57, 121.08)
    with pytest.raises(RuntimeError):
        sysbench.parse(REPORT.replace("612 ", "0 "))


def test_each_system_is_the_first_in_turn() -> None:
    assert ["".join(in_turn("abc", number)) for number in range(4)] == ["abc", "bca", "cab", "abc"]


def test_bare_sql_gets_a_cluster_for_each_fault_and_a_failure_stops_nobody_else(monkeypatch) -> None:
    def killed(system: str, choices: Choices) -> dict[str, list[float]]:
        assert system != names.WITHOUT_FLUSHER
        return {"killed": [0.1]}

    monkeypatch.setattr(outages, "killed", killed)
    monkeypatch.setitem(parts.PARTS, "flusher", parts.PARTS["flusher"]._replace(steps=(killed,), once=()))
    monkeypatch.setattr(parts, "START", {name: lambda name=name: contextlib.nullcontext(name) for name in names.ALL})
    failed: set[str] = set()
    chosen = (names.RAFTCTL, names.SCRIPT, names.WITHOUT_FLUSHER)
    found = parts.measure({"flusher": Run("", "")}, {"flusher": chosen}, Choices(rounds=2, faults=2), failed)
    assert [system for _, system, _ in found] == [names.RAFTCTL, *[names.SCRIPT] * 4, names.RAFTCTL]
    assert failed == {"flusher"}


def test_the_processor_time_of_a_process_is_read() -> None:
    before, found, after = time.process_time(), footprint.cpu_seconds(os.getpid()), time.process_time()
    assert before <= found <= after


def test_all_old_servers_have_the_same_history() -> None:
    assert aged.history(50) == aged.history(50)
    assert len(str(GTIDSet.parse(aged.history(50))).split(",")) == 50
