"""The forecast, its warning and the advice, on a real backlog of updates to a table without a key."""

from __future__ import annotations

import contextlib
import json
import re
import time

from raftctl.sandbox.cluster import Target
from raftctl.status.steps import APPLYING, advice
from tests.support.advised import status_text
from tests.support.as_root import codes, holding, roles, sql
from tests.support.stage import PATIENT

ROWS, UPDATES = 2**15, 400


def mentioned_failover(stage):
    """Return the primary that a recent failover has replaced, by the JSON and by the first line of `status`."""
    stored = stage.printed_status()["recent_failover"]
    printed = re.search(r"failover from (\w+)", status_text(stage, *PATIENT).splitlines()[0])
    return stored and stored["previous_primary"], printed and printed[1]


def test_a_switchover_is_not_mentioned_as_a_failover(either):
    """This is the first test: `status` mentions a failover for an hour."""
    either.switch_over()
    assert mentioned_failover(either) == (None, None)


def test_a_backlog_is_forecast_and_its_catch_up_is_shown(either, record_property):
    stage, table = either, f"`{either.database}`.keyless"
    primary, replicas = roles(stage)
    double = [f"INSERT INTO {table} SELECT id + {2**n}, 0 FROM {table}" for n in range(ROWS.bit_length() - 1)]
    # A group demands a key. There, large updates make the backlog.
    is_group = stage.status().engine == "group"
    create = f"CREATE TABLE {table} (id INT {'PRIMARY KEY' if is_group else ''}, n INT)"
    sql(stage, primary, create, f"INSERT INTO {table} VALUES (1, 0)", *double)
    if not is_group:
        sql(stage, primary, "SET sql_log_bin = 0", f"CREATE INDEX only_here ON {table} (id)")
    stage.wait_equal(primary)
    idle = stage.wait(lambda s: s.failover_forecast_seconds and not any(r.mysql.backlog for r in s.members), "calm")
    limit = idle.failover_forecast_seconds + 0.5
    assert stage.raftctl("config", "set", f"failover.max_outage={limit:g}s", "--yes").returncode == 0
    stage.wait_healthy()
    explained = json.loads(stage.raftctl("explain", "-o", "json").stdout)
    assert explained["failover_forecast_seconds"] == idle.failover_forecast_seconds

    with contextlib.ExitStack() as locks:
        for name in replicas:
            locks.enter_context(holding(stage, name, f"LOCK TABLES {table} READ"))
        sql(stage, primary, *[f"UPDATE {table} SET n = n + 1 WHERE id > {ROWS - (2000 if is_group else 1)}"] * UPDATES)
        stage.wait(lambda s: s.failover_forecast_seconds is None and "failover-too-slow" in codes(s), "unknown")
        assert stage.raftctl("check", "replication").returncode == 1
    busy = stage.wait(
        lambda s: (
            all(row.mysql.backlog_seconds for row in s.members if row.name in replicas) and s.failover_forecast_seconds
        ),
        "a rate",
    )
    assert ("failover-too-slow" in codes(busy)) is (busy.failover_forecast_seconds > limit)

    stage.sandbox.kill(primary, Target.HOST)
    killed_at = time.monotonic()

    def of_successor(status):
        return next((row.mysql for row in status.members if row.name == status.primary != primary), None)

    if not is_group:  # a group may have applied everything by the end of its election
        during = stage.wait(lambda s: (new := of_successor(s)) and new.is_catching_up, "the successor applies")
        told = {advice(issue, during) for issue in during.issues if issue.member == during.primary}
        assert told
        assert all(text.startswith(APPLYING.format(member=during.primary, left="")) for text in told)
    done = stage.wait(lambda s: (new := of_successor(s)) and new.writable and not new.backlog, "it opens", 180)
    record_property("forecast_and_outage_seconds", (busy.failover_forecast_seconds, time.monotonic() - killed_at))
    assert sql(stage, done.primary, f"SELECT MAX(n) FROM {table}") == ((UPDATES,),)
    assert mentioned_failover(stage) == (primary, primary)
    stage.sandbox.start(primary, Target.HOST)
    stage.wait_healthy()
    assert mentioned_failover(stage) == (primary, primary)
