"""What `status` says of `publish`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.reports.publishing import DNS, Publication, RecordState
from raftctl.status.build import build_status
from raftctl.status.model import IssueCode
from tests.support.builders.member_facts import healthy

NOT, CANNOT = IssueCode.NOT_PUBLISHED, IssueCode.CANNOT_PUBLISH


def issues(**published: tuple[Publication, ...] | None) -> list[tuple[IssueCode, str | None]]:
    answers = {name: replace(facts, published=published.get(name, ())) for name, facts in healthy().items()}
    status = build_status(members=answers["db1"].state.members, answers=answers, cluster="orders")
    assert status.availability_issues == ()  # no operation waits for a name server
    return [(issue.code, issue.member) for issue in status.issues]


@pytest.mark.parametrize("outcome", RecordState)
def test_only_the_primary_is_believed(outcome: RecordState) -> None:
    code = {RecordState.RIGHT: None, RecordState.PENDING: None, RecordState.UNREACHABLE: CANNOT}.get(outcome, NOT)
    assert issues(db1=(Publication(DNS, outcome, "text"),)) == ([(code, "db1")] if code else [])
    assert issues(db2=(Publication(DNS, outcome, "text"),)) == []


def test_a_member_without_the_settings_of_the_others() -> None:
    assert (issues(db1=None), issues(db3=None)) == ([(NOT, "db1")], [(CANNOT, "db3")])
    assert issues(db1=None, db2=None, db3=None) == []
