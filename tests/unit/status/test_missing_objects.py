"""When `status` says that a member lacks a component or the like."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import MemberRole
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.server_objects import Kind, Missing, ServerObjects, fix
from raftctl.status.build import build_status
from raftctl.status.model import Health, IssueCode
from tests.support.builders.member_facts import healthy, member, with_mysql, with_mysql_state, with_state

OLD, NEW = (8, 4, 2), (9, 7, 4)


def having(*kinds: Kind, version: tuple[int, int, int] = NEW, unchanged_seconds: float = 60.0) -> ServerObjects:
    return ServerObjects(version, {kind: {"x": ""} if kind in kinds else {} for kind in Kind}, unchanged_seconds)


def cluster(**objects: ServerObjects | None) -> dict[str, MemberFacts]:
    """db1 is the primary."""
    return {name: replace(facts, objects=objects.get(name, having())) for name, facts in healthy().items()}


def status(answers: dict[str, MemberFacts]):
    return build_status(members=answers["db1"].state.members, answers=answers)


def lacking(answers: dict[str, MemberFacts]) -> list[str]:
    return [one.member for one in status(answers).issues if one.code is IssueCode.OBJECT_MISSING]


@pytest.mark.parametrize("kind", Kind)
def test_each_member_that_lacks_an_object_is_named_and_stays_available(kind: Kind) -> None:
    assert lacking(cluster(db1=having(kind))) == ["db2", "db3"]
    assert lacking(cluster(db2=having(kind))) == ["db1", "db3"]
    now = status(cluster(db1=having(kind)))
    assert (now.health, now.availability_issues) == (Health.DEGRADED, ())


def test_an_async_member_may_have_more_but_not_less() -> None:
    members = healthy()["db1"].state.members | {"db3": member("db3", role=MemberRole.ASYNC)}
    component = having(Kind.COMPONENT)
    assert lacking(with_state(cluster(db3=component), members=members, sync_set=("db1", "db2"))) == []
    assert lacking(with_state(cluster(db1=component, db2=component), members=members, sync_set=("db1", "db2"))) == [
        "db3"
    ]


def test_what_is_unknown_is_not_missing() -> None:
    owner = having(*Kind)
    assert lacking(cluster(db1=owner, db2=None, db3=ServerObjects(NEW))) == []
    answers = cluster(db1=owner, db2=owner)
    assert lacking(answers | {"db3": with_mysql_state(answers["db3"], MySQLState.DOWN)}) == []


def test_only_a_later_series_needs_a_library_for_what_was_built_in() -> None:
    hashing = having(Kind.COMPONENT, Kind.PLUGIN, Kind.PROVIDED_FUNCTION)
    assert lacking(cluster(db1=having(version=OLD), db2=hashing, db3=hashing)) == []
    assert lacking(cluster(db1=having(Kind.COMPONENT, version=OLD), db2=having(Kind.COMPONENT))) == ["db3"]
    assert lacking(cluster(db1=having(Kind.PROVIDED_FUNCTION, version=OLD))) == []


@pytest.mark.parametrize("kind", [Kind.FUNCTION, Kind.TIME_ZONES])
@pytest.mark.parametrize(("behind_seconds", "expected"), [(0.0, ["db2", "db3"]), (55.0, ["db2"]), (None, ["db2"])])
def test_a_replicated_object_may_be_on_its_way(kind: Kind, behind_seconds: float | None, expected: list[str]) -> None:
    answers = cluster(db1=having(kind))
    answers["db3"] = with_mysql(answers["db3"], replace(answers["db3"].report.mysql, behind_seconds=behind_seconds))
    assert lacking(answers) == expected


def test_a_reading_from_before_a_replicated_change_is_no_difference() -> None:
    assert lacking(cluster(db1=having(Kind.FUNCTION, unchanged_seconds=1.0))) == []
    assert lacking(cluster(db1=having(Kind.FUNCTION), db2=having(unchanged_seconds=1.0), db3=None)) == []
    assert lacking(cluster(db1=having(Kind.COMPONENT, unchanged_seconds=0.0))) == ["db2", "db3"]


@pytest.mark.parametrize("kind", Kind)
def test_each_kind_has_a_step(kind: Kind) -> None:
    assert fix("db2", [Missing(kind, "x", "db1")], is_read_only=True)
