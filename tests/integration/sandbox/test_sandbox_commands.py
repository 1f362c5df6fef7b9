"""`raftctl sandbox` as a program: exit codes and error messages."""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
from pathlib import Path

import pytest

from raftctl.cli.commands.demo import ROWS_BETWEEN
from raftctl.errors import UsageError
from raftctl.sandbox import layout as layouts
from raftctl.sandbox.cluster import open_sandbox
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.program import run_program


def run(*arguments: str | Path, timeout: float = 120, **environment: str) -> subprocess.CompletedProcess[str]:
    return run_program("sandbox", *map(str, arguments), timeout=timeout, env={**os.environ, **environment})


@pytest.mark.parametrize(
    "command", [["down"], ["kill", "db1"], ["freeze", "db1"], ["thaw", "db1"], ["start", "db1"], ["heal"]]
)
def test_a_directory_that_is_not_a_sandbox_is_bad_usage(command: list[str], tmp_path: Path) -> None:
    result = run(command[0], tmp_path, *command[1:])
    assert result.returncode == 2
    assert result.stderr.splitlines()[0] == f"error: {tmp_path} is not a sandbox"


def test_another_users_sandbox_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    layouts.save(tmp_path, layouts.Layout(members=(), settings={}, tag="", subnet="", image=""))
    monkeypatch.setattr("os.geteuid", lambda: os.getuid() + 1)
    with pytest.raises(UsageError, match="another user's sandbox"):
        open_sandbox(tmp_path)


def test_a_missing_docker_engine_is_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    result = run("up", tmp_path / "new", "--driver", "docker")
    assert result.returncode == 1
    assert "no Docker engine" in result.stderr
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("flags", "complaint"),
    [
        (["--nodes", "0"], "1 to 9 members"),
        (["--set", "failover.cooldown"], "key=value"),
        (["--set", "failover.cooldown="], "no value"),
        (["--set", "failover.cooldown=["], "--set failover.cooldown: line 1"),
        (["--set", "failover.cooldwon=5s"], "cooldwon"),
        (["--set", "failover.cooldown=soon"], "cooldown"),
        (["--network", "token-ring"], "token-ring"),
        (["--driver", "docker", "--network", "netns"], "--driver local"),
    ],
)
def test_up_refuses_invalid_flags_and_leaves_nothing(flags: list[str], complaint: str, tmp_path: Path) -> None:
    directory = Path("/tmp", f"raftctl-{tmp_path.name}")  # short enough for unix sockets
    result = run("up", directory, *flags)
    assert (result.returncode, complaint in result.stderr) == (2, True), result.stderr
    assert not directory.exists()


def test_up_does_not_touch_other_files(tmp_path: Path) -> None:
    (tmp_path / "precious").write_text("data")
    result = run("up", tmp_path)
    assert result.returncode == 2
    assert "not empty" in result.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["precious"]


def test_up_with_an_unusable_directory_is_bad_usage(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("data")
    for place in (tmp_path / "file", tmp_path / "file" / "below"):
        result = run("up", place)
        assert (result.returncode, f"cannot use {place}" in result.stderr) == (2, True), result.stderr
    assert (tmp_path / "file").read_text() == "data"


@pytest.mark.mysql
def test_the_demo_loses_nothing_and_leaves_nothing(distribution: MySQLDistribution) -> None:
    with tempfile.TemporaryDirectory(prefix="raftctl-", dir="/tmp") as directory:  # short enough for unix sockets
        result = run("demo", timeout=500, TMPDIR=directory)  # on a busy disk
        assert list(Path(directory).iterdir()) == []
    assert result.returncode == 0, result.stderr
    acknowledged = re.search(r"^acknowledged (\d+), lost 0$", result.stdout, re.MULTILINE)
    assert acknowledged, result.stdout
    assert int(acknowledged[1]) >= 3 * ROWS_BETWEEN
    assert "promote" in result.stdout, "the timeline is printed"
