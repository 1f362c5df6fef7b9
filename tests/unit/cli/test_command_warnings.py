"""A command that changes the cluster tells what went wrong beside it, and `check` warns of a failed hook."""

from __future__ import annotations

import json
import time
from typing import Any

import pytest

from raftctl.cli.views.nagios import Level, judge
from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import HistoryEntry
from raftctl.notifications.occurrences import by_key
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.hook_facts import HookFacts, HookFailure
from raftctl.status.build import build_status
from raftctl.status.command_warnings import unfinished_hooks, warnings_in
from raftctl.status.entry import Topic
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.builders.fake_controllers import FakeCluster, Reply
from tests.support.builders.member_facts import cluster_state, healthy, replace, with_mysql_state

ME = "eve@host"
BOTH = ["after_promote", "after_demote"]


def entry(kind: str, **fields: Any) -> HistoryEntry:
    at_ms = int(1000 * time.time())
    return HistoryEntry(**{"index": 60, "at_ms": at_ms, "kind": kind, "epoch": 1, "by": "raftctl", **fields})


def switchover() -> list[HistoryEntry]:
    return [entry(Event.BEGIN_SWITCHOVER, before="db1"), entry(Event.COMPLETE_PROMOTION, before="db2", after="db2")]


def status_of(answers: dict[str, MemberFacts]) -> ClusterStatus:
    return build_status(members=answers["db1"].state.members, answers=answers, cluster="orders")


def told(*entries: HistoryEntry, answers: dict[str, MemberFacts] | None = None) -> list[tuple[str, str]]:
    return [(one.kind, one.member) for one in warnings_in(entries, status_of(answers or healthy()), by=ME)]


@pytest.mark.parametrize("event", Event)
def test_the_severity_decides(event: Event) -> None:
    answers = healthy(state=replace(cluster_state(), sync_set=("db1", "db2")))
    answers["db3"] = with_mysql_state(answers["db3"], MySQLState.DOWN)
    answers["db2"] = replace(answers["db2"], held_back=("it waits",))
    happened = entry(event, member="db3", before="db3", detail={"fenced": True})
    assert told(happened, answers=answers) == ([] if event.severity is Severity.INFO else [(event, "db3")])
    assert told(replace(happened, by=ME), answers=answers) == []


def test_what_has_passed_is_not_told() -> None:
    assert told(entry(Event.HELD_BACK, member="db1")) == []
    assert told(entry(Event.LOCKOUT, member="db3"), entry(Event.SHRINK_SYNC_SET, member="db3")) == []


def test_the_steps_of_a_request_are_not_told_but_the_same_on_another_member_is() -> None:
    asked, fenced = entry(Event.BEGIN_FAILOVER, by=ME, before="db1"), entry(Event.FENCED, member="db1")
    assert told(asked, fenced, replace(fenced, member="db3")) == [("fenced", "db3")]
    not_off = entry(Event.FENCE_FROM_OUTSIDE, member="db1", detail={"fenced": False, "hook": "exit status 1"})
    assert told(asked, not_off) == [("hook-failed", "db1")]


def test_the_history_tells_which_hooks_have_ended_on_a_member_that_is_behind() -> None:
    old = healthy(state=replace(cluster_state(), epoch=switchover()[-1].epoch - 1))
    assert unfinished_hooks(switchover(), old, BOTH) == [("db1", "after_demote"), ("db2", "after_promote")]
    assert unfinished_hooks([*switchover(), entry(Event.HOOK, member="db1")], old, BOTH) == [("db2", "after_promote")]
    assert unfinished_hooks(switchover(), old, ["fence"]) == unfinished_hooks([], old, BOTH) == []


def test_a_failed_hook_warns_only_in_the_topic_all_and_sends_no_second_message() -> None:
    answers, well = healthy(), status_of(healthy())
    answers["db1"] = replace(answers["db1"], hooks=HookFacts(failed=HookFailure("after_promote", "exit status 2", 0)))
    status = status_of(answers)
    assert [(issue.code, issue.member) for issue in status.issues] == [(IssueCode.HOOK_FAILED, "db1")]
    assert [topic for topic in Topic if judge(status, topic) != judge(well, topic)] == [Topic.ALL]
    assert judge(status, Topic.ALL).level is Level.WARNING
    assert (status.availability_issues, by_key(status)) == ((), {})


def switches_over(orders: FakeCluster, hooks: HookFacts) -> None:
    """Let the cluster accept a switchover to db2, whose controller then tells `hooks`."""

    def accept(_: Any) -> Reply:
        for name, answer in healthy(state=cluster_state(primary="db2")).items():
            now = replace(hooks, failed=hooks.failed and replace(hooks.failed, at_ms=entry("").at_ms))
            facts = replace(answer, hooks=now if name == "db2" else HookFacts())
            orders.controllers[name].replies["GET /v1/member"] = 200, facts
        orders.everyone("GET /v1/history", (200, [entry(Event.FENCED, member="db3", at_ms=1), *switchover()]))
        return 200, {"applied": True, "index": 1}

    orders.serve(healthy())
    orders.everyone("POST /v1/switchover?dry_run=1", (200, {"plan": ["promote db2"], "target": "db2"}))
    orders.everyone("POST /v1/switchover", accept)


@pytest.mark.parametrize(
    ("hooks", "kinds"),
    [
        (HookFacts(), []),
        (HookFacts(failed=HookFailure("after_promote", "exit status 2", 0)), ["hook-failed"]),
        (HookFacts(pending=("after_promote",)), ["hook-unfinished"]),
    ],
)
def test_a_switchover_that_worked_tells_of_its_hooks_and_exits_with_0(orders, raftctl, hooks, kinds) -> None:
    switches_over(orders, hooks)
    done = raftctl("switchover", "--yes", "-o", "json", "--timeout", "6s")
    assert done.returncode == 0, done.stderr
    assert [one["kind"] for one in json.loads(done.stdout).get("went_wrong", [])] == kinds
    assert [line.partition(": ")[0] for line in done.stderr.splitlines()] == ["warning"] * len(kinds)


@pytest.mark.parametrize("code", [0, 1])
def test_any_command_tells_of_a_failover_whether_it_works_or_not(orders, raftctl, code) -> None:
    def answer(_: Any) -> Reply:
        orders.everyone("GET /v1/history", (200, [entry(Event.BEGIN_FAILOVER, before="db1", why="it died")]))
        return (409, {"reason": "change-under-way", "text": "no"}) if code else (200, {"applied": True, "index": 1})

    orders.serve(healthy())
    orders.everyone("POST /v1/pause", answer)
    done = raftctl("pause")
    assert done.returncode == code
    assert done.stderr.startswith("warning: a failover began while this command ran: it died")
