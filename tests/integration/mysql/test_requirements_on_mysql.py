"""The table of requirements on real servers: its variables exist, and the other facts are observed."""

from __future__ import annotations

import dataclasses
import signal
import tempfile
from collections.abc import Iterator

import msgspec
import pytest

from raftctl.cluster.state import Engine
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.observe.server_facts import ServerFacts, mysql_facts
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.row import Others, Server
from raftctl.mysql.requirements.table import violations
from raftctl.mysql.server_config import member_settings, render
from raftctl.secret import Secret
from tests.support.builders.requirement_cases import CASES, violated
from tests.support.mysqld import MySQLFactory, RunningMySQL
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

NOT_IN_MYSQL = {"wsrep_provider", "proxy_protocol_networks", "binlog_skip_flush_commands"}  # Percona's
OF_OPTIONAL_PLUGINS = ("connection_control_", "component_connection_control.")
VERSIONS = {  # variable -> the first version with it, and the first without
    "master_info_repository": ((8, 0, 0), (8, 3, 0)),
    "relay_log_info_repository": ((8, 0, 0), (8, 3, 0)),
    "transaction_write_set_extraction": ((8, 0, 0), (8, 3, 0)),
    "replica_parallel_type": ((8, 0, 0), (9, 5, 0)),
    "binlog_expire_logs_auto_purge": ((8, 0, 29), (99, 0, 0)),
}


def session(server: RunningMySQL, user: str = "root") -> Connection:
    endpoint = Endpoint(user=user, password=Secret(""), unix_socket=str(server.socket))
    return connect(endpoint, connect_timeout=10.0, timeout=30.0)


def run(server: RunningMySQL, *statements: str) -> None:
    with session(server) as conn:
        for statement in statements:
            conn.execute(statement)


def facts_of(server: RunningMySQL, user: str = "root") -> ServerFacts:
    with session(server, user) as conn:
        return mysql_facts(conn, is_admin=True, own_account=False)


def subject(server: RunningMySQL) -> Server:
    name, profile = f"db{server.server_id}", profile_for(Engine.SEMI_SYNC)
    return Server(name=name, facts=facts_of(server), profile=profile, address=server.address, port=server.port)


def names(server: RunningMySQL, *others: RunningMySQL) -> set[str]:
    found = violations(subject(server), Others([subject(other) for other in others]))
    return {violation.requirement.name for violation in found}


def restart_with(server: RunningMySQL, text: str) -> None:
    (server.datadir.parent / "conf.d" / "zzz.cnf").write_text(text)
    server.restart(signal.SIGKILL)


@pytest.fixture(scope="module")
def plain(module_mysqld_factory: MySQLFactory) -> RunningMySQL:
    """A server that violates nothing. Tests leave it so."""
    server = module_mysqld_factory("plain", server_id=1)
    run(server, "SET GLOBAL read_only = OFF", "INSTALL PLUGIN group_replication SONAME 'group_replication.so'")
    return server


@pytest.fixture
def outside() -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="cold-") as directory:
        yield directory


@pytest.mark.parametrize(
    ("account", "is_unused"),
    [
        ("'percona.telemetry'@localhost", True),
        ("'mysql.future'@localhost", True),
        ("'percona.backup'@'192.0.2.1'", False),
        ("percona@localhost", False),
        ("'jane.doe'@localhost", False),
    ],
)
def test_only_internal_accounts_leave_a_server_unused(plain: RunningMySQL, account: str, is_unused: bool) -> None:
    run(plain, "SET sql_log_bin = 0", f"CREATE USER {account} ACCOUNT LOCK")
    try:
        assert facts_of(plain).unused is is_unused
    finally:
        run(plain, "SET sql_log_bin = 0", f"DROP USER {account}")


def test_every_variable_that_a_row_reads_exists(plain: RunningMySQL) -> None:
    read: set[str] = set()

    class Recording(dict[str, str]):
        def get(self, name: str, default: str = "") -> str:
            read.add(name)
            return super().get(name, default)

    def recorded(server: Server) -> Server:
        facts = msgspec.structs.replace(server.facts, variables=Recording(server.facts.variables))
        return dataclasses.replace(server, facts=facts)

    for case in CASES:
        violated(case, recorded)
    facts = facts_of(plain)
    version = ServerVersion.parse(facts.version)
    absent = NOT_IN_MYSQL | {name for name, (first, end) in VERSIONS.items() if not first <= version < end}
    assert len(read) > 80
    assert {name for name in read - facts.variables.keys() if not name.startswith(OF_OPTIONAL_PLUGINS)} == absent
    assert names(plain) == set()


def test_privileges_count_through_active_roles(plain: RunningMySQL) -> None:
    run(
        plain,
        "CREATE ROLE dba",
        "GRANT ALL ON *.* TO dba WITH GRANT OPTION",
        "CREATE USER by_role@localhost DEFAULT ROLE dba",
        "CREATE USER no_grant@localhost, weak@localhost",
        "GRANT ALL ON *.* TO no_grant@localhost",
    )
    assert facts_of(plain, "by_role").missing_privileges == ()
    assert {"CREATE USER", "CLONE_ADMIN"} <= set(facts_of(plain, "no_grant").missing_privileges)
    with pytest.raises(MySQLError, match="CLONE_ADMIN"):
        facts_of(plain, "weak")


def test_what_a_dba_did_by_hand_is_seen(mysqld_factory: MySQLFactory, plain: RunningMySQL, outside: str) -> None:
    """Also without performance_schema, whose tables are then partly empty."""
    filters = {"binlog_ignore_db": "scratch", "replicate_rewrite_db": '"a->b"'}
    server = mysqld_factory("db2", server_id=2, performance_schema="OFF", innodb_directories=outside, **filters)
    run(
        server,
        "SET GLOBAL read_only = OFF",
        "CREATE DATABASE app",
        f"CREATE TABLE app.cold (id INT PRIMARY KEY) DATA DIRECTORY = '{outside}'",
        "CREATE EVENT app.purge_old ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO DO 1",
        "CREATE USER ''@'192.0.2.%'",
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1, SOURCE_DELAY = 3600",
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 2 FOR CHANNEL 'reports'",
        "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('app.%', 'sys.%') FOR CHANNEL ''",
        "ALTER INSTANCE DISABLE INNODB REDO_LOG",
    )
    run(server, "XA START 'x'", "INSERT INTO app.cold VALUES (1)", "XA END 'x'", "XA PREPARE 'x'")
    assert names(server, plain) == {
        *("performance_schema", "anonymous-accounts", "delayed-replica", "other-channels"),
        *("own-filters", "redo-log", "prepared-xa"),
    }
    facts = facts_of(server)
    assert facts.variables["performance_schema_instrument"].endswith("=OFF"), "one restart must repair this, too"
    assert facts.enabled_events == ("app.purge_old",)
    assert facts.binlog_filters == (("binlog_ignore_db", "scratch"),)
    assert facts.replication_filters == (
        ("replicate_rewrite_db", "(a,b)"),
        ("replicate_wild_ignore_table", "app.%"),
        ("replicate_wild_ignore_table", "sys.%"),
    )
    assert names(plain, server) == {"tablespace-directories"}


def test_global_filters_are_seen_before_a_channel_exists(plain: RunningMySQL) -> None:
    try:
        run(plain, "CHANGE REPLICATION FILTER REPLICATE_DO_DB = (a, b)")
        assert facts_of(plain).replication_filters == (("replicate_do_db", "a"), ("replicate_do_db", "b"))
    finally:
        run(plain, "CHANGE REPLICATION FILTER REPLICATE_DO_DB = ()")
    assert facts_of(plain).replication_filters == ()


def test_an_outside_replica_and_a_primary_whose_commits_wait(mysqld_factory: MySQLFactory, plain: RunningMySQL) -> None:
    primary = mysqld_factory("db2", server_id=2)
    run(primary, "SET GLOBAL read_only = OFF", "CREATE USER repl", "GRANT REPLICATION SLAVE ON *.* TO repl")
    source = f"SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {primary.port}, SOURCE_USER = 'repl', SOURCE_SSL = 1"
    try:
        run(plain, f"CHANGE REPLICATION SOURCE TO {source}, SOURCE_AUTO_POSITION = 1", "START REPLICA IO_THREAD")
        wait_until(lambda: names(primary) == {"outside-replicas"}, what="the outsider is seen")
        run(primary, "SET GLOBAL rpl_semi_sync_source_enabled = ON")
        run(plain, "SET GLOBAL rpl_semi_sync_replica_enabled = ON", "STOP REPLICA", "START REPLICA IO_THREAD")
        wait_until(lambda: names(primary) == {"outside-semi-sync-replicas"}, what="it acknowledges")
        assert names(primary, plain) == set()
    finally:
        run(plain, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL rpl_semi_sync_replica_enabled = OFF")
    with session(primary) as conn:
        with pytest.raises(StatementTimeout):
            session(primary).execute("FLUSH OPTIMIZER_COSTS", timeout=0.5)
        waiting = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_wait_sessions'"
        wait_until(lambda: conn.query(waiting)[0]["Value"] == "1", what="the commit waits")
    assert facts_of(primary).binlog_filters in (None, ())


def test_each_correction_is_an_option_that_cures_its_row(mysqld_factory: MySQLFactory) -> None:
    """The DBA's file uses the old names where there are any."""
    harmful = {
        "binlog_error_action": "IGNORE_ERROR",
        "binlog_order_commits": "OFF",
        "innodb_flush_method": "nosync",
        "max_allowed_packet": "1M",
        "slave_exec_mode": "IDEMPOTENT",
        "slave_skip_errors": "ddl_exist_errors",
        "performance_schema_max_thread_instances": "0",
        "performance_schema_max_thread_classes": "0",
        "performance_schema_max_stage_classes": "0",
        "performance_schema_session_connect_attrs_size": "0",
        "performance_schema_max_metadata_locks": "0",
        "performance_schema_instrument": "%=OFF",
        "performance_schema_consumer_global_instrumentation": "OFF",
        "loose_slave_parallel_type": "DATABASE",
        "loose_master_info_repository": "FILE",
        "loose_relay_log_info_repository": "FILE",
    }
    server = mysqld_factory("db1", **harmful)
    run(server, "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")
    before = facts_of(server)
    variables = {name.removeprefix("loose_").replace("slave_", "replica_") for name in harmful}
    left_to_the_dba = {"transactions-visible", "file-io-visible"}  # `%=OFF` also turns off what no safety rule needs
    assert names(server) == variables & before.variables.keys() | left_to_the_dba
    version = ServerVersion.parse(before.version)
    settings = member_settings(version=version, server_id=1, report_host="", report_port=1, admin_port=1)
    restart_with(server, render(setting for setting in settings if setting.is_correction))
    assert (names(server), facts_of(server).channels) == (left_to_the_dba, before.channels)
    restart_with(server, "[mysqld]\nskip_grant_tables\ntls_version = ''\nclone = OFF\n")
    assert {"grant-tables", "tls", "plugins-enabled"} <= names(server)
