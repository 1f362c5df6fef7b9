"""A controller's verdict on its mysqld, while members join and after a CLONE."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest

from raftctl.cluster.state import Engine, MemberRole
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.watchers.health import fitness
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.observe.server_facts import bare_facts
from raftctl.mysql.requirements.data_record import DataRecord
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.reports.facts import Fitness, Shared
from raftctl.reports.observation import ReplicationOptions
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_member, a_replica, a_report, a_state
from tests.support.builders.watched_mysqld import a_mysqld

FILTER = ("replicate_ignore_db = app",)
FILTERED = ProbeResult(1, a_replica(by_hand=ReplicationOptions(filters=FILTER)))


def watch_of_db2(directory: Path, changed: asyncio.Event, **filters: tuple[str, ...]) -> fitness.FitnessWatch:
    log, unused = ClusterLog(), cast(Any, None)
    log.state = a_state()
    reports = {m: a_report(m, state=log.state, fitness=Fitness(shared=Shared("8.4.2", f))) for m, f in filters.items()}
    context = MysqldContext(
        me="db2",
        endpoint=Endpoint(user="raftctl", password=Secret("")),
        services=unused,
        directory=directory,
        log=log,
        history=History("db2", log),
        members=dict,
        password=unused,
        held_by=unused,
        events_of=unused,
        ask_leader=unused,
        reports=lambda: reports,
    )
    return fitness.FitnessWatch(context, a_mysqld(context, poke=changed.set))


def test_a_member_without_the_common_filter_counts_once_it_has_joined(tmp_path: Path) -> None:
    watch = watch_of_db2(tmp_path, asyncio.Event(), db1=FILTER, db3=())
    assert not watch.observed(FILTERED, a_state(joining=("db3",)), confirmed=True).unfit
    assert watch.observed(FILTERED, a_state(), confirmed=True).unfit


def test_an_async_member_says_why_it_would_be_unfit(tmp_path: Path) -> None:
    state = a_state(members=[a_member("db1"), a_member("db2", role=MemberRole.ASYNC), a_member("db3")])
    own = watch_of_db2(tmp_path, asyncio.Event(), db1=(), db3=()).observed(FILTERED, state, confirmed=True)
    assert (own.unfit, FILTER[0] in own.unfit_as_data) == ("", True)
    common = watch_of_db2(tmp_path, asyncio.Event(), db1=FILTER, db3=FILTER).observed(FILTERED, state, confirmed=True)
    assert common.unfit_as_data == ""


def test_a_finished_rebuild_is_not_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    changed = asyncio.Event()
    watch = watch_of_db2(tmp_path, changed, db1=(), db3=())
    facts = bare_facts("8.4.2", {"offline_mode": "ON"})

    async def after_a_reading(clone: str) -> None:
        monkeypatch.setattr(watch, "_read", lambda: fitness._Reading(facts, frozenset(), True, clone, {}))
        changed.clear()
        task = asyncio.create_task(watch.run())
        await asyncio.wait_for(changed.wait(), 30)
        task.cancel()

    async def rebuild() -> None:
        watch.observed(FILTERED, a_state(), confirmed=True)
        watch.observed(ProbeResult(1, a_replica()), a_state(), confirmed=True)
        await after_a_reading("")
        assert watch.is_rebuildable
        watch.observed(ProbeResult(2, a_replica()), a_state(), confirmed=True)  # mysqld has restarted with the copy
        assert not watch.is_rebuildable
        await after_a_reading("monday")
        assert (watch.is_rebuildable, watch.fitness.unfit) == (False, "")

    asyncio.run(rebuild())


def test_no_member_of_a_group_would_be_unfit(tmp_path: Path) -> None:
    state = a_state(members=[a_member("db1"), a_member("db2", role=MemberRole.ASYNC), a_member("db3")])
    watch = watch_of_db2(tmp_path, asyncio.Event(), db1=(), db3=())
    found = watch.observed(FILTERED, msgspec.structs.replace(state, engine=Engine.GROUP), confirmed=True)
    assert (found.unfit_as_data, [one.name for one in found.violations]) == ("", ["own-filters"])


@pytest.mark.parametrize(
    ("record", "own", "others", "uses"),
    [
        (DataRecord(), (), (), [Use.READS, Use.BACKUP]),
        (DataRecord(skipped="A:5"), (), (), []),
        (DataRecord(skipped="A:5"), FILTER, (), []),
        (DataRecord(applied_under_common=FILTER), (), (), []),
        (DataRecord(applied_under_common=FILTER), FILTER, (), [Use.READS]),
        (DataRecord(applied_under_common=FILTER), FILTER, FILTER, [Use.READS]),
        (DataRecord(applied_under=FILTER), FILTER, (), [Use.READS]),
    ],
    ids=["whole", "skipped", "skipped and filtered", "filter removed", "filter kept", "common filter", "own filter"],
)
def test_an_async_member_may_lack_only_what_its_filters_drop(
    tmp_path: Path, record: DataRecord, own: tuple[str, ...], others: tuple[str, ...], uses: list[Use]
) -> None:
    fitness.FILE.save(tmp_path, record)
    state = a_state(members=[a_member("db1"), a_member("db2", role=MemberRole.ASYNC), a_member("db3")])
    seen = a_replica(by_hand=ReplicationOptions(filters=own))
    watch = watch_of_db2(tmp_path, asyncio.Event(), db1=others, db3=others)
    found = watch.observed(ProbeResult(1, seen), state, confirmed=True)
    report = a_report("db2", state=state, seen=seen, fitness=found)
    assert [use for use in (Use.READS, Use.BACKUP) if distrust(report, use) is None] == uses
