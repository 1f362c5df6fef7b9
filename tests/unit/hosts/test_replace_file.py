"""A DBA's option file is replaced in place."""

from __future__ import annotations

import os
import stat
import tempfile
from pathlib import Path

import pytest

from raftctl.bootstrap.checks.startup import replace_file
from raftctl.errors import HostError
from raftctl.hosts.local import LocalHost

HOST = LocalHost("db1")


def test_a_link_stays_a_link_and_the_file_keeps_its_mode(tmp_path):
    real, link = tmp_path / "mysql.cnf", tmp_path / "my.cnf"
    real.touch(0o640)
    link.symlink_to(real)
    replace_file(HOST, str(link), b"\xff new")
    assert (link.is_symlink(), real.read_bytes(), stat.S_IMODE(real.stat().st_mode)) == (True, b"\xff new", 0o640)
    assert sorted(tmp_path.iterdir()) == [link, real]


def test_a_new_file_can_be_read_by_mysqld_and_deleted(tmp_path):
    replace_file(HOST, str(path := tmp_path / "zz-raftctl.cnf"), b"")
    assert stat.S_IMODE(path.stat().st_mode) == 0o644
    replace_file(HOST, str(path), None)
    assert not path.exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory to another user")
def test_another_users_link_does_not_lead_to_a_file_of_root():
    with tempfile.TemporaryDirectory() as name:
        top = Path(name)
        top.chmod(0o755)
        (top / "of-root").write_bytes(b"kept")
        (top / "home").mkdir()
        (top / "home" / ".my.cnf").symlink_to(top / "of-root")
        os.chown(top / "home", 65534, 65534)
        with pytest.raises(HostError):
            replace_file(HOST, str(top / "home" / ".my.cnf"), b"changed")
        assert (top / "of-root").read_bytes() == b"kept"
