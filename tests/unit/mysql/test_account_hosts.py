"""Rule R6 holds for every host at which a member's user name has an account."""

from __future__ import annotations

import contextlib
from unittest import mock

import pytest

from raftctl.mysql import accounts
from raftctl.mysql.account_hosts import AccountHosts, listed
from raftctl.mysql.connection.errors import NotVerified
from raftctl.planner.local.actions import CheckAccounts
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_state
from tests.unit.controller.test_executor import a_new_controller

DB2, DB3, SUBNET = "raftctl_repl_db2", "raftctl_repl_db3", "10.0.0.%"


class Server:
    """Knows which accounts are locked, and which ones were unlocked when they got a password."""

    endpoint, timeout = "db1", 1.0

    def __init__(self, is_locked):
        self.is_locked = is_locked
        self.got_usable_password = set()
        self.before_statement = lambda: None

    def query(self, *_, **__):
        return [{"user": u, "host": h, "locked": "NY"[locked]} for (u, h), locked in self.is_locked.items()]

    def execute(self, sql, args=(), **_):
        self.before_statement()
        names = [one for one in args if not isinstance(one, Secret)]
        for account in zip(names[::2], names[1::2], strict=True):
            if sql.startswith("CREATE"):
                self.is_locked.setdefault(account, sql.endswith("ACCOUNT LOCK"))
            elif sql.endswith("LOCK") and account in self.is_locked:
                self.is_locked[account] = sql.endswith("ACCOUNT LOCK")
            elif "IDENTIFIED" in sql and not self.is_locked[account]:
                self.got_usable_password.add(account)


@pytest.fixture(autouse=True)
def ended(monkeypatch):
    monkeypatch.setattr(accounts, "changing_accounts", lambda conn, **_: contextlib.nullcontext(conn))
    monkeypatch.setattr(accounts, "end_sessions_of", ending := mock.Mock())
    return ending


@pytest.mark.parametrize("hosts", [(SUBNET,), ("%", SUBNET, "db2.example.com")], ids=["renamed", "shadowed"])
def test_every_host_is_locked_and_unlocked(hosts, ended):
    server = Server({(user, host): False for user in (DB2, DB3) for host in hosts})
    accounts.lock_exactly(server, ["db2"], known=("db2", "db3"), timeout=1.0)
    assert {account for account, locked in server.is_locked.items() if locked} == {(DB2, host) for host in hosts}
    ended.assert_called_once_with(server, DB2, timeout=1.0)
    accounts.lock_exactly(server, [], known=("db2", "db3"), timeout=1.0)
    assert set(server.is_locked.values()) == {False}


def test_a_lock_that_a_rename_overtakes_does_not_count():
    server = Server({(DB2, "%"): False})
    server.before_statement = lambda: setattr(server, "is_locked", {(DB2, SUBNET): False})
    with pytest.raises(NotVerified):
        accounts.lock_exactly(server, ["db2"], known=("db2",), timeout=1.0)


def test_a_lock_reaches_a_later_host_but_begins_no_new_lock(ended):
    server = Server({(DB2, "%"): True, (DB2, SUBNET): False, (DB3, "%"): False})
    accounts.extend_locks(server, ["db2", "db3"], timeout=1.0)
    assert server.is_locked == {(DB2, "%"): True, (DB2, SUBNET): True, (DB3, "%"): False}
    ended.assert_called_once_with(server, DB2, timeout=1.0)


def test_the_controllers_regular_check_of_the_accounts_extends_the_locks(tmp_path, monkeypatch):
    server = Server({(DB2, "%"): True, (DB2, SUBNET): False})
    executor = a_new_controller(tmp_path, a_state(locked=("db2",)))
    monkeypatch.setattr(executor, "_try_to_lift_limits", lambda _: None)
    monkeypatch.setattr(accounts, "missing_accounts", lambda *_, **__: ())
    executor._in_any_role(server, CheckAccounts((("db2", ""),)))
    assert server.is_locked == {(DB2, "%"): True, (DB2, SUBNET): True}


def test_a_locked_members_password_goes_to_no_unlocked_host():
    server = Server({(DB2, "%"): True, (DB2, SUBNET): False, (DB3, "%"): False, (DB3, SUBNET): False})
    accounts.add_passwords(server, dict.fromkeys((DB2, DB3), Secret("next")))
    accounts.create_remote_account(server, DB2, Secret("present"), locked=True)
    assert server.got_usable_password == {(DB3, "%"), (DB3, SUBNET)}


def test_only_an_anonymous_account_at_a_narrower_host_hides_one():
    found = AccountHosts(dict.fromkeys([("", "%"), ("", SUBNET), (DB2, "%"), (DB3, "%"), (DB3, SUBNET)], False))
    assert (found.hidden_by_anonymous(DB2), found.hidden_by_anonymous(DB3)) == ([(DB2, SUBNET)], [])
    assert found.remote_users == {DB2, DB3}


def test_a_host_is_a_value_and_no_part_of_the_statement():
    assert listed([(DB2, "%"), (DB3, "it's %s")]) == ("%s@%s, %s@%s", [DB2, "%", DB3, "it's %s"])
