"""The keeper of the shared variables and the pre-start guard, on one mysqld with the controller's privileges."""

from __future__ import annotations

import shutil
import signal
from pathlib import Path

import pytest

from raftctl.cluster.settings.variables import why_refused
from raftctl.controller.mysqld.variable_keeper import VariableKeeper
from raftctl.controller.mysqld_unit.new_values import withhold
from raftctl.mysql import shared_variables as sql
from raftctl.mysql.observe import client_usage
from raftctl.mysql.observe.files import server_files
from raftctl.reports.variables import VariablesReport
from tests.support.mysql_members import MySQLMember, start_members
from tests.support.waiting import wait_until

SETTLED = VariablesReport(1)


class Host:
    def __init__(self, member: MySQLMember, directory: Path) -> None:
        self.member, self.directory = member, directory
        with member.admin() as conn:
            self.files = server_files(conn, timeout=30)

    def converge(self, may_try: bool = True, on_trial: tuple[str, ...] = (), **wanted: str) -> VariablesReport:
        keeper = VariableKeeper(self.directory)  # as after a restart of the controller
        with self.member.admin() as conn:
            keeper.note_start(conn)
            return keeper.converge(conn, wanted, 1, may_try, on_trial)

    def restart(self, how: int = signal.SIGTERM) -> None:
        self.member.server.kill(how)
        withhold(self.directory, self.files)
        self.member.server.start()

    def values(self) -> tuple[dict[str, str], dict[str, str]]:
        with self.member.admin() as conn:
            return sql.running(conn), sql.persisted(conn)


@pytest.fixture
def host(mysqld_factory, tmp_path: Path) -> Host:
    return Host(start_members(mysqld_factory, "db1")[0], tmp_path)


def test_checks_change_nothing(standing: MySQLMember) -> None:
    bad = {
        "max_conections": "100",
        "max_connections": "100001",
        "wait_timeout": "1, GLOBAL read_only = 0",
        "sql_mode": "nonsense",
        "time_zone": "Nowhere",
        "innodb_buffer_pool_size": "900T",
        "innodb_read_io_threads": "many",
        "skip_name_resolve": "perhaps",
        "datadir": "/elsewhere",
        "sql_log_bin": "0",
        "init_connect": "SET @a = ';'; SET NAMSE utf8mb4",
    }
    with standing.admin() as conn:
        before = sql.running(conn)
        for name, text in bad.items():
            with pytest.raises(sql.Refused):
                sql.check(conn, name, text, before)
        good = {"innodb_buffer_pool_size": "256M", "completion_type": "CHAIN", "back_log": "99"}
        assert [sql.check(conn, name, text, before) for name, text in good.items()] == [False, False, True]
        tried = {"max_allowed_packet": "5000001", "long_query_time": "0.5", "character_set_server": "latin1"}
        assert sql.try_out(conn, tried, standing.admin) == {"max_allowed_packet": "4999168"}
        assert (sql.running(conn), sql.persisted(conn)) == (before, {})


def test_every_variable_can_be_set_and_given_back(host: Host) -> None:
    before = host.values()[0]
    wanted = {name: value for name, value in before.items() if value and not why_refused(name, value)}
    report = host.converge(**wanted)
    assert not VariableKeeper(host.directory).managed.keys() & report.differing.keys(), "the check foresees refusals"
    assert (report.pending, len(wanted) - len(report.differing) > 400) == ({}, True)
    assert (host.converge(), host.values()) == (SETTLED, (before, {}))


def test_online_values_survive_a_crash_and_are_given_back(host: Host) -> None:
    with host.member.root() as root:
        root.execute("SET PERSIST wait_timeout = 700, GLOBAL collation_server = utf8mb4_bin")
    before, stored = host.values()
    wanted = {
        "wait_timeout": "1k",
        "character_set_server": "latin1",
        "optimizer_switch": "mrr=off",
        "init_connect": "SET @a = '100%s \\\\'; -- `",
        "sql_mode": "",
        "long_query_time": ".25",
        "slow_query_log": "true",
        "innodb_io_capacity": "50000",
        "innodb_io_capacity_max": "60000",
        "replica_net_timeout": "7",
    }
    assert host.converge(**wanted) == SETTLED
    host.restart(signal.SIGKILL)
    running = host.values()[0]
    assert {name: running[name] for name in wanted} == wanted | {
        "wait_timeout": "1024",
        "optimizer_switch": before["optimizer_switch"].replace("mrr=on", "mrr=off"),
        "long_query_time": "0.250000",
        "slow_query_log": "ON",
    }
    lower = {"innodb_io_capacity": "100", "innodb_io_capacity_max": "150"}
    assert (host.converge(**wanted | lower), lower.items() <= host.values()[0].items()) == (SETTLED, True)
    assert host.converge() == SETTLED
    after, left = host.values()
    assert ([name for name in (*wanted, "collation_server") if after[name] != before[name]], left) == ([], stored)


def test_a_value_for_the_next_start_is_tried_once_after_a_clean_shutdown(host: Host) -> None:
    good, usual = {"innodb_flush_method": "O_DSYNC"}, host.values()[0]["innodb_flush_method"]
    waiting = VariablesReport(1, {"innodb_flush_method": None})
    assert (host.converge(may_try=False, **good), host.values()[1]) == (waiting, {})
    assert (host.converge(**good), host.values()[1]) == (waiting, good)
    host.restart(signal.SIGKILL)
    assert (host.converge(**good), host.values()[0]["innodb_flush_method"]) == (waiting, usual)
    host.restart()
    assert host.converge(**good) == SETTLED

    bad = {"innodb_flush_method": "unheard_of", "wait_timeout": "99"}
    host.converge(**bad)
    with pytest.raises(AssertionError, match="did not start"):
        host.restart()
    host.restart()
    report = host.converge(**bad)
    assert (report.fatal, report.pending, host.values()[1]) == (tuple(good), good, bad | good)
    assert (host.converge(**good), host.converge().pending) == (SETTLED, good)
    host.restart()
    assert (host.converge(), host.values()[0]["innodb_flush_method"], host.values()[1]) == (SETTLED, usual, {})


def test_values_return_after_a_failed_start_or_a_lost_file(host: Host) -> None:
    host.converge(wait_timeout="99")
    host.member.server.kill()
    assert [withhold(host.directory, host.files) for _ in range(2)] == [[], ["wait_timeout"]]
    host.member.server.start()
    assert (host.converge(wait_timeout="99"), host.values()[0]["wait_timeout"]) == (SETTLED, "99")
    (host.member.server.datadir / "mysqld-auto.cnf").unlink()
    host.restart(signal.SIGKILL)
    assert (host.converge(wait_timeout="99"), host.values()[0]["wait_timeout"]) == (SETTLED, "99")


def test_a_size_that_innodb_rounds_and_changes_in_the_background(host: Host) -> None:
    before = host.values()[0]["innodb_buffer_pool_size"]
    assert host.converge(innodb_buffer_pool_size="100M") == SETTLED
    wait_until(lambda: host.values()[0]["innodb_buffer_pool_size"] == str(128 << 20), what="the new size")
    assert host.converge(innodb_buffer_pool_size="100M") == SETTLED
    wait_until(lambda: host.converge() == SETTLED, what="it is given back")
    wait_until(lambda: host.values()[0]["innodb_buffer_pool_size"] == before, what="the old size")


def test_coupled_variables_that_were_set_in_turn_are_given_back(host: Host) -> None:
    before = host.values()
    host.converge(character_set_server="latin1")
    host.converge(character_set_server="latin1", collation_server="latin1_bin")
    assert (host.converge(), host.values()) == (SETTLED, before)


def test_only_a_set_global_that_has_run_is_named_as_a_source(host: Host) -> None:
    """Each session of raftctl sets its own sql_mode, and MySQL records that like a SET GLOBAL."""
    with host.member.root() as root, host.member.admin() as conn:
        root.execute("SET GLOBAL max_connections = 222, SESSION join_buffer_size = 300000")
        conn.execute("SET GLOBAL host_cache_size = 222")
        sources = {name: one.source for name, one in sql.with_sources(conn).items()}
    names = ("max_connections", "host_cache_size", "sql_mode", "join_buffer_size", "back_log")
    assert [sources[name] for name in names] == ["SET GLOBAL", "raftctl", "not recorded", "not recorded", "default"]
    assert sources["server_id"].endswith(".cnf")


def test_the_accounts_in_use(standing: MySQLMember) -> None:
    with standing.admin() as conn, standing.app(), standing.app():
        sessions = client_usage.sessions(conn)
        accounts = client_usage.open_accounts(conn, ["app", "mysql.sys"])
    assert (sessions, client_usage.used_by(sessions, accounts)) == ({("app", "localhost"): 2}, {("app", "%")})


def test_a_value_on_trial_is_persisted_only_when_the_log_has_it(host: Host) -> None:
    host.converge(wait_timeout="500")
    new = {"wait_timeout": "600", "innodb_buffer_pool_size": str(256 << 20)}
    assert host.converge(on_trial=tuple(new), **new) == SETTLED
    assert (host.values()[0]["wait_timeout"], host.values()[1]) == ("600", {"wait_timeout": "500"})
    host.restart(signal.SIGKILL)
    assert host.values()[0]["wait_timeout"] == "500"
    assert host.converge(wait_timeout="500") == SETTLED
    host.converge(on_trial=tuple(new), **new)
    assert host.converge(**new) == SETTLED
    assert host.values()[1] == new


def test_an_undo_reaches_a_mysqld_that_the_value_keeps_down(host: Host) -> None:
    """mysqld has started with the value once, so the pre-start check trusts it."""
    host.converge(wait_timeout="500", back_log="77")
    host.restart()
    host.converge(wait_timeout="500", back_log="77")
    host.member.server.kill()
    assert [withhold(host.directory, host.files) for _ in range(3)] == [[], [], []]
    VariableKeeper(host.directory).distrust({"back_log": "77"})
    host.restart()
    assert (host.values()[0]["wait_timeout"], host.values()[1]) == ("28800", {"back_log": "77"})
    assert host.converge(back_log="77") == SETTLED


def test_a_redo_log_must_fit_on_its_disk(standing: MySQLMember) -> None:
    with standing.admin() as conn:
        known = sql.running(conn)
    sizes = (int(known["innodb_redo_log_capacity"]) + (1 << 20), 2 * shutil.disk_usage(known["datadir"]).total)
    assert [bool(sql.lacks_room("innodb_redo_log_capacity", str(size), known)) for size in sizes] == [False, True]
