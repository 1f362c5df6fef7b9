"""Kill `raftctl bootstrap` at each of its steps, and run it again until it succeeds."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pymysql
import pytest

from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox.cluster import Sandbox
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import Shape
from raftctl.secret import Secret
from tests.support.faults.cut_command import RUN_SECONDS, cut_at_every_step
from tests.support.program import run_program
from tests.support.sandboxes import CALM_SETTINGS, mysqld_socket, planned_sandbox, query
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

CUTS_MIN = 10
COPYING = re.compile("copying db2's data to (.*)")


@pytest.fixture
def sandbox(distribution: MySQLDistribution) -> Iterator[Sandbox]:
    """Three servers without controllers. db2 has data, which the others need."""
    with planned_sandbox(Shape(settings=CALM_SETTINGS)) as sandbox:
        sandbox.write_inventory()
        sandbox.start_all()
        root = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_socket(sandbox, "db2")))
        with connect(root, connect_timeout=10.0, timeout=60) as conn:
            conn.execute("SET GLOBAL super_read_only = OFF")
            conn.execute("SET GLOBAL read_only = OFF")
            conn.execute("CREATE DATABASE app")
            conn.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
            conn.execute("INSERT INTO app.t VALUES (1)")
            conn.execute("SET GLOBAL super_read_only = ON")  # like a bootstrap that was killed during a restart
        yield sandbox


def is_cloning(sandbox: Sandbox, name: str) -> bool:
    try:
        return query(sandbox, name, "SELECT COUNT(*) FROM performance_schema.clone_status") == "1"
    except pymysql.Error:
        return True  # it restarts with what it has copied


def test_it_can_be_killed_at_every_step_and_run_again(sandbox: Sandbox) -> None:
    def let_clone_begin(step: str) -> None:
        if copy := COPYING.fullmatch(step):
            assert query(sandbox, "db2", "SELECT @@read_only") == "0", "applications can write meanwhile"
            wait_until(lambda: is_cloning(sandbox, copy[1]), what="the CLONE has begun")

    def stop_writes(step: str) -> None:
        if step.startswith("initializing "):  # begins with this, and now all have the same data and take no writes
            query(sandbox, "db2", "SET GLOBAL super_read_only = ON")

    reached = cut_at_every_step(
        sandbox.inventory, "bootstrap", "--yes", before_cut=let_clone_begin, after_cut=stop_writes
    )
    assert len(reached) >= CUTS_MIN, reached
    assert any(COPYING.fullmatch(step) for step in reached), reached
    assert any(step.startswith("initializing ") for step in reached), reached
    again = run_program("-i", str(sandbox.inventory), "-o", "json", "bootstrap", "--yes", timeout=RUN_SECONDS)
    assert again.returncode == 0, again.stderr
    assert json.loads(again.stdout)["changed"] == []
    # Another one may have taken over since: on a busy machine a controller or mysqld can be silent for too long.
    first = open_cluster(Options(inventory=sandbox.inventory)).history()[0]
    assert (first.kind, first.after) == ("init-cluster", "db2")
    for name in ("db1", "db2", "db3"):
        wait_until(lambda n=name: query(sandbox, n, "SELECT COUNT(*) FROM app.t") == "1", what=f"{name} has the row")
