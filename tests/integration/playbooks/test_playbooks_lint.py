"""The playbooks pass ansible-lint's production profile, and show no password."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

PLAYBOOKS = Path(__file__).resolve().parents[3] / "playbooks"


def test_lint() -> None:
    programs = Path(sys.executable).parent
    environment = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", "NO_COLOR": "1"}
    command = [str(programs / "ansible-lint"), "--offline", "--profile", "production", "-q", "."]
    done = subprocess.run(
        command, cwd=PLAYBOOKS, env=environment, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def settings(part: Any, name: str) -> Iterator[Any]:
    """Yield the value of each setting of this name, however deep."""
    if isinstance(part, dict):
        yield from (value for key, value in part.items() if key == name)
    for inner in part.values() if isinstance(part, dict) else part if isinstance(part, list) else ():
        yield from settings(inner, name)


def test_every_play_has_a_time_limit() -> None:
    for path in PLAYBOOKS.glob("*.yml"):
        assert [play["name"] for play in yaml.safe_load(path.read_text()) if "timeout" not in play] == [], path


def test_every_task_with_the_password_is_hidden() -> None:
    """Ansible logs a command's stdin."""
    commands = 0
    for path in PLAYBOOKS.rglob("*.yml"):
        for task in tasks(yaml.safe_load(path.read_text())):
            if "mysql_login" in str(task.get("ansible.builtin.command")):
                commands += 1
                assert task.get("no_log") == "{{ 'password' in mysql_login }}", task["name"]
    assert commands


def tasks(part: Any) -> Iterator[dict[str, Any]]:
    for one in part if isinstance(part, list) else ():
        yield one
        for key in ("tasks", "handlers", "block", "rescue", "always"):
            yield from tasks(one.get(key))


def test_no_password_is_in_an_environment() -> None:
    """Ansible writes the environment into a command line, which every user of the host can read."""
    for path in PLAYBOOKS.rglob("*.yml"):
        found = str([*settings(yaml.safe_load(path.read_text()), "environment")]).lower()
        assert "password" not in found, path
        assert "pwd" not in found, path
