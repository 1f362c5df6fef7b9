"""A restore's work on one member goes on when its session is lost."""

from __future__ import annotations

from types import SimpleNamespace

from raftctl.mysql.connection.sessions import kill
from raftctl.operations.restore_hosts import RestoredHost
from tests.support.mysql_members import executed, start_members


def test_transactions_are_forgotten_although_a_session_is_killed(mysqld_factory, monkeypatch, tmp_path):
    (member,) = start_members(mysqld_factory, "db1")
    killed = member.admin()
    with member.root() as root:
        root.execute("SET GLOBAL read_only = OFF")
        root.execute("CREATE DATABASE given_up")
        kill(root, killed.thread_id)
    host = RestoredHost(SimpleNamespace(name="db1", directory=str(tmp_path)), None, None)
    monkeypatch.setattr(host, "keep_clients_out", lambda: None)
    monkeypatch.setattr(host, "_log_in", iter([killed, member.admin()]).__next__)
    assert executed(member)

    host.forget_transactions()

    assert executed(member) == ""
