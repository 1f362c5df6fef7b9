"""Rule R17 on real clusters: what a failover would need is tried beforehand, and raftctl repairs what is its own."""

from __future__ import annotations

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.as_root import UNLOGGED, codes, holding, roles, sql
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]
ONCE = pytest.mark.only_engine("semi-sync")  # these accounts are repaired in the same way for both engines


@pytest.mark.parametrize(
    ("account", "change"),
    [
        ("raftctl_repl_{other}", "ALTER USER {account} IDENTIFIED BY 'other' ACCOUNT LOCK"),
        pytest.param("raftctl_repl_{other}", "REVOKE BACKUP_ADMIN ON *.* FROM {account}", marks=ONCE),
        pytest.param("raftctl@localhost", "REVOKE RELOAD ON *.* FROM {account}", marks=ONCE),
        pytest.param(
            "raftctl@localhost", "REVOKE SELECT (host, user, account_locked) ON mysql.user FROM {account}", marks=ONCE
        ),
        pytest.param("raftctl@'127.0.0.1'", "ALTER USER {account} ACCOUNT LOCK", marks=ONCE),
        pytest.param("raftctl_fence", "ALTER USER {account} REQUIRE X509", marks=ONCE),
        pytest.param("raftctl_read", "REVOKE SELECT ON performance_schema.metadata_locks FROM {account}", marks=ONCE),
    ],
    ids=["password", "grant", "controller", "list of accounts", "administrative port", "fence", "read"],
)
def test_a_broken_account_on_the_next_primary_is_repaired(either, account, change):
    _, (first, second) = roles(either)
    account = account.format(other=second)

    def definition():
        either.status()  # rehearsals are more frequent while somebody asks
        created = sql(either, first, "SET print_identified_with_as_hex = ON", f"SHOW CREATE USER {account}")[0][0]
        return created.partition(" REQUIRE ")[2], sql(either, first, f"SHOW GRANTS FOR {account}")

    before = definition()
    sql(either, first, *UNLOGGED, change.format(account=account))
    wait_until(lambda: definition() == before, what="the repair", timeout=90)

    either.wait_for_entries("accounts-repaired", first)
    with either.writing() as writer:
        either.make_primary(first)
        assert writer.wait_for(20, 60)
    either.verify(writer)
    assert either.status().outsiders == ()


def test_a_member_that_would_refuse_writes_is_named_and_passed_over(either):
    primary, replicas = roles(either)
    is_group = either.status().engine == "group"
    first, second = sorted(replicas, key=lambda name: sql(either, name, "SELECT @@server_uuid") if is_group else name)
    sql(either, first, "SET GLOBAL transaction_read_only = ON")
    either.wait(lambda s: codes(s, first) & {"path-fails", "unfit"}, "a warning")
    if is_group:
        weight = "SELECT @@group_replication_member_weight"
        wait_until(lambda: sql(either, first, weight) == ((1,),), what="a low weight", timeout=30)

    either.sandbox.kill(primary, Target.MYSQLD)

    either.wait(lambda s: s.primary == second, "the other replica takes over")
    sql(either, first, "SET GLOBAL transaction_read_only = OFF")


@pytest.mark.only_engine("semi-sync")
def test_a_schema_that_is_read_only_on_one_replica_is_named(either):
    _, (first, _) = roles(either)
    sql(either, first, *UNLOGGED, "ALTER SCHEMA app READ ONLY = 1")
    either.wait(lambda s: "path-fails" in codes(s, first), "a warning")
    sql(either, first, *UNLOGGED, "ALTER SCHEMA app READ ONLY = 0")
    either.wait_healthy()


@pytest.mark.only_engine("group")
def test_a_member_whose_group_would_refuse_its_writes_is_named(either):
    _, (first, _) = roles(either)
    sql(either, first, "SET GLOBAL binlog_format = STATEMENT")
    assert either.wait(lambda s: "path-fails" in codes(s, first), "a warning").health == "degraded"
    sql(either, first, "SET GLOBAL binlog_format = ROW")
    either.wait_healthy()


def test_a_backup_that_locks_the_accounts_holds_up_no_failover(either):
    primary, (first, second) = roles(either)
    lock = "LOCK TABLES mysql.user READ"
    with either.writing() as writer, holding(either, first, lock), holding(either, second, lock):
        either.sandbox.kill(primary, Target.HOST)
        either.wait_new_primary(primary)
        assert writer.wait_for(20, 60), either.story()
    either.sandbox.start(primary, Target.HOST)
    either.verify(writer)


@pytest.mark.only_engine("semi-sync")
def test_the_advice_for_a_deleted_binary_log_works(either, distribution):
    """Only the member without the file is named, so the others have understood a request with tagged GTIDs."""
    primary, (first, _) = roles(either)
    tag = ["SET gtid_next = 'AUTOMATIC:by_hand'"] if distribution.version >= (8, 3) else []
    sql(either, primary, *tag, f"CREATE TABLE `{either.database}`.tagged (id INT PRIMARY KEY)")
    either.wait_equal(primary)
    sql(either, primary, "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
    sql(either, first, "FLUSH LOCAL BINARY LOGS")
    max(either.data_directory(first).glob("binlog.[0-9]*")).unlink()

    status = either.wait(lambda s: "path-fails" in codes(s, first), "it is named")

    assert {issue.member for issue in status.issues if issue.code == "path-fails"} == {first}
    newest = sql(either, first, "FLUSH LOCAL BINARY LOGS", "SHOW BINARY LOGS")[-1][0]
    sql(either, first, f"PURGE BINARY LOGS TO '{newest}'")
    with either.writing() as writer:
        either.make_primary(first)
    either.verify(writer)
