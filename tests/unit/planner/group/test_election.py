"""Rule R18: a change of primary that hangs in MySQL ends with a restart. One that has work to wait for does not."""

from __future__ import annotations

import dataclasses
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine, Pause
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.watchers.health.progress import ProgressWatch
from raftctl.mysql.connection.errors import AccessDenied, ConnectTimeout
from raftctl.planner.group import decide_local
from raftctl.planner.local import actions as do
from raftctl.planner.local.stalls import STALLED_GROUP_SECONDS, Sessions, WriteTest
from raftctl.planner.plans import GroupContext, Relief
from raftctl.planner.primary.lease import Lease
from raftctl.reports.facts import MySQLState, PathFailure, Stall
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from tests.support.builders.planner_builders import a_context, a_replica, a_report, a_state, gtids
from tests.unit.controller.test_fencing_retries import reconciler_of

THREE, TWO = a_state(engine=Engine.GROUP), a_state(engine=Engine.GROUP, data=2)
IDLE, ELECTING, HOLDING = Sessions(), Sessions(elections=1), Sessions(elections=1, held=2)
WORKS, REFUSED = WriteTest(), WriteTest(refusal="All queries have been blocked", primary_changes=True)


def member(name, *, size=3, read_only=True, **group):
    """Return what `name` observes in a group that lists db1 as its primary."""
    listed = tuple(GroupMember(f"db{n}", f"db{n}:3306", GroupState.ONLINE, n == 1) for n in range(1, size + 1))
    seen = replace(a_replica(channel=None), server_uuid=name, read_only=read_only, super_read_only=read_only)
    return replace(seen, group=GroupView(name, members=listed, **group))


OPEN, CLOSED = member("db1", read_only=False), member("db1")
OTHERS = (member("db2"), member("db3"))
ALTERS = member("db2", read_only=False, schema_change="shop.orders")


def watch_of(directory):
    log = ClusterLog()
    log.state = THREE
    return reconciler_of(directory, History("db1", log), log, Lease(0.0)).watcher(ProgressWatch)


def is_killed(state, seen, stall):
    context = replace(a_context(stall=stall), group=GroupContext(relief=Relief.TRIED))
    return do.LeaveGroup(kill=True) in decide_local(state, "db1", seen, context).actions


@pytest.mark.parametrize(
    ("seen", "others", "sessions", "test", "where"),
    [
        pytest.param(OPEN, (), IDLE, REFUSED, "election", id="the old primary is never replaced"),
        pytest.param(OPEN, OTHERS, Sessions(awaited=1), REFUSED, "refused", id="a client's transaction has time left"),
        pytest.param(OPEN, OTHERS, HOLDING, WORKS, "election", id="the new primary holds its clients"),
        pytest.param(CLOSED, OTHERS, ELECTING, WORKS, "election", id="the new primary stays read-only"),
        pytest.param(OPEN, OTHERS, ELECTING, WORKS, None, id="with EVENTUAL, it holds nobody"),
        pytest.param(OPEN, OTHERS, Sessions(held=2), WORKS, None, id="clients wait for another reason"),
        pytest.param(CLOSED, OTHERS, IDLE, WORKS, None, id="read-only for another reason"),
        pytest.param(member("db1", gtid_received=gtids("A:1-101")), OTHERS, HOLDING, WORKS, None, id="a backlog"),
        pytest.param(
            member("db1", read_only=False, schema_change="shop.orders"), OTHERS, IDLE, REFUSED, "refused", id="own DDL"
        ),
        pytest.param(OPEN, (ALTERS, OTHERS[1]), HOLDING, WORKS, "lock", id="DDL on the former primary"),
        pytest.param(OPEN, OTHERS[1:], HOLDING, WORKS, "lock", id="the former primary's controller is silent"),
        pytest.param(
            OPEN, (replace(ALTERS, read_only=True), OTHERS[1]), HOLDING, WORKS, "election", id="an applier's DDL"
        ),
    ],
)
async def test_only_a_change_that_waits_for_nothing_ends_the_primary(tmp_path, seen, others, sessions, test, where):
    watch, heard = watch_of(tmp_path), {one.server_uuid for one in others}
    reports = {one.server_uuid: a_report(one.server_uuid, state=THREE, seen=one) for one in (seen, *OTHERS, *others)}
    watch._read, watch._write, watch._test = lambda: (sessions, 0), lambda: test, test
    killed_at = []
    for now in range(1, int(STALLED_GROUP_SECONDS) + 1):
        watch._context = dataclasses.replace(
            watch._context, reports=lambda: reports, hears=heard.__contains__, clock=lambda at=now: at
        )
        await watch._look(seen)
        killed_at += [now] if is_killed(THREE, seen, watch.judge.stall) else []
    assert (watch.judge.stall and watch.judge.stall.where) == where
    assert killed_at == ([STALLED_GROUP_SECONDS] if where == "election" else [])


@pytest.mark.parametrize(("mysql_state", "unanswered"), [(MySQLState.UNKNOWN, 0.0), (MySQLState.REPLICA, 10.0)])
async def test_an_old_observation_does_not_show_that_no_table_is_being_changed(tmp_path, mysql_state, unanswered):
    watch = watch_of(tmp_path)
    old, fresh = (a_report(one.server_uuid, state=THREE, seen=one) for one in OTHERS)
    old = replace(old, mysql=replace(old.mysql, state=mysql_state), unanswered_seconds=unanswered)
    watch._context = dataclasses.replace(watch._context, reports=lambda: {"db2": old, "db3": fresh}, hears=bool)
    watch._read = lambda: (HOLDING, 0)
    await watch._look(OPEN)
    assert watch.judge.stall.where == "lock"


@pytest.mark.parametrize(
    ("state", "size", "killed"),
    [
        pytest.param(TWO, 2, True, id="two data hosts"),
        pytest.param(THREE, 2, False, id="the lost primary's writes may be only in memory"),
        pytest.param(TWO, 1, False, id="alone"),
        pytest.param(replace(THREE, paused=Pause("test", "dba", 0)), 3, False, id="paused"),
    ],
)
def test_a_primary_that_has_not_opened_is_killed_only_if_that_is_allowed_and_loses_nothing(state, size, killed):
    assert is_killed(state, member("db1", size=size), Stall("election", 600.0, "")) is killed


@pytest.mark.parametrize(("error", "found"), [(ConnectTimeout, REFUSED), (AccessDenied, WORKS)])
async def test_a_login_that_hangs_does_not_show_that_the_change_has_ended(tmp_path, error, found):
    watch = watch_of(tmp_path)
    watch._test, watch._writing = REFUSED, mock.Mock(**{"open.side_effect": error("no session")})
    await watch.test_write()
    assert watch._test == found


def test_a_rehearsal_that_the_change_refuses_does_not_blame_the_account():
    assert not PathFailure(4094, "All queries have been blocked").is_about_account
