"""Reading privileges, and setting a variable for a while."""

from __future__ import annotations

from unittest.mock import Mock, call

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import temporarily
from raftctl.mysql.connection.variables import global_privileges


def test_only_privileges_on_everything_are_global():
    lines = ("RELOAD, CREATE USER ON *.* TO a", "RELOAD,CLONE_ADMIN ON *.* TO a WITH GRANT OPTION", "EVENT ON b.* TO a")
    conn = Mock(query=lambda *_: [{"Grants": f"GRANT {line}"} for line in lines])
    assert global_privileges(conn) == {"RELOAD": True, "CREATE USER": False, "CLONE_ADMIN": True}


@pytest.mark.parametrize(("is_open", "values"), [(True, [0, 1]), (False, [0])])
def test_a_variable_is_restored_after_an_error_unless_the_session_has_ended(is_open, values):
    conn = Mock(is_open=is_open)
    with pytest.raises(MySQLError), temporarily(conn, "SET a = %s", (0,), (1,), timeout=2):
        raise MySQLError("refused")
    assert conn.execute.mock_calls == [call("SET a = %s", (value,), timeout=2) for value in values]
