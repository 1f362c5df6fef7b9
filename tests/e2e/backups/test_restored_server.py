"""A server that `restore --into` leaves on the only replica of a pair is shown until it stops."""

from __future__ import annotations

import contextlib
import os
import re
import signal

import pytest

from raftctl.status.model import IssueCode
from tests.support.backups import answer, sandbox_settings, wait_idle
from tests.support.stage import CALM, start_stage

pytestmark = pytest.mark.mysql


def test_it_is_shown_also_on_the_new_primary_and_holds_nothing_up(distribution, tmp_path) -> None:
    settings = (*CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=never")
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        (replica,) = {"db1", "db2"} - {wait_idle(stage).primary}
        into = stage.sandbox.directory.parent / "beside"
        answer(stage, "restore", "--latest", "--into", str(into), "--on", replica)
        pid = int((into / "mysqld.pid").read_text())

        def shown(now) -> list[tuple[IssueCode, str | None]]:
            return [(issue.code, issue.member) for issue in now.issues]

        try:
            stage.wait(lambda now: shown(now) == [(IssueCode.RESTORED_SERVER, replica)], "status shows it")
            assert stage.raftctl("check", "availability").returncode == 0
            assert answer(stage, "switchover", "--yes")["primary"] == replica
            (issue,) = stage.wait(lambda now: shown(now) == [(IssueCode.RESTORED_SERVER, replica)], "it stays").issues
            assert (str(into) in issue.text, re.findall(r"kill (\d+)", issue.text)) == (True, [str(pid)])
            os.kill(pid, signal.SIGTERM)
            stage.wait_healthy()
        finally:
            with contextlib.suppress(FileNotFoundError):  # mysqld removes it when it ends
                os.kill(int((into / "mysqld.pid").read_text()), signal.SIGKILL)
