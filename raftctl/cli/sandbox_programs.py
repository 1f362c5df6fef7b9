"""The MySQL programs for restoring a sandbox's backups. Hosts do not get this module."""

from __future__ import annotations

import os
from pathlib import Path

from raftctl.backup.restoring.side_server import require_no_manifest
from raftctl.backup.scratch_server import Mysqld
from raftctl.mysql.connection.version import ServerVersion
from raftctl.sandbox.distribution import find_or_fetch


def mysqld() -> Mysqld:
    found = find_or_fetch()
    require_no_manifest(found.mysqld[-1])
    version = ServerVersion(*found.version)
    return Mysqld(command=found.mysqld, version=version, owner=os.geteuid(), options=found.options)


def client(program: str) -> list[str]:
    """It reads no option file: those of this machine may hold the address and password of a real server."""
    *loader, mysql = find_or_fetch().client_argv
    return [*loader, str(Path(mysql).with_name(program)), "--no-defaults", "--user=root"]
