"""The archive, base backups and restores, with real MySQL and real restic (rule R19)."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from raftctl.backup.host_process import do_base_duty
from raftctl.backup.restoring import restore
from raftctl.backup.saving import archiver, base
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.stored import Base, Copy
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError, RefusedError
from raftctl.mysql.connection import variables
from raftctl.mysql.observe.running_facts import completed_clone
from raftctl.mysql.replication.clone import clone_progress, last_clone
from tests.support.backups import BackedUp, silent
from tests.support.mysql_members import allow_writes, executed, start_members
from tests.support.slow_clone import BALLAST, THROTTLE
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture
def one(mysqld_factory, tmp_path):
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as made:
        yield made


def values(conn):
    return [row["v"] for row in conn.query("SELECT v FROM t.t ORDER BY id")]


def insert(*numbers):
    return [f"INSERT INTO t.t (v) VALUES ({number})" for number in numbers]


def reason_of(call, *arguments, **keywords):
    with pytest.raises(RefusedError) as refused:
        call(*arguments, **keywords)
    return refused.value.reason


def purge(member):
    with member.root() as conn:
        conn.execute("FLUSH BINARY LOGS")
        last = conn.query("SHOW BINARY LOGS")[-1]["Log_name"]

        def is_purged():
            conn.execute("PURGE BINARY LOGS TO %s", (last,))
            return variables.gtid_purged(conn) == variables.gtid_executed(conn)

        wait_until(is_purged, what="no reader uses the old files")


@pytest.mark.quick
def test_every_kind_of_transaction_is_replayed_up_to_the_mistake(one, distribution):
    one.sql(*insert(1), "CREATE TABLE t.big (id INT PRIMARY KEY, b LONGBLOB)")
    one.sql("XA START 'x'", *insert(2), "XA END 'x'", "XA PREPARE 'x'")
    one.back_up()
    with one.member.admin() as conn:
        assert (completed_clone(conn), last_clone(conn), clone_progress(conn)) == ("", "", None), "it is no rebuild"
    one.sql("XA COMMIT 'x'", "CREATE USER later", "GRANT SELECT ON t.* TO later", "FLUSH BINARY LOGS", *insert(3))
    one.sql("INSERT INTO t.big VALUES (1, REPEAT('x', 17 << 20))", "CREATE TABLE t.made SELECT * FROM t.t")
    one.archive()
    one.sql("SET binlog_transaction_compression = ON", *insert(4), "SET GLOBAL binlog_checksum = NONE", *insert(5))
    one.sql(*(["SET gtid_next = 'AUTOMATIC:tag'"] if distribution.version >= (8, 3) else []), *insert(6))
    wanted, moment = one.ask().executed, time.time()
    mistake = one.sql("SET original_commit_timestamp = 1000000", "DROP TABLE t.t")  # as mysqlbinlog writes it
    one.archive()

    def read(conn):
        sizes = "SELECT LENGTH(b) + (SELECT COUNT(*) FROM t.made) FROM t.big"
        return values(conn), conn.scalar(sizes), len(conn.query("SHOW GRANTS FOR later"))

    assert one.restored(read, before=mistake) == ([1, 2, 3, 4, 5, 6], (17 << 20) + 3, 2)
    plan = one.plan(time=moment)
    assert (plan.route.gtids, plan.left_out) == (wanted, mistake)


def test_concurrent_writes_of_many_rounds_files_and_segments_give_the_same_rows(one, monkeypatch):
    monkeypatch.setattr(archiver, "SEGMENT_BYTES", 300_000)
    monkeypatch.setattr(archiver, "ROUND_BYTES", 200_000)
    one.sql(*insert(*range(10)), "SET GLOBAL max_binlog_size = 65536")
    one.back_up()

    def write(seed):
        one.sql(*(f"UPDATE t.t SET v = (v * 31 + {seed}) % 1000003 WHERE id = {n % 10 + 1}" for n in range(600)))

    with ThreadPoolExecutor(4) as threads:
        writers = [threads.submit(write, seed) for seed in range(1, 5)]
        while not all(writer.done() for writer in writers):
            one.archive()
    one.archive()
    assert len(one.plan().route.pieces) > 1
    with one.member.root() as conn:
        assert one.restored(values) == values(conn)


def test_replica_stores_only_what_the_cluster_has_kept(mysqld_factory, tmp_path, monkeypatch):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with BackedUp(db2, tmp_path, primary=db1) as replica:
        replica.back_up()
        replica.sql(*insert(1))
        replica.withheld = replica.sql(*insert(2))  # nobody has acknowledged it
        wait_until(lambda: executed(db1) == executed(db2), what="the replica has caught up")
        with db2.root() as conn:
            allow_writes(conn)
            conn.execute("INSERT INTO t.t VALUES (100, -1)")
        replica.archive()
        assert replica.plan().route.gtids == replica.ask().kept

        monkeypatch.setattr(base, "KEPT_SECONDS", 0.2)
        assert reason_of(replica.back_up) == "not-committed"
        assert not list((tmp_path / "work").iterdir())

        # Two archivers that know nothing of each other, with files of the same names
        replica.withheld = GTIDSet()
        with BackedUp(db1, tmp_path) as primary:
            primary.sql(*insert(3))
            wait_until(lambda: primary.ask().kept <= GTIDSet.parse(executed(db2)), what="the replica has caught up")
            replica.archive()
            primary.sql(*insert(4))
            primary.archive()
        assert replica.restored(values) == [1, 2, 3, 4]


def test_gap_is_known_and_never_replayed_over_and_a_base_backup_ends_it(one):
    one.back_up()
    one.sql(*insert(1))
    before = time.time()
    one.archive()
    lost = one.sql(*insert(2))
    within = time.time()
    purge(one.member)
    after = one.sql(*insert(3))
    with pytest.raises(archiver.LacksLogs) as lacks:
        one.archive()
    assert lacks.value.gtids == lost
    one.archive(skips=True)

    history = one.archiver.history.history
    summary = one.archiver.catalog.summary(history)
    assert (summary.has_gap, summary.needs_base, summary.reaches_back) == (True, True, None)
    targets = ({}, {"time": within}, {"before": after}, {"before": lost}, {"time": time.time() + 60})
    assert [reason_of(one.plan, **target) for target in targets] == [
        *("archive-gap", "outside-window", "archive-gap", "unknown-gtid", "outside-window")
    ]
    assert one.plan(time=before).route.gtids == one.ask().executed - lost - after

    made = one.back_up()
    assert one.archiver.catalog.summary(history).reaches_back == made.at
    assert one.restored(values) == [1, 2, 3]


def test_retention_leaves_all_that_a_restore_needs_and_also_follows_a_failed_upload(one, monkeypatch):
    one.back_up()
    one.sql(*insert(1), "CREATE TABLE t.m (id INT PRIMARY KEY, v INT) ENGINE = MyISAM", "INSERT INTO t.m VALUES (1, 1)")
    newer = one.back_up()
    one.sql(*insert(2), "UPDATE t.m SET v = 2")
    one.archive()
    one.site.settings = replace(one.site.settings, keep_seconds=0.001)

    def is_full(*_):
        raise RepositoryError("no space left", reason="repository")

    monkeypatch.setattr(one.repository, "put", is_full)
    assert reason_of(one.back_up) == "repository"

    stored = one.repository.catalog().stored
    assert [it.copy for it in stored if isinstance(it, Base)] == [newer.copy]
    assert [it.snapshot for it in stored if isinstance(it, Copy)] == [newer.copy]
    assert newer.emptied == ()
    assert one.restored(values) == [1, 2]


def test_no_copy_counts_as_restored_unless_it_is_whole(one, tmp_path):
    one.back_up()
    packs = set((tmp_path / "repository/data").glob("*/*"))
    one.sql("CREATE TABLE t.b (b BLOB)", *["INSERT INTO t.b VALUES (RANDOM_BYTES(1000))"] * 20)
    one.archive()
    route, aside = one.plan().route, one.site.aside("test")

    def refusal(wrong):
        reason = reason_of(restore.build, one.repository, wrong, aside, silent)
        assert restore.is_unfinished(aside)
        return reason

    assert refusal(replace(route, pieces=())) == "not-proven"
    assert refusal(replace(route, base=replace(route.base, mysql="99.0.0"))) == "mysql-version"
    assert refusal(replace(route, base=replace(route.base, bytes=1 << 60))) == "no-room"
    pack = max(set((tmp_path / "repository/data").glob("*/*")) - packs, key=lambda path: path.stat().st_size)
    pack.chmod(0o600)
    with pack.open("r+b") as file:
        file.seek(100)
        file.write(b"damage")
    assert refusal(route) == "damaged"


def test_clone_ends_when_the_cluster_needs_the_member(one, tmp_path, monkeypatch):
    one.sql(*BALLAST, THROTTLE)
    one.archive()
    order = one.ask()
    monkeypatch.setattr(one, "ask", lambda: replace(order, may_copy=not list(tmp_path.glob("work/*/data/ibdata1"))))
    assert reason_of(one.back_up) == "interrupted"
    with one.member.root() as conn:
        assert conn.scalar("SELECT STATE FROM performance_schema.clone_status") == "Failed"
    assert not list((tmp_path / "work").iterdir())


def test_a_due_base_backup_gives_way_to_that_of_another_member(one, monkeypatch):
    one.archive()
    order = replace(one.ask(), base_runs_elsewhere=True)
    with monkeypatch.context() as patched:
        patched.setattr(one, "ask", lambda: order)
        do_base_duty(one.site, one)
    assert len(one.repository.catalog().bases()) == 0
    do_base_duty(one.site, one)
    assert len(one.repository.catalog().bases()) == 1


def test_damaged_binary_log_is_not_archived(one):
    one.archive()
    one.sql("CREATE TABLE t.b (b BLOB)", "INSERT INTO t.b VALUES ('a rare value')")
    with max(one.member.server.datadir.glob("binlog.0*")).open("r+b") as file:
        file.seek(file.read().index(b"a rare value"))
        file.write(b"A")
    with pytest.raises(RaftctlError):
        one.archive()
    assert one.repository.catalog().pieces(one.archiver.history.history) == []
