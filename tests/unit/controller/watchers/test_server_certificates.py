"""The files with which mysqld verifies other members' certificates."""

from __future__ import annotations

import os
from pathlib import Path

from raftctl.cluster.state import ServerCertificate
from raftctl.controller.watchers.replication.server_certificates import AuthorityFiles
from raftctl.mysql.connection.certificates import authority_file
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.group.settings import AUTHORITIES


def test_a_mysql_group_verifies_a_member_whose_certificate_is_new(tmp_path: Path) -> None:
    own = ServerFiles(datadir=str(tmp_path), binlog_index="", system_tablespace="", owner=os.geteuid())
    certificates = {"db1": ServerCertificate(b"", b"issuer 1")}
    files = AuthorityFiles(lambda: own, lambda: certificates)
    files.keep_all()
    assert not (tmp_path / AUTHORITIES).exists(), "only a group needs it"

    files.file_for_all()
    certificates["db2"] = ServerCertificate(b"", b"issuer 2")
    files.keep_all()
    assert (tmp_path / AUTHORITIES).read_bytes() == b"".join(map(authority_file, certificates.values()))
