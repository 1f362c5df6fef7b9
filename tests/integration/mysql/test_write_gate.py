"""Account changes on a replica leave no moment in which root can write."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.mysql import accounts
from raftctl.mysql.errors import LockWaitTimeout
from raftctl.secret import Secret
from tests.support.mysql_members import PASSWORD, MySQLMember, executed, start_members
from tests.support.mysqld import MySQLFactory
from tests.support.root_job import RootJob

READ_ONLY = 1290


@pytest.fixture
def closed(mysqld_factory: MySQLFactory) -> Iterator[MySQLMember]:
    (member,) = start_members(mysqld_factory, "db1")
    with member.root() as root:
        root.execute("SET GLOBAL super_read_only = ON")
        yield member
        assert root.scalar("SELECT @@GLOBAL.super_read_only") == 1


def test_root_never_writes_while_accounts_change(closed: MySQLMember) -> None:
    before = executed(closed)
    users = accounts.remote_users({"db1": "", "db9": ""})
    with closed.admin() as admin, closed.root() as backup:
        with RootJob(closed.root, "INSERT INTO t.t (v) VALUES (1)", pause=0.001) as job:
            accounts.keep_accounts(admin, dict.fromkeys(users, PASSWORD), timeout=10)
            accounts.add_passwords(admin, dict.fromkeys(users, Secret("another-one-0")))
            accounts.drop_earlier_passwords(admin, users)
            accounts.lock_exactly(admin, ["db9"], known=["db1", "db9"], timeout=10)
            for lock, unlock in (("LOCK INSTANCE FOR BACKUP", "INSTANCE"), ("FLUSH TABLES WITH READ LOCK", "TABLES")):
                backup.execute(lock)
                with pytest.raises(LockWaitTimeout):
                    accounts.drop_remote_account(admin, "raftctl_repl_db9")
                backup.execute(f"UNLOCK {unlock}")
        assert (job.successes, job.errors) == (0, {READ_ONLY})
        assert admin.scalar("SELECT account_locked FROM mysql.user WHERE user = 'raftctl_repl_db9'") == "Y"
    assert executed(closed) == before
