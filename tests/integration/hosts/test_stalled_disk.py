"""A program that hangs on a stalled disk does not block the caller."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftctl.errors import HostError
from raftctl.hosts.services import run_here
from tests.support.faults.disk import mounted

pytestmark = [pytest.mark.timeout(60)]


def test_a_program_that_hangs_on_its_disk_does_not_block_the_caller(tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("mounting a disk needs root")
    with mounted(tmp_path, size=16 << 20) as disk, disk.stalled():
        for _ in range(2):
            with pytest.raises(HostError, match=r"sh did not finish within 0\.5 s"):
                run_here(["sh", "-c", f"echo x >> {tmp_path}/file"], 0.5)
        assert run_here(["echo", "x"], 30).stdout == b"x\n"
