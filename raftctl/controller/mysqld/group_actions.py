"""Carries out the planner's actions on a MySQL group. Blocking; each action has a deadline."""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.group import name_of_group
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.group_record import GroupRecordFile
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.watchers.server_certificates import AuthorityFiles
from raftctl.errors import MySQLError
from raftctl.mysql import fencing
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.binlog.reader import BinlogError
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.certificates import read_certificate
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.group import clients, logs, plugin
from raftctl.planner.group.record import Entry, Foreign, bootstrapped
from raftctl.planner.group.settings import (
    AUTHORITIES,
    awaited_certificates,
    group_addresses,
    online_settings,
    single_primary_mode,
)
from raftctl.planner.local import actions as do

logger = logging.getLogger(__name__)

START_SECONDS: Final = 70.0  # MySQL gives up after 60 s if no member accepts the join
LEAVE_SECONDS: Final = 20.0
CERTIFICATE_SECONDS: Final = 2.0
MODE_SECONDS: Final = 20.0
FORCE_SECONDS: Final = 90.0  # measured: up to 69 s
RUNNING_TRANSACTIONS_S: Final = 3  # a switchover ends transactions that take longer
# MySQL continues the switchover after this timeout. The next action ends any client of this member that blocks it.
PRIMARY_SECONDS: Final = RUNNING_TRANSACTIONS_S + 2.0


class GroupActions:
    """Runs the actions on a MySQL group. Use it only in ActionExecutor's thread."""

    def __init__(self, context: MysqldContext, authorities: AuthorityFiles) -> None:
        self._context = context
        self._authorities = authorities
        self.record = GroupRecordFile(context)

    def carry_out(self, conn: Connection, action: do.GroupAction) -> tuple[str, ...] | None:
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
            case do.HoldWrites():
                clients.hold_writes(conn, timeout=conn.timeout)
            case do.UnlockAccounts(members):
                return tuple(clients.unlock_accounts(conn, members, timeout=conn.timeout))
            case do.EndTransactions():
                ended = clients.end_transactions(conn, older_than_s=RUNNING_TRANSACTIONS_S, timeout=conn.timeout)
                return tuple(ended)
            case do.BecomePrimary():
                own = variables.read(conn, "server_uuid")
                plugin.set_primary(conn, own, running_transactions_s=RUNNING_TRANSACTIONS_S, timeout=PRIMARY_SECONDS)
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
                own = variables.read(conn, "group_replication_local_address")
                plugin.force_members(conn, [own], timeout=FORCE_SECONDS)
        return None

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
        if awaited := awaited_certificates(state):
            raise MySQLError(f"the certificate of mysqld on {', '.join(awaited)} is not known yet")
        addresses = group_addresses(state)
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
