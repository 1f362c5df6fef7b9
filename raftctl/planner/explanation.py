"""The answer of `raftctl explain`: what would happen if a member were lost."""

from __future__ import annotations

import msgspec

from raftctl.cluster.state import ClusterState
from raftctl.planner.refusal import Reason, Refusal, not_now
from raftctl.planner.view import ClusterView


class Candidate(msgspec.Struct, frozen=True):
    """A data member that could replace the lost primary.

    If the member is not eligible, `reason` is a value of Reason and `text` explains it."""

    name: str
    eligible: bool
    reason: str = ""
    text: str = ""


class Explanation(msgspec.Struct, frozen=True):
    """What would happen if `member` were lost.

    `outcome`: the events in order, one line each. `serving`: whether the cluster would accept writes afterwards.
    `promoted`: the new primary, "" if there is none. `refusals`: why no failover is possible."""

    member: str
    role: str
    serving: bool
    outcome: tuple[str, ...]
    promoted: str = ""
    refusals: tuple[Refusal, ...] = ()
    candidates: tuple[Candidate, ...] = ()


def candidate(name: str, refusal: Refusal | None) -> Candidate:
    """Return the member as a candidate. With a `refusal`, it is not eligible."""
    return Candidate(name, refusal is None, refusal.reason.value if refusal else "", refusal.text if refusal else "")


def cannot_explain(state: ClusterState, member: str) -> Refusal | None:
    """Return why raftctl cannot predict now what happens if `member` fails, else None."""
    if refusal := not_now(state):
        return refusal
    if member not in state.members:
        return Refusal(Reason.UNKNOWN_MEMBER, f"{member} is not a member", member)
    return None


def votes_without(state: ClusterState, view: ClusterView, member: str) -> tuple[int, int, int]:
    """Return three counts: all voters, reachable voters other than `member`, and votes needed."""
    voters = view.voters or tuple(state.members)
    left = [m for m in voters if m != member and view.report(state, m) is not None]
    return len(voters), len(left), len(voters) // 2 + 1
