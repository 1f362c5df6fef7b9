"""A lock that holds up an account change for a moment does not fail a bootstrap."""

import contextlib

import pytest

from raftctl.client import mysql_login
from raftctl.errors import MySQLError
from raftctl.mysql.connection.errors import LockWaitTimeout, ReadOnly


@pytest.fixture
def change_after(monkeypatch):
    monkeypatch.setattr(mysql_login, "log_in", contextlib.nullcontext)

    def run(errors):
        def change(_conn):
            if errors:
                raise errors.pop(0)
            return "done"

        return mysql_login.despite_brief_locks(None, change)

    return run


@pytest.mark.parametrize("error", [LockWaitTimeout, ReadOnly])
def test_a_change_is_repeated_until_the_lock_is_gone(change_after, error):
    assert change_after([error("busy")] * (mysql_login.LOCK_ATTEMPTS - 1)) == "done"


@pytest.mark.parametrize("error", [LockWaitTimeout, ReadOnly])
def test_a_lock_that_stays_is_reported(change_after, error):
    with pytest.raises(error):
        change_after([error("it stays")] * mysql_login.LOCK_ATTEMPTS)


def test_no_other_error_is_repeated(change_after):
    with pytest.raises(MySQLError):
        change_after([MySQLError("denied")])
