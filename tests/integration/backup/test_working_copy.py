"""No MySQL account can read a working copy. The packages' directories are laid out under a temporary root."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.backup.restoring.exposure import IsExposed
from raftctl.backup.saving import base
from raftctl.member_files import backup
from raftctl.migrations import files as old_files
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.secret import Secret
from tests.support.backups import BackedUp, silent
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql]


def test_the_default_is_out_of_reach_and_the_former_one_is_cleared(mysqld_factory, tmp_path, monkeypatch):
    default = backup.BackupSettings(cluster="", repository=Secret(""), password=Secret("")).work_dir
    files, default = tmp_path / "var/lib/mysql-files", Path(f"{tmp_path}{default}")
    files.mkdir(parents=True)
    for name in ("WORK_DIR_OF_1_2", "WORK_DIR_SINCE_1_3"):
        monkeypatch.setattr(old_files, name, f"{tmp_path}{getattr(old_files, name)}")
    (member,) = start_members(lambda name: mysqld_factory(name, secure_file_priv=str(files)), "db1")
    with BackedUp(member, tmp_path) as one, member.root() as root:
        one.sql("CREATE USER loader", "GRANT FILE ON *.* TO loader")
        loader = Endpoint(user="loader", password=Secret(""), unix_socket=root.scalar("SELECT @@socket"))

        def is_read_during_a_backup(work_dir):
            table, sizes = work_dir / "raftctl-base/data/t/t.ibd", []

            def read(*_):
                if table.exists():
                    sizes.append(conn.scalar("SELECT LENGTH(LOAD_FILE(%s))", (str(table),)))

            one.site.settings = replace(one.site.settings, work_dir=str(work_dir))
            with connect(loader, connect_timeout=30, timeout=30) as conn:
                one.back_up(read)
            assert sizes
            assert IsExposed(directory=str(work_dir)).run(one.site, silent) == any(sizes)
            return any(sizes)

        assert is_read_during_a_backup(files)
        for name in ("raftctl-base", "raftctl-verify", "raftctl-restore", "exports"):
            (files / name / "data").mkdir(parents=True)
        with one.site.alone("restore"):
            assert not is_read_during_a_backup(default)
        assert {path.name for path in files.iterdir()} == {"raftctl-restore", "exports"}
        base.tidy(one.site)
        assert {path.name for path in files.iterdir()} == {"exports"}
