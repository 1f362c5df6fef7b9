"""A cluster verifies its backups, and makes a new base backup whenever the last one would give wrong rows or none."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.cluster.events import Event
from raftctl.status.model import IssueCode
from tests.e2e.test_comparisons import unlogged
from tests.support.backups import answer, as_root, flip_bits, packs, restored_into, sandbox_settings, wait_idle, write
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]

TABLE, IDS = "CREATE TABLE app.t (id INT PRIMARY KEY)", "SELECT id FROM app.t"


@pytest.fixture(scope="module")
def stage(distribution, tmp_path_factory):
    settings = (*CALM, *sandbox_settings(tmp_path_factory.mktemp("backups")), "backup.verify_schedule=never")
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as made:
        wait_idle(made)
        write(made, TABLE)
        yield made


def codes(stage):
    return {issue.code for issue in stage.status().issues}


def replica_of(stage):
    return next(name for name in ("db1", "db2") if name != stage.healthy_primary())


def test_failed_verify_is_a_warning_until_the_repository_is_repaired_and_has_a_new_base(stage):
    (damaged,) = answer(stage, "backup", "list")["backups"]
    flip_bits(packs(Path(stage.cluster.inventory.backup.repository.reveal())))
    assert [stage.raftctl(*words).returncode for words in (("backup", "verify"), ("check",))] == [1, 1]
    assert IssueCode.VERIFICATION_FAILED in codes(stage)
    shown, listed = wait_idle(stage).backup, answer(stage, "backup", "list")
    assert [one["id"] == damaged["id"] for one in listed["backups"] if one["verified"]] == [False]
    assert (listed["last_verified"][:19], listed["verify_seconds"]) == (shown.last_verified[:19], shown.verify_seconds)
    assert Event.VERIFICATION_FAILED in {entry.kind for entry in stage.history()}


def test_rows_that_a_rebuild_has_spread_get_a_base_backup(stage):
    write(stage, "SET sql_log_bin = 0", "INSERT INTO app.t VALUES (1), (2)")
    answer(stage, "member", "rebuild", replica_of(stage), "--from-primary", "--yes")
    assert IssueCode.BACKUP_OUTDATED in codes(stage)
    write(stage, "UPDATE app.t SET id = 3 WHERE id = 2")
    wait_idle(stage)
    assert restored_into(stage, IDS, "--latest") == {1, 3}


def test_dump_that_sets_gtid_purged_gets_a_base_backup(stage):
    before = wait_idle(stage).backup.last_backup
    for name in (stage.healthy_primary(), replica_of(stage)):
        with as_root(stage, name) as conn:
            conn.execute("SET GLOBAL gtid_purged = '+11111111-1111-1111-1111-111111111111:1-500'")
    stage.wait(lambda now: now.backup.last_backup != before, "a new base backup", timeout=240)
    assert "1111:1-500" in answer(stage, "backup", "list")["backups"][-1]["gtid_set"]


def test_imported_tablespace_gets_a_base_backup(stage):
    write(stage, "CREATE TABLE app.source (id INT PRIMARY KEY)", "INSERT INTO app.source VALUES (7)")
    write(stage, "CREATE TABLE app.imported LIKE app.source")
    discarded, primary = write(stage, "ALTER TABLE app.imported DISCARD TABLESPACE"), stage.healthy_primary()
    directories = {}
    for name in (primary, replica_of(stage)):
        with as_root(stage, name) as conn:
            assert conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 25)", (str(discarded),)) == 0
            directories[name] = Path(conn.scalar("SELECT @@datadir"), "app")
    with as_root(stage, primary) as conn:
        conn.execute("FLUSH TABLES app.source FOR EXPORT")
        for directory in directories.values():
            (directories[primary] / "source.ibd").copy(directory / "imported.ibd")
    before = wait_idle(stage).backup
    write(stage, "ALTER TABLE app.imported IMPORT TABLESPACE", "INSERT INTO app.imported VALUES (8)")

    warned = stage.wait(lambda now: IssueCode.BACKUP_OUTDATED in {one.code for one in now.issues}, "a warning")
    assert (warned.backup.restorable_from, warned.backup.last_backup) == (None, before.last_backup)
    assert wait_idle(stage).backup.restorable_from > before.last_backup
    assert restored_into(stage, "SELECT id FROM app.imported", "--latest") == {7, 8}


def test_group_verifies_on_a_secondary_by_its_schedule(distribution, tmp_path):
    settings = ("engine=group", *CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=20s")
    with start_stage(namespaces=False, settings=settings) as group, group.writing():
        first = group.wait(lambda now: now.backup and now.backup.last_backup, "a base backup", timeout=240).backup
        second = group.wait(
            lambda now: now.backup.verifying and now.backup.last_backup != first.last_backup, "a replay", timeout=300
        )
        assert second.backup.verifying != second.primary
        group.wait(lambda now: now.backup.last_verified != second.backup.last_verified, "its result", timeout=240)
        assert Event.VERIFICATION_FAILED not in {entry.kind for entry in group.history()}


@pytest.mark.parametrize("shape", [{"nodes": 3}, {"nodes": 2, "witnesses": 1}], ids=["three", "pair"])
def test_a_replica_that_has_lost_rows_does_not_verify_itself(distribution, tmp_path, shape):
    settings = (*CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=never")
    with start_stage(namespaces=False, settings=settings, **shape) as stage:
        wait_idle(stage)
        write(stage, TABLE, f"INSERT INTO app.t VALUES {', '.join(f'({n})' for n in range(1000))}")
        right = answer(stage, "backup", "create", "--verify")
        assert (right["warnings"], bool(wait_idle(stage).backup.last_verified)) == ([], True)
        odd = right["member"]
        unlogged(stage, odd, "DELETE FROM app.t LIMIT 100")
        assert stage.raftctl("backup", "create", "--verify").returncode == 1

        def is_mended(status):
            bases = answer(stage, "backup", "list")["backups"]
            return len(bases) > 3 and bases[-1]["verified"] and not {i.code for i in status.issues} - {"data-differs"}

        stage.wait(is_mended, "a right base backup is verified", timeout=600)
        bases = answer(stage, "backup", "list")["backups"]
        assert [(one["id"] == right["id"], one["verified"]) for one in bases[1:3]] == [(True, True), (False, False)]
        assert len(restored_into(stage, IDS, "--latest")) == 1000
        assert len(restored_into(stage, IDS, "--to-time", bases[2]["finished"])) == 1000


def test_old_drift_in_a_pair_is_not_restored(distribution, tmp_path):
    settings = (*CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=never")
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        wait_idle(stage)
        write(stage, TABLE, "INSERT INTO app.t VALUES (1), (2)")
        primary, replica = stage.healthy_primary(), replica_of(stage)
        unlogged(stage, replica, "DELETE FROM app.t WHERE id = 2")
        assert answer(stage, "backup", "create")["member"] == replica
        assert stage.raftctl("checksum").returncode == 1

        def is_replaced(status):
            last = answer(stage, "backup", "list")["backups"][-1]
            return last["member"] == primary and {issue.code for issue in status.issues} == {"data-differs"}

        stage.wait(is_replaced, "the primary has made a base backup", timeout=600)
        bases = answer(stage, "backup", "list")["backups"]
        assert [one["verified"] for one in bases] == [False, False, True]
        assert restored_into(stage, IDS, "--latest") == {1, 2}
        refused = stage.raftctl("restore", "--latest", "--backup", bases[1]["id"], "--dry-run", "-o", "json")
        assert (refused.returncode, "rows-in-doubt" in refused.stdout + refused.stderr) == (1, True)
