"""mysqld's user may replace any file in the data directory at any time.

Root then changes nothing outside, and never hangs. The operator learns of each replaced file, and the next attempt
without it succeeds."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.faults.hostile_user import TASKS

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="acting as root and as mysqld's user needs root"),
    pytest.mark.timeout(1200),
]
ROOT = Path(__file__).resolve().parents[3]


def attack(task: str, *names: str, stride: int) -> None:
    command = [sys.executable, "-m", "tests.support.faults.hostile_user", task, str(stride), *names]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=1100, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    *harm, summary = done.stdout.splitlines()
    assert harm == []
    assert re.fullmatch(r"[1-9]\d* swaps", summary)


@pytest.mark.parametrize("task", TASKS)
def test_a_file_that_is_swapped_does_no_harm(task: str) -> None:
    attack(task, *TASKS[task].names, stride=29)


@pytest.mark.long
@pytest.mark.parametrize(("task", "name"), [(task, name) for task in TASKS for name in TASKS[task].names])
def test_a_file_that_is_swapped_at_any_step_does_no_harm(task: str, name: str) -> None:
    attack(task, name, stride=1)
