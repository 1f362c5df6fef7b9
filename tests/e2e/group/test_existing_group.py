"""`raftctl bootstrap` adopts a MySQL group that a DBA has set up, while an application writes."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftctl.sandbox.cluster import AnySandbox, Target
from tests.support.builders.server_certificates import LONG_AGO, new_pair
from tests.support.existing_group import GROUP_NAME, application, existing_group, root, stage_on
from tests.support.paced_writer import PacedWriter
from tests.support.stage import Stage, run_raftctl
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(900)]


def adopt(sandbox: AnySandbox) -> Stage:
    """Bootstrap under a writer. No write fails, and no mysqld is restarted."""
    pids = [pid(sandbox, name) for name in sandbox.layout.names]
    writer = PacedWriter(lambda: application(sandbox, "db1"), database="app", patience=30.0)
    writer.start(60)
    assert writer.wait_for(20, 60)
    done = run_raftctl(sandbox, "bootstrap", "--yes", timeout=300)
    assert done.returncode == 0, done.stderr
    assert writer.wait_for(20, 60)
    writer.stop()
    assert writer.errors == []
    assert [pid(sandbox, name) for name in sandbox.layout.names] == pids
    stage = stage_on(sandbox)
    stage.verify(writer)
    assert stage.healthy_primary() == "db1"
    again = json.loads(stage.raftctl("-o", "json", "bootstrap", "--yes").stdout)
    assert again["changed"] == []
    assert [found for found in again["warnings"] if found["check"] == "settings"] == []
    return stage


def pid(sandbox: AnySandbox, name: str) -> str:
    place = sandbox.layout.place(sandbox.directory, sandbox.layout.member(name))
    return place.socket.with_name("mysqld.pid").read_text()


def live(stage: Stage) -> dict[str, dict[str, Any]]:
    """Return the settings that `config show` reports, by member."""
    shown = stage.raftctl("-o", "json", "config", "show")
    assert shown.returncode == 0, shown.stderr
    return json.loads(shown.stdout)["live"]


def test_with_xcom_until_it_is_founded_again() -> None:
    with existing_group(stack="XCOM") as sandbox:
        with root(sandbox, "db1") as conn:
            conn.execute("CREATE TABLE app.log (line TEXT)")
            conn.execute("CREATE TABLE app.old (id INT PRIMARY KEY) ENGINE = MyISAM")
        checked = run_raftctl(sandbox, "-o", "json", "doctor").stdout
        assert "tables without a primary key: app.log" in checked, checked
        assert "tables that do not use InnoDB: app.old" in checked, checked
        assert f"raftctl takes over the group {GROUP_NAME}" in checked, checked
        stage = adopt(sandbox)
        with stage.writing() as writer:
            sandbox.kill("db1", Target.MYSQLD)
            stage.wait_new_primary("db1")
            assert writer.wait_for(20, 60), stage.story()
            stage.wait_healthy()  # db1 joins with the group's own settings
        stage.verify(writer)
        assert {member["communication_stack"] for member in live(stage).values()} == {"XCOM"}

        for act in (sandbox.kill, sandbox.start):
            for name in sandbox.layout.names:
                act(name, Target.HOST)
        stage.wait_healthy()
        assert {(m["group_name"], m["communication_stack"]) for m in live(stage).values()} == {(GROUP_NAME, "MYSQL")}


def test_its_settings_and_passwords_change_while_it_works() -> None:
    with existing_group(stack="MYSQL", expel_timeout=2) as sandbox:
        stage = adopt(sandbox)
        assert {member["member_expel_timeout"] for member in live(stage).values()} == {"2"}
        with stage.writing(patience=30.0) as writer:
            assert stage.raftctl("config", "set", "group.member_expel_timeout=0", "--yes").returncode == 0
            wait_until(
                lambda: {member["member_expel_timeout"] for member in live(stage).values()} == {"0"},
                what="all members have the new timeout",
            )
            rotated = stage.raftctl("rotate", "passwords", "--yes", timeout=180.0)
            assert rotated.returncode == 0, rotated.stderr
            assert writer.wait_for(100, 60), stage.story()
        assert writer.errors == []
        stage.verify(writer)

        assert stage.raftctl("config", "set", "group.single_primary_mode=false", "--yes").returncode == 0
        wait_writable(stage, 3)
        with stage.writing() as writer:
            sandbox.kill("db1", Target.MYSQLD)
            stage.wait_new_primary("db1")
            wait_writable(stage, 3)  # db1 joins in the new mode; it and the others connect with new passwords
        stage.verify(writer)
        assert stage.raftctl("config", "undo", "--yes").returncode == 0
        wait_writable(stage, 1)

        # db2 starts with a certificate that has expired. The others connect to it nevertheless.
        assert {member["ssl_mode"] for member in live(stage).values()} == {"VERIFY_CA"}
        expired = new_pair("db2", age=LONG_AGO)
        files = {"ca.pem": expired.certificate, "server-cert.pem": expired.certificate, "server-key.pem": expired.key}
        for name, data in files.items():
            (stage.data_directory("db2") / name).write_bytes(data)
        sandbox.kill("db2", Target.MYSQLD)
        stage.wait(lambda s: [issue.code for issue in s.issues] == ["mysqld-certificate"], "db2 is back")
        assert {member["ssl_mode"] for member in live(stage).values()} == {"REQUIRED"}


def wait_writable(stage: Stage, number: int) -> None:
    stage.wait(
        lambda status: (
            (status.health, sum(bool(m.mysql and m.mysql.writable) for m in status.members)) == ("ok", number)
        ),
        f"{number} members accept writes",
    )
