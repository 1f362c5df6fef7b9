"""The issue of an `after_promote` or `after_demote` that has failed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.rules.maintenance import utc
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import Issue, IssueCode


def hook_issues(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    for name, told in sorted(facts.items()):
        if failed := told.hooks.failed:
            text = f"the hook {failed.hook} failed at {utc(failed.at_ms)}: {failed.text}"
            yield Issue(IssueCode.HOOK_FAILED, name, text)
