"""The checker of the administrator's chaos notices each broken promise, and the person follows the advice."""

from __future__ import annotations

import dataclasses
import itertools
import random
from pathlib import Path

import pytest

from tests.chaos.administrator.person import Step, advised_steps, arguments_for, heal, parse_status
from tests.chaos.administrator.promises import Check, Evidence, Healing, Problem, Promise, Rows, violations
from tests.chaos.administrator.rows import Ledger, kept_paths, markers_in
from tests.chaos.administrator.run import Plan, drawn, kind_named
from tests.chaos.administrator.variables import candidates, why_left_out

OK, WARNING = Check(0, "RAFTCTL OK"), Check(1, "RAFTCTL WARNING")
A, BOTH = frozenset("a"), frozenset("ab")
WELL = Evidence(OK, True, Healing(True), Rows(acknowledged=BOTH, replicated=BOTH, found=BOTH, served=BOTH))
BROKEN = "db2: replication has stopped (replica-not-replicating)\n  -> run `raftctl member rebuild db2 -i /s/i.yaml`"
FOLLOWS = "db1: if it is lost, writes stop (single-point-of-failure)\n  -> repair the members that this line names"
JOINING = "db2: joins (joining)\n  -> wait: it is catching up"
REBUILD = Step("raftctl", ("member", "rebuild", "db2"))


def broken(**changes: object) -> list[Promise]:
    return [found.promise for found in violations(dataclasses.replace(WELL, **changes))]


def broken_by_rows(**changes: object) -> list[Promise]:
    return broken(rows=dataclasses.replace(WELL.rows, **changes))


@dataclasses.dataclass
class Scripted:
    """A cluster that shows `shown` in turn, and heals by the step `cure` or at the time `heals_at`."""

    shown: tuple[str, ...]
    cure: Step | None = None
    heals_at: float = 1e9
    prints: str = ""
    time: float = 0.0
    done: list[Step] = dataclasses.field(default_factory=list)

    def now(self) -> float:
        return self.time

    def sleep(self, seconds: float) -> None:
        self.time += seconds

    def is_ok(self) -> bool:
        return self.cure in self.done or self.time >= self.heals_at

    def status(self) -> str:
        return self.shown[int(self.time) % len(self.shown)]

    def has_destroyed(self) -> bool:
        return False

    def do(self, step: Step) -> str:
        self.done.append(step)
        return self.prints


def test_a_trial_that_keeps_all_promises_has_no_violation() -> None:
    assert broken() == []


def test_a_lost_row_is_noticed_unless_the_person_destroyed_each_copy() -> None:
    assert broken_by_rows(found=A, served=None) == [Promise.ROWS_EXIST]
    assert broken_by_rows(found=A, served=A, destroyed=frozenset("b")) == []


def test_a_kept_file_is_enough_only_for_a_row_that_was_not_replicated() -> None:
    assert broken_by_rows(served=A) == [Promise.ROWS_SERVED]
    assert broken_by_rows(served=A, replicated=A) == []


def test_an_outage_needs_a_warning_before() -> None:
    assert broken(resumed=False) == [Promise.CHECK_WARNS]
    assert broken(resumed=False, before=WARNING) == []
    assert broken(before=WARNING, ok_without_writes=OK.line) == [Promise.CHECK_WARNS]


def test_advice_that_works_is_followed() -> None:
    assert heal(Scripted((BROKEN,), cure=REBUILD)) == Healing(True, ("raftctl member rebuild db2",))


def test_advice_that_does_not_work_is_noticed() -> None:
    cluster = Scripted((BROKEN,), cure=Step("undo"))  # which the advice does not name
    assert broken(healing=heal(cluster)) == [Promise.ADVICE_WORKS]
    assert cluster.done == [REBUILD]


def test_the_person_follows_the_hint_of_a_command() -> None:
    shown = "db2: is fenced (fenced)\n  -> `raftctl member rejoin db2` says why"
    assert heal(Scripted((shown,), cure=REBUILD, prints="hint: run `raftctl member rebuild db2`")).healed


@pytest.mark.parametrize("shown", [(f"{JOINING}\n{FOLLOWS}",), (JOINING, JOINING.replace("(joining)", "(rebuilding)"))])
def test_waiting_in_vain_is_noticed_also_in_a_circle(shown: tuple[str, ...]) -> None:
    assert broken(healing=heal(Scripted(shown))) == [Promise.WAITING_HELPS]
    assert heal(Scripted(shown, heals_at=40)) == Healing(True)


def test_the_mildest_step_comes_first_and_nobody_is_given_up_without_need() -> None:
    advice = (
        "`raftctl member rebuild db2` replaces its data. Remove the cause, and start its mysqld. If it is lost for "
        "good, run `raftctl member remove db2`. `raftctl force-members --help`, `raftctl force-members NAME... --fence`"
    )
    problems = [Problem("db2", "joining", "joins", advice)]
    assert advised_steps(problems) == [Step("start"), Step("undo"), REBUILD]
    assert advised_steps(problems, is_lost=True)[3:] == [Step("raftctl", ("member", "remove", "db2"))]
    assert arguments_for(REBUILD, "c")[-1] == "--yes"


def test_status_is_read_as_problems_with_their_advice() -> None:
    assert parse_status(f"sandbox: degraded; primary db1\n\n{JOINING}\ndb3: do this (unfit)") == [
        Problem("db2", "joining", "joins", "wait: it is catching up"),
        Problem("db3", "unfit", "do this"),
    ]


def test_markers_are_found_in_all_files_that_status_names_and_in_no_other(tmp_path: Path) -> None:
    ledger, markers = Ledger(), {}
    for name in ("saved/older", "saved/newest", "copy/app/marked.ibd", "kept-file", "unnamed"):
        markers[name] = ledger.new_marker()
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"\0\xff" + markers[name].encode() + b"7")
    kept = [{"path": str(tmp_path / name)} for name in ("copy", "kept-file", "gone")]
    status = {"members": [{"mysql": None}, {"mysql": {"saved": str(tmp_path / "saved/newest"), "kept": kept}}]}
    assert markers_in(kept_paths(status)) == set(markers.values()) - {markers["unnamed"]}


def test_the_seed_decides_the_draw_and_each_kind_can_be_replayed() -> None:
    def first(seed: int) -> list[tuple[str, int]]:
        kinds = drawn(Plan(seed), [f"v{number}" for number in range(400)])
        return [(kind.name, own) for kind, own in itertools.islice(kinds, 60)]

    assert first(1) == first(1) != first(2)
    assert len({name for name, _ in first(1)}) == 60
    assert all(kind_named(name, "semi-sync") for name, _ in first(1))


def test_no_value_harms_the_machine() -> None:
    assert why_left_out("general_log_file", "/s/db1.log")
    assert why_left_out("group_replication_group_seeds", "")
    assert not why_left_out("innodb_file_per_table", "ON")
    assert max(map(int, candidates("innodb_buffer_pool_size", "64", "5", str(2**63), random.Random(1)))) == 128
