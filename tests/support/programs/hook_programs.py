"""Shell scripts as hooks."""

from __future__ import annotations

from pathlib import Path

from raftctl.controller.coordination.hooks import Hooks
from raftctl.hosts.hook_launcher import HookLauncher


def a_program(directory: Path, text: str, name: str = "hook") -> str:
    program = directory / name
    program.write_text(f"#!/bin/sh\n{text}\n")
    program.chmod(0o755)
    return str(program)


def hooks_of(me: str, directory: Path, *, timeout: float = 30.0, **programs: str) -> Hooks:
    return Hooks(me=me, cluster="orders", programs=programs, launcher=HookLauncher(directory / "runs"), timeout=timeout)


def until_exists(path: Path) -> str:
    """Return a command that waits for a file."""
    return f"until [ -e {path} ]; do sleep 0.02; done"


def lines_of(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []
