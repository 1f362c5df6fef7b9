"""Every test belongs to a target of the Makefile."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[3]


def directories_of(target: str) -> set[Path]:
    """Return the directories in which the target lets pytest look."""
    command = ["make", "--dry-run", target]
    lines = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, timeout=60, check=True).stdout
    calls = [shlex.split(line) for line in lines.splitlines() if line.startswith(".venv/bin/pytest ")]
    return {PROJECT / word for call in calls for word in call if word.startswith("tests")}


def test_make_test_all_looks_at_every_test_file() -> None:
    directories = directories_of("test-all")
    files = list((PROJECT / "tests").rglob("test_*.py"))
    assert Path(__file__).resolve() in files
    assert [file for file in files if directories.isdisjoint(file.parents)] == []
