"""From MySQL 8.0 to 8.4 under a writer, as in docs/operate/upgrade-mysql.md, with a failover in the middle."""

from __future__ import annotations

import json

import pytest

from raftctl.inventory.load import load_inventory
from raftctl.sandbox.base import Target
from raftctl.sandbox.dba_files import OptionFile
from tests.support import hand_made
from tests.support.mysql_series import NEW, OLD, install, old_series
from tests.support.sandboxes import CALM_SETTINGS
from tests.support.stage import WAIT_SECONDS, run_raftctl, stage_of, start_servers
from tests.support.waiting import wait_until

NAMES = ("db1", "db2", "db3")
OPTIONS = {
    "semi-sync": hand_made.OLD_SEMI_SYNC,
    "group": "[mysqld]\nloose_group_replication_view_change_uuid = 11111111-2222-3333-4444-555555555555\n",
}
REMOVED = "default-authentication-plugin = mysql_native_password"

pytestmark = [
    pytest.mark.mysql,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not (OLD.exists() and NEW.exists()), reason="run `make server` with MYSQL=8.0 and MYSQL=8.4"),
]


def succeed(sandbox, *arguments):
    done = run_raftctl(sandbox, *arguments, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


def wait_for_refusal(stage, *arguments):
    """Wait for one that names both versions: a member that lags is refused for that."""

    def is_refused():
        done = stage.raftctl(*arguments, "--yes")
        assert done.returncode == 1, done
        print(done.stderr)
        return "8.0." in done.stderr and "8.4." in done.stderr

    wait_until(is_refused, what="a refusal with the versions", timeout=WAIT_SECONDS)


def clear_the_way(stage, sql):
    sql("db1", "CREATE USER legacy IDENTIFIED WITH mysql_native_password BY 'legacy-Pass.1'")
    sql("db3", "SET PERSIST binlog_transaction_dependency_tracking = WRITESET")
    stage.wait_equal("db1")
    done = stage.raftctl("doctor", "--upgrade-to", "8.4", "-o", "json")
    found = {(one["host"], one["requirement"]) for one in json.loads(done.stdout)["findings"]}
    everywhere = {(name, what) for name in NAMES for what in ("default_authentication_plugin", "mysql_native_password")}
    assert (done.returncode, found) == (1, {*everywhere, ("db3", "binlog_transaction_dependency_tracking")})
    sql("db3", "RESET PERSIST binlog_transaction_dependency_tracking")
    for file in stage.sandbox.directory.glob("*/dba-1.cnf"):
        file.write_text(file.read_text().replace(REMOVED, "loose_mysql_native_password = ON"))
    succeed(stage.sandbox, "doctor", "--upgrade-to", "8.4")


@pytest.mark.parametrize("engine", OPTIONS)
def test_a_rolling_upgrade_loses_nothing(engine):
    options = OptionFile(f"{OPTIONS[engine]}{REMOVED}\n")
    settings = CALM_SETTINGS | {"engine": engine, "failover.cooldown": "0s"}
    with old_series(), start_servers(options, settings=settings) as sandbox:
        sql = hand_made.sandbox_sql(sandbox)
        if engine == "semi-sync":
            port = load_inventory(sandbox.inventory).cluster().host("db1").mysql_port
            hand_made.replicate(sql, "db1", NAMES[1:], host="127.0.0.1", port=port, semi_sync="master")
        succeed(sandbox, "bootstrap", "--yes")
        stage = stage_of(sandbox)
        stage.make_primary("db1")
        clear_the_way(stage, sql)
        with stage.writing() as writer:
            install(sandbox, "db2")
            succeed(sandbox, "restart", "db2", "--yes")
            refused = stage.raftctl("member", "rebuild", "db2", "--yes")
            assert (refused.returncode, "cannot-clone" in refused.stderr) == (1, True), refused
            stage.wait_healthy()
            sandbox.kill("db1", Target.MYSQLD)
            last = stage.wait_new_primary("db1").primary
            sandbox.start("db1", Target.MYSQLD)
            assert last == "db3" or engine == "semi-sync"  # there, db2 wins if it has received more
            stage.make_primary("db3")
            install(sandbox, "db1")
            succeed(sandbox, "restart", "db1", "--yes")

            wait_for_refusal(stage, "restart", "db3")  # it would start with 8.0 again
            if engine == "group":
                wait_for_refusal(stage, "switchover")
            install(sandbox, "db3")
            before, writer.longest_pause = stage.history()[-1].index, 0.0
            succeed(sandbox, "restart", "db3", "--yes")
            assert writer.wait_for(20, WAIT_SECONDS)
            print(f"{last} won the failover; the hand-over paused writes for {writer.longest_pause:.1f} s")
            kinds = {entry.kind for entry in stage.history() if entry.index > before}
            assert not kinds & {"begin-failover", "fenced", "abort-switchover", "rebuild-started"}, stage.story()
            for name in NAMES:
                assert sql(name, "SELECT VERSION()").startswith("8.4.")
                assert "SET_ANY_DEFINER" in sql(name, "SHOW GRANTS FOR raftctl@localhost")
            if engine == "group":  # 8.4 has no later protocol, so nothing is left to raise
                assert sql("db3", "SELECT CONVERT(group_replication_get_communication_protocol(), CHAR)") == "8.0.27"
            succeed(sandbox, "bootstrap", "--yes")

            sandbox.kill(old := stage.healthy_primary(), Target.MYSQLD)
            stage.wait_new_primary(old)
            assert writer.wait_for(20, WAIT_SECONDS)
            sandbox.start(old, Target.MYSQLD)
        print(stage.verify(writer))
