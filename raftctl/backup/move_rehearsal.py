"""The job that tries a source's definitions before they are copied. It uses a scratch server, as a restore does."""

from __future__ import annotations

import os
from typing import Final

from raftctl.backup.jobs import Job
from raftctl.backup.programs import require_room
from raftctl.backup.scratch_server import Progress, ScratchServer
from raftctl.backup.site import Site
from raftctl.cluster.state import SourceLogin
from raftctl.mysql import copies
from raftctl.mysql.sources.login import connect_to_source
from raftctl.mysql.sources.rehearsal import RefusedDefinition, Rehearsal, chosen_options
from raftctl.secret import Secret

_NAME: Final = "rehearsal"
_TURN_SECONDS: Final = 60.0
_CALL_SECONDS: Final = 100.0
_SERVER_BYTES, _TABLE_BYTES = 200 << 20, 160 << 10
_NICE: Final = 10
# Nothing has to be durable or large. An empty server knows no named time zone.
_THROWAWAY: Final = (
    *("--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=OFF", "--innodb-flush-method=nosync"),
    *("--loose-innodb-redo-log-capacity=64M", "--performance-schema=OFF", "--default-time-zone=SYSTEM"),
    "--innodb-data-file-path=ibdata1:12M:autoextend",
)
_LOGGING: Final = ("--log-bin=binlog", "--sync-binlog=0", "--server-id=1")  # some rules hold only with a binary log


class TryDefinitions(Job[list[RefusedDefinition]], frozen=True, kw_only=True):
    """Return what a mysqld like this member's refuses. `loading`: the statements that load the member's functions."""

    login: SourceLogin
    password: str
    databases: tuple[str, ...]
    tables: int
    loading: tuple[str, ...]

    def run(self, site: Site, progress: Progress) -> list[RefusedDefinition]:
        progress("waiting: a throwaway mysqld starts", None)
        os.nice(_NICE)
        with site.alone(_NAME, wait_seconds=_TURN_SECONDS):
            with site.connect() as conn:
                mysqld, options = site.mysqld.configured(chosen_options(conn)), copies.read_setup(conn).data
            aside = ScratchServer(site.aside(_NAME).directory, mysqld)

            def advance(done: float) -> None:
                require_room(aside.directory)
                progress("trying the definitions", done)

            try:
                aside.remove()  # what a killed job has left
                require_room(aside.directory, _SERVER_BYTES + self.tables * _TABLE_BYTES)
                aside.initialize([*options, *_THROWAWAY])
                with (
                    aside.running([*options, *_THROWAWAY, *_LOGGING], keeps_data=False) as stage,
                    connect_to_source(self.login, Secret(self.password), timeout=_CALL_SECONDS) as source,
                ):
                    rehearsal = Rehearsal(source, stage, self.databases, has_keyring=mysqld.keyring is not None)
                    return rehearsal.run(self.loading, advance)
            finally:
                aside.remove()
