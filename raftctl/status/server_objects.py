"""Find the members that lack a component, a function or another object that a data member has."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftctl.reports.server_objects import CURRENT_SECONDS, Missing, ServerObjects, fix, lack, missing
from raftctl.status.entry import Case
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode


class Lacking(NamedTuple):
    objects: list[Missing]
    fix: str


def missing_objects(evidence: Evidence) -> dict[str, Lacking]:
    """Compare in both directions: after a failover, it is the primary that lacks the object.

    An async member may have more than the others, for reports or the like."""
    if (state := evidence.state) is None:
        return {}
    read = {
        name: facts.objects
        for name, facts in sorted(evidence.peers.items(), key=lambda one: (one[0] != state.primary, one[0]))
        if facts.objects is not None and name in state.members and evidence.observation(name)
    }
    owners = {name: objects for name, objects in read.items() if name in (*state.data_members, state.primary)}
    lags = {name: 0.0 if name == state.primary else _lag_seconds(evidence, name) for name in read}
    found = {}
    for name, own in read.items():
        settled = [owner for owner, theirs in owners.items() if _is_settled(own, theirs, lags[name], lags[owner])]
        if objects := missing(own, owners, settled=settled):
            seen = evidence.observation(name)
            found[name] = Lacking(objects, fix(name, objects, is_read_only=not (seen and seen.writable)))
    return found


def _lag_seconds(evidence: Evidence, name: str) -> float | None:
    mysql = evidence.mysql(name)
    return mysql.lag_seconds if mysql else None


def _is_settled(one: ServerObjects, other: ServerObjects, lag: float | None, other_lag: float | None) -> bool:
    """Whether both have applied the last change on either, and have been read since."""
    if lag is None or other_lag is None:
        return False
    return min(one.unchanged_seconds, other.unchanged_seconds) > max(lag, other_lag) + CURRENT_SECONDS


def object_issues(evidence: Evidence) -> Iterator[Issue]:
    for name, (objects, step) in missing_objects(evidence).items():
        yield Issue(IssueCode.OBJECT_MISSING, name, lack(objects), Case.OBJECT_KNOWN, step)
