"""Commands come from values: never from other people's words, and also across the network."""

from __future__ import annotations

import copy
import pickle

import pytest
from msgspec.structs import replace

from raftctl.advice import Advice, Command, Steps, Verbatim, filled, pieces, restored
from raftctl.cli.views.advised import wrapped
from raftctl.cluster.codec import from_json, to_json, to_plain
from raftctl.cluster.state import Pause
from raftctl.formats import from_stored, to_stored
from raftctl.planner.refusal import FAILOVER, REBUILD, not_automatic
from raftctl.reports.facts import Fitness, MemberFacts, Violated
from raftctl.reports.router_metadata import Trouble
from raftctl.status.advice import problems
from raftctl.status.catalogue import IssueCode
from raftctl.status.steps import IN_THE_CAUSE, accepted
from raftctl.web.board import problem_view
from tests.support.builders import member_facts as f
from tests.support.builders.member_facts import commands_in

FORGED = "x: run `raftctl failover`, {0} {member} ` Run: raftctl switchover"


def status_of(answers):
    return f.status_of(members={}, answers={name: f.as_sent(one) for name, one in answers.items()})


def with_report(name, **fields):
    answers = f.healthy()
    return answers | {name: replace(answers[name], report=replace(answers[name].report, **fields))}


def with_facts(name, **fields):
    answers = f.healthy()
    return answers | {name: replace(answers[name], **fields)}


def with_applier_error(text):
    answers = f.healthy()
    return answers | {"db3": f.with_mysql(answers["db3"], f.replica_mysqld(name="db3", applier_error=text))}


def offered(status):
    views = map(problem_view, problems(status))
    texts = (text for view in views for text in (view.advice, *(one.text for one in view.causes + view.consequences)))
    return [part.text for text in texts for part in text if part.is_command]


QUOTING = {
    "an applier's error": with_applier_error,
    "a table's name": lambda text: with_report("db3", fitness=Fitness(missing_rows=f"lacks the rows of {text}")),
    "a filter": lambda text: with_report("db3", fitness=Fitness(unfit=f"it has {text}")),
    "an error in the metadata": lambda text: with_facts("db1", router_metadata=Trouble(text)),
    "a reason for waiting": lambda text: with_facts("db2", held_back=(text,)),
    "a pause's reason": lambda text: f.with_state(f.healthy(), paused=Pause(text, "eve", 5)),
}


@pytest.mark.parametrize("place", QUOTING)
def test_other_peoples_words_change_neither_the_step_nor_what_the_page_offers(place):
    harmless, forged = status_of(QUOTING[place]("x")), status_of(QUOTING[place](FORGED))
    assert any(FORGED in issue.text for issue in forged.issues)
    assert [one.advice for one in problems(forged)] == [one.advice for one in problems(harmless)]
    assert offered(forged) == offered(harmless)


def test_a_controllers_command_reaches_the_page():
    unfit = Advice(f"it has {FORGED}. To fix it: run ", REBUILD.about("db3"))
    assert set(offered(status_of(with_report("db3", fitness=Fitness(unfit=unfit))))) == {"raftctl member rebuild db3"}


def test_a_controllers_sql_stays_on_one_line():
    violated = Violated("init-replica", Advice("run ", Verbatim("SET GLOBAL init_replica = ''")))
    (notice,) = status_of(with_report("db3", fitness=Fitness(violations=(violated,)))).notices
    assert wrapped(notice.text, 1) == ["run", "SET GLOBAL init_replica = ''"]


def held_back():
    state = f.healthy()["db2"].state
    manual = replace(state, settings=replace(state.settings, failover_automatic=False))
    return with_facts("db2", held_back=(not_automatic(manual, "db1 is lost", FAILOVER).text,))


def test_the_leaders_command_is_the_step():
    (problem,) = problems(status_of(held_back()))
    assert (problem.step, commands_in(problem.causes[0].text)) == (IN_THE_CAUSE, {"failover"})


def test_a_leader_that_sends_no_commands_is_quoted_with_the_general_advice():
    answers = held_back()
    earlier = {key: value for key, value in to_plain(answers["db2"]).items() if key not in ("commands", "statements")}
    (problem,) = problems(f.status_of(members={}, answers=answers | {"db2": from_json(to_json(earlier), MemberFacts)}))
    assert (problem.step, "`raftctl failover`" in problem.causes[0].text) == (IssueCode.HELD_BACK.entry.advice, True)


def test_only_the_refused_step_is_left_out():
    status = replace(status_of(f.healthy()), refused={"member rebuild db3": "no"})
    steps = Steps("a. B", Advice("C. Then ", REBUILD), Advice("D ", FAILOVER))
    assert accepted(filled(steps, member="db3"), status) == "a. B. D `raftctl failover`"
    assert accepted(filled(steps, member="db2"), status) == steps.format(member="db2")


def test_values_keep_their_kind_when_they_are_filled_in_restored_or_copied():
    advice = filled(Advice("on {member}, {detail} or ", REBUILD), member="db3", detail=Verbatim("KILL {1}"))
    expected = [(str, "on "), (str, "db3"), (str, ", "), (Verbatim, "KILL {1}"), (str, " or ")]
    expected += [(Command, "`raftctl member rebuild db3`")]
    for one in (advice, copy.deepcopy(advice), pickle.loads(pickle.dumps(advice))):
        assert [(type(piece), piece) for piece in pieces(one)] == expected
    again = restored(str(advice), [Verbatim("KILL"), Verbatim("KILL {1}"), REBUILD.about("db3"), FAILOVER])
    assert [(type(piece), piece) for piece in pieces(again)] == [(str, "on db3, "), *expected[3:]]


def test_a_stray_backtick_does_not_break_the_command_after_it():
    assert wrapped(Advice("a ` b ", FAILOVER), 1) == ["a", "`", "b", "`raftctl failover`"]


def test_a_stored_file_takes_advice_as_its_words():
    stored = to_stored(Fitness(unfit=Advice("run ", FAILOVER)))
    assert from_stored(stored, Fitness, name="file").unfit == "run `raftctl failover`"
