"""Changes of accounts and plugins on a replica leave no moment in which root can write."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql import accounts, write_gate
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import LockWaitTimeout, ReadOnly
from raftctl.mysql.group import clients
from raftctl.mysql.replication import existing_setup, semisync
from raftctl.mysql.write_gate import WriteGate
from raftctl.secret import Secret
from tests.support.faults.frozen_thread import frozen
from tests.support.faults.root_job import RootJob
from tests.support.mysql_members import PASSWORD, MySQLMember, executed, start_members
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

READ_ONLY = 1290
CHANGE = "ALTER USER IF EXISTS nobody@localhost ACCOUNT LOCK"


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


def test_two_gates_do_not_take_each_other_for_a_backup(closed: MySQLMember) -> None:
    """A command and the controller change accounts at the same moment."""
    together = threading.Barrier(2, timeout=30)

    def create(prefix: str) -> None:
        with closed.admin() as admin, accounts.changing_accounts(admin) as changes:
            for number in range(10):
                together.wait()
                changes.execute(f"CREATE USER twin_{prefix}{number}")

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(create, "ab"))
    with closed.root() as root:
        assert root.scalar("SELECT COUNT(*) FROM mysql.user WHERE LEFT(user, 5) = 'twin_'") == 20
        assert root.scalar("SELECT GET_LOCK(%s, 30)", (write_gate._TURN,)) == 1
        with closed.admin() as admin, accounts.changing_accounts(admin) as changes:
            changes.execute("DROP USER twin_a0")  # a client that holds the gates' lock stops no change


def test_the_gate_of_another_session_leads_to_no_change_without_a_gate(closed: MySQLMember, monkeypatch) -> None:
    """That gate turns super_read_only off just while this session asks."""
    with closed.admin() as admin, closed.root() as other:
        other.execute("SET GLOBAL super_read_only = OFF")
        ask = admin.scalar

        def ask_and_close(*arguments, **options):
            answer = ask(*arguments, **options)
            other.execute("SET GLOBAL super_read_only = ON")
            return answer

        monkeypatch.setattr(admin, "scalar", ask_and_close)
        with accounts.changing_accounts(admin):
            assert other.scalar("SELECT @@GLOBAL.super_read_only") == 1


@pytest.mark.parametrize("delay", ["no processor", "a table lock"])
def test_a_write_from_the_last_change_does_not_pass_during_the_next(closed: MySQLMember, monkeypatch, delay) -> None:
    """Root's INSERT begins while the first change has super_read_only off. It then has the global lock, but is late.

    Without a processor, its lock still shows as pending. Behind a table lock, it outlasts the second change."""
    before, real_open = executed(closed), WriteGate._open
    with ThreadPoolExecutor(1) as pool, closed.admin() as admin, closed.root() as root, closed.root() as other:
        root.execute("SET SESSION transaction_read_only = DEFAULT")
        thread = "SELECT {} FROM performance_schema.threads WHERE PROCESSLIST_ID = " + str(root.thread_id)
        late, writes = contextlib.ExitStack(), []

        def open_gate(gate, *arguments, **options):
            closing = real_open(gate, *arguments, **options)
            if writes:
                late.close()
                return closing
            writes.append(pool.submit(root.execute, "INSERT INTO t.t (v) VALUES (1)"))
            state = thread.format("PROCESSLIST_STATE")
            wait_until(lambda: other.scalar(state) == "Waiting for global read lock", what="root to queue")
            if delay == "no processor":
                late.enter_context(frozen(other.scalar(thread.format("THREAD_OS_ID"))))
            else:
                other.execute("LOCK TABLES t.t READ")
                late.callback(other.execute, "UNLOCK TABLES")
            return closing

        monkeypatch.setattr(WriteGate, "_open", open_gate)
        with late, accounts.changing_accounts(admin) as change:
            change.execute(CHANGE)
            if delay == "a table lock":
                real_park = WriteGate._park

                def park_and_give_up(gate, session, running):
                    real_park(gate, session, running)
                    gate._cancel(session, running)  # as its lock_wait_timeout does

                monkeypatch.setattr(WriteGate, "_park", park_and_give_up)
            with pytest.raises(MySQLError) as refusal:
                change.execute(CHANGE)
        assert isinstance(writes[0].exception(), ReadOnly)
        assert isinstance(refusal.value, LockWaitTimeout)
    assert executed(closed) == before


def test_root_cannot_block_a_new_primary_that_has_no_replica_yet(closed: MySQLMember) -> None:
    """Its write would wait for a replica, and the replica for its account."""
    users = accounts.remote_users({"db1": "", "db9": ""})
    with closed.admin() as admin:
        semisync.become_source(admin, 1, spare=(), timeout=10)
        with RootJob(closed.root, "INSERT INTO t.t (v) VALUES (1)", pause=0.001) as job:
            accounts.keep_accounts(admin, dict.fromkeys(users, PASSWORD), timeout=10)
            accounts.lock_exactly(admin, ["db9"], known=["db1", "db9"], timeout=10)
        assert (job.successes, job.errors) == (0, {READ_ONLY})


def test_root_never_writes_while_a_server_is_set_up_or_put_back(closed: MySQLMember) -> None:
    before = executed(closed)
    with closed.root() as dba, closed.root() as backup:
        loaded = existing_setup.loaded_plugins(dba)
        everything = {*loaded, "group_replication"}
        with RootJob(closed.root, "INSERT INTO t.t (v) VALUES (1)", pause=0.001) as job:
            existing_setup.set_plugins(dba, everything, registered=())
            assert (existing_setup.loaded_plugins(dba), existing_setup.registered_plugins(dba)) == (
                everything,
                frozenset(),
            )
            existing_setup.set_plugins(dba, (), registered=())
            assert existing_setup.loaded_plugins(dba) == frozenset()
            for lock, unlock in (("LOCK INSTANCE FOR BACKUP", "INSTANCE"), ("FLUSH TABLES WITH READ LOCK", "TABLES")):
                backup.execute(lock)
                with pytest.raises(LockWaitTimeout):
                    existing_setup.set_plugins(dba, loaded, registered=())
                backup.execute(f"UNLOCK {unlock}")
            existing_setup.set_plugins(dba, loaded, registered={"clone"})
            assert (existing_setup.loaded_plugins(dba), existing_setup.registered_plugins(dba)) == (loaded, {"clone"})
            accounts.lock_exactly(dba, ["db1"], known=["db1"], timeout=10)
            clients.unlock_accounts(dba, ["db1"], timeout=10)
            assert dba.scalar("SELECT account_locked FROM mysql.user WHERE user = 'raftctl_repl_db1'") == "N"
            existing_setup.drop_own_accounts(dba, but=())
            assert existing_setup.own_accounts(dba) == frozenset()
        assert (job.successes, job.errors) == (0, {READ_ONLY})
        assert dba.scalar("SELECT @@GLOBAL.gtid_executed") == str(before)

        with accounts.changing_accounts(dba) as change:
            change.execute("CREATE USER limited@localhost")
            change.execute("GRANT SELECT, INSERT, DELETE, EVENT, PROCESS, SUPER ON *.* TO limited@localhost")
        with connect(replace(dba.endpoint, user="limited"), connect_timeout=60, timeout=60) as limited:
            existing_setup.set_plugins(limited, loaded - {"clone"}, registered=())  # it lacks LOCK TABLES
        assert existing_setup.loaded_plugins(dba) == loaded - {"clone"}
