"""The hooks of tests/conftest.py, in a pytest of their own: the logs of a failed cluster, one cluster at a time."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[3]

TESTS = """
import contextlib, itertools, pathlib, shutil
import pytest
from tests.support import cluster_logs

HERE, numbers = pathlib.Path(__file__).parent, itertools.count(1)
cluster_logs.KEPT = HERE / "kept"

@contextlib.contextmanager
def cluster():
    number = next(numbers)
    home = HERE / str(number)
    (home / "db1" / "log").mkdir(parents=True)
    (home / "db1" / "log" / "mysqld.err").write_text("early\\n" * 500_000 + f"last words of {number}\\n")
    try:
        with cluster_logs.watched_sandbox(home):
            yield number
    finally:
        shutil.rmtree(home)

@pytest.fixture(scope="module")
def shared():
    with cluster() as number:
        yield number

@pytest.fixture
def broken():
    with cluster():
        raise RuntimeError

def test_passes(shared): assert shared == 1
def test_fails(shared): assert shared == 0
def test_gets_a_new_one(shared): assert shared == 2
def test_runs_beside_none(): assert cluster_logs.running_clusters() == 0
def test_has_a_broken_fixture(broken): pass
"""


def test_a_failed_cluster_leaves_its_logs_and_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", "--rootdir", str(tmp_path), str(tmp_path)]
    said = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, timeout=240, check=False).stdout
    assert "1 failed, 3 passed, 1 error" in said
    assert [f"last words of {number}" in said for number in (1, 2, 3)] == [True, False, True]
    assert len(said.splitlines()) < 200
    assert [path.stat().st_size for path in (tmp_path / "kept").rglob("mysqld.err")] == [1 << 20] * 2
