"""What a member answers about an outside server."""

from __future__ import annotations

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.source_findings import Compared
from raftctl.cluster.state import SourceLogin


class SourceFacts(msgspec.Struct, frozen=True):
    """An outside server, as one member sees it.

    `error`: why it cannot log in or read the binary log. `own_variables`: the same variables of the member's mysqld.
    `own_events`: the scheduled events that replication has disabled on the member, as (schema, name, definer).
    `upstreams`: the servers that the source replicates from, with their server ids, if its account may see that.
    `databases`, `own_databases`: whether each followed one exists; None if the account may not know.
    `logs_only`, `logs_not`: the source's binlog_do_db and binlog_ignore_db.
    `hides_status`: its account lacks REPLICATION CLIENT, so these two and `upstreams` are unknown.
    `pinned`: for a new login without authorities, the one that the member has used instead."""

    error: str = ""
    variables: dict[str, str] = {}
    executed: GTIDSet = GTIDSet()
    purged: GTIDSet = GTIDSet()
    own_variables: dict[str, str] = {}
    own_events: tuple[tuple[str, ...], ...] = ()
    upstreams: dict[str, str] = {}
    databases: dict[str, bool | None] = {}
    own_databases: dict[str, bool | None] = {}
    logs_only: tuple[str, ...] = ()
    logs_not: tuple[str, ...] = ()
    pinned: SourceLogin | None = None
    hides_status: bool = False


class SourceRecord(msgspec.Struct, frozen=True):
    """What one member knows about a source, for the administrator. `password` is "" if this member lacks it."""

    login: SourceLogin
    password: str
    compared: Compared
    changed: str

    def __repr__(self) -> str:
        return f"<SourceRecord of {self.login.host}>"
