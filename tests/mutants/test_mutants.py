"""A test or the simulation notices each mutant, in a copy of the project. `-k` chooses mutants by name."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS, Mutant

pytestmark = [pytest.mark.independent, pytest.mark.timeout(1900)]

ROOT = Path(__file__).resolve().parents[2]
SEEDS = os.environ.get("RAFT_SEEDS", "0:200")
SIMULATION = ("tests.simulation", "--seeds", SEEDS)
RUN_SECONDS = 900.0
POWER_CUT = "tests/integration/raft/test_raft_power_cut.py"  # needs root; only it notices a log that is not synced


def pytest_on(*places: str) -> tuple[str, ...]:
    return ("pytest", "-q", "-x", "--tb=no", *places)


def judges(mutant: Mutant) -> list[tuple[str, ...]]:
    """Return the programs of which one must notice the mutant, the quickest first."""
    if mutant.tests:
        return [pytest_on(mutant.tests)]
    if mutant.module.startswith("raftnode/"):
        return [pytest_on("tests/unit/raftnode", POWER_CUT), SIMULATION]
    return [pytest_on("tests/unit/consensus", "tests/scenarios/raft"), SIMULATION]


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    for name in ("raftctl", "playbooks", "tests"):  # with the bytecode: only the broken module is compiled anew
        shutil.copytree(ROOT / name, tmp_path / name)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path


def objects(copy: Path, judge: tuple[str, ...]) -> bool:
    """Whether the judge fails. One that hangs or cannot run its tests proves nothing, so that is an error."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    done = subprocess.run(
        [sys.executable, "-m", *judge],
        cwd=copy,
        env=environment | {"PYTHONPATH": str(copy)},
        capture_output=True,
        text=True,
        timeout=RUN_SECONDS,
        check=False,
    )
    print(*judge, done.stdout[-2000:], done.stderr[-2000:])
    assert done.returncode in (0, 1)
    return done.returncode == 1


@pytest.mark.parametrize("judge", sorted({judge for one in MUTANTS for judge in judges(one)}), ids=lambda one: one[-1])
def test_no_judge_objects_to_the_sound_code(copy: Path, judge: tuple[str, ...]) -> None:
    """A judge that fails in every copy would seem to notice each of its mutants."""
    assert not objects(copy, judge)


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda one: one.name)
def test_a_judge_notices_the_mutant(copy: Path, mutant: Mutant) -> None:
    path = copy / "raftctl" / mutant.module
    path.write_text(mutant.applied_to(path.read_text()))
    assert any(objects(copy, judge) for judge in judges(mutant))
