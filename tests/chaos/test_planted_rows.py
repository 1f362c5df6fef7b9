"""Short lives of the checker of planted rows, and its search in real copies."""

from __future__ import annotations

import shutil
import signal

import pytest

from tests.chaos.planted.copies import Search, root_at
from tests.chaos.planted.ledger import Ledger
from tests.chaos.planted.run import Plan, live
from tests.chaos.run import tell
from tests.support.stage import can_have_namespaces

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1800)]

STEPS = ("other_engines", "errant", "conflict", "remove_and_add", "purged_logs", "crash", "restore")


@pytest.mark.netns
@pytest.mark.parametrize("engine", ["semi-sync", "group"])
def test_no_row_is_lost_and_no_mark_leaks(engine, distribution, tmp_path):
    if not can_have_namespaces():
        pytest.skip("network namespaces need root and the ip command")
    outcome = live(Plan(seed=1, engine=engine, only=STEPS), tmp_path / "life", tell)
    assert (outcome.findings, outcome.error) == ([], "")
    assert outcome.rows["acknowledged MyISAM in a member's table"]
    assert outcome.searched["a hook's environment or input"]
    assert outcome.searched["the web page's data"]


def test_the_search_finds_rows_only_in_copies_that_open(mysqld_factory, tmp_path):
    server, ledger = mysqld_factory("db", super_read_only="OFF", read_only="OFF"), Ledger()
    logged, unlogged, never = (ledger.new_marker() for _ in range(3))
    with root_at(server.socket) as conn:
        conn.execute("CREATE DATABASE app")
        conn.execute("CREATE TABLE app.t (marker VARCHAR(32) PRIMARY KEY)")
        conn.execute(f"INSERT INTO app.t VALUES ('{logged}')")
        log_name = conn.query("SHOW BINARY LOGS")[-1]["Log_name"]
        conn.execute("SET sql_log_bin = 0")
        conn.execute(f"INSERT INTO app.t VALUES ('{unlogged}')")
    server.kill(signal.SIGTERM)
    copy, wanted = shutil.copytree(server.datadir, tmp_path / "copy"), {logged, unlogged, never}
    log = (copy / log_name).rename(tmp_path / "saved")
    assert Search([tmp_path]).find(wanted) == {logged: "a kept log", unlogged: "a data directory"}

    # Both files still have the markers among their bytes.
    (copy / "mysql.ibd").write_bytes(b"")
    log.write_bytes(log.read_bytes().partition(logged.encode())[0] + logged.encode())
    assert Search([tmp_path]).find(wanted) == {}
