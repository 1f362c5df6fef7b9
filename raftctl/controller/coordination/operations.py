"""The results of requests that the operator or a member sends to the leader."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.rejection import Rejection
from raftctl.planner.refusal import Refusal

NOT_LEADER: Final = "not-leader"  # nothing was done: another controller is the leader
NO_QUORUM: Final = "no-quorum"  # nothing was done: there is no leader
OUTCOME_UNKNOWN: Final = "outcome-unknown"  # the request may still take effect


class OperationResult(msgspec.Struct, frozen=True):
    """The result of a request. `applied` is True if the change is committed and in effect.

    If it is False, `reason` says why: NO_QUORUM, OUTCOME_UNKNOWN, or a value of `Reason` or `Rejection`."""

    applied: bool
    reason: str = ""
    text: str = ""
    hint: str = ""
    plan: tuple[str, ...] = ()
    index: int = 0  # the index of the Raft log entry
    target: str = ""
    hook_seconds: float = 0.0  # of a plan: how long the request may wait for the hook `before_switchover`
    causes: tuple[str, ...] = ()  # of a refusal: the parts of `text`


def refused(refusals: list[Refusal]) -> OperationResult:
    first, causes = refusals[0], tuple(refusal.text for refusal in refusals)
    return OperationResult(
        applied=False, reason=first.reason.value, text="; ".join(causes), hint=first.hint, causes=causes
    )


def rejected(rejection: Rejection) -> OperationResult:
    reason = rejection.value
    return OperationResult(applied=False, reason=reason, text=f"the cluster rejected the change: {reason}")


def no_quorum(text: str) -> OperationResult:
    hint = "run `raftctl status` to see which members are missing"
    return OperationResult(applied=False, reason=NO_QUORUM, text=text, hint=hint)


def outcome_unknown(text: str) -> OperationResult:
    hint = "it may still take effect: check `raftctl history` before you try again"
    return OperationResult(applied=False, reason=OUTCOME_UNKNOWN, text=text, hint=hint)
