"""A command's temporary directory on a host is private, is filled once, and does not outlive the command."""

from __future__ import annotations

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.errors import HostError
from raftctl.hosts import scratch
from raftctl.hosts.bundle import pack
from raftctl.hosts.local import LocalHost
from tests.support.waiting import wait_until

ARCHIVE = pack([("program", b"text")])
COMMAND = """import sys
from raftctl.hosts import bundle, local, scratch
print(scratch.stage(local.LocalHost("db1"), "a", bundle.pack([("program", b"")]), near=sys.argv[1]), flush=True)
sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def own_command():
    scratch.remove_all()
    yield
    scratch.remove_all()


def stage(opt, archive=ARCHIVE):
    return Path(scratch.stage(LocalHost("db1"), "a", archive, near=f"{opt}/raftctl"))


def another_command(opt):
    return subprocess.Popen([sys.executable, "-c", COMMAND, f"{opt}/raftctl"], stdin=-1, stdout=-1, text=True)


def test_files_are_sent_once_into_a_private_directory(tmp_path):
    with ThreadPoolExecutor() as pool:
        (path,) = set(pool.map(stage, [tmp_path] * 4))
    assert stage(tmp_path, pack([("program", b"other")])) == path
    assert ((path / "program").read_bytes(), path.parent.stat().st_mode & 0o777) == (b"text", 0o700)


@pytest.mark.parametrize("is_killed", [False, True])
def test_nothing_outlives_the_command(tmp_path, is_killed):
    with another_command(tmp_path) as command:
        assert Path(command.stdout.readline().strip(), "program").exists()
        if is_killed:
            command.kill()
            wait_until(lambda: not any(tmp_path.iterdir()), what="the directory is removed")
    assert list(tmp_path.iterdir()) == []


def test_what_a_power_cut_left_goes_and_another_commands_directory_stays(tmp_path):
    with another_command(tmp_path) as command:
        theirs = Path(command.stdout.readline().strip()).parent
        (left := tmp_path / f"{scratch.PREFIX}left").mkdir()
        for path in (theirs, left):
            os.utime(path, (0, 0))
        assert {stage(tmp_path).parent, theirs} == set(tmp_path.iterdir())


def test_a_directory_that_others_can_write_to_is_refused(tmp_path):
    tmp_path.chmod(0o777)
    with pytest.raises(HostError, match="other users can write"):
        stage(tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("archive", [scratch.Archive(ARCHIVE.data, 1 << 60), scratch.Archive(ARCHIVE.data[:-9], 1)])
def test_an_archive_that_does_not_fit_or_is_cut_off_leaves_no_file(tmp_path, archive):
    with pytest.raises(HostError):
        stage(tmp_path, archive)
    assert list(tmp_path.rglob("program")) == []
    assert (stage(tmp_path) / "program").exists()
