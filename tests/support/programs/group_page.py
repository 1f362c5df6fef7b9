"""The faults of docs/understand/group-replication.md, caused with the commands of that page."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.support.program import run_program
from tests.support.stage import Stage

PAGE = Path(__file__).resolve().parents[3] / "docs/understand/group-replication.md"


@contextlib.contextmanager
def fault(stage: Stage, claim: str) -> Iterator[None]:
    """Run the first command that the page has below `claim`, and at the end the last one.

    The first one causes a fault, the last one ends it. db1 is the primary before."""
    causes, *_, ends = commands_below(claim)
    stage.make_primary("db1")
    try:
        _run(stage, causes)
        yield
    finally:
        _run(stage, ends)


def commands_below(claim: str) -> list[str]:
    """Return the lines after the comment that begins with `claim`, up to an empty line or the end of the block."""
    lines = PAGE.read_text().partition(f"\n# {claim}")[2].splitlines()[1:]
    return lines[: next(number for number, line in enumerate(lines) if line in ("", "```"))]


def _run(stage: Stage, command: str) -> None:
    """Let a shell find out what it runs, and run that."""
    script = f'raftctl() {{ echo "$@"; }}; {command.replace("/tmp/g", str(stage.sandbox.directory))}'
    lines = subprocess.run(["sh", "-ec", script], stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    for line in lines:
        done = run_program(*line.split(), timeout=120)
        assert done.returncode == 0, done.stderr
