"""Adopt replicas whose errant transactions changed no durable data, such as FLUSH LOGS in log rotation.

Bootstrap only proves that, and gives the proof to the replica's controller. The running cluster then repairs them as it
always does (`planner.local.errant_repair`), so bootstrap writes nothing that it could not undo."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from functools import reduce

from raftctl.bootstrap.primary import accepts_writes
from raftctl.client.mysql_login import log_in
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.errant_repair import SEARCH_SECONDS, proof_mark
from raftctl.errors import MySQLError
from raftctl.hosts.reach import reach
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.binlog.row_changes import prove
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.observe.server_facts import ServerFacts


def harmless_among(login: Endpoint, suspects: GTIDSet) -> GTIDSet:
    """Return those of a server's transactions `suspects` that its binary log proves harmless. Raises MySQLError."""
    if not suspects:
        return suspects
    with log_in(login) as conn:
        return prove(conn, suspects, timeout=SEARCH_SECONDS).gtids


def find_harmless(servers: Mapping[str, ServerFacts], examine: Callable[[str, GTIDSet], GTIDSet]) -> dict[str, GTIDSet]:
    """Return the harmless errant transactions of each replica that has some. `examine(name, suspects)` proves them.

    An empty transaction hides whatever else gets its GTID. So one with another server's UUID counts only if that server
    has it as a harmless one, too."""
    followed = {channel.source_uuid for server in servers.values() for channel in server.channels}
    sources = [server for server in servers.values() if server.server_uuid in followed]
    roots = [one for one in sources if not one.channels] or [one for one in sources if accepts_writes(one)]
    known = reduce(GTIDSet.__or__, (root.gtid_executed for root in roots), GTIDSet())
    proven: dict[str, GTIDSet] = {}
    for name, server in servers.items():
        if roots and server.channels and (suspects := server.gtid_executed - known - server.gtid_purged):
            with contextlib.suppress(MySQLError):  # without a proof they stay errant, and the refusal names the repair
                proven[name] = examine(name, suspects)
    for owner, server in servers.items():
        own = proven.get(owner, GTIDSet())
        proven = {name: gtids - (gtids.restrict(server.server_uuid) - own) for name, gtids in proven.items()}
    return {name: gtids for name, gtids in proven.items() if gtids}


def announce_harmless(host: InventoryHost, login: Endpoint, gtids: GTIDSet) -> None:
    """Give the proof to the host's controller before it starts: a restart may have purged the evidence."""
    with log_in(login) as conn:
        name, content = proof_mark(variables.read(conn, "server_uuid"), variables.gtid_executed(conn), gtids)
    reach(host).write_file(f"{HostLayout(host.directory).state}/{name}", content, mode=0o600)
