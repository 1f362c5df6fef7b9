"""A login through SSH starts sudo and Python on the host, which takes a slow machine many seconds."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.client import mysql_login
from raftctl.errors import HostError, MySQLError
from raftctl.inventory.load import load_inventory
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
