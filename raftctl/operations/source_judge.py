"""Let MySQL judge a move before it begins: would each definition work in the cluster, with the same results?"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from raftctl.backup.move_rehearsal import TryDefinitions
from raftctl.backup.scratch_server import Progress
from raftctl.bootstrap.backups import without_repository
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.checksum.run import log_in_as_dba
from raftctl.client.cluster import Cluster
from raftctl.client.mysql_login import admin_secret
from raftctl.cluster.state import OutsideSource, SourceLogin
from raftctl.errors import RaftctlError
from raftctl.hosts.reach import reach
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.sources.copy_checks import SYSTEM_DATABASES
from raftctl.mysql.sources.environment import compare_environments
from raftctl.mysql.sources.login import connect_to_source
from raftctl.mysql.sources.programs import Findings
from raftctl.mysql.sources.rehearsal import RefusedDefinition, libraries, summary
from raftctl.operations.backup_jobs import run_on_member
from raftctl.operations.source_comparison import followed
from raftctl.reports.facts import MySQLState
from raftctl.secret import Secret
from raftctl.status.model import MemberRow

_CALL_SECONDS: Final = 100.0
_UP: Final = (MySQLState.PRIMARY, MySQLState.REPLICA)


def is_up(row: MemberRow) -> bool:
    return row.mysql is not None and row.mysql.state in _UP


class MoveJudge:
    """Changes nothing."""

    def __init__(self, cluster: Cluster, primary: str, login: SourceLogin, password: Secret) -> None:
        self._cluster, self._login, self._password = cluster, login, password
        self._primary = cluster.inventory.host(primary)

    def before_copy(self, databases: Sequence[str], tables: int, progress: Progress) -> Findings:
        databases = [name for name in databases if name.lower() not in SYSTEM_DATABASES]
        if not databases:
            return Findings()
        try:
            found = summary(self._rehearse(databases, tables, progress))
        except RaftctlError as error:
            text = f"the definitions are not rehearsed, so the copy may fail at one of them ({error})"
            found = Findings(unchecked=[f"{text}; {error.hint}" if error.hint else text])
        return found.joined(self._compare(databases))

    def environments(self, source: OutsideSource) -> Findings:
        try:
            with self._source() as conn:
                return self._compare(followed(conn, source))
        except RaftctlError as error:
            return Findings(unchecked=[f"the source's time zones and functions are not compared ({error})"])

    def _compare(self, databases: Sequence[str]) -> Findings:
        """A member that is down must not stop a move. The cutover compares those that work by then."""
        members = self._cluster.inventory.members()
        names = [row.name for row in self._cluster.status().members if is_up(row) and row.name in members]
        found = compare_environments(self._source, {name: partial(self._member, name) for name in names}, databases)
        if down := [name for name, member in members.items() if member.mysql and name not in names]:
            found.warnings.append(
                f"{', '.join(down)}: not compared with the source, because mysqld does not work there"
            )
        return found

    def _rehearse(self, databases: Sequence[str], tables: int, progress: Progress) -> list[RefusedDefinition]:
        host = self._primary
        with self._member(host.name) as here:
            loading = libraries(here)
        job = TryDefinitions(
            login=self._login,
            password=self._password.reveal(),
            databases=tuple(databases),
            tables=tables,
            loading=loading,
        )
        settings = without_repository(self._cluster.inventory, host)
        return run_on_member(host, settings, job, progress, prefix=in_its_network(host, may_share=True))

    def _source(self) -> Connection:
        return connect_to_source(self._login, self._password, timeout=_CALL_SECONDS, host=reach(self._primary))

    def _member(self, name: str) -> Connection:
        conn = log_in_as_dba(self._cluster, admin_secret(self._cluster.inventory.admin), name)
        conn.timeout = _CALL_SECONDS
        return conn
