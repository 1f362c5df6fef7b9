"""Tell whether MySQL accounts with the FILE privilege could read a copy of the data in a directory."""

from __future__ import annotations

import contextlib
from pathlib import Path

from raftctl.backup.jobs import Job
from raftctl.backup.scratch_server import Progress
from raftctl.backup.site import Site
from raftctl.errors import RaftctlError
from raftctl.member_files.backup import MYSQL_FILES
from raftctl.mysql.connection import variables


class IsExposed(Job[bool], frozen=True, kw_only=True):
    """Whether `directory` lies within secure_file_priv. Without a server to ask, assume the packages' value.

    If the data directory lies there too, a copy exposes nothing more."""

    directory: str

    def run(self, site: Site, progress: Progress) -> bool:
        progress("checking the directory", None)
        readable, datadir = MYSQL_FILES, ""
        if site.config is not None:
            with contextlib.suppress(RaftctlError), site.connect() as conn:
                readable, datadir = (variables.read(conn, name) or "" for name in ("secure_file_priv", "datadir"))
        return _is_within(self.directory, readable) and not _is_within(datadir, readable)


def _is_within(path: str, top: str) -> bool:
    return path.startswith("/") and top.startswith("/") and Path(path).resolve().is_relative_to(Path(top).resolve())
