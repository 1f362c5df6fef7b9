"""A verification notices whatever makes a restore wrong, and a restore gets around what it can (rule R19)."""

from __future__ import annotations

import time

import pytest

from raftctl.backup.saving import verification
from raftctl.backup.storage.restic import RepositoryError
from raftctl.errors import RefusedError
from raftctl.reports.backups import VerificationResult
from tests.support.backups import BackedUp, flip_bits, packs
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql]

UNLOGGED = "SET sql_log_bin = 0"
# restic ends a chunk at the first zeros after 512 KiB. Pages of short rows all have some, so their chunks depend on the
# size of the files before them. A long value that looks random fills its pages, and gives every copy the same chunks.
NOISE = (
    "CREATE TABLE t.noise (id INT PRIMARY KEY, b LONGBLOB)",
    "SET block_encryption_mode = 'aes-128-cbc'",
    "INSERT INTO t.noise VALUES (1, AES_ENCRYPT(REPEAT('a', 16 << 20), 'key', REPEAT('a', 16)))",
)


@pytest.fixture
def one(mysqld_factory, tmp_path):
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as made:
        yield made


def noise(conn):
    return conn.scalar("SELECT CRC32(b) FROM t.noise")


def damaged_base(one):
    """Make a base backup with rows that no earlier one has, and damage only it."""
    one.sql(*NOISE)
    one.sql("FLUSH TABLES t.noise FOR EXPORT", "UNLOCK TABLES")  # so every later copy has the same pages
    one.archive()
    before, made = packs(one.directory / "repository"), one.back_up()
    flip_bits(packs(one.directory / "repository") - before)
    return made


def test_rows_that_the_binary_log_lacks_are_noticed_with_one_copy_on_disk(one):
    columns = "id INT PRIMARY KEY, j JSON, f FLOAT, g POINT, at TIMESTAMP(6), `b %s` BIT(3), v INT AS (id + 1)"
    row = 'INSERT INTO t.`o``dd` VALUES ({}, \'{{"a": "long"}}\', 0.1, POINT(1, 2), NOW(6), 5, DEFAULT)'
    one.sql(f"CREATE TABLE t.`o``dd` ({columns})", row.format(1), "CREATE TABLE t.m (id INT PRIMARY KEY)")
    first = one.back_up()
    one.sql(row.format(2), "UPDATE t.`o``dd` SET j = JSON_SET(j, '$.a', 'b')", "ALTER TABLE t.m DISCARD TABLESPACE")
    copies = set()
    passed = one.verify(lambda *_: copies.add(len(list(one.directory.glob("work/*/data")))))
    assert (passed.outcome, passed.why, passed.base, copies) == (VerificationResult.PASSED, "", first.copy, {0, 1})

    one.sql(UNLOGGED, "UPDATE t.`o``dd` SET f = 0.10000001 WHERE id = 2", "INSERT INTO t.t VALUES (7, 7)")
    found = one.verify()
    assert (found.outcome, "t.`o``dd`" in found.why, "t.t " in found.why) == (VerificationResult.DIFFERENT, True, True)
    assert (
        one.verified().passed_at,
        one.plan().caveats,
        len(one.plan(base=first.copy, accepts_differences=True).caveats),
    ) == (passed.at, (), 1)

    one.sql(UNLOGGED, "INSERT INTO t.t VALUES (8, 8)", "SET sql_log_bin = 1", "UPDATE t.t SET v = 9")
    assert [one.verify().outcome for _ in range(2)] == [VerificationResult.FAILED, VerificationResult.PASSED]


def test_restore_takes_an_earlier_base_and_the_next_backup_repairs_the_repository(one):
    first, second = one.back_up(), damaged_base(one)
    with one.member.root() as conn:
        written = noise(conn)
    assert written is not None
    assert (one.restored(noise), one.built.route.base.copy, len(one.built.notes)) == (written, first.copy, 1)
    with pytest.raises(RepositoryError) as failed:
        one.restored(noise, base=second.copy)
    assert failed.value.reason == "damaged"

    third = one.back_up()  # restic does not store again what its index has
    assert (one.restored(noise, base=third.copy), one.verified().outcome) == (written, VerificationResult.DAMAGED)
    assert one.verify().outcome is VerificationResult.PASSED


def test_earlier_base_is_not_taken_across_a_rebuild_and_damage_that_stays_is_reported(one, monkeypatch):
    first = one.back_up()
    one.rebuilt = time.time()
    one.archive()
    assert len(one.plan(accepts_differences=True).caveats) == 1
    for target in ({}, {"own": first.history}, {"base": first.copy}):
        with pytest.raises(RefusedError, match=first.copy[:8]):
            one.plan(**target)
    damaged_base(one)
    with pytest.raises(RefusedError) as refused:
        one.restored(noise)
    assert (refused.value.reason, first.copy[:8] in refused.value.hint) == ("rows-in-doubt", True)

    monkeypatch.setattr(one.repository, "repair", lambda: None)
    with pytest.raises(RepositoryError):
        one.back_up()
    assert (len(one.repository.catalog().bases()), one.verified().outcome) == (2, VerificationResult.IRREPARABLE)


@pytest.mark.parametrize("phase", ["reading the copy back", "fetching the base backup"])
def test_it_gives_way_when_memory_is_short_and_the_base_backup_stays(one, monkeypatch, phase):
    def take_memory(now, _done):
        if now == phase:
            monkeypatch.setattr(verification, "free_memory_bytes", lambda: 64 << 20)

    assert one.verify(take_memory).outcome is VerificationResult.SKIPPED
    assert (len(one.repository.catalog().bases()), list(one.directory.glob("work/*"))) == (1, [])
