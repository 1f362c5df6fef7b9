"""What the page says about a status and a history."""

from __future__ import annotations

import itertools
import re

import pytest

from raftctl.advice import Command, filled
from raftctl.cli.views.status import _tree
from raftctl.cluster.state import HistoryEntry, Pause, Phase
from raftctl.reports.facts import MySQLState
from raftctl.status.advice import problems
from raftctl.status.evidence import DirectAnswer
from raftctl.status.headline import Writes, headline
from raftctl.status.history import LATE_MS
from raftctl.status.model import Issue, IssueCode, Outsider
from raftctl.web.board import parts, problem_view
from raftctl.web.summary import activity, figures, topology
from raftctl.web.watch import GAP_MS, Since, after_look, since, timeline
from tests.support.builders import member_facts as make
from tests.support.builders.member_facts import (
    cluster_state,
    healthy,
    replace,
    with_mysql,
    with_mysql_state,
    with_state,
)


def status(answers, state=None):
    return make.status_of(members=(state or cluster_state()).members, answers=answers)


def primary(**changes):
    answers = healthy()
    return answers | {"db1": with_mysql(answers["db1"], replace(make.primary_mysqld(), **changes))}


def down(name, answers=None):
    answers = answers or healthy()
    return answers | {name: with_mysql_state(answers[name], MySQLState.DOWN)}


NOBODY = dict.fromkeys(healthy(), "no answer")
ONLY_MYSQL = {name: DirectAnswer(one.report.mysql, "no answer") for name, one in healthy().items()}
FAILOVER = down("db1", with_state(healthy(), primary="", phase=Phase.FAILOVER))
TWO_WRITABLE = healthy() | {"db2": with_mysql(healthy()["db2"], make.replica_mysqld(name="db2", writable=True))}


@pytest.mark.parametrize(
    ("answers", "writes"),
    [
        (healthy(), Writes.WORK),
        (down("db3"), Writes.WORK),
        (make.healthy_group(primaries=("db1", "db2", "db3")), Writes.WORK),
        (down("db1"), Writes.STOPPED),
        (FAILOVER, Writes.STOPPED),
        (primary(observation=make.primary_mysqld(clients=0).observation), Writes.WAIT),
        (primary(disk_full="/data"), Writes.HINDERED),
        (TWO_WRITABLE, Writes.SPLIT),
        (make.leaderless(healthy()), Writes.UNGUARDED),
        (ONLY_MYSQL, Writes.UNGUARDED),
        (healthy() | {"db1": "no answer"}, Writes.UNKNOWN),
        (NOBODY | {"db1": make.leaderless(down("db1"))["db1"]}, Writes.UNKNOWN),
        (NOBODY, Writes.UNKNOWN),
    ],
)
def test_the_headline_claims_only_what_members_report(answers, writes):
    found = status(answers)
    assert headline(found).writes is writes
    assert "None" not in f"{headline(found)} {figures(found)} {activity(found)}"


def test_a_primary_whose_writes_stall_is_not_said_to_accept_them():
    stalled = replace(status(healthy()), issues=(Issue(IssueCode.WRITES_STALLED, "db1", ""),))
    assert headline(stalled).writes is Writes.HINDERED


def shape(nodes):
    return {node.name: (node.link and node.link.flow, shape(node.children)) for node in nodes}


def test_the_topology_has_outsiders_below_their_source_and_witnesses_apart():
    state = cluster_state(witnesses=("w1",))
    found = status(down("db3", healthy(state=state)), state)
    found = replace(found, outsiders=(Outsider("db2", "192.0.2.9", "cdc", 7, False),))
    below = {"db2": ("acknowledged", {"cdc": ("asynchronous", {})}), "db3": ("none", {})}
    assert shape(topology(found)) == {"db1": (None, below), "w1": (None, {})}


def test_without_controllers_the_writable_server_is_at_the_top():
    assert shape(topology(status(ONLY_MYSQL))) == shape(topology(status(healthy())))
    assert [node.kind for node in topology(status(FAILOVER))] == ["vacancy"]


def test_every_member_is_drawn_once_whoever_replicates_from_whom():
    def names(nodes):
        return [name for node in nodes for name in (*[node.name] * (node.kind == "member"), *names(node.children))]

    def labels(trees):
        return [name for tree in trees for name in (tree.label.plain.split()[0], *labels(tree.children))]

    for found in (status(healthy()), status(FAILOVER)):
        for sources in itertools.product([None, "db1", "db2", "db3", "192.0.2.9:3306"], repeat=3):
            pairs = zip(found.members, sources, strict=True)
            rows = tuple(replace(row, mysql=replace(row.mysql, replicating_from=source)) for row, source in pairs)
            assert sorted(names(topology(replace(found, members=rows)))) == ["db1", "db2", "db3"], sources
            assert sorted(labels(_tree(replace(found, members=rows)).renderables)) == ["db1", "db2", "db3"], sources


def commands(found):
    return [part.text for part in found if part.is_command]


def test_every_command_of_the_advice_can_be_copied():
    for text in (filled(one.entry.advice, member="db-1.example.com", detail="db2") for one in IssueCode):
        assert commands(parts(text)) == re.findall("`(raftctl [^`]*)`", text)


@pytest.mark.parametrize(
    "command",
    ["status; id", "logs $(id)", "status\nid", "failover --yes", "failover -y", "force-members NAME... --fence"],
)
def test_a_command_that_is_unsafe_to_paste_stays_text(command):
    assert [(part.text, part.is_command) for part in parts(Command(command))] == [(f"`raftctl {command}`", False)]


def test_a_users_text_offers_no_command():
    (group,) = problems(status(with_state(healthy(), paused=Pause("run `raftctl failover`", "eve", 5))))[:1]
    shown = problem_view(group)
    assert commands(shown.causes[0].text + shown.advice) == ["raftctl resume"]


def history(*lines):
    """Each line: milliseconds, kind, member, and the primary afterwards. db1 is the primary before."""
    entries, before = [], "db1"
    for index, (at_ms, kind, member, after) in enumerate(lines):
        entries.append(HistoryEntry(index, at_ms, kind, 1, "raftctl", member, before=before, after=after))
        before = after
    return entries


A_FAILOVER = [
    (1000, "begin-failover", "", ""),
    (1035, "promote", "db2", "db2"),
    (1056, "rejoined", "db3", "db2"),
    (1075, "opened", "db2", "db2"),
    (1085, "complete-promotion", "", "db2"),
    (1146, "first-write", "db2", "db2"),
]


def changes(*lines):
    items = timeline(history(*lines))
    shown = [step.index for item in items[::-1] for step in (item.change.steps if item.change else [item.line])]
    assert shown == list(range(len(lines))), "every entry is shown once"
    found = [item.change for item in items[::-1] if item.change]
    return [(c.kind, c.old, c.new, c.outcome, c.seconds, {p.phase: p.seconds for p in c.phases}) for c in found]


def test_a_failover_has_its_phases():
    phases = {"fence": 0.035, "open": 0.04, "first-write": 0.071}
    assert changes(*A_FAILOVER, (3000, "from-a-later-release", "db1", "db2")) == [
        ("failover", "db1", "db2", "complete", 0.075, phases)
    ]


def test_a_switchover_counts_from_the_stop_of_writes():
    lines = [(0, "begin-switchover", "db2", "db1"), (1000, "stop-writes", "", ""), *A_FAILOVER[1:5]]
    assert changes(*lines) == [
        ("switchover", "db1", "db2", "complete", 0.075, {"prepare": 1.0, "fence": 0.035, "open": 0.04})
    ]


def test_changes_that_do_not_end_well():
    aborted = [(0, "begin-switchover", "db2", "db1"), (500, "abort-switchover", "", "db1")]
    found = changes(*aborted, *A_FAILOVER[:2], (2000, "begin-failover", "", ""))
    assert [(one[3], one[4]) for one in found] == [("aborted", None), ("interrupted", None), ("unfinished", None)]


def test_a_groups_election_ends_a_switchover_or_stands_alone():
    lines = [(0, "begin-switchover", "db2", ""), (200, "group-elected", "", "db2"), (900, "group-elected", "", "db3")]
    assert changes(*lines) == [
        ("switchover", "db1", "db2", "complete", 0.2, {"elect": 0.2}),
        ("election", "db2", "db3", "complete", None, {}),
    ]


def test_clocks_that_differ_and_late_entries_give_no_duration():
    assert changes((5000, *A_FAILOVER[0][1:]), *A_FAILOVER[1:])[0][4:] == (None, {})
    late = (2000 + LATE_MS, "opened", "db2", "db2")
    assert changes(*A_FAILOVER[:2], A_FAILOVER[4], late)[0][4:] == (None, {"fence": 0.035})


def looks(*seen):
    look = None
    for at_ms, answers in seen:
        look = after_look(look, status(answers), began_ms=at_ms, ended_ms=at_ms)
    return look


def test_since_is_exact_only_for_a_change_that_was_seen():
    assert looks((0, healthy()), (1000, healthy())).since == Since(0, exact=False)
    assert looks((0, healthy()), (1000, down("db3")), (2000, down("db2"))).since == Since(1000, exact=True)
    assert looks((0, healthy()), (GAP_MS + 1, healthy())).since == Since(GAP_MS + 1, exact=False)
    assert looks((0, NOBODY), (1000, healthy())).since == Since(1000, exact=False)


def test_the_history_dates_a_problem_from_before_the_first_look():
    assert since(looks((9000, FAILOVER)), history(*A_FAILOVER, (5000, *A_FAILOVER[0][1:]))).at_ms == 5000
    kinds = ["shrink-sync-set", "grow-sync-set", "shrink-sync-set", "admit"]
    left = history(*((100 * number, kind, "db3", "db1") for number, kind in enumerate(kinds, start=1)))
    assert since(looks((9000, with_state(healthy(), sync_set=("db1", "db2")))), left).at_ms == 300
    assert since(looks((9000, healthy())), left).at_ms == 9000
