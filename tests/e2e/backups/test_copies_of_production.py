"""A staging cluster and a drill are filled from production's backups, and leave them as they are."""

from __future__ import annotations

import pytest

from tests.support.backups import BackedUp, answer, as_root, restored_into, sandbox_settings, wait_idle, write
from tests.support.mysql_members import start_members
from tests.support.sandboxes import query
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900), pytest.mark.usefixtures("distribution")]

ENGINES = ("MyISAM", "CSV", "ARCHIVE")
IDS = "SELECT id FROM app.t"
FILL = "CREATE DATABASE IF NOT EXISTS app", "CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (1)"
EVENT = "CREATE EVENT app.{} ON SCHEDULE EVERY 1 SECOND DO DO SLEEP(0)"
EVENTS = "SELECT COUNT(*) FROM information_schema.EVENTS"


def cluster_in(directory, *settings):
    return start_stage(namespaces=False, nodes=1, settings=(*CALM, *sandbox_settings(directory), *settings))


def test_cluster_of_another_name_gets_the_data_and_has_its_own_backups(mysqld_factory, tmp_path):
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as production:
        production.sql(FILL[0], EVENT.format("in_base"))
        production.sql(*(f"CREATE TABLE app.{one} (id INT NOT NULL) ENGINE = {one}" for one in ENGINES))
        production.sql(*(f"INSERT INTO app.{one} VALUES (5)" for one in ENGINES))
        production.back_up()
        production.sql(EVENT.format("in_archive"))
        production.sql(*FILL, "XA START 'open'", "INSERT INTO app.t VALUES (7)", "XA END 'open'", "XA PREPARE 'open'")
        production.archive()
    before = set(production.repository.catalog().stored)
    with cluster_in(tmp_path, "backup.keep=1s") as staging:
        own = wait_idle(staging).backup.last_backup
        assert staging.raftctl("restore", "--from", "odrers", "--latest", "--yes").returncode == 1
        began = query(staging.sandbox, "db1", "SELECT NOW()")
        done = answer(staging, "restore", "--from", "orders", "--latest", "--yes")
        assert any("app.in_archive, app.in_base" in text for text in done["warnings"])
        assert any("'open'" in text for text in done["warnings"])
        assert {query(staging.sandbox, "db1", f"TABLE app.{one}") for one in ENGINES} == {"5"}
        write(staging, "XA ROLLBACK 'open'", "INSERT INTO app.t VALUES (2)")
        staging.wait(lambda now: now.backup.last_backup not in (None, own), "a base backup", timeout=240)
        wait_idle(staging)
        assert query(staging.sandbox, "db1", f"{EVENTS} WHERE STATUS = 'DISABLED'") == "2"
        assert query(staging.sandbox, "db1", f"{EVENTS} WHERE LAST_EXECUTED > '{began}'") == "0"
        assert restored_into(staging, IDS, "--latest") == {1, 2}
        assert restored_into(staging, IDS, "--latest", "--from", "orders") == {1}
    assert set(production.repository.catalog().stored) == before


def test_drill_neither_hides_nor_expires_what_production_has(tmp_path):
    with cluster_in(tmp_path) as production:
        wait_idle(production)
        write(production, *FILL)
        answer(production, "backup", "create")
        bases = answer(production, "backup", "list")["backups"]
        with cluster_in(tmp_path, "backup.keep=1s") as drill:
            answer(drill, "restore", "--latest", "--yes")
            write(drill, "INSERT INTO app.t VALUES (99)")
            write(production, "INSERT INTO app.t VALUES (2)")
            answer(drill, "backup", "create")
            refused = drill.raftctl("restore", "--latest", "--yes")
            assert (refused.returncode, bases[0]["history"] in refused.stderr) == (1, True)
        assert answer(production, "backup", "list")["backups"][:2] == bases
        answer(production, "restore", "--latest", "--yes")
        with as_root(production, "db1") as conn:
            assert conn.query(IDS) == [{"id": 1}, {"id": 2}]
