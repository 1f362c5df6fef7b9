"""A login through SSH starts sudo and Python on the host, which takes a slow machine many seconds."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.client import direct, mysql_login
from raftctl.errors import HostError, MySQLError
from raftctl.inventory.load import load_inventory
from raftctl.mysql.connection.client import connect
from raftctl.mysql.observe.server_facts import binlog_filters
from raftctl.mysql.write_gate import write_gate
from raftctl.operations import force_members
from raftctl.sandbox import up
from raftctl.secret import Secret
from raftctl.waiting import ANSWER_SECONDS

EXAMPLE = Path(__file__).resolve().parents[3] / "inventory.example.yaml"


@pytest.fixture
def allowed(monkeypatch):
    """The seconds that each login has allowed its host."""
    seconds = []

    def dial(timeout):
        seconds.append(timeout)
        raise HostError("no answer in time")

    monkeypatch.setattr(mysql_login, "located", lambda host: host)
    monkeypatch.setattr(mysql_login, "mysql_dialer", lambda _: dial)
    monkeypatch.setenv(mysql_login.ADMIN_PASSWORD_VARIABLE, "")
    return seconds


def test_the_applications_account_waits_for_a_slow_primary(allowed, monkeypatch):
    cluster = load_inventory(EXAMPLE).cluster("orders")
    status = SimpleNamespace(primary=cluster.hosts[0].name)
    monkeypatch.setattr(up, "api_of", lambda _: SimpleNamespace(fetch=lambda *_: status))
    with pytest.raises(MySQLError):
        up.create_application(cluster, database="app", user="app", password=Secret("app"))
    assert allowed == [ANSWER_SECONDS]


def test_force_members_waits_for_a_slow_survivor(allowed, monkeypatch):
    cluster = load_inventory(EXAMPLE).cluster("orders")
    monkeypatch.setattr(force_members, "_greets", lambda _: True)
    secrets = SimpleNamespace(password=Secret)
    probe = force_members._ask_mysql(cluster, cluster.hosts[0], force_members.SurvivorProbe(host_error=""), secrets)
    assert (allowed, probe.mysql, probe.mysql_answers) == ([ANSWER_SECONDS], None, True)


@pytest.mark.parametrize(
    "open_another",
    [
        lambda conn: connect(conn.endpoint),
        lambda conn: binlog_filters(conn, {"version": "8.4.0"}),
        lambda conn: write_gate(conn).__enter__(),
    ],
)
def test_a_second_session_waits_as_long_as_the_first(allowed, open_another):
    host = load_inventory(EXAMPLE).cluster("orders").hosts[0]
    endpoint = mysql_login.own_endpoint(host, SimpleNamespace(password=Secret))
    with pytest.raises(MySQLError):
        open_another(SimpleNamespace(endpoint=endpoint, timeout=mysql_login.CALL_SECONDS))
    assert allowed == [ANSWER_SECONDS]


def test_a_status_keeps_its_own_timeout(allowed, monkeypatch):
    cluster = load_inventory(EXAMPLE).cluster("orders")
    monkeypatch.setattr(direct, "load_secrets", lambda _: SimpleNamespace(password=Secret))
    error = direct.ask_mysql(cluster, 2.0, known=None)(cluster.hosts[0].member)
    assert (allowed, type(error)) == ([2.0], str)
