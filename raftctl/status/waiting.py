"""Turn a wait that does not advance into a warning with its last error. `Wait.is_stuck` is the rule."""

from __future__ import annotations

from collections.abc import Iterable

from raftctl.cluster.state import MemberRole, Phase
from raftctl.reports.facts import Wait
from raftctl.status.entry import Topic
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow


def waiter(issue: Issue, status: ClusterStatus) -> str | None:
    """Return the member whose progress ends this issue. None if it waits for the cluster, as all do in a change."""
    return issue.member if status.phase == Phase.STEADY else None


def no_progress(waits: Iterable[Issue], status: ClusterStatus) -> tuple[Issue, ...]:
    found = (_standstill(name, status) for name in dict.fromkeys(waiter(issue, status) for issue in waits))
    return tuple(filter(None, found))


def _standstill(name: str | None, status: ClusterStatus) -> Issue | None:
    """The primary and the cluster may wait for any data member, so they stand still only if all of these do."""
    waits = {row.name: (row, row.mysql.wait) for row in status.members if row.mysql and row.mysql.wait}
    if name is not None and name not in waits:
        return None
    is_for_all = name in (None, status.primary)
    awaited = [one for other, one in waits.items() if other == name or (is_for_all and one[0].role == MemberRole.DATA)]
    if not awaited or not all(wait.is_stuck for _, wait in awaited):
        return None
    row, wait = max(awaited, key=lambda one: (one[0].name == name, bool(one[1].error), one[0].name == status.primary))
    if row.drained_until and row.name != status.primary and not wait.error:
        return None  # its DBA may hold it back on purpose
    return Issue(IssueCode.NO_PROGRESS, name, _text(row, wait, is_own=row.name == name), detail=row.name)


def _text(row: MemberRow, wait: Wait, *, is_own: bool) -> str:
    doing = row.mysql and ("starting" if row.mysql.starting else row.mysql.state)
    if wait.failed_attempts:
        what = f"starts over ({wait.failed_attempts} failed in {wait.seconds:.0f} s)"
    else:
        what = f"has made no progress for {wait.still_seconds:.0f} s"
    why = f". Last error: {wait.error}" if wait.error else f": {row.note}" if row.note else ""
    return f"{'it' if is_own else row.name} is {doing}, and {what}{why}"


def belongs_to(issue: Issue, topic: Topic, status: ClusterStatus) -> bool:
    """Whether `check` reports the issue in this topic. A lack of progress has the topics of what does not end."""
    if issue.code is not IssueCode.NO_PROGRESS:
        return issue.code.entry.belongs_to(topic)
    waits = (one.code.entry for one in status.issues if waiter(one, status) == issue.member)
    return topic is Topic.ALL or any(entry.belongs_to(topic) for entry in waits if entry.waits_for or entry.revive)
