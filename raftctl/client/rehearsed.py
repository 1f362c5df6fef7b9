"""Wait until a member that a rolling operation has changed is proven by a rehearsal (rule R17).

The promise: the next member is left alone until this one has followed each other member, and each has followed it, in
a rehearsal that began after the change. A healthy status does not show that: it may be older than the change."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from raftctl.client.api import ApiClient
from raftctl.client.waiting import CALL_SECONDS
from raftctl.cluster.state import ClusterState, Member
from raftctl.errors import RefusedError, UsageError
from raftctl.planner.evidence.rehearsal import describe_path
from raftctl.reports.facts import MemberFacts
from raftctl.waiting import Deadline

NOT_PROVEN: Final = "not-proven"
PROOF_SECONDS: Final = 60.0
FAILING_SECONDS: Final = 15.0  # a path that has failed for so long is not being repaired
_POLL_SECONDS: Final = 0.25


class Doubt(NamedTuple):
    """Why one path is not proven. `has_failed`: its rehearsal has run, in vain."""

    text: str
    has_failed: bool = False


def doubts(state: ClusterState, answers: Mapping[str, MemberFacts | str], name: str, seconds: float) -> list[Doubt]:
    """Return what is unproven about `name`, which was changed `seconds` before the members were asked.

    Only the sync set of `state` counts: no other member could take over, or would be waited for."""
    able = [member for member in state.sync_set if member not in state.locked]
    paths = [(one, other) for one in able for other in able if name in (one, other) and other in state.certificates]
    return [doubt for one, other in paths if (doubt := _doubt(one, answers[one], other, seconds))]


def _doubt(follower: str, facts: MemberFacts | str, source: str, seconds: float) -> Doubt | None:
    if isinstance(facts, str):
        return Doubt(f"the controller of {follower} does not answer: {facts}")
    if failure := facts.report.failed_paths.get(source):
        return Doubt(describe_path(follower, source, failure), has_failed=True)
    if source in (facts.report.unheard or ()):
        return None  # it rehearses only with members whose reports it gets, so a proof would never come
    is_proven = facts.rehearsed.get(source, float("inf")) < seconds
    return None if is_proven else Doubt(f"{follower} has not rehearsed with {source} since the change")


def require_proof(
    api: ApiClient, state: ClusterState, name: str, *, changed_at: float, progress: Callable[[str], None]
) -> None:
    """Raise RefusedError unless `name` is proven soon. `changed_at` is by this machine's monotonic clock."""
    if name not in state.sync_set:
        return
    members, failing = {member: state.members[member] for member in state.sync_set}, Deadline(FAILING_SECONDS)
    progress(f"rehearsing a failover to {name}")
    for _ in Deadline(PROOF_SECONDS).tries(_POLL_SECONDS):
        seconds = time.monotonic() - changed_at
        found = doubts(state, api.fetch_all(members, "/v1/member", CALL_SECONDS, MemberFacts), name, seconds)
        if not found:
            return
        if not any(doubt.has_failed for doubt in found):
            failing.restart(FAILING_SECONDS)
        if failing.has_passed:
            break
    raise _not_proven(name, [doubt.text for doubt in found])


def _not_proven(name: str, causes: list[str]) -> RefusedError:
    hint = f"remove the cause; see `raftctl status` and `raftctl logs {name}`"
    return RefusedError(
        f"{name} could not take its part in a failover now", reason=NOT_PROVEN, causes=causes, hint=hint
    )


def rehearse_now(
    api: ApiClient, members: Mapping[str, Member], name: str, progress: Callable[[str], None], deadline: Deadline
) -> bool:
    """Like `require_proof`, for work outside raftctl. Return False if the member's role needs no proof.

    The member's host may still be booting, so no failure is final before the `deadline`."""
    changed_at = time.monotonic()
    progress(f"rehearsing a failover to {name}")
    for _ in deadline.tries(_POLL_SECONDS):
        seconds, answers = (
            time.monotonic() - changed_at,
            api.fetch_all(members, "/v1/member", CALL_SECONDS, MemberFacts),
        )
        states = (one.state for one in answers.values() if not isinstance(one, str))
        state = max(states, key=lambda one: (one.incarnation, one.version), default=None)
        if state is None or not state.members:
            causes = ["no controller tells the cluster's state"]
        elif name not in state.members:
            raise UsageError(f"{name} is not a member of {state.cluster}", hint="see `raftctl member list`")
        elif name not in state.data_members:
            return False
        elif name not in state.sync_set or name in state.locked:
            causes = [f"{name} is not in the sync set"]
        else:
            told = dict.fromkeys(state.members, "it was not asked") | answers
            causes = [doubt.text for doubt in doubts(state, told, name, seconds)]
        if not causes:
            return True
        progress(f"waiting: {causes[0]}")
    raise _not_proven(name, causes)
