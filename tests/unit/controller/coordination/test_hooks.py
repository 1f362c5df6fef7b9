"""One run of a hook: its variables, its result, its deadline, and what it leaves behind."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.hosts.hook_launcher import HookExit, HookLauncher
from tests.support.builders.planner_builders import a_state
from tests.support.programs.hook_programs import a_program, hooks_of, lines_of, until_exists
from tests.support.waiting import wait_until

STATE = a_state(primary="db2", epoch=2, previous_primary="db1")


def outcome_of(directory: Path, program: str, *, timeout: float = 30.0, **about: str) -> HookExit:
    hooks = hooks_of("db2", directory, timeout=timeout, after_promote=program)
    return asyncio.run(hooks.run("after_promote", STATE, about))


def has_ended(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def test_its_variables_and_its_path_stay_text(tmp_path: Path) -> None:
    out, odd = tmp_path / "out", "$HOME ${X} %n 'a\" \\ é"
    assert outcome_of(tmp_path, a_program(tmp_path, f"env > {out}", odd), RAFTCTL_TARGET=odd)[:2] == (
        0,
        "exit status 0",
    )
    assert {line for line in lines_of(out) if line.startswith("RAFTCTL_")} == {
        "RAFTCTL_EVENT=after_promote",
        "RAFTCTL_CLUSTER=orders",
        "RAFTCTL_MEMBER=db2",
        "RAFTCTL_EPOCH=2",
        "RAFTCTL_PRIMARY=db2",
        f"RAFTCTL_PRIMARY_ADDRESS={STATE.members['db2'].mysql}",
        "RAFTCTL_PREVIOUS_PRIMARY=db1",
        f"RAFTCTL_TARGET={odd}",
    }
    assert list((tmp_path / "runs").iterdir()) == []


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("echo fine", (0, "exit status 0")),
        ("echo no such; printf 'address\\033\\377' >&2; exit 3", (3, "exit status 3: no such address \ufffd")),
        ("head -c 3000000 /dev/zero; echo last; exit 1", (1, "exit status 1: last")),
        ("kill -TERM $$", (-15, "exit status -15")),
    ],
)
def test_its_result(tmp_path: Path, script: str, expected: tuple[int, str]) -> None:
    outcome = outcome_of(tmp_path, a_program(tmp_path, script))
    assert (outcome.status, outcome.full_text) == expected
    assert not (outcome.output and outcome.output in outcome.text)


def test_a_program_that_cannot_start(tmp_path: Path) -> None:
    assert outcome_of(tmp_path, str(tmp_path / "none")) == HookExit(-1, "cannot run it: No such file or directory")
    assert outcome_of(tmp_path, "/bin/true", RAFTCTL_REQUESTED_BY="a\0b").status == -1
    assert not outcome_of(tmp_path / "none", "/bin/true").began


def test_a_hanging_program_is_killed_with_its_children(tmp_path: Path) -> None:
    program = a_program(tmp_path, f"sleep 60 & echo $! > {tmp_path}/pid; echo waiting; wait")
    outcome = outcome_of(tmp_path, program, timeout=2)
    assert (outcome.status, outcome.full_text) == (-1, "killed after 2 s: waiting")
    wait_until(lambda: has_ended(lines_of(tmp_path / "pid")[0]), what="the child has ended")


def test_a_daemon_survives_and_may_go_on_printing(tmp_path: Path) -> None:
    program = a_program(tmp_path, f"({until_exists(tmp_path / 'go')}; echo late; touch {tmp_path}/alive) &")
    outcome = outcome_of(tmp_path, program)
    (tmp_path / "go").touch()
    assert outcome.status == 0
    wait_until((tmp_path / "alive").exists, what="the daemon has printed")


def test_deadline_and_result_outlive_the_caller(tmp_path: Path) -> None:
    program = a_program(tmp_path, f"touch {tmp_path}/began; sleep 60")
    script = "import sys, pathlib; from raftctl.hosts.hook_launcher import HookLauncher as L; "
    script += "L(pathlib.Path(sys.argv[1])).run('one', sys.argv[2], {}, 2)"
    with subprocess.Popen([sys.executable, "-c", script, tmp_path, program]) as caller:
        wait_until((tmp_path / "began").exists, what="the hook runs")
        caller.kill()
    assert HookLauncher(tmp_path).collect("one", 30) == HookExit(-1, "killed after 2 s")
    assert HookLauncher(tmp_path).collect("one", 30) is None
