"""The issues of `publish`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.state import ClusterState
from raftctl.reports.facts import MemberFacts
from raftctl.reports.publishing import RecordState
from raftctl.status.entry import Case
from raftctl.status.model import Issue, IssueCode


def publish_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Only the primary's results count: a former one may not have heard of its successor."""
    if state is None or state.primary not in facts:
        return
    published = facts[state.primary].published or ()
    data = {name: facts[name].published is not None for name in state.data_members if name in facts}
    for name in (name for name, has_settings in data.items() if not has_settings and any(data.values())):
        code = IssueCode.NOT_PUBLISHED if name == state.primary else IssueCode.CANNOT_PUBLISH
        text = "its controller lacks the settings of `publish` that other members have"
        yield Issue(code, name, text, case=Case.NOT_SET_UP)
    wrong = [one for one in published if one.outcome in (RecordState.WRITING, RecordState.WRONG, RecordState.TAKEN)]
    if wrong:
        case = Case.NAME_TAKEN if any(one.outcome is RecordState.TAKEN for one in wrong) else None
        yield Issue(IssueCode.NOT_PUBLISHED, state.primary, "; ".join(one.text for one in wrong), case=case)
    if unreachable := [one.text for one in published if one.outcome is RecordState.UNREACHABLE]:
        yield Issue(IssueCode.CANNOT_PUBLISH, state.primary, "; ".join(unreachable))
