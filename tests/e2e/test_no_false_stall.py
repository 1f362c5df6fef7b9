"""Rule R18 on a real cluster: a primary that is idle or busy is left alone."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.test_unlisted_faults import codes, sql
from tests.support.stage import CALM, start_stage

LONG_SECONDS = 25  # longer than a stall that causes a failover, and than the time between two rehearsals


@pytest.mark.parametrize("engine", ["semi-sync", "group"])
def test_an_idle_primary_and_a_long_statement_cause_no_failover_and_no_transaction(distribution, engine):
    with start_stage(namespaces=False, settings=(f"engine={engine}", *CALM)) as stage:
        primary = stage.healthy_primary()
        table = f"`{stage.database}`.slow"
        sql(stage, primary, f"CREATE TABLE {table} (id INT PRIMARY KEY)")
        executed = sql(stage, primary, "SELECT @@gtid_executed")

        def stays_calm():
            until = time.monotonic() + LONG_SECONDS
            while time.monotonic() < until:
                status = stage.status()
                assert status.primary == primary
                assert not codes(status) & {"writes-stalled", "path-fails"}
                time.sleep(1)
            assert sql(stage, primary, "SELECT @@gtid_executed") == executed

        stays_calm()
        with ThreadPoolExecutor() as pool:
            running = pool.submit(sql, stage, primary, f"INSERT INTO {table} SELECT SLEEP({LONG_SECONDS + 15})")
            stays_calm()
            running.result()
        assert stage.healthy_primary() == primary
