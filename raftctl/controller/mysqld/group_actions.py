"""Carry out the planner's actions on a MySQL group, and store which groups mysqld was in (`planner.group.record`).

All of it blocks; each action has a deadline."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FENCER_USER
from raftctl.cluster.rules.group import name_of_group
from raftctl.cluster.state import Engine
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.watchers.replication.server_certificates import AuthorityFiles
from raftctl.errors import MySQLError
from raftctl.host_port import join_address
from raftctl.member_files.state_file import StateFile
from raftctl.migrations.files import may_have_unrecorded_groups
from raftctl.mysql import fencing
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.binlog.reader import BinlogError
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.admin_port import FILES
from raftctl.mysql.connection.certificates import expect, read_certificate
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.group import clients, logs, plugin
from raftctl.mysql.group.logs import ORIGINS_PER_SECOND
from raftctl.mysql.sources.threads import end_channels
from raftctl.planner.group.record import (
    Entry,
    Foreign,
    GroupRecord,
    annotated,
    bootstrapped,
    observed,
    with_hold,
    without_origins,
)
from raftctl.planner.group.settings import (
    AUTHORITIES,
    group_addresses,
    missing_certificates,
    online_settings,
    single_primary_mode,
)
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import ProbeResult

logger = logging.getLogger(__name__)

START_SECONDS: Final = 70.0  # MySQL gives up after 60 s if no member accepts the join
LEAVE_SECONDS: Final = 20.0
CERTIFICATE_SECONDS: Final = 2.0
CHANNELS_SECONDS: Final = 2.0
MODE_SECONDS: Final = 20.0
FORCE_SECONDS: Final = 90.0  # measured: up to 69 s
RUNNING_TRANSACTIONS_S: Final = 3  # a switchover ends transactions that take longer
# MySQL continues the switchover after this timeout. The next action ends any client of this member that blocks it.
PRIMARY_SECONDS: Final = RUNNING_TRANSACTIONS_S + 2.0
FILE: Final = StateFile("group.json", GroupRecord)


class GroupActions:
    """Runs the actions on a MySQL group. Use it only in ActionExecutor's thread."""

    def __init__(self, context: MysqldContext, authorities: AuthorityFiles) -> None:
        self._context = context
        self._authorities = authorities
        self.record = GroupRecordFile(context)
        self._cleared = (0, 0)  # this session, and the change of primary for which it has ended all others

    def carry_out(self, conn: Connection, action: do.GroupAction) -> tuple[str, ...] | None:  # noqa: C901 (a flat table)
        """Run one Group Replication action on this host's mysqld. Raises MySQLError.

        An action that ends the sessions of clients returns their accounts."""
        match action:
            case do.FoundGroup(offline):
                if offline:
                    fencing.set_offline(conn, timeout=conn.timeout)
                self._configure(conn)
                self.record.change(lambda record: replace(record, entry=Entry.BOOTSTRAP, foreign=None))
                plugin.found(conn, self._account(), timeout=START_SECONDS)
            case do.JoinGroup():
                if self._find_foreign(conn):
                    raise MySQLError("somebody has bootstrapped a second group on this server")
                fencing.set_offline(conn, timeout=conn.timeout)
                self._configure(conn)
                self.record.change(lambda record: replace(record, entry=Entry.JOIN))
                plugin.join(conn, self._account(), timeout=START_SECONDS)
            case do.LeaveGroup():
                plugin.leave(conn, timeout=LEAVE_SECONDS)
                self._find_foreign(conn)
            case do.RefuseClients():
                clients.refuse_clients(conn, timeout=conn.timeout)
            case do.HoldWrites():
                clients.hold_writes(conn, timeout=conn.timeout)
            case do.UnlockAccounts(members):
                return tuple(clients.unlock_accounts(conn, members, timeout=conn.timeout))
            case do.EndTransactions(spares_known):
                return tuple(self._free_change(conn, spares_known=spares_known))
            case do.EndSessions():
                return tuple(clients.end_sessions(conn, timeout=conn.timeout))
            case do.BecomePrimary():
                self._end_unattended_channels()
                own = variables.read(conn, "server_uuid")
                plugin.set_primary(
                    conn, own, running_transactions_seconds=RUNNING_TRANSACTIONS_S, timeout=PRIMARY_SECONDS
                )
            case do.ChangeGroupMode(single_primary):
                plugin.change_mode(conn, single_primary=single_primary, timeout=MODE_SECONDS)
            case do.ChangeGroupSettings(settings):
                if AUTHORITIES in dict(settings).values():
                    self._authorities.file_for_all()
                plugin.change_settings(conn, dict(settings), timeout=LEAVE_SECONDS)
            case do.UseGroupAccount():
                plugin.use_account(conn, self._account(), timeout=LEAVE_SECONDS)
            case do.ForceGroup(offline):
                if offline:
                    fencing.set_offline(conn, timeout=conn.timeout)
                else:
                    fencing.set_online(conn)
                own = variables.read(conn, "group_replication_local_address")
                plugin.force_members(conn, [own], timeout=FORCE_SECONDS)
        return None

    def _free_change(self, conn: Connection, *, spares_known: bool) -> list[str]:
        """End all sessions at most once in a change: it waits only for those that were open when it began."""
        if not spares_known:
            ended = clients.end_transactions(conn, older_than_seconds=RUNNING_TRANSACTIONS_S, timeout=conn.timeout)
            if ended:
                return ended
        change = clients.waiting_for_unknown(conn)
        if change is None or (conn.thread_id, change) == self._cleared:
            return []
        ended = clients.end_sessions(conn, timeout=conn.timeout)
        self._cleared = (conn.thread_id, change)
        return ended

    def _end_unattended_channels(self) -> None:
        """MySQL keeps a primary on which a channel runs. So end the sources' if that member's controller is silent."""
        state, old = self._context.log.state, self._context.log.state.previous_primary
        if not state.sources or self._context.hears(old) or old not in state.certificates:
            return
        host, port = self._context.locate(state.members[old].mysql or "")
        password, tls = self._context.password(FENCER_USER, ""), expect(state.certificates[old])
        there = Endpoint(user=FENCER_USER, password=password, host=host, port=port, tls=tls)
        with connect(there, connect_timeout=CHANNELS_SECONDS, timeout=CHANNELS_SECONDS) as conn:
            end_channels(conn, seconds=CHANNELS_SECONDS)

    def foreign_gtids(self, conn: Connection) -> GTIDSet:
        """Return the transactions that this mysqld got in a second group. Raises MySQLError.

        That group may be unnoticed so far: a member that has more than the primary is rebuilt before it joins."""
        foreign = self._find_foreign(conn) if self._context.log.state.engine is Engine.GROUP else None
        return GTIDSet.parse(foreign.gtids or "") if foreign else GTIDSet()

    def _find_foreign(self, conn: Connection) -> Foreign | None:
        """Return the second group in which this mysqld was, if any. Record which transactions it got there."""
        own = variables.read(conn, "server_uuid")
        foreign = self.record.change(partial(bootstrapped, server_uuid=own, origin=logs.last_bootstrap(conn))).foreign
        if foreign is not None and foreign.gtids is None and not plugin.read_view(conn).members:
            known = replace(foreign, gtids=str(self._logged_in(conn, foreign)))
            self.record.change(lambda record: replace(record, foreign=known))
            return known
        return foreign

    def _logged_in(self, conn: Connection, foreign: Foreign) -> GTIDSet:
        try:
            if files := pre_start_protocol.remembered(self._context.directory):
                return logs.logged_since(files, foreign.origin)
        except (BinlogError, OSError) as error:
            logger.warning("cannot tell which transactions are from the second group: %s", error)
        return GTIDSet.parse(variables.read(conn, "gtid_executed")) - self._context.log.state.required_gtids

    def _configure(self, conn: Connection) -> None:
        state, me = self._context.log.state, self._context.me
        known = state.certificates.get(me)
        if read_certificate(self._context.endpoint, known, timeout=CERTIFICATE_SECONDS) != known:
            # Fail early: the settings depend on the certificate, and MySQL would try to join with them for a minute.
            raise MySQLError("the other members do not know the new certificate of this mysqld yet")
        if unknown := missing_certificates(state):
            raise MySQLError(f"the certificate of mysqld on {', '.join(unknown)} is not known yet")
        addresses = group_addresses(state)
        if not state.xcom_addresses:  # the group's one thread would wait for DNS whenever it calls a lost member
            addresses = {name: join_address(*self._context.locate(address)) for name, address in addresses.items()}
        own = addresses.pop(me)
        seeds = sorted(addresses, key=lambda name: name != state.primary)  # another one might be in a second group
        settings = plugin.GroupSettings(
            group_name=name_of_group(state, self._context.cluster_id),
            local_address=own,
            group_seeds=",".join(addresses[name] for name in seeds) or own,
            recovery_ssl_ca=self._authorities.file_for_all(),
            communication_stack="XCOM" if state.xcom_addresses else "MYSQL",
            single_primary_mode=single_primary_mode(state),
        )
        plugin.configure(conn, settings, online_settings(state, me), timeout=LEAVE_SECONDS)

    def _account(self) -> plugin.GroupAccount:
        me = self._context.members()[self._context.me]
        user = replication_user(me.name)
        return plugin.GroupAccount(user, self._context.password(user, me.uid))


class GroupRecordFile:
    """Blocking and thread-safe: probes and actions both change the record."""

    def __init__(self, context: MysqldContext) -> None:
        self._context = context
        self._lock = threading.Lock()
        stored = FILE.load(context.directory) or GroupRecord()
        self._record = stored if stored.cluster_id == context.cluster_id else GroupRecord(context.cluster_id)
        if may_have_unrecorded_groups(context.directory / FILES):
            self.change(without_origins)

    @property
    def second_group(self) -> int:
        """The origin of the second group in which mysqld is known to have been, else 0."""
        foreign = self._record.foreign
        return foreign.origin if foreign else 0

    def change(self, change: Callable[[GroupRecord], GroupRecord]) -> GroupRecord:
        """Change the record and return it. If the disk is full, the change lasts until the controller ends."""
        with self._lock:
            before, self._record = self._record, change(self._record)
            if self._record != before:
                FILE.try_save(self._context.directory, self._record)
            return self._record

    def judged(self, probe: ProbeResult, *, confirmed: bool) -> ProbeResult:
        """Record which group mysqld is in. Return the probe with what the record says about that group."""
        seen, state = probe.observation, self._context.log.state
        if seen is None or seen.group is None:
            return probe
        me, now = self._context.me, int(time.time() * ORIGINS_PER_SECOND)
        record = self.change(
            partial(observed, state=state, me=me, group=seen.group, confirmed=confirmed, origin_now=now)
        )
        group = annotated(record, state, seen.group)
        record = self.change(partial(with_hold, state=state, group=group, read_only=seen.read_only))
        seen = replace(seen, group=replace(group, was_held=record.held))
        return replace(probe, observation=seen)
