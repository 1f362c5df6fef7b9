"""Do what `status` advises, as a person would who pastes its commands.

A test names a command by its form: the words after `raftctl`, with `*` for what `status` fills in. Write the form as a
literal, because tests/unit/project/test_advised.py looks for it."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable

from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.program import run_program
from tests.support.stage import WAIT_SECONDS, Stage, reopened
from tests.support.waiting import wait_until

COMMAND_SECONDS = 300.0
_COMMAND = re.compile(r"`raftctl ([^`]+)`")
_ADVICE, _EFFECT = "  -> ", "  - "


def follow(
    stage: Stage,
    code: IssueCode,
    *forms: str,
    member: str = "",
    until: Callable[[ClusterStatus], object] | None = None,
) -> ClusterStatus:
    """Wait until `status --all` advises these commands for the problem, run them as printed, and wait for the result.

    By default, they have helped when the problem has ended. Use `until` for a command that only works around it."""
    for words in [_wait_for_advice(stage, code, form, member) for form in forms]:
        done = run_program(*words, timeout=COMMAND_SECONDS)
        if done.returncode == 2 and "--yes" in done.stderr:
            done = run_program(*words, "--yes", timeout=COMMAND_SECONDS)
        assert done.returncode == 0, (done, stage.story())

    def has_ended(status: ClusterStatus) -> bool:
        return not any(issue.code is code and member in ("", issue.member) for issue in status.issues)

    return reopened(stage).wait(until or has_ended, f"{forms} has helped against {code}")


def shows(stage: Stage, form: str, *names: str) -> str:
    """Run an advised command that changes nothing, and return its output."""
    done = stage.raftctl(*form.replace("*", " ".join(names)).split(), timeout=COMMAND_SECONDS)
    assert (done.returncode, bool(done.stdout)) == (0, True), done
    return done.stdout


def _wait_for_advice(stage: Stage, code: IssueCode, form: str, member: str) -> list[str]:
    """Return the arguments of the printed command, which include the selection of the cluster."""
    pattern, printed = re.compile("[^ ]+".join(map(re.escape, form.split("*")))), ""

    def probe() -> list[str] | None:
        nonlocal printed
        printed = status_text(stage, "--all")
        found = _COMMAND.findall(_told_about(printed, code, member))
        return next((shlex.split(line) for line in found if pattern.fullmatch(_without_selection(line))), None)

    try:
        return wait_until(probe, what=f"`raftctl {form}` is advised for {code}", timeout=WAIT_SECONDS, pause_max=1.0)
    except AssertionError as error:
        raise AssertionError(f"{error}; status says:\n{printed}") from None


def status_text(stage: Stage, *options: str) -> str:
    """Return the output of `status`, on a terminal so wide that each paragraph is one line."""
    wide = os.environ | {"COLUMNS": "10000"}
    return run_program("-i", str(stage.sandbox.inventory), "status", *options, timeout=WAIT_SECONDS, env=wide).stdout


def on_the_screen(stage: Stage, label: str) -> str:
    """Return the paragraphs with this label in the short form of `status`."""
    return "\n".join(line for line in status_text(stage).splitlines() if line.startswith(f"{label}:"))


def commands_in(text: str) -> set[str]:
    """Return the words after `raftctl` of each printed command, without the selection of the cluster."""
    return set(map(_without_selection, _COMMAND.findall(text)))


def _without_selection(line: str) -> str:
    return line.partition(" -i ")[0]


def _told_about(printed: str, code: IssueCode, member: str) -> str:
    """Return the issue's own line, and the advice below the problem that it belongs to."""
    told: list[str] = []
    for line in map(str.rstrip, printed.splitlines()):
        if line.endswith(f"({code})") and line.removeprefix(_EFFECT).startswith(member and f"{member}: "):
            told.append(line)
        elif told and line.startswith(_ADVICE):
            return "\n".join([*told, line])
        elif told and not (line.startswith(_EFFECT) or code.entry.revive):  # lost members share one problem
            break
    return "\n".join(told)
