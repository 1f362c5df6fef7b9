"""Hand-made semi-sync replication is adopted under a writer, or put back. Before MySQL 9, it has the old plugins."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess

import pytest

from raftctl.bootstrap import formation
from raftctl.bootstrap.adoption import Adoption
from raftctl.bootstrap.checks.finding import failures
from raftctl.bootstrap.run import bootstrap, examine
from raftctl.bootstrap.server_change import ServerChange
from raftctl.bootstrap.set_up import PreflightError, stop_units
from raftctl.bootstrap.undo import restore_settings
from raftctl.client.waiting import on_all
from raftctl.cluster.state import Engine
from raftctl.errors import HostError, RaftctlError, RefusedError
from raftctl.hosts.services import Unit
from raftctl.inventory.load import load_inventory
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.dba_files import OptionFile
from tests.support import hand_made
from tests.support.as_root import root
from tests.support.program import run_program
from tests.support.sandboxes import CALM_SETTINGS, mysqld_pid, wait_for_mysqld
from tests.support.stage import start_servers
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql
# CI has time for it once, and 8.0 is where DBAs have the old plugins.
quick_on_8_0 = pytest.mark.quick if os.environ.get("RAFTCTL_TEST_MYSQL") == "8.0" else lambda test: test

VARIABLES = (
    "'server_id', 'read_only', 'super_read_only', 'offline_mode', 'sync_binlog', 'sync_relay_log', 'binlog_format',"
    " 'replica_net_timeout', 'replica_parallel_workers', 'binlog_expire_logs_seconds', 'max_connections',"
    " 'innodb_flush_log_at_trx_commit'"
)


class Site:
    """db2 is the primary. The replicas know it under another name than the inventory."""

    def __init__(self, sandbox, *, old_plugins):
        self.sandbox, self.sql = sandbox, hand_made.sandbox_sql(sandbox)
        self.cluster = load_inventory(sandbox.inventory).cluster()
        self.names = [host.name for host in self.cluster.hosts if host.has_mysql]
        self.replicas = [name for name in self.names if name != "db2"]
        port = self.cluster.host("db2").mysql_port
        word = "master" if old_plugins else "source"
        hand_made.replicate(self.sql, "db2", self.replicas, host="localhost", port=port, semi_sync=word)
        self.sql("db1", "SET GLOBAL max_connections = 321")
        self.sql("db2", "SET PERSIST innodb_flush_log_at_trx_commit = 2")
        if "db3" in self.names:  # as in a my.cnf that is the same on all servers
            self.sql("db3", f"SET GLOBAL rpl_semi_sync_{word}_timeout = 200, GLOBAL rpl_semi_sync_{word}_enabled = ON")
        self.shop = hand_made.Shop("127.0.0.1", port)

    def snapshot(self):
        queries = (
            f"SHOW GLOBAL VARIABLES WHERE Variable_name IN ({VARIABLES}) OR Variable_name LIKE 'rpl_semi%'",
            "SELECT * FROM performance_schema.persisted_variables ORDER BY 1",
            "SELECT HOST, PORT, USER, SSL_ALLOWED FROM performance_schema.replication_connection_configuration",
            "SELECT user, host FROM mysql.user ORDER BY 1, 2",
            "SELECT name FROM mysql.plugin",
            "SELECT PLUGIN_NAME FROM information_schema.PLUGINS WHERE PLUGIN_LIBRARY IS NOT NULL ORDER BY 1",
        )
        lines = {(name, line) for name in self.names for line in self.sql(name, ";".join(queries)).splitlines()}
        patterns = ("*/*.cnf", "*/conf.d/*", "*/controller.yaml", "*/secrets.json")
        return lines | {(path, path.read_bytes()) for one in patterns for path in self.sandbox.directory.glob(one)}

    def first_binary_logs(self):
        return {name: self.sql(name, "SHOW BINARY LOGS").split()[0] for name in self.names}

    def require_working(self):
        for name in self.replicas:
            wait_until(lambda name=name: hand_made.replicates(self.sql, name), what=f"{name} replicates")
        wait_until(lambda: hand_made.acknowledging(self.sql, "db2") >= len(self.replicas), what="acknowledgements")
        self.shop.wait_for_writes()
        self.shop.verify(self.sql, self.replicas)

    def status(self):
        return json.loads(run_program("-i", str(self.sandbox.inventory), "-o", "json", "status", timeout=60).stdout)


@contextlib.contextmanager
def site_of(distribution, *more_options, engine=Engine.SEMI_SYNC, **shape):
    old = distribution.version < (9, 0, 0)
    options = OptionFile(hand_made.OLD_SEMI_SYNC if old else hand_made.SEMI_SYNC)
    with start_servers(options, *more_options, settings={**CALM_SETTINGS, "engine": engine.value}, **shape) as sandbox:
        site = Site(sandbox, old_plugins=old)
        with site.shop.writing():
            yield site
        site.shop.verify(site.sql, site.names)


def pending(site):
    def observed():
        found = {row["name"]: row["mysql"]["restart_pending"] for row in site.status()["members"] if row["mysql"]}
        return None not in found.values() and found

    return wait_until(observed, what="status has an observation of every server", timeout=60)


@quick_on_8_0
def test_it_is_adopted_without_harm(distribution, record_property):
    with site_of(distribution) as site:
        pids, logs = {name: mysqld_pid(site.sandbox, name) for name in site.names}, site.first_binary_logs()
        file = site.sandbox.directory / "db3" / "dba-1.cnf"
        file.write_text((text := file.read_text()) + "max_conections = 5\n")  # changed since its start
        assert [(found.host, found.check) for found in failures(examine(site.cluster))] == [("db3", "settings")]
        file.write_text(text)
        planned = bootstrap(site.cluster, dry_run=True)
        assert "db2: sync_binlog: 0 -> 1, at once" in planned.changed
        assert [line.partition(":")[0] for line in planned.changed if "mysqld restarted" in line] == ["db1", "db3"]

        report = bootstrap(site.cluster)
        site.require_working()
        record_property("longest pause", site.shop.longest_pause)
        assert (report.primary, report.changed) == ("db2", planned.changed)
        assert (mysqld_pid(site.sandbox, "db2"), site.shop.connections) == (pids["db2"], 1)
        assert site.first_binary_logs() == logs
        made = "SELECT user FROM mysql.user WHERE user LIKE 'raftctl%' AND host = '%' ORDER BY 1"
        assert len({site.sql(name, made) for name in site.names}) == 1
        assert not any(hand_made.was_cloned(site.sql, name) for name in site.names)
        kept = "SELECT @@server_id, @@binlog_expire_logs_seconds, @@replica_parallel_workers, @@sync_binlog"
        assert [site.sql(name, kept) for name in site.names] == [f"{n}\t5184000\t3\t1" for n in (1, 2, 3)]
        assert site.sql("db1", "SELECT @@max_connections") == "321"
        assert pending(site) == {"db1": [], "db2": ["admin_address"], "db3": []}
        assert bootstrap(site.cluster, dry_run=True).changed == []


def lose_an_acknowledgement(site):
    """The replica receives a commit and does not acknowledge it, as when its receiver is stopped between the two."""
    on_all(stop_units, site.cluster.hosts)
    reconnect = "STOP REPLICA IO_THREAD; SET GLOBAL rpl_semi_sync_replica_enabled = {}; START REPLICA IO_THREAD"
    site.sql("db1", reconnect.format("OFF"))
    waiting = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_wait_sessions'"
    wait_until(lambda: site.sql("db2", waiting).split()[1] == "1", what="a commit waits")
    rows = "SELECT COUNT(*) FROM shop.orders"
    wait_until(lambda: int(site.sql("db1", rows)) > int(site.sql("db2", rows)), what="the replica has it")
    site.sql("db1", reconnect.format("ON"))


def test_no_commit_is_left_waiting_after_a_failed_bootstrap_or_an_uninstall(distribution, monkeypatch):
    def fail_late(adoption, require_writes=Adoption.require_writes):
        require_writes(adoption)
        lose_an_acknowledgement(site)
        adoption._put_back(error := RaftctlError("writes do not resume"))
        raise error

    with site_of(distribution, nodes=2, witnesses=1) as site:
        with monkeypatch.context() as patch:
            patch.setattr(Adoption, "require_writes", fail_late)
            with pytest.raises(RaftctlError, match="writes do not resume"):
                bootstrap(site.cluster)
        site.require_working()
        bootstrap(site.cluster)
        lose_an_acknowledgement(site)
        for name in site.names:
            restore_settings(site.sandbox.directory / name / "controller.yaml", is_primary=name == "db2")
        site.require_working()
        assert site.shop.connections == 1


def test_the_old_primary_is_restarted_after_a_switchover_and_uninstalling_gives_the_values_back(distribution):
    with site_of(distribution) as site:
        bootstrap(site.cluster)
        for target in ("db1", "db2"):
            done = run_program("-i", str(site.sandbox.inventory), "switchover", "--to", target, "--yes", timeout=120)
            assert done.returncode == 0, done.stderr
            changed = bootstrap(site.cluster).changed
            assert changed[-1:] == (["db2: mysqld restarted for admin_address"] if target == "db1" else [])
        assert pending(site) == {"db1": [], "db2": [], "db3": []}

        on_all(stop_units, site.cluster.hosts)
        for name in site.names:
            config = site.sandbox.directory / name / "controller.yaml"
            restore_settings(config, is_primary=name == "db2")
            config.unlink()
        site.require_working()
        given = "SELECT @@sync_binlog, @@rpl_semi_sync_source_timeout, @@innodb_flush_log_at_trx_commit"
        assert site.sql("db2", f"{given}, @@rpl_semi_sync_source_enabled") == "0\t30000\t2\t1"
        for name in ("db1", "db2"):
            before = mysqld_pid(site.sandbox, name)
            site.sandbox.host(name).services.restart(Unit.MYSQLD, timeout=120)
            wait_for_mysqld(site.sandbox, name, other_than=before)
        after_a_start = f"{given}, @@read_only, @@relay_log_recovery"
        assert site.sql("db1", after_a_start) == "0\t30000\t1\t1\t1"
        assert site.sql("db2", after_a_start) == "0\t30000\t2\t0\t1"
        site.require_working()


@pytest.mark.parametrize("engine", Engine)
def test_replicas_with_harmless_errant_transactions_are_adopted(distribution, engine):
    with site_of(distribution, engine=engine) as site:
        site.sql("db3", "CREATE DATABASE by_mistake; DROP DATABASE by_mistake; ANALYZE TABLE shop.orders")
        (found,) = failures(examine(site.cluster))
        with pytest.raises(RefusedError) as caught:
            bootstrap(site.cluster)
        assert (found.what, found.fix) == (str(caught.value), caught.value.hint)
        command = "mysql() { cat; }; " + caught.value.hint.partition("in bash: ")[2]
        statements = subprocess.run(["bash", "-c", command], capture_output=True, text=True, check=True).stdout
        assert statements.count("COMMIT") == 2, "only those that are not proven harmless"
        site.sql("db2", statements)

        site.sql("db1", "FLUSH SLOW LOGS; OPTIMIZE TABLE shop.orders")
        assert failures(examine(site.cluster)) == []

        def rotate_logs(step):
            if step == "db3: changing mysqld's settings":
                site.sql("db1", "FLUSH ERROR LOGS")
                site.sql("db3", "FLUSH LOCAL BINARY LOGS")
                site.sql(
                    "db3", f"PURGE BINARY LOGS TO '{site.sql('db3', 'SHOW BINARY LOGS').splitlines()[-1].split()[0]}'"
                )

        report = bootstrap(site.cluster, progress=rotate_logs)
        assert report.primary == "db2"
        assert [line.partition(":")[0] for line in report.changed if "errant" in line] == ["db1", "db3"]
        everything = ",".join(site.sql(name, "SELECT @@gtid_executed") for name in site.replicas)
        for name in site.names:
            assert site.sql(name, f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{everything}', 30)") == "0"
        assert not any(hand_made.was_cloned(site.sql, name) for name in site.names)
        site.shop.wait_for_writes()


def test_the_only_replica_that_acknowledges_is_not_restarted(distribution):
    with site_of(distribution, nodes=2, witnesses=1) as site:
        pids = [mysqld_pid(site.sandbox, name) for name in site.names]
        bootstrap(site.cluster)
        site.require_working()
        assert [mysqld_pid(site.sandbox, name) for name in site.names] == pids
        assert pending(site) == {"db1": ["admin_address"], "db2": ["admin_address"]}


def test_a_primary_that_must_be_restarted_is_announced_and_opened_again(distribution):
    with site_of(distribution, OptionFile("[mysqld]\nperformance_schema = OFF\n", "db2")) as site:
        planned = bootstrap(site.cluster, dry_run=True)
        assert ("db2", "restart") in [(found.host, found.check) for found in planned.warnings]
        assert any("cannot wait: performance_schema: OFF -> ON" in line for line in planned.changed)

        def write_before_the_controllers_start(step):
            if step == "waiting for the controllers to elect a leader":
                site.require_working()

        assert bootstrap(site.cluster, progress=write_before_the_controllers_start).primary == "db2"
        site.require_working()
        assert site.sql("db2", "SELECT @@performance_schema, @@innodb_flush_log_at_trx_commit") == "1\t1"


@pytest.mark.timeout(900)
def test_a_failure_at_any_step_puts_everything_back(distribution, monkeypatch):
    with site_of(distribution) as site, contextlib.ExitStack() as taken:
        before, pid = site.snapshot(), mysqld_pid(site.sandbox, "db2")

        def fails(progress, **options):
            with pytest.raises(RaftctlError) as caught:
                bootstrap(site.cluster, progress=progress, **options)
            assert not isinstance(caught.value, PreflightError), (caught.value, vars(caught.value))
            site.require_working()
            assert site.snapshot() ^ before == set(), (caught.value, caught.value.__notes__)
            assert mysqld_pid(site.sandbox, "db2") == pid
            return caught.value

        def take_admin_port(step):
            if step == "db1: restarting mysqld":
                taken.enter_context(socket.create_server(("127.0.0.1", site.sandbox.layout.member("db1").admin_port)))

        error = fails(take_admin_port)
        assert (type(error), "db1: read-only, replicates" in error.__notes__) == (HostError, True)
        taken.close()

        def refuse_replicas():
            accounts = "raftctl_repl_db1@'127.0.0.1', raftctl_repl_db3@'127.0.0.1'"
            opened = "SET @was = @@super_read_only; SET GLOBAL super_read_only = OFF; SET sql_log_bin = 0"
            site.sql("db2", f"{opened}; CREATE USER {accounts} ACCOUNT LOCK; SET GLOBAL super_read_only = @was")

        error = fails(lambda step: step.startswith("initializing ") and refuse_replicas())  # after the logins' proof
        assert (error.reason, "db2: accepts writes" in error.__notes__) == ("no-login", True)

        def initialize_and_lose_the_replicas(*arguments, real=formation.initialize, **options):
            real(*arguments, **options)
            # Else a failover would end the trouble.
            assert run_program("-i", str(site.sandbox.inventory), "pause", timeout=60).returncode == 0
            dba = taken.enter_context(root(site, "db2")).cursor()
            taken.callback(dba.execute, f"SET GLOBAL max_connections = {site.sql('db2', 'SELECT @@max_connections')}")
            dumps = site.sql("db2", "SELECT id FROM performance_schema.processlist WHERE user LIKE 'raftctl_repl%'")
            dba.execute("SET GLOBAL max_connections = 1")  # no controller repairs this
            for number in dumps.split():
                dba.execute(f"KILL {number}")

        with monkeypatch.context() as patch:
            patch.setattr(formation, "initialize", initialize_and_lose_the_replicas)
            error = fails(lambda step: step.startswith("putting") and taken.close(), timeout=12)
            assert "db2: accepts writes" in error.__notes__

        failed, last = [], "initializing the cluster with db2 as primary"
        while last not in failed:
            count = len(failed)

            def fail_at_a_new_step(step, count=count):
                is_step = not step.startswith(("waiting:", "checking the hosts", "writing credentials", "putting"))
                if is_step and step not in failed and len(failed) == count:
                    failed.append(step)
                    raise HostError(f"injected at: {step}")

            fails(fail_at_a_new_step)
        assert len(failed) >= 15, failed
        assert bootstrap(site.cluster).primary == "db2"
        site.require_working()


def test_a_replica_whose_crash_ends_bootstrap_is_put_back_when_it_returns(distribution, monkeypatch):
    with site_of(distribution) as site:

        def crash(step):
            if step == "db2: changing mysqld's settings":
                site.sandbox.kill("db3", Target.MYSQLD, restart=False)
                raise HostError("db3 has crashed")

        def start_it_after_the_primary_is_open(server, real=ServerChange.reopen):
            real(server)
            if server.host.name == "db2" and crashed:
                site.sandbox.start(crashed.pop(), Target.MYSQLD)

        before, crashed = site.snapshot(), ["db3"]
        monkeypatch.setattr(ServerChange, "reopen", start_it_after_the_primary_is_open)
        with pytest.raises(HostError) as caught:
            bootstrap(site.cluster, progress=crash)
        site.require_working()
        assert site.snapshot() ^ before == set(), caught.value.__notes__


@pytest.mark.parametrize("moment", ["db3: changing mysqld's settings", "db2: starting the controller"])
def test_a_failover_by_another_tool_is_not_undone(distribution, moment):
    with site_of(distribution) as site:

        def fail_over(step):
            if step == moment:
                site.sql("db2", "SET GLOBAL super_read_only = ON")
                executed = site.sql("db2", "SELECT @@gtid_executed")
                site.sql("db1", f"DO WAIT_FOR_EXECUTED_GTID_SET('{executed}'); STOP REPLICA; RESET REPLICA ALL")
                site.sql("db1", "SET GLOBAL read_only = OFF")

        with pytest.raises(RaftctlError):
            bootstrap(site.cluster, progress=fail_over, timeout=5)
        assert [site.sql(name, "SELECT @@read_only") for name in ("db1", "db2")] == ["0", "1"]
        assert site.sql("db1", "SHOW REPLICA STATUS") == ""
