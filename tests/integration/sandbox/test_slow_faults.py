"""A slow disk in a sandbox, and what the commands for slow disks and packet loss refuse."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time

import pytest

from raftctl.errors import HostError
from raftctl.sandbox.base import Target
from raftctl.sandbox.slow_disk import SlowDisk
from tests.bench.slow_disk import slow_disk
from tests.support.program import run_program
from tests.support.sandboxes import query, wait_for_mysqld

pytestmark = [pytest.mark.mysql, pytest.mark.skipif(not shutil.which("cc"), reason="no C compiler")]


def run(sandbox, command, *arguments):
    return run_program("sandbox", command, str(sandbox.directory), *arguments, timeout=60).returncode


def reboot(sandbox, name):
    sandbox.kill(name, Target.HOST)
    sandbox.start(name, Target.HOST)


def is_slow(sandbox, name):
    """Whether a statement that syncs was delayed, by at least 50 ms."""
    calls, began = sandbox._disk(name).delayed_calls, time.monotonic()
    query(sandbox, name, "FLUSH BINARY LOGS")
    return sandbox._disk(name).delayed_calls > calls + 1 and time.monotonic() - began >= 0.05


def test_one_disk_is_slow_until_it_is_healed(sandbox):
    assert run(sandbox, "slow-disk", "db1", "50ms") == 0
    assert (is_slow(sandbox, "db1"), is_slow(sandbox, "db2")) == (True, False)
    reboot(sandbox, "db1")
    wait_for_mysqld(sandbox, "db1")
    assert is_slow(sandbox, "db1")
    assert run(sandbox, "heal") == 0
    assert not is_slow(sandbox, "db1")


def test_a_host_starts_without_a_compiler(sandbox, tmp_path, monkeypatch):
    (tmp_path / "setsid").symlink_to(shutil.which("setsid"))
    with monkeypatch.context() as patch:
        for variable in ("PATH", "RAFTCTL_CACHE"):
            patch.setenv(variable, str(tmp_path))
        reboot(sandbox, "w1")
        with pytest.raises(HostError, match="cannot compile"):
            sandbox.slow_disk("w1", 0.1)
    with pytest.raises(HostError, match="started without"):
        sandbox.slow_disk("w1", 0.1)
    reboot(sandbox, "w1")
    sandbox.slow_disk("w1", 0.1)
    sandbox.heal()


def test_a_library_that_is_already_preloaded_still_takes_effect(tmp_path, monkeypatch):
    source = b"#include <unistd.h>\nint fsync(int file) { _exit(42); }"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", tmp_path / "own.so", "-xc", "-"], input=source, check=True)
    monkeypatch.setenv("LD_PRELOAD", str(tmp_path / "own.so"))
    of_one = SlowDisk(tmp_path / "control")
    with slow_disk() as of_all:
        of_all.add(0.001)
        of_one.add(0.001)
        command = [sys.executable, "-S", "-c", "import os; os.fsync(1)"]
        done = subprocess.run(command, env=os.environ | of_one.environment(), check=False)
        assert (done.returncode, of_one.delayed_calls, of_all.delayed_calls) == (42, 1, 1)


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("slow-disk db9 1s", "not a member"),
        ("slow-disk db1 300", "not a duration"),
        ("slow-disk db1 2m", "at most"),
        ("lose-packets db1 0.2", "not a share"),
        ("lose-packets db1 101%", "not a share"),
        ("lose-packets db1 5% --to db1", "twice"),
        ("lose-packets db1 5%", "netns"),
    ],
)
def test_a_fault_that_cannot_be_caused_is_bad_usage(sandbox, command, complaint):
    verb, *arguments = command.split()
    done = run_program("sandbox", verb, str(sandbox.directory), *arguments, timeout=60)
    assert (done.returncode, complaint in done.stderr) == (2, True), done.stderr
