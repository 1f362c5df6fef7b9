"""All hosts may lose power, and any one disk may be destroyed: the promise holds, and its check can fail.

The hosts of each broken cluster run a copy of raftctl with one or two replacements. The power cuts are real."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

import raftctl
from raftctl.status.model import IssueCode
from tests.chaos.outcome import RECOVERIES
from tests.chaos.power import LOST
from tests.chaos.run import Plan, Run, tell
from tests.chaos.schedule import Kind
from tests.chaos.summary import Result, summary
from tests.mutants.catalogue import Mutant
from tests.support.faults.disk import can_be_had
from tests.support.faults.power import unavailable

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.long, pytest.mark.timeout(1200)]

ONE_ROUND_MINUTES = 0.1
UNTIL_LOST_MINUTES = 6.0  # the run ends at the first lost write, which the first round usually finds

BROKEN = {
    "no-sync": (
        Kind.DESTROY_IN_SYNC,
        Mutant(
            "the flusher does not sync",
            "controller/flusher/relay_tail.py",
            "                os.fdatasync(self._file)\n                self._synced_bytes = size\n",
            "                self._synced_bytes = size\n",
        ),
    ),
    "early-sync": (
        Kind.DESTROY_IN_SYNC,
        Mutant(
            "the flusher syncs before the reply has arrived",
            "controller/flusher/connection.py",
            "                sync()\n",
            "                source.sendall(held[:whole])\n"
            "                held = held[whole:]\n"
            "                sync()  # for the next reply\n"
            "                continue\n",
        ),
    ),
    "old-file": (
        Kind.DESTROY_IN_SYNC,
        Mutant(
            "the flusher misses a new file",
            "controller/flusher/relay_tail.py",
            "return (now.st_ino, now.st_size) == self._index",
            "return self._index is not None",
        ),
    ),
    "received-as-synced": (
        Kind.DESTROY_IN_SHRINK,
        Mutant(
            "the planner takes received for synced",
            "reports/observation.py",
            "return self.holds - self.in_memory",
            "return self.holds",
        ),
    ),
}

PAIR = {"nodes": 2, "witnesses": 1}
KEEPER_WITHOUT_SYNC = Mutant(
    "the witness does not sync its log",
    "controller/witness_log/store.py",
    "            _write(descriptor, data)\n            os.fdatasync(descriptor)\n",
    "            _write(descriptor, data)\n",
)
BROKEN_PAIRS = {
    "no-sync": (
        KEEPER_WITHOUT_SYNC,
        Mutant(
            "the witness takes a shorter log for the whole one",
            "controller/witness_log/store.py",
            "is_intact = is_readable and found.end >= known.extent.end and known.extent.logged <= found.logged",
            "is_intact = is_readable",
        ),
    ),
    "early-reply": (
        Mutant(
            "the shipper acknowledges before the witness's answer",
            "controller/witness_log/shipper.py",
            "        self._unsynced.append((len(body), reply))\n",
            "        source.sendall(reply)\n        self._unsynced.append((len(body), b''))\n",
        ),
    ),
}

Runner = Callable[..., tuple[Result, str]]


@pytest.fixture
def run(distribution, tmp_path: Path) -> Runner:
    if unavailable() or not can_be_had():
        pytest.skip(unavailable() or "no file system on a loop device can be mounted here")

    def run(kind: Kind, minutes: float, *settings: str, **layout: int) -> tuple[Result, str]:
        (directory := tmp_path / "run").mkdir()
        plan = Plan(seed=1, minutes=minutes, settings=settings, power_cuts=True, only=(kind,), habits=(), **layout)
        result = Run(plan, directory, tell).run()
        return result, summary(result, directory)

    return run


@pytest.fixture
def break_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    def break_copy(*mutants: Mutant) -> None:
        copy = shutil.copytree(Path(raftctl.__file__).parent, tmp_path / "copy" / "raftctl")
        for mutant in mutants:
            (copy / mutant.module).write_text(mutant.applied_to((copy / mutant.module).read_text()))
        monkeypatch.setenv("PYTHONPATH", str(copy.parent))

    return break_copy


@pytest.mark.parametrize("kind", sorted({kind for kind, _ in BROKEN.values()}))
def test_the_sound_code_keeps_the_promise(run: Runner, kind: Kind) -> None:
    result, told = run(kind, ONE_ROUND_MINUTES)
    assert not result.violations, told
    assert result.claims.destroyed > 0, told
    assert result.power[LOST] > 0, told


def test_replicas_that_acknowledge_from_memory_need_a_person(run: Runner) -> None:
    result, told = run(Kind.DESTROY_IN_SYNC, ONE_ROUND_MINUTES, "acknowledge_from=memory")
    assert (result.claims.destroyed, result.claims.stayed_closed) == (1, 1), told
    assert result.violations


@pytest.mark.parametrize(("kind", "mutant"), BROKEN.values(), ids=BROKEN)
def test_a_broken_copy_loses_acknowledged_writes(run: Runner, break_copy, kind: Kind, mutant: Mutant) -> None:
    break_copy(mutant)
    result, told = run(kind, UNTIL_LOST_MINUTES)
    print(told)
    assert result.claims.lost_writes == 1, told
    assert result.violations


def test_a_pair_keeps_the_promise_while_its_witness_stands_in(run: Runner) -> None:
    result, told = run(Kind.DESTROY_IN_WITNESS_SYNC, ONE_ROUND_MINUTES, **PAIR)
    assert not result.violations, told
    assert result.claims.destroyed > 0, told
    assert result.witness[RECOVERIES] > 0, told


@pytest.mark.parametrize("mutants", BROKEN_PAIRS.values(), ids=BROKEN_PAIRS)
def test_a_broken_pair_loses_acknowledged_writes(run: Runner, break_copy, mutants: tuple[Mutant, ...]) -> None:
    break_copy(*mutants)
    result, told = run(Kind.DESTROY_IN_WITNESS_SYNC, UNTIL_LOST_MINUTES, **PAIR)
    print(told)
    assert result.claims.lost_writes == 1, told
    assert result.violations


def test_a_witness_notices_that_its_log_was_not_synced(run: Runner, break_copy) -> None:
    """Its checkpoint shows the loss, so no member takes over without those writes."""
    break_copy(KEEPER_WITHOUT_SYNC)
    result, told = run(Kind.DESTROY_IN_WITNESS_SYNC, ONE_ROUND_MINUTES, **PAIR)
    assert (result.claims.destroyed, result.claims.stayed_closed) == (1, 1), told
    assert IssueCode.WITNESS_LOG_FAILING in result.last_status, told
