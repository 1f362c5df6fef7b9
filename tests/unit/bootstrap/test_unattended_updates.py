"""`doctor` warns where an unattended update of MySQL would stop writes."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftctl.bootstrap.checks.preflight import check_updates
from raftctl.cluster.state import Engine, Settings
from raftctl.hosts.programs import measure_host
from tests.support.builders.planner_builders import a_state

ON = 'APT::Periodic::Unattended-Upgrade "1";\nUnattended-Upgrade::Package-Blacklist "";\n'
INSTALLED = "mysql-client-8.0\t\tinstall\nmysql-server-8.0\t\tinstall\n"


@pytest.mark.parametrize(
    ("settings", "selections", "updates"),
    [
        (ON, INSTALLED, True),
        (ON.replace('"1"', '"0"'), INSTALLED, False),
        ("", INSTALLED, False),
        (ON, "mysql-client-8.0\t\tinstall\nmysql-server-8.0\t\thold\n", False),
        (ON + 'Unattended-Upgrade::Package-Blacklist:: "mysql-";\n', INSTALLED, False),
    ],
)
def test_whether_a_host_updates_its_server(monkeypatch, settings, selections, updates):
    monkeypatch.setattr(measure_host.shutil, "which", lambda program: program)
    monkeypatch.setattr(measure_host, "printed", lambda program, _: selections if program == "dpkg" else settings)
    assert measure_host.updates_mysql_unattended() == updates


@pytest.mark.parametrize("engine", Engine)
@pytest.mark.parametrize(
    ("data", "policy", "warns"),
    [(1, "strict", True), (2, "strict", True), (2, "available", False), (3, "strict", False)],
)
def test_the_warning_is_for_members_that_writes_need(engine, data, policy, warns):
    members = a_state(data=data).members
    cluster = SimpleNamespace(
        name="test", engine=engine, members=lambda: members, settings=Settings(durability_policy=policy)
    )
    facts = {name: SimpleNamespace(measures=SimpleNamespace(updates_mysql=name == "db1")) for name in members}
    assert [one.host for one in check_updates(cluster, facts)] == (["db1"] if warns else [])
