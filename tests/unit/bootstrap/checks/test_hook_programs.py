"""`doctor` on the programs of hooks."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.hook_programs import HookProgram, check_hooks, inspect_hooks
from raftctl.hosts.local import LocalHost
from raftctl.inventory.publish_settings import Publishing
from raftctl.member_files.publish import dump_publishing, program_in
from tests.support.programs.hook_programs import a_program


def inspected(**hooks: object) -> dict[str, HookProgram]:
    found = inspect_hooks(LocalHost("db1"), {name: str(path) for name, path in hooks.items()}, has_mysql=True)
    return {program.hook: program for program in found}


def test_who_else_can_change_a_program(tmp_path: Path) -> None:
    shared, sticky = tmp_path / "shared", tmp_path / "sticky"
    for directory, mode in ((shared, 0o775), (sticky, 0o1777)):
        directory.mkdir()
        directory.chmod(mode)
    safe, writable = a_program(tmp_path, "", "$safe"), a_program(tmp_path, "", "writable")
    Path(writable).chmod(0o757)
    (shared / "link").symlink_to(safe)
    (tmp_path / "link").symlink_to("shared/link")
    found = inspected(
        safe=safe,
        sticky=a_program(sticky, ""),
        writable=writable,
        linked=tmp_path / "link",
        missing=tmp_path / "none",
        free=sticky / "none",
    )
    assert {name: (program.runs, program.exposed) for name, program in found.items()} == {
        "safe": (True, ""),
        "sticky": (True, ""),
        "writable": (True, writable),
        "linked": (True, str(shared)),
        "missing": (False, ""),
        "free": (False, str(sticky)),
    }

    def judged(severity: Severity, in_use: dict[str, str]) -> list[str]:
        return [name for name, one in found.items() if next(check_hooks("db1", [one], in_use)).severity is severity]

    in_use = {name: one.path for name, one in found.items()}
    assert judged(Severity.WARN, in_use) == ["writable", "linked", "missing", "free"]
    assert judged(Severity.FAIL, {}) == ["writable", "linked", "free"]
    assert judged(Severity.FAIL, in_use | {"linked": "/etc/former"}) == ["linked"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_a_program_of_another_user(tmp_path: Path) -> None:
    program = a_program(tmp_path, "")
    os.chown(program, 12345, 0)
    assert inspected(fence=program)["fence"].exposed == program


def test_a_witness_needs_only_fence() -> None:
    assert inspect_hooks(LocalHost("w1"), {"after_promote": "/none"}, has_mysql=False) == ()


def test_the_published_program_that_a_host_has_is_known() -> None:
    stored = dump_publishing(Publishing(program="/opt/publish"))
    assert [program_in(data) for data in (stored, b"", b"{")] == ["/opt/publish", "", ""]
