"""Carries out the planner's actions on a MySQL group. Blocking; each action has a deadline."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.group import name_of_group
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.server_certificates import AuthorityFiles
from raftctl.errors import MySQLError
from raftctl.mysql import fencing, group, variables
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.certificates import read_certificate
from raftctl.mysql.client import Connection
from raftctl.planner import actions as do
from raftctl.planner.group.settings import (
    AUTHORITIES,
    awaited_certificates,
    group_addresses,
    online_settings,
    single_primary_mode,
)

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

    def carry_out(self, conn: Connection, action: do.GroupAction) -> None:
        """Run one Group Replication action on this host's mysqld. Raises MySQLError."""
        match action:
            case do.FoundGroup():
                self._configure(conn)
                group.found(conn, self._account(), timeout=START_SECONDS)
            case do.JoinGroup():
                fencing.set_offline(conn, timeout=conn.timeout)
                self._configure(conn)
                group.join(conn, self._account(), timeout=START_SECONDS)
            case do.LeaveGroup():
                group.leave(conn, timeout=LEAVE_SECONDS)
            case do.BecomePrimary():
                own = variables.read(conn, "server_uuid")
                group.set_primary(conn, own, running_transactions_s=RUNNING_TRANSACTIONS_S, timeout=PRIMARY_SECONDS)
            case do.ChangeGroupMode(single_primary):
                group.change_mode(conn, single_primary=single_primary, timeout=MODE_SECONDS)
            case do.ChangeGroupSettings(settings):
                if AUTHORITIES in dict(settings).values():
                    self._authorities.file_for_all()
                group.change_settings(conn, dict(settings), timeout=LEAVE_SECONDS)
            case do.UseGroupAccount():
                group.use_account(conn, self._account(), timeout=LEAVE_SECONDS)
            case do.ForceGroup():
                own = variables.read(conn, "group_replication_local_address")
                group.force_members(conn, [own], timeout=FORCE_SECONDS)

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
        settings = group.GroupSettings(
            group_name=name_of_group(state, self._context.cluster_id),
            local_address=own,
            group_seeds=",".join(addresses.values()) or own,
            recovery_ssl_ca=self._authorities.file_for_all(),
            communication_stack="XCOM" if state.xcom_addresses else "MYSQL",
            single_primary_mode=single_primary_mode(state),
        )
        group.configure(conn, settings, online_settings(state, me), timeout=LEAVE_SECONDS)

    def _account(self) -> group.GroupAccount:
        me = self._context.members()[self._context.me]
        user = replication_user(me.name)
        return group.GroupAccount(user, self._context.password(user, me.uid))
