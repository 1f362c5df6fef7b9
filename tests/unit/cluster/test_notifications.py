"""One incident is a few messages, and the next leader goes on where the last one stopped."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.events import Event, Severity
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.state import Bookmark, Drain, HistoryEntry, Phase, ToldIssue
from raftctl.notifications import model, occurrences
from raftctl.notifications.model import Message
from raftctl.notifications.occurrences import events_after
from raftctl.notifications.scheduler import Look, QuorumScheduler, Scheduler
from raftctl.reports.facts import STALLED_SECONDS, CertificateFacts, MySQLState
from raftctl.status.model import Issue, IssueCode
from tests.support.builders import member_facts as f
from tests.support.builders.planner_builders import a_state, applied
from tests.support.builders.zoned_facts import IN_ONE_ZONE, TWO_AND_TWO, answers_in, status_without, zoned

replace = msgspec.structs.replace
T0_MS = 1_800_000_000_000
START = Bookmark(index=10, serial=10, at_ms=T0_MS)
DAY = 86_400


def status(answers, *lost):
    return f.status_of(members=f.cluster_state().members, answers=answers | dict.fromkeys(lost, "no answer"))


def with_db3(**changes):
    answers = f.healthy()
    return status(answers | {"db3": f.with_mysql(answers["db3"], replace(answers["db3"].report.mysql, **changes))})


def entry(index, kind, ms=0, *, epoch=5, **more):
    return HistoryEntry(index=index, at_ms=T0_MS + ms, kind=kind, epoch=epoch, by="raftctl", **more)


HEALTHY = status(f.healthy())
FULL = with_db3(disk_full="/var/lib/mysql")
_AFTER = f.healthy(state=f.cluster_state(primary="db2", sync_set=("db2", "db3")))
WITHOUT_DB1 = status(f.cut_off(_AFTER, "db1"), "db1")
DB1_JOINS = status(_AFTER | {"db1": f.with_mysql_state(_AFTER["db1"], MySQLState.JOINING)})
DB1_IS_BACK = status(f.healthy(state=f.cluster_state(primary="db2")))
FAILOVER = (
    entry(11, Event.BEGIN_FAILOVER, before="db1", why="db1 is silent"),
    entry(12, Event.PROMOTE, 100, member="db2", after="db2", detail={"proof": "replicas-fenced"}),
    entry(13, Event.OPENED, 200, member="db2", before="db2", after="db2"),
    entry(14, Event.COMPLETE_PROMOTION, 250, before="db2", after="db2"),
    entry(15, Event.REJOINED, 300, member="db3"),
)
SWITCHOVER = (entry(11, Event.BEGIN_SWITCHOVER, before="db1", member="db2"), *FAILOVER[1:])


class Story:
    """Shows a scheduler the cluster over time. A member is silent from when it first gives no answer."""

    def __init__(self, scheduler=None, *, level=Severity.WARNING, me="db2"):
        self.scheduler, self.me, self.now, self.messages = scheduler or Scheduler(START, level), me, 0.0, []
        self._silent_since = {}

    def show(self, seen, seconds, history=(), *, step=0.5):
        """Return the kinds of the events in each new message; "-" marks the end of a problem."""
        until, told = self.now + seconds, len(self.messages)
        self._silent_since = {r.name: self._silent_since.get(r.name, self.now) for r in seen.members if not r.via}
        while self.now < until:
            silent = {name: self.now - since for name, since in self._silent_since.items()}
            at_ms = T0_MS + int(self.now * 1000)
            look = Look(
                me=self.me, now=self.now, at_ms=at_ms, status=seen, history=history, silent=silent, noticed={5: 1.2}
            )
            self.messages += filter(None, [self.scheduler.step(look)])
            self.now += step
        return [["-" * e.resolved + e.kind for e in message.events] for message in self.messages[told:]]


def test_work_on_a_drained_member_is_not_told() -> None:
    answers = f.healthy(state=f.cluster_state(drains={"db3": Drain("", "ann", 0)}))
    story = Story()
    assert story.show(status(f.cut_off(answers, "db3"), "db3"), 600, step=5) == []
    assert story.show(status(f.cut_off(f.healthy(), "db3"), "db3"), 5) != []


def test_a_lost_primary_is_two_messages() -> None:
    story = Story()
    assert story.show(HEALTHY, 5) == []
    assert story.show(WITHOUT_DB1, 0.5, FAILOVER) == [["failover", "member-unreachable"]]
    history = (
        *FAILOVER,
        entry(16, Event.FENCE_FROM_OUTSIDE, member="db1", why="not reached: no route", detail={"fenced": False}),
    )
    assert story.show(WITHOUT_DB1, 600, history, step=5) == []
    history += (entry(17, Event.UNACKNOWLEDGED_REMOVED, member="db1"), entry(18, Event.ADMIT, member="db1"))
    assert story.show(DB1_JOINS, 20, history) == []
    assert story.show(DB1_IS_BACK, 100, history) == [["unacknowledged-removed", "-member-unreachable"]]

    failover, lost = story.messages[0].documents()
    assert failover | {"id": "", "summary": "", "text": ""} == {
        "id": "",
        "kind": "failover",
        "severity": "critical",
        "resolved": False,
        "at": "2027-01-15T08:00:00Z",
        "summary": "",
        "text": "",
        "advice": "",
        "member": "db2",
        "previous_primary": "db1",
        "writes_stopped_seconds": 1.4,
        "cluster": "orders",
        "reported_by": "db2",
        "primary": "db2",
        "accepts_writes": True,
        "failures_tolerated": 0,
        "transactions_at_risk": 0,
    }
    body = model.body(story.messages[0])
    advice = story.messages[0].problems[0].advice
    assert "`raftctl logs db1`" in lost["advice"]
    assert all(part in body for part in (failover["text"], "1.4 s", advice, story.messages[0].id))


def with_issues(seen, *more):
    return replace(seen, issues=(*seen.issues, *(Issue(code, member, "") for code, member in more)))


def test_a_full_disk_is_one_message_when_the_risk_is_known_and_its_lag_is_none() -> None:
    story, waits, lags = Story(), (IssueCode.ACKS_SHORT, "db1"), (IssueCode.REPLICA_LAGGING, "db3")
    assert story.show(FULL, 1) + story.show(with_issues(FULL, waits), STALLED_SECONDS - 0.5) == []
    assert story.show(with_issues(FULL, waits, lags), 100) == [["acks-short", "disk-full"]]
    assert story.show(with_issues(HEALTHY, lags), 20) == [["-acks-short", "-disk-full"]]
    assert story.show(with_issues(HEALTHY, lags), 20) == [["replica-lagging"]]


def test_a_member_that_does_not_catch_up_is_told_as_it_is() -> None:
    story = Story()
    story.show(WITHOUT_DB1, 5, FAILOVER)
    assert story.show(DB1_JOINS, 200, FAILOVER) == [["not-in-sync-set", "-member-unreachable"]]
    assert story.show(DB1_IS_BACK, 10, FAILOVER) == [["-not-in-sync-set"]]


def test_the_restart_of_a_controller_is_not_told() -> None:
    story = Story()
    assert story.show(status(f.healthy(), "db3"), 2) + story.show(HEALTHY, 60) == []
    assert story.show(status(f.healthy(), "db3"), 3) == [["member-unreachable"]]


def test_a_slow_restart_of_the_primary_s_controller_is_not_critical() -> None:
    seen, story = status(f.cut_off(f.healthy(), "db1"), "db1"), Story()
    assert (story.show(seen, 9), story.show(seen, 9)) == ([["member-unreachable"]], [["primary-unreachable"]])


def test_a_problem_does_not_end_because_its_member_is_lost() -> None:
    story = Story()
    assert story.show(FULL, 10) == [["disk-full"]]
    assert story.show(status(f.healthy(), "db3"), 100) == [["member-unreachable"]]
    assert story.show(FULL, 10) == [["-member-unreachable"]]
    assert story.show(HEALTHY, 10) == [["-disk-full"]]
    assert [message.severity for message in story.messages] == [Severity.WARNING, Severity.WARNING, None, None]


def test_a_flapping_problem_goes_quiet_and_each_time_has_its_own_id() -> None:
    story = Story()
    told = [kinds for _ in range(30) for kinds in story.show(FULL, 7) + story.show(HEALTHY, 5)]
    assert told == [["disk-full"], ["-disk-full"]] * 3 + [["disk-full"]]
    assert story.show(HEALTHY, 400, step=5) == [["-disk-full"]]
    assert len({message.id for message in story.messages}) == 8


def test_certificates_that_expire_are_one_message_a_week() -> None:
    expiring = CertificateFacts(serial="1", days_left=80, authorities=())
    seen, story = status({name: replace(one, certificate=expiring) for name, one in f.healthy().items()}), Story()
    assert story.show(seen, 5) == [["certificate-expires"] * 3]
    assert story.show(seen, 15 * DAY, step=DAY / 4) == [["certificate-expires"] * 3] * 2


@pytest.mark.parametrize(
    ("level", "expected"),
    [("info", ["switchover", "disk-full"]), ("warning", ["disk-full"]), ("critical", [])],
)
def test_the_level_chooses_the_messages(level, expected) -> None:
    story = Story(level=Severity(level))
    assert story.show(DB1_IS_BACK, 10, SWITCHOVER) + story.show(FULL, 10, SWITCHOVER) == [[kind] for kind in expected]


@pytest.mark.parametrize(("level", "expected"), [("warning", []), ("info", ["switchover"])])
def test_a_new_leader_tells_an_earlier_switchover_only_to_who_wants_switchovers(level, expected) -> None:
    failover = tuple(replace(one, index=one.index + 10, at_ms=one.at_ms + 1000) for one in FAILOVER)
    (told,) = Story(level=Severity(level)).show(WITHOUT_DB1, 10, (*SWITCHOVER, *failover))
    assert told == ["failover", "member-unreachable", *expected]


@pytest.mark.parametrize(("age", "expected"), [(5, ["fenced", "switchover"]), (3600, [])])
def test_what_is_below_the_level_goes_along_only_while_it_is_new(age, expected) -> None:
    history = (*SWITCHOVER, entry(16, Event.FENCED, member="db1"))
    story = Story(level=Severity.CRITICAL)
    story.now = age
    (told,) = story.show(DB1_IS_BACK, 1, (*history, entry(17, Event.FORCE_MEMBERS, age * 1000, member="db2")))
    assert told == ["force-members", *expected]


def test_a_failover_that_is_stuck_is_told_before_it_ends() -> None:
    stuck = status(f.cut_off(f.with_state(f.healthy(), primary="", phase=Phase.FAILOVER), "db1"), "db1")
    story = Story()
    assert story.show(stuck, 2, FAILOVER[:1]) == [["begin-failover", "no-primary"]]
    assert story.messages[0].situation.accepts_writes is False
    assert story.show(stuck, 60, FAILOVER[:1]) == [["member-unreachable"]]
    assert story.show(WITHOUT_DB1, 60, FAILOVER) == [["failover", "-no-primary"]]


def test_only_an_async_failover_says_that_writes_may_be_lost() -> None:
    lossy = (FAILOVER[0], replace(FAILOVER[1], detail={"proof": "async-majority"}), *FAILOVER[2:])
    (safe,), (unsafe,) = events_after(FAILOVER, 10, {}), events_after(lossy, 10, {})
    assert ("No acknowledged write was lost" in safe.text, "are lost" in unsafe.text) == (True, True)
    assert (safe.writes_stopped_seconds, safe.advice, bool(unsafe.advice)) == (None, "", True)


def test_a_failover_with_an_accepted_loss_does_not_claim_that_nothing_is_lost() -> None:
    accepted = replace(FAILOVER[1], kind=Event.LOSS_ACCEPTED, detail={"failover": FAILOVER[1].epoch})
    history = (FAILOVER[0], accepted, *(replace(step, index=step.index + 1) for step in FAILOVER[1:]))
    assert events_after(history, 10, {})[0].text.endswith("may be lost: a person has accepted that.")


def test_a_new_primary_that_lacks_rows_is_told_with_its_tables() -> None:
    elected = entry(12, Event.GROUP_ELECTED, before="db1", after="db2")
    (told,) = events_after([replace(elected, why="db2 lacks shop.legacy", detail={"lacks_rows": True})], 10, {})
    assert ("No acknowledged write was lost" in told.text, "shop.legacy" in told.text) == (False, True)


def test_an_election_in_a_group_is_a_failover_unless_it_was_asked_for() -> None:
    (alone,) = events_after([entry(12, Event.GROUP_ELECTED, before="db1", after="db2")], 10, {5: 6.0})
    (asked,) = events_after([SWITCHOVER[0], entry(12, Event.GROUP_ELECTED, 300, after="db2", epoch=6)], 10, {5: 6.0})
    found = [(e.kind, e.previous_primary, e.member, e.writes_stopped_seconds) for e in (alone, asked)]
    assert found == [("failover", "db1", "db2", 6.0), ("switchover", "db1", "db2", 0.3)]


def test_a_failed_hook_is_told_and_an_event_of_a_later_release_is_info() -> None:
    history = [
        entry(11, Event.HOOK, why="after_promote: exit status 0"),
        entry(12, Event.HOOK, why="after_promote: exit status 1: no DNS", detail={"failed": True}),
        entry(13, "from-a-later-release"),
    ]
    found = [(event.kind, event.severity) for event in events_after(history, 10, {})]
    assert found == [("hook", Severity.WARNING), ("from-a-later-release", Severity.INFO)]


def test_the_next_leader_repeats_only_what_a_receiver_has_not_got_with_the_same_id() -> None:
    first = Story()
    first.show(WITHOUT_DB1, 5, FAILOVER)
    marks = {"mail": first.scheduler.mark, "chat": START, "hook": first.scheduler.mark}
    history = (*FAILOVER, entry(16, Event.NOTIFIED))
    stored = occurrences.stored_marks(marks, history, ["mail", "chat", "hook", "new"], T0_MS + 9000)
    stories = {name: Story(Scheduler(mark, Severity.WARNING), me="db3") for name, mark in stored.items()}
    assert {name: story.show(WITHOUT_DB1, 5, history) for name, story in stories.items()} == {
        "mail": [],
        "hook": [],
        "chat": [["failover", "member-unreachable"]],
        "new": [["member-unreachable"]],
    }
    assert stories["chat"].messages[0].id == first.messages[0].id
    assert stories["mail"].show(DB1_IS_BACK, 5, history) == [["-member-unreachable"]]


def test_without_a_mark_only_the_last_minute_is_told() -> None:
    assert [occurrences.stored_marks({}, FAILOVER, ["chat"], T0_MS + ms)["chat"].index for ms in (9000, 90_000)] == [
        0,
        15,
    ]


def test_the_marks_outlast_the_history_and_the_next_ones_replace_them() -> None:
    mark = replace(START, problems=(ToldIssue("disk-full", "db3", T0_MS),))
    state = applied(a_state(), c.NoteDeliveries(member="db1", marks={"chat": mark}, why="sent to chat"))
    assert [(one.kind, one.member, one.why) for one in state.history] == [(Event.NOTIFIED, "db1", "sent to chat")]
    assert events_after(state.history, 0, {}) == []
    state = applied(state, *[c.Record(kind=Event.HOOK, member="db1", epoch=1, at_ms=T0_MS)] * HISTORY_LIMIT)
    assert occurrences.stored_marks(state.notified, state.history, ["chat"], T0_MS) == {"chat": mark}
    assert applied(state, c.NoteDeliveries(member="db2", marks={"mail": START})).notified == {"mail": START}


def test_a_problem_that_a_later_release_has_told_ends() -> None:
    mark = replace(START, problems=(ToldIssue("from-a-later-release", "db9", T0_MS),))
    assert Story(Scheduler(mark, Severity.WARNING)).show(HEALTHY, 5) == [["-from-a-later-release"]]


def test_whoever_is_left_tells_of_the_quorum_and_of_writes_that_stop() -> None:
    alone, story = f.leaderless(f.healthy()), Story(QuorumScheduler(), me="db1")
    assert story.show(status(alone, "db2", "db3"), 3) == [["no-quorum"]]
    fenced = alone | {"db1": f.with_mysql(alone["db1"], f.replica_mysqld(name="db1"))}
    assert story.show(status(fenced, "db2", "db3"), 60) == [["no-quorum"]]
    not_yet = f.healthy() | {"db1": f.with_mysql(f.healthy()["db1"], f.replica_mysqld(name="db1"))}
    assert story.show(status(not_yet), 9) == []
    assert story.show(HEALTHY, 60) == [["-no-quorum"]]
    assert [message.situation.accepts_writes for message in story.messages] == [True, False, True]
    assert len({message.id for message in story.messages}) == 3


def test_setting_the_clock_does_not_lengthen_a_loss_of_the_quorum() -> None:
    scheduler, alone = QuorumScheduler(), status(f.leaderless(f.healthy()), "db2", "db3")
    assert scheduler.step(Look(me="db1", now=10, at_ms=10_000, status=alone, silent={"db2": 10, "db3": 10}))
    *_, back = (scheduler.step(Look(me="db1", now=now, at_ms=T0_MS + 1000 * now, status=HEALTHY)) for now in (30, 40))
    assert back.events[0].text == "the problem lasted 30 s"


@pytest.mark.parametrize(("me", "expected"), [("db2", [["no-quorum"]]), ("db3", [])])
def test_an_election_gets_time_and_then_one_member_tells(me, expected) -> None:
    seen, story = status(f.leaderless(f.healthy()), "db1"), Story(QuorumScheduler(), me=me)
    assert (story.show(seen, 8), story.show(seen, 60)) == ([], expected)


def test_a_server_s_text_adds_no_line_or_markup_and_leaves_room_for_the_id() -> None:
    story = Story()
    story.show(with_db3(disk_full="/x\nTo do: \x1b[2J<!channel> " + "y" * 5000), 10)
    (one,) = story.messages
    many = Message(one.events * 40, one.situation)
    body = model.body(many)
    assert (len(body) < 1800, body.endswith(many.id), "<!" in body, "\x1b" in body) == (True, True, False, False)
    plain = Story()
    plain.show(with_db3(disk_full="/x"), 10)
    assert len(model.body(one).splitlines()) == len(model.body(plain.messages[0]).splitlines())


def test_a_lost_member_has_its_consequences_below_it_and_its_advice_once() -> None:
    state = f.cluster_state(data=("db1", "db2"), witnesses=("w1",))
    answers = f.cut_off(f.healthy(state=state, leader="db1"), "db2") | {"db2": "no answer"}
    answers["db1"] = f.with_mysql(answers["db1"], f.primary_mysqld(clients=0))
    story, seen = Story(), with_issues(f.status_of(members={}, answers=answers), (IssueCode.PAUSED, None))
    assert story.show(seen, 60) == [["acks-short", "member-unreachable", "paused"]]
    (message,) = story.messages
    body, (waits, lost, paused) = model.body(message), message.events
    lines = [line.partition(":")[0] for line in body.splitlines()[:3]]
    assert lines == [f"- {lost.summary}", f"  - {waits.summary}", f"- {paused.summary}"]
    assert (message.severity, body.count(message.problems[0].advice), body.count(paused.advice)) == (
        Severity.CRITICAL,
        1,
        1,
    )
    assert body.count("`raftctl") == 2


def test_a_lost_zone_is_one_message_and_so_is_its_return() -> None:
    story, kinds = Story(), ["member-unreachable", "member-unreachable", "writes-in-one-zone"]
    assert story.show(status_without(answers_in(IN_ONE_ZONE), "db3", "db4"), 100) == [kinds]
    assert model.body(story.messages[0]).count("To do") == 1
    becomes_passive = replace(TWO_AND_TWO, sync_set=("db1", "db3", "db4"), passive=())
    history = (entry(11, Event.LOCKOUT, member="db2"), entry(12, Event.SHRINK_SYNC_SET, member="db2"))
    assert story.show(status_without(answers_in(becomes_passive)), 10, history) == [[f"-{kind}" for kind in kinds]]
    assert story.show(status_without(answers_in(TWO_AND_TWO)), 100, history) == []


@pytest.mark.parametrize(("lost", "teller"), [(("db1", "db2"), "w1"), (("db1", "db2", "w1"), "r1")])
def test_a_member_without_a_vote_tells_of_the_quorum_only_if_no_voter_can(lost, teller) -> None:
    answers = f.leaderless(answers_in(zoned("ab", "c", "ff")))
    seen = status_without(answers, *lost)
    assert [me for me in answers if me not in lost and Story(QuorumScheduler(), me=me).show(seen, 20)] == [teller]
