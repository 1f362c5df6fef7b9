"""The manual's "Restore without raftctl", as it stands there, gives the rows of its time."""

from __future__ import annotations

import contextlib
import datetime as dt
import math
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from raftctl.backup.saving.archiver import Archiver
from raftctl.mysql import copies
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.secret import Secret
from tests.support.awkward_data import awkward_tables, dropped_database
from tests.support.backups import PASSWORD, BackedUp
from tests.support.mysql_members import start_members
from tests.support.program import ROOT
from tests.support.programs.recipe_programs import path_with_programs
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.mysql,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("jq"), reason="needs jq"),
]

OTHER_SERVER = "11111111-1111-1111-1111-111111111111"


@pytest.fixture
def home():
    with tempfile.TemporaryDirectory(prefix="rc-", ignore_cleanup_errors=True) as name:
        try:
            yield Path(name)
        finally:
            with contextlib.suppress(OSError):
                os.kill(int(Path(name, "manual/mysqld.pid").read_text()), signal.SIGKILL)


def state(conn):
    tables = (table for table in copies.tables(conn) if table.db != "mysql")
    sums = {table: conn.query(f"CHECKSUM TABLE {table}") for table in tables}
    return conn.scalar("SELECT @@gtid_executed"), sums, conn.query("SHOW CREATE TABLE later.floats")


def next_second():
    moment = math.ceil(time.time())
    wait_until(lambda: time.time() > moment, what="the next second")
    return moment


def test_recipe_restores_awkward_data(mysqld_factory, distribution, home, tmp_path):
    def make(name):
        return mysqld_factory(name, innodb_directories=tmp_path)

    with BackedUp(start_members(make, "db1")[0], home) as one:
        one.archive()
        one.sql(f"SET gtid_next = '{OTHER_SERVER}:1'", "CREATE DATABASE shop")
        one.sql(*dropped_database("before_base"), *awkward_tables("earlier"))
        one.back_up()

        # Two members archive at once, so their segments overlap.
        one.sql(f"SET gtid_next = '{OTHER_SERVER}:2'", "CREATE TABLE shop.orders (id INT PRIMARY KEY)")
        one.sql(*dropped_database("in_both"))
        with contextlib.closing(Archiver(one.site)) as other:
            one.archive()
            one.sql(*dropped_database("later"), *awkward_tables("later"), "INSERT INTO shop.orders VALUES (1), (2)")
            one.sql(f"CREATE TABLE shop.far (id INT PRIMARY KEY) DATA DIRECTORY = '{tmp_path}'")
            other.archive(one.ask(), at=time.time())
        one.archiver.reload()
        one.sql("UPDATE earlier.floats SET f = f / 3")
        with one.member.root() as conn:
            expected, good = state(conn), next_second()
        one.sql("DROP TABLE shop.orders")
        one.archive()
        one.sql("SET GLOBAL div_precision_increment = 5")  # begins a segment
        one.sql(f"SET timestamp = {good - 60}", "DROP TABLE earlier.floats")  # as if it had waited for a lock
        one.archive()

    (home / "password").write_text(PASSWORD)
    page = (ROOT / "docs/reference/backups.md").read_text().partition("## Restore without raftctl")[2]
    recipe = re.findall(r"(?ms)^```sh\n(.*?)^```$", page)[0].replace("/tmp/b", str(home))
    recipe = recipe.replace("raftctl=sandbox", "raftctl=orders").replace("; SHUTDOWN", "")
    local = dt.datetime.fromtimestamp(good, dt.timezone(dt.timedelta(hours=5.5)))
    environment = {"PATH": path_with_programs(tmp_path, distribution), "TZ": "IST-5:30", "GOOD": f"{local:%F %T}"}
    done = subprocess.run(
        ["bash", "-ec", recipe],
        env=os.environ | environment,
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stderr
    root = Endpoint(user="root", password=Secret(""), unix_socket=str(home / "manual/mysqld.sock"))
    with connect(root, connect_timeout=60.0, timeout=60.0) as conn:
        assert state(conn) == expected
