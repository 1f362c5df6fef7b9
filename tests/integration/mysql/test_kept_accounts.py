"""A controller makes the accounts for other hosts on its mysqld once, not after each restart."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import pytest

from raftctl.cluster.names import ADMIN_USER, READER_USER
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.watchers.data.unsynced import UnsyncedRelayLog
from raftctl.mysql import accounts
from raftctl.mysql.accounts import drop_remote_account, replication_user
from raftctl.mysql.connection.client import Endpoint
from raftctl.planner.local import actions as do
from raftctl.secret import Secret
from tests.support.mysql_members import PASSWORD, MySQLMember, start_members
from tests.support.mysqld import MySQLFactory

pytestmark = pytest.mark.mysql

KEEP = do.KeepAccounts(0, (("db1", ""), ("db2", "")))


def a_new_controller(member: MySQLMember, directory: Path, password: Secret = PASSWORD) -> ActionExecutor:
    log, unused = ClusterLog(), cast(Any, None)
    context = MysqldContext(
        me=member.name,
        endpoint=Endpoint(user=ADMIN_USER, password=PASSWORD, unix_socket=str(member.server.socket)),
        services=unused,
        directory=directory,
        log=log,
        history=History(member.name, log),
        members=dict,
        password=lambda _user, _uid: password,
        held_by=unused,
        events_of=unused,
        ask_leader=unused,
    )
    unsynced = UnsyncedRelayLog(directory, boot="first")
    return ActionExecutor(
        context, authorities=unused, unsynced=unsynced, relaxed=unused, spare=list, cloning=unused, kill=unused
    )


def test_accounts_that_are_right_are_left_alone(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    """To set a password waits for a backup, and ends the next password while passwords are replaced."""
    (member,) = start_members(mysqld_factory, "db1")
    a_new_controller(member, tmp_path).carry_out(KEEP)
    with member.root() as backup:
        stored = "SELECT user AS user, authentication_string FROM mysql.user WHERE host = '%' ORDER BY user"
        before = backup.query(stored)
        assert {row["user"] for row in before} >= {replication_user("db1"), replication_user("db2")}
        backup.execute("LOCK INSTANCE FOR BACKUP")
        a_new_controller(member, tmp_path).carry_out(KEEP)
        assert backup.query(stored) == before, "a password that is set again gets a new salt"


def test_existing_accounts_get_new_privileges(
    mysqld_factory: MySQLFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new version of raftctl may need them."""
    (member,) = start_members(mysqld_factory, "db1")
    a_new_controller(member, tmp_path).carry_out(KEEP)
    monkeypatch.setattr(accounts, "READER_TABLES", (*accounts.READER_TABLES, "global_status"))
    a_new_controller(member, tmp_path).carry_out(KEEP)
    with member.root() as root:
        granted = "SELECT COUNT(*) FROM mysql.tables_priv WHERE user = %s AND table_name = 'global_status'"
        assert root.scalar(granted, (READER_USER,)) == 1


@pytest.mark.parametrize("why", ["dropped", "another password"])
def test_accounts_that_are_not_right_are_made(why: str, mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    (member,) = start_members(mysqld_factory, "db1")
    a_new_controller(member, tmp_path).carry_out(KEEP)
    with member.root() as root:
        stored = "SELECT authentication_string FROM mysql.user WHERE user = %s"
        before = root.scalar(stored, (replication_user("db2"),))
        if why == "dropped":
            drop_remote_account(root, replication_user("db2"))
        password = Secret("Another-1") if why == "another password" else PASSWORD
        a_new_controller(member, tmp_path, password).carry_out(KEEP)
        assert root.scalar(stored, (replication_user("db2"),)) not in (None, before)


def test_accounts_follow_init_connect_and_keep_their_passwords(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    (member,) = start_members(mysqld_factory, "db1")
    controller = a_new_controller(member, tmp_path)
    controller.carry_out(KEEP)
    exempt = "SELECT COUNT(*) FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN' AND user = 'raftctl_repl_db2'"
    stored = "SELECT authentication_string, max_user_connections FROM mysql.user ORDER BY user, host"
    with member.root() as root:
        before = root.query(stored)
        root.execute("ALTER USER raftctl@localhost, raftctl_read WITH MAX_USER_CONNECTIONS 0")  # as in 1.0.0
        for action in (do.CheckAccounts(KEEP.members), do.LockAccounts(()), KEEP):
            for init_connect in ("DO 1", ""):
                root.execute("SET GLOBAL init_connect = %s", (init_connect,))
                controller.carry_out(action)
                assert root.scalar(exempt) == bool(init_connect), action
        assert root.query(stored) == before
