"""Run the code blocks of docs/operate/recovery.md as they stand there, with the test's names and paths."""

from __future__ import annotations

import os
import pty
import re
import shlex
import subprocess
import sys
import textwrap
from collections.abc import Mapping
from pathlib import Path

from raftctl.sandbox.distribution import find_or_fetch
from tests.support.stage import Stage

PAGE = Path(__file__).resolve().parents[3] / "docs/operate/recovery.md"
SECONDS = 300


def blocks() -> list[str]:
    return [textwrap.dedent(text) for text in re.findall(r"(?ms)^ *```\w*\n(.*?)^ *```$", PAGE.read_text())]


def recipe(words: str, names: Mapping[str, object] | None = None) -> str:
    """Return the one block that has these words. `names`: what to put in place of the page's examples."""
    (text,) = (block for block in blocks() if words in block)
    for example, own in (names or {}).items():
        assert example in text, f"{example} is not in:\n{text}"
        text = text.replace(example, str(own))
    return text


def in_shell(stage: Stage, text: str, *, answer: str = "y", exit_code: int = 0) -> None:
    """Run commands as the administrator, who types `answer` at a terminal."""
    program = shlex.join([sys.executable, "-m", "raftctl", "-i", str(stage.sandbox.inventory)])
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "wb", buffering=0) as keyboard, os.fdopen(theirs) as terminal:
        keyboard.write(f"{answer}\n".encode())
        done = _bash(f'raftctl() {{ {program} "$@"; }}\n{text}', stdin=terminal)
    assert done.returncode == exit_code, (done, stage.story())


def on_server(socket: Path, text: str) -> None:
    """Run commands in which `mysql` logs in to this server as root."""
    client = shlex.join([*find_or_fetch().client_argv, "--no-defaults", "--user=root", f"--socket={socket}"])
    done = _bash(f'mysql() {{ command {client} "$@"; }}\n{text}', stdin=subprocess.DEVNULL)
    assert done.returncode == 0, done


def on_member(stage: Stage, member: str, text: str) -> None:
    on_server(stage.sandbox.directory / member / "run" / "mysqld.sock", text)


def _bash(script: str, *, stdin) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["bash", "-ec", script], stdin=stdin, capture_output=True, text=True, timeout=SECONDS)
