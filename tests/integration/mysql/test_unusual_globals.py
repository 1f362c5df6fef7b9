"""raftctl's sessions and accounts work on servers whose global defaults are all against them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Any

import pytest

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER
from raftctl.errors import MySQLError
from raftctl.mysql import accounts, application, blockers, fencing
from raftctl.mysql.accounts import ADMIN_PRIVILEGES
from raftctl.mysql.connection import session_settings
from raftctl.mysql.connection.client import Connection, Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import AccessDenied, ConnectFailed
from raftctl.mysql.connection.sessions import sessions_of
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.observe.running_facts import innodb_corruption
from raftctl.mysql.observe.server_facts import missing_privileges, user_tables
from raftctl.mysql.replication import replica, semisync
from raftctl.mysql.replication.clone import AfterClone, clone_from, clone_progress
from raftctl.secret import Secret
from tests.support.mysql_members import (
    DEADLINE_S,
    PASSWORD,
    MySQLMember,
    Writers,
    allow_writes,
    executed,
    follow,
    locked_out,
    start_members,
    values,
    wait_receiving,
)
from tests.support.mysqld import MySQLFactory, RunningMySQL
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

OPTIONS = {
    "autocommit": "OFF",
    "completion_type": "RELEASE",
    "transaction_isolation": "SERIALIZABLE",
    "sql_mode": "ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH,HIGH_NOT_PRECEDENCE",
    "sql_require_primary_key": "ON",
    "max_join_size": 1,
    "max_execution_time": 1000,
    "lock_wait_timeout": 1,
    "wait_timeout": 5,
    "net_read_timeout": 5,
    "net_write_timeout": 5,
    "character_set_server": "latin1",
    "collation_server": "latin1_bin",
    "loose_character_set_client_handshake": "OFF",
    "default_time_zone": "+05:30",
    "default_storage_engine": "MyISAM",
    "group_concat_max_len": 4,
    "max_sort_length": 4,
    "sort_buffer_size": 32768,
    "tmp_table_size": 1024,
    "big_tables": "ON",
    "optimizer_switch": "semijoin=off,materialization=off,derived_merge=off,block_nested_loop=off",
    "terminology_use_previous": "BEFORE_8_0_26",
    "loose_connection_memory_limit": "2M",
    "loose_global_connection_memory_tracking": "ON",
    "require_secure_transport": "ON",
    "partial_revokes": "ON",
    "activate_all_roles_on_login": "ON",
    "password_history": 5,
    "password_reuse_interval": 90,
    "password_require_current": "ON",
    "init_connect": "INSERT INTO t.logins VALUES ()",
    "init_replica": "SET NAMES latin1",
    "replica_parallel_workers": 0,  # 9.7 makes it 1
    "bind_address": "127.0.0.1,::1",
}
PERSISTED = (  # not options, or they need a component
    "sql_select_limit = 1",
    "sql_safe_updates = ON",
    "sql_auto_is_null = ON",
    "sql_buffer_result = ON",
    "default_collation_for_utf8mb4 = utf8mb4_general_ci",
    "mandatory_roles = 'everybody'",
    "validate_password.policy = STRONG",
    "validate_password.length = 40",
    "validate_password.special_char_count = 5",
)
REMOTE = accounts.remote_users({"db1": "", "db2": ""})


@pytest.fixture(scope="module")
def servers(module_mysqld_factory: MySQLFactory) -> list[MySQLMember]:
    def make(name: str, **_: Any) -> RunningMySQL:
        server = module_mysqld_factory(name, **OPTIONS)
        with MySQLMember(name, server).root() as root, accounts.unlogged_and_writable(root):
            root.execute("ALTER USER root@localhost WITH MAX_USER_CONNECTIONS 10")  # for these tests
            root.execute("ALTER USER root@localhost PASSWORD EXPIRE NEVER")  # it is as old as the cached data directory
            root.execute("SET PERSIST max_user_connections = 1, default_password_lifetime = 1")
        return server

    db1, db2 = members = start_members(make, "db1", "db2", required_acks=1)
    with db1.root() as root:
        root.execute("CREATE TABLE t.logins (id SERIAL PRIMARY KEY) ENGINE=InnoDB")
        root.execute("ALTER TABLE t.t ENGINE=InnoDB")
        root.execute("CREATE ROLE everybody")
        root.execute("ALTER USER app WITH MAX_USER_CONNECTIONS 10")
    wait_until(lambda: executed(db2) == executed(db1), what="db2 to catch up")
    for member in members:
        with member.root() as root:
            with accounts.unlogged_and_writable(root):
                root.execute("INSTALL COMPONENT 'file://component_validate_password'")
            for setting in PERSISTED:
                root.execute(f"SET PERSIST {setting}")
            plugin = "mysql_native_password" if observe(root).version.startswith("8.0") else "sha256_password"
            root.execute("SET PERSIST authentication_policy = %s", (f"{plugin},,",))
    return members


@pytest.fixture
def pair(servers: list[MySQLMember]) -> Iterator[list[MySQLMember]]:
    """The primary and its replica. After each test, the replica acknowledges again and has nothing errant."""
    yield servers
    db1, db2 = servers
    with db1.root() as root:
        allow_writes(root)
        root.execute("INSERT INTO t.t (v) VALUES (0)")
    wait_until(lambda: executed(db2) == executed(db1), what="db2 to equal db1")


def log_in(member: MySQLMember, user: str, password: Secret = PASSWORD) -> Connection:
    server = member.server
    there = Endpoint(user=user, password=password, host=server.address, port=server.port, tls=unverified_tls())
    return connect(there, connect_timeout=DEADLINE_S, timeout=DEADLINE_S)


def test_sessions_read_everything_and_leave_no_transaction_open(pair: list[MySQLMember]) -> None:
    db1, db2 = pair
    with db1.admin() as first, db1.admin() as second, db2.admin() as replica, db1.root() as root:
        assert sessions_of(first, ADMIN_USER) >= {first.thread_id, second.thread_id}
        assert first.scalar("SELECT %s", ("ü \\ ' \" 語",)) == "ü \\ ' \" 語"
        assert first.scalar("SELECT SLEEP(1.1)") == 0, "max_execution_time would interrupt it"
        assert accounts.are(first, REMOTE, timeout=DEADLINE_S)
        assert not first.scalar(
            "SELECT COUNT(*) FROM information_schema.INNODB_TRX WHERE trx_mysql_thread_id = CONNECTION_ID()"
        )
        assert observe(first).receivers == ("raftctl_repl_db2",)
        assert observe(replica).semi_sync.replica_status
        assert innodb_corruption(first) == ""
        assert missing_privileges(root, ADMIN_PRIVILEGES) == ()
        assert (user_tables(root).total, user_tables(root).without_key) == (2, ())


def test_sessions_write_although_transactions_are_read_only_by_default(pair: list[MySQLMember]) -> None:
    """It is not among OPTIONS, because MySQL's own replication threads cannot start with it."""
    with pair[0].root() as root:
        root.execute("SET GLOBAL transaction_read_only = ON")
        try:
            with pair[0].root() as writer:
                assert writer.execute("INSERT INTO t.t (v) VALUES (7)") == 1
        finally:
            root.execute("SET GLOBAL transaction_read_only = OFF")


def test_bootstrap_notices_that_the_authentication_policy_needs_a_privilege(pair: list[MySQLMember]) -> None:
    """Earlier releases did not grant it."""
    with pair[1].root() as root:
        with accounts.unlogged_and_writable(root):
            root.execute("REVOKE AUTHENTICATION_POLICY_ADMIN ON *.* FROM raftctl@localhost")
        with pair[1].admin() as admin:
            assert missing_privileges(admin, ADMIN_PRIVILEGES) == ("AUTHENTICATION_POLICY_ADMIN",)
            accounts.create_admin(root, PASSWORD)
            assert missing_privileges(admin, ADMIN_PRIVILEGES) == ()


def test_a_server_that_lacks_a_session_variable_still_lets_raftctl_in(
    pair: list[MySQLMember], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("OF_CONTROLLER", "COMPLETE"):
        monkeypatch.setattr(session_settings, name, f"{getattr(session_settings, name)}, removed_one_day = 1")
    with pair[0].admin() as admin:
        assert admin.scalar("SELECT @@autocommit") == 1


def test_accounts_are_created_and_their_passwords_replaced(pair: list[MySQLMember]) -> None:
    db1, _ = pair
    before, following = executed(db1), Secret("Next-1")
    with db1.root() as root:
        accounts.create_admin(root, PASSWORD)
    with db1.admin() as admin:
        accounts.drop_remote_account(admin, READER_USER)
        accounts.keep_accounts(admin, dict.fromkeys(REMOTE, PASSWORD), timeout=DEADLINE_S)
        for old, new in ((PASSWORD, following), (following, PASSWORD)):
            accounts.add_passwords(admin, dict.fromkeys((ADMIN_USER, READER_USER), new))
            for password in (old, new):
                with log_in(db1, READER_USER, password) as reader:
                    assert observe(reader).writable
            accounts.drop_earlier_passwords(admin, (ADMIN_USER, READER_USER))
            with pytest.raises(AccessDenied):
                log_in(db1, READER_USER, old)
    assert executed(db1) == before, "neither these statements nor init_connect wrote anything"


def test_a_dbas_password_may_have_any_characters(pair: list[MySQLMember]) -> None:
    password = Secret("Pässwort-語-1!!!!" * 3)
    with pair[0].root() as root, accounts.unlogged_and_writable(root):
        accounts.set_passwords(root, "CREATE USER", [("dba", "%", password)])
        root.execute("GRANT CONNECTION_ADMIN ON *.* TO dba")
    with log_in(pair[0], "dba", password) as dba:
        assert dba.scalar("SELECT CURRENT_USER()") == "dba@%"


def test_accounts_skip_init_connect_only_while_there_is_one(pair: list[MySQLMember]) -> None:
    db1, db2 = pair
    exempt = "SELECT user AS user FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN' AND host = '%'"
    with db2.root() as root, db2.admin() as admin:
        assert accounts.restricts_sessions(admin)
        for restricted, privileges, users in (
            (False, ("CONNECTION_ADMIN",), set(REMOTE) - {READER_USER}),  # a MySQL group needs it
            (False, (), {FENCER_USER}),
            (False, (), {FENCER_USER}),
        ):
            accounts.lift_limits(admin, restricted=restricted, privileges=privileges, timeout=DEADLINE_S)
            assert {row["user"] for row in root.query(exempt)} == users
        with pytest.raises(ConnectFailed):
            log_in(db2, READER_USER)
        accounts.lift_limits(admin, restricted=True, privileges=(), timeout=DEADLINE_S)
        with log_in(db2, READER_USER) as reader, log_in(db2, READER_USER):
            assert observe(reader).super_read_only
    assert executed(db2) == executed(db1)


def test_a_replica_that_skips_init_connect_is_still_locked_out(pair: list[MySQLMember], writers: Writers) -> None:
    """Rule R6."""
    db1, db2 = pair
    with db1.admin() as primary, db2.admin() as replica:
        accounts.lock_exactly(primary, ("db2",), known=("db1", "db2"), timeout=DEADLINE_S)
        assert locked_out(primary) == {"db2"}
        commit = writers.execute(db1.root(), "INSERT INTO t.t (v) VALUES (1)")
        wait_until(lambda: (seen := observe(replica).channel) and seen.receiver_error_code == 3118, what="a refusal")
        wait_until(lambda: semisync.waiting_sessions(primary) == 1, what="the commit to wait")
        accounts.admit(primary, "db2")
        assert commit.result(timeout=DEADLINE_S) == 1


def test_fencing_ends_all_clients_and_writes(pair: list[MySQLMember]) -> None:
    """Rule R8."""
    db1, _ = pair
    with db1.app() as app, db1.root() as backup, db1.root() as dba, db1.admin() as admin:
        backup.execute("LOCK INSTANCE FOR BACKUP")
        assert blockers.free_accounts(admin, timeout=DEADLINE_S) == ["root@localhost"]
        with log_in(db1, FENCER_USER) as fencer, log_in(db1, FENCER_USER):
            fencing.set_offline(fencer, timeout=DEADLINE_S)
            fencing.end_client_sessions(fencer, timeout=DEADLINE_S)
            assert fencing.set_super_read_only(fencer, timeout=DEADLINE_S)
        wait_until(lambda: app.has_hung_up() and dba.has_hung_up(), what="the clients to be disconnected")
        fencing.stop_writes(admin, timeout=DEADLINE_S)
        assert admin.scalar("SELECT @@lock_wait_timeout") == session_settings.LOCK_WAIT_SECONDS
        with log_in(db1, READER_USER) as reader:
            assert observe(reader).offline_mode


def test_the_sandboxs_application_writes(pair: list[MySQLMember]) -> None:
    db1, _ = pair
    with db1.root() as root:
        for _ in range(2):
            application.create_database(root, "demo", user="demo", password=PASSWORD)
        root.execute("GRANT INSERT ON t.logins TO demo")
    with log_in(db1, "demo") as app:
        application.create_table(app, "demo.written")
        for number in (1, 2):
            application.insert(app, "demo.written", number)
        assert application.count_copies(app, "demo.written") == {1: 1, 2: 1}


@pytest.mark.parametrize(
    "options",
    [
        (
            "SOURCE_AUTO_POSITION = 0, SOURCE_LOG_FILE = 'gone.000009', SOURCE_LOG_POS = 4, SOURCE_SSL = 0,"
            " GET_SOURCE_PUBLIC_KEY = 1, ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = LOCAL"
        ),
        (
            "SOURCE_SSL_VERIFY_SERVER_CERT = 1, SOURCE_SSL_CERT = '/gone', SOURCE_SSL_KEY = '/gone',"
            " SOURCE_SSL_CAPATH = '/gone', SOURCE_SSL_CRL = '/gone', SOURCE_SSL_CRLPATH = '/gone',"
            " SOURCE_TLS_VERSION = 'TLSv1.2', SOURCE_SSL_CIPHER = 'ECDHE-ECDSA-AES128-GCM-SHA256',"
            " SOURCE_TLS_CIPHERSUITES = '', SOURCE_BIND = '127.0.0.9', SOURCE_COMPRESSION_ALGORITHMS = 'zstd'"
        ),
        "PRIVILEGE_CHECKS_USER = 'app'@'%', REQUIRE_ROW_FORMAT = 1, REQUIRE_TABLE_PRIMARY_KEY_CHECK = ON",
        "REQUIRE_ROW_FORMAT = 1, GTID_ONLY = 1, SOURCE_CONNECTION_AUTO_FAILOVER = 1",
        "IGNORE_SERVER_IDS = ({primary})",
    ],
    ids=["positions", "connection", "privileges", "failover", "ignored"],
)
def test_the_dbas_options_of_the_channel_are_replaced(pair: list[MySQLMember], options: str) -> None:
    db1, db2 = pair
    configured = (
        "SELECT * FROM performance_schema.replication_connection_configuration"
        " JOIN performance_schema.replication_applier_configuration USING (CHANNEL_NAME)"
    )
    with db2.root() as root, db1.admin() as primary:
        (ours,) = root.query(configured)
        replica.end_replication(root, timeout=DEADLINE_S)
        ignored = db1.server.server_id if observe(root).version.startswith("8.0") else ""  # later versions refuse it
        root.execute(f"CHANGE REPLICATION SOURCE TO {options.format(primary=ignored)}")
        follow(db2, db1)
        (now,) = root.query(configured)
        assert "uncompressed" in now["COMPRESSION_ALGORITHM"]
        assert now | {"COMPRESSION_ALGORITHM": ""} == ours | {"COMPRESSION_ALGORITHM": ""}
        semisync.flush_pending_acks(primary, timeout=DEADLINE_S)


def test_another_channel_is_left_alone(pair: list[MySQLMember]) -> None:
    db1, db2 = pair
    with db2.root() as root, db2.admin() as admin:
        root.execute("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_USER = 'x' FOR CHANNEL 'other'")
        root.execute("START REPLICA SQL_THREAD FOR CHANNEL 'other'")
        replica.stop_replica(admin, timeout=DEADLINE_S)
        follow(db2, db1)
        semisync.become_replica(admin, acknowledging=False, timeout=DEADLINE_S)
        replica.forget_source(admin, timeout=DEADLINE_S)
        assert observe(admin).channel is None
        follow(db2, db1)
        states = root.query("SELECT SERVICE_STATE AS state FROM performance_schema.replication_applier_status")
        assert [row["state"] for row in states] == ["ON", "ON"]
        root.execute("STOP REPLICA FOR CHANNEL 'other'")
        root.execute("RESET REPLICA ALL FOR CHANNEL 'other'")


def test_an_applier_without_workers_is_killed(pair: list[MySQLMember]) -> None:
    with pair[1].admin() as admin:
        replica.end_applier(admin, timeout=DEADLINE_S)
        assert replica.applier_state(admin) == "OFF"
        replica.start_applier(admin, timeout=DEADLINE_S)


def test_an_ipv6_address_replicates_but_cannot_be_cloned_from(pair: list[MySQLMember]) -> None:
    db1, db2 = pair
    source = dataclasses.replace(db1.as_source_of(db2), host="::1")
    with db2.admin() as admin:
        replica.point_to(admin, source, timeout=DEADLINE_S)
        replica.start_receiver(admin, timeout=DEADLINE_S)
        wait_receiving(admin)
        for spelling in ("::1", "[::1]"):  # if MySQL ever accepts one, clone_from can use it
            with pytest.raises(MySQLError) as refused:
                admin.execute("SET GLOBAL clone_valid_donor_list = %s", (f"{spelling}:{source.port}",))
            assert refused.value.code == 3869
        with pytest.raises(MySQLError, match="IPv6"):
            clone_from(admin, source, clear(NOTHING), timeout=DEADLINE_S)
        seen = observe(admin)
        assert seen.channel is not None
        assert (seen.channel.source, seen.channel.applier_running) == (f"[::1]:{source.port}", True)
        assert not seen.offline_mode


def test_errors_show_the_servers_message_without_the_password(pair: list[MySQLMember], caplog) -> None:
    caplog.set_level("INFO", logger="raftctl.mysql.full_texts")
    db1, db2 = pair
    password = Secret("Zq'7\\Xj\"" * 20)
    source = dataclasses.replace(db1.as_source_of(db2), password=password)
    with db2.admin() as admin:
        for shown, call in (
            ("Access denied", lambda: clone_from(admin, source, clear(NOTHING), timeout=DEADLINE_S)),
            ("32 characters", lambda: replica.point_to(admin, source, timeout=DEADLINE_S)),
            ("MySQL error 1064", lambda: admin.execute("CLONE WRONG %s", (password,))),
        ):
            with pytest.raises(MySQLError, match=shown) as error:
                call()
            assert not {"Zq", "Xj"} & {str(error.value).partition(": ")[2][i : i + 2] for i in range(500)}
    (full,) = (record.args[0] for record in caplog.records if "1064" in record.getMessage())
    assert ("near 'WRONG '***'" in full, "Zq" in full, "Xj" in full) == (True, False, False)
    follow(db2, db1)


def test_clone(pair: list[MySQLMember]) -> None:
    db1, db2 = pair
    with db2.admin() as admin:
        donor = dataclasses.replace(db1.as_source_of(db2), host="LocalHost")
        assert clone_from(admin, donor, clear(NOTHING), timeout=DEADLINE_S) is AfterClone.RESTARTS
    assert db2.server.wait_exit() == 16
    db2.server.start()
    with db2.admin() as admin:
        progress = clone_progress(admin)
        assert progress is not None
        assert (progress.state, progress.stage) == ("Completed", "RECOVERY")
    follow(db2, db1)
    assert values(db2) == values(db1)
