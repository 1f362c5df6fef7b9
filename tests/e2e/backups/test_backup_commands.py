"""The commands of docs/operate/backups.md as they stand there, and those that raftctl prints, on one sandbox."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.sandbox.cluster import open_sandbox
from tests.support.awkward_data import dropped_database
from tests.support.cluster_logs import watched_sandbox
from tests.support.program import ROOT, run_program
from tests.support.programs.page_commands import page_commands
from tests.support.programs.recipe_programs import path_with_programs
from tests.support.stage import CALM
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.mysql,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("jq"), reason="needs root and jq"),
]


# The examples' prices become FLOATs that mysqldump would round, and a database is gone before the base backup.
AWKWARD = {
    "price INT)": "price FLOAT)",
    "SELECT n, 10 FROM s": "SELECT n, 16777215 FROM s",
    "CREATE DATABASE shop;": f"{'; '.join(dropped_database('gone'))}; CREATE DATABASE shop CHARSET latin1;",
}


@pytest.fixture
def home():
    with tempfile.TemporaryDirectory(prefix="rc-") as name:
        home = Path(name, "b")
        try:
            with watched_sandbox(home / "s", in_containers=False):
                yield home
        finally:
            with contextlib.suppress(UsageError):
                open_sandbox(home / "s").down(purge=True)
            for file in home.glob("*/mysqld.pid"):
                with contextlib.suppress(OSError):
                    os.kill(int(file.read_text()), signal.SIGKILL)


@pytest.fixture
def page(home, distribution, tmp_path):
    guide, clean_up = (ROOT / "docs/operate/backups.md").read_text().split("To remove the sandbox:")
    text = f"{guide}{(ROOT / 'docs/reference/backups.md').read_text()}{clean_up}".replace("/tmp/b", str(home))
    for plain, awkward in AWKWARD.items():
        assert plain in text
        text = text.replace(plain, awkward)
    (tmp_path / "page.md").write_text(text.replace("sandbox up ", f"sandbox up --set {CALM[0]} "))
    environment = {"PATH": path_with_programs(tmp_path, distribution), "TZ": "IST-5:30"}
    with page_commands(tmp_path / "page.md", tmp_path, environment, home_ssh=tmp_path, seconds=1100) as commands:
        yield commands


def test_the_page_and_the_printed_commands_work(page, home, distribution):
    def raftctl(*arguments):
        return run_program("-i", f"{home}/s/inventory.yaml", *arguments, timeout=300)

    def value_of(*arguments):
        done = raftctl(*arguments, "-o", "json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def sql(member, text):
        login = [*distribution.client_argv, "--no-defaults", "-uroot", "-S", f"{home}/s/{member}/run/mysqld.sock"]
        return subprocess.run([*login, "-Ne", text], capture_output=True, text=True, timeout=60).stdout.split()

    def wait_for_orders(*ids):
        wait_until(
            lambda: all(sql(name, "TABLE shop.orders") == list(ids) for name in ("db1", "db2", "db3")),
            what=f"the orders {ids} on all members",
            timeout=60,
        )

    page.run_until("backup verify")
    primary, replica = value_of("status")["primary"], value_of("backup", "list")["backups"][-1]["member"]
    assert "(no-candidate)" in raftctl("backup", "create", "--on", primary).stderr
    assert not list(home.glob("s/*/copies/raftctl-verify"))
    shown = page.run_until("DROP DATABASE rescue")
    assert re.search(r" 900\b.*\s+DELETE shop.items", shown)  # at 80 columns, the summary is below its row
    prices = dict.fromkeys(range(3, 1001), 16777215) | {1: 20, 500: 30, 1001: 40}
    items = [str(value) for row in sorted(prices.items()) for value in row]
    wait_until(
        lambda: all(
            sql(name, "SELECT id, CAST(price AS DOUBLE) FROM shop.items") == items for name in ("db1", "db2", "db3")
        ),
        what="the deleted rows and the later writes on all members",
        timeout=60,
    )
    (bad,) = value_of("backup", "find", "--table", "shop.items", "--removes", "--min-rows", "2")["transactions"]
    assert (bad["kind"], bad["rows"], bad["removes"]) == ("DELETE", 900, True)
    assert bad["changes"] == [{"kind": "DELETE", "table": "shop.items", "rows": 900}]
    assert f"--before-gtid {bad['gtid']} " in raftctl("backup", "find", "--table", "shop.items").stdout
    exposed = ("--into", f"{home}/s/{replica}/mysql-files/copy", "--on", replica, "--dry-run")
    refused = raftctl("restore", "--before-gtid", bad["gtid"], *exposed)
    assert (refused.returncode, "secure_file_priv" in refused.stderr) == (1, True), refused
    sql(primary, "ALTER TABLE shop.orders ADD f FLOAT INVISIBLE; UPDATE shop.orders SET f = 151.20929")
    of_member = ("--on", primary, "--socket", f"{home}/s/{primary}/run/mysqld.sock")  # as recovery.md advises
    assert "151.20928955078125" in raftctl("backup", "dump", *of_member, "shop", "orders").stdout
    sql(primary, "ALTER TABLE shop.orders ADD l TEXT INVISIBLE, ADD s TEXT CHARSET sjis INVISIBLE")
    sql(primary, "UPDATE shop.orders SET l = X'E481', s = _sjis X'815F'")
    exact = "SELECT CONCAT_WS(',', CAST(f AS DOUBLE), HEX(l), HEX(s)) FROM shop.orders WHERE id = 1"
    (before,) = sql(primary, exact)
    page.run_until("--into")
    wait_for_orders("1", "2")
    assert (sql(replica, exact), before.partition(",")[2]) == ([before], "E481,815F")

    # A search finds what has happened a moment ago, and a member's host restores it as well as this machine does.
    sql(primary, "INSERT INTO shop.orders VALUES (3); DROP TABLE shop.orders")
    printed = re.search(r"Run: raftctl (.* --into .*)", raftctl("backup", "find", "--table", "shop.orders").stdout)[1]
    restored = value_of(*shlex.split(printed), "--into", f"{home}/second", "--on", replica)
    assert restored["member"] == replica
    for name in ("copy_back", "stop"):
        subprocess.run(["bash", "-o", "pipefail", "-c", restored["commands"][name]], check=True, timeout=120)
    wait_for_orders("1", "2", "3")

    page.run_until("--yes")
    wait_for_orders("1", "2")
    assert page.run_until("mysqlbinlog").endswith("orders\n1,2\n")
    page.run_until("sandbox down")
