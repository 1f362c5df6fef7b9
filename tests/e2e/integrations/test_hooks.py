"""The hooks in each kind of change of primary."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import IssueCode
from tests.support.programs.hook_programs import a_program, lines_of, until_exists
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Each member's hooks write their names to a file of the member's name. `before` is `before_switchover`."""
    return tmp_path_factory.mktemp("hooks")


def _fails_on_demand(files: Path) -> str:
    """It takes a while, so a command that does not wait for the hook misses the failure."""
    return f"test ! -e {files}/fail-$RAFTCTL_EVENT || {{ sleep 2; exit 2; }}"


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution, files: Path) -> Iterator[Stage]:
    after = a_program(files, f"echo $RAFTCTL_EVENT >> {files}/$RAFTCTL_MEMBER; {_fails_on_demand(files)}")
    before = a_program(files, "exit 0", "before")
    hooks = (f"hooks.after_promote={after}", f"hooks.after_demote={after}", f"hooks.before_switchover={before}")
    with start_stage(settings=(*CALM, *hooks)) as made:
        yield made


@pytest.fixture
def old(stage: Stage, files: Path) -> str:
    """Return the primary, once its hook has run."""
    primary = stage.healthy_primary()
    wait_for_hook(files, primary, "after_promote")
    return primary


def wait_for_hook(files: Path, member: str, event: str) -> None:
    wait_until(lambda: lines_of(files / member)[-1:] == [event], what=f"{event} on {member}", timeout=45)


def assert_moved(stage: Stage, files: Path, old: str) -> None:
    wait_for_hook(files, str(stage.wait_new_primary(old).primary), "after_promote")
    wait_for_hook(files, old, "after_demote")
    for member in stage.sandbox.layout.names:
        ran = lines_of(files / member)
        assert ran == (["after_promote", "after_demote"] * len(ran))[: len(ran)], (member, stage.story())


def test_a_switchover_is_refused_and_then_allowed(stage: Stage, files: Path, old: str) -> None:
    a_program(files, "echo import on $RAFTCTL_MEMBER; exit 7", "before")
    assert stage.raftctl("switchover", "--dry-run").returncode == 0
    refused, said = stage.raftctl("switchover", "--yes"), f"exit status 7: import on {old}"
    assert (refused.returncode, said in " ".join(refused.stderr.split())) == (1, True), refused
    (why,) = (e.why for e in stage.history() if e.why.startswith("before_"))
    assert (why.startswith("before_switchover: exit status 7"), "import on" in why) == (True, False)
    assert said in stage.raftctl("logs").stdout
    assert stage.status().primary == old
    a_program(files, "exit 0", "before")
    stage.switch_over()
    assert_moved(stage, files, old)


def test_the_command_and_check_tell_of_a_failed_hook(stage: Stage, files: Path, old: str) -> None:
    def failed_on() -> list[str | None]:
        return [issue.member for issue in stage.status().issues if issue.code is IssueCode.HOOK_FAILED]

    (files / "fail-after_promote").touch()
    try:
        done = stage.raftctl("switchover", "--yes", "-o", "json")
    finally:
        (files / "fail-after_promote").unlink()
    answer = json.loads(done.stdout)
    new = answer["primary"]
    assert (done.returncode, "after_promote: exit status 2" in done.stderr) == (0, True), done
    assert [(one["kind"], one["member"]) for one in answer["went_wrong"]] == [("hook-failed", new)]
    assert failed_on() == [new]
    stage.wait(lambda status: [one.code for one in status.issues] == [IssueCode.HOOK_FAILED], "only the hook is left")
    assert [stage.raftctl("check", topic).returncode for topic in ("all", "availability")] == [1, 0]

    back = stage.raftctl("switchover", "--to", old, "--yes")
    assert (back.returncode, back.stderr, failed_on()) == (0, "", [])


def test_a_cancelled_request_and_a_failover_do_not_wait_for_the_hook(stage: Stage, files: Path, old: str) -> None:
    a_program(files, f"touch {files}/began; {until_exists(files / 'go')}", "before")
    command = [sys.executable, "-m", "raftctl", "-i", str(stage.sandbox.inventory), "switchover", "--yes"]
    try:
        with subprocess.Popen(command) as operator:
            wait_until(lambda: (files / "began").exists() or operator.poll() is not None, what="the hook runs")
            operator.terminate()
        wait_until(lambda: any("cancelled during the hook" in e.why for e in stage.history()), what="it is given up")
        stage.sandbox.kill(old, Target.MYSQLD, restart=False)
        assert_moved(stage, files, old)
    finally:
        (files / "go").touch()
    stage.sandbox.start(old, Target.MYSQLD)


def test_a_primary_that_is_cut_off_is_demoted_before_it_hears_of_it(stage: Stage, files: Path, old: str) -> None:
    stage.sandbox.partition([[old], [name for name in stage.sandbox.layout.names if name != old]], one_way=False)
    try:
        assert_moved(stage, files, old)
    finally:
        stage.sandbox.heal()
