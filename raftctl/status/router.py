"""The issue of InnoDB Cluster's metadata, if raftctl cannot make them match the group."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.state import ClusterState
from raftctl.reports.facts import MemberFacts
from raftctl.status.entry import Case
from raftctl.status.model import Issue, IssueCode


def router_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    if state is None or state.primary not in facts or (trouble := facts[state.primary].router_metadata) is None:
        return
    case = None
    if trouble.lacks_privilege:
        case = Case.LACKS_PRIVILEGE
    elif trouble.is_unsupported:
        case = Case.UNSUPPORTED
    elif trouble.group_name:
        case = Case.GROUP_RENAMED
    yield Issue(IssueCode.ROUTER_METADATA, None, trouble.text, case, trouble.group_name)
