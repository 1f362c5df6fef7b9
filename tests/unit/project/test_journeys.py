"""A journey runs every command, unless this file says why not. A stage fails if it skips a command that it names."""

from __future__ import annotations

from collections.abc import Iterator

import typer

from raftctl.cli.main import app
from tests.journeys import test_life

# A name stands for all commands below it.
NOT_RUN = {
    "changes no cluster": (
        *("status", "check", "history", "logs", "explain", "doctor", "inventory", "playbooks", "generate", "web"),
        *("access list", "backup list", "backup verify", "config show", "member list", "notify test", "source list"),
        *("help", "version", "member rehearse", "backup dump"),
    ),
    "changes only the repository, and contacts no host": ("backup expire",),
    "the hosts' units and other commands run it, not a person": ("controller",),
    "makes test hosts and their faults; the journeys call the same code as a library": ("sandbox",),
}
EXCUSED = {name for names in NOT_RUN.values() for name in names}


def commands_below(group, prefix: str = "") -> Iterator[str]:
    for name, command in group.commands.items():
        if hasattr(command, "commands") and prefix + name not in EXCUSED:
            yield from commands_below(command, f"{prefix}{name} ")
        else:
            yield prefix + name


def test_every_command_is_run_or_has_a_reason() -> None:
    stages = [test for name, test in vars(test_life).items() if name.startswith("test_")]
    marks = {mark.name for test in stages for mark in getattr(test, "pytestmark", ())}
    assert marks <= {"only_engine"}, "CI must run every stage"
    run = {command for test in stages for command in test.commands}
    offered = set(commands_below(typer.main.get_command(app)))
    assert offered - run - EXCUSED == set(), "run it in a stage of tests/journeys/test_life.py, or add it to NOT_RUN"
    assert EXCUSED - (offered - run) == set(), "remove it from NOT_RUN"
