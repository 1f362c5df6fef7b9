"""The last step of an upgrade: raise the cluster version. Until then, the upgrade can be rolled back."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Final

from raftctl.bootstrap import formation
from raftctl.bootstrap.checks.finding import Finding, warning
from raftctl.client.api import ApiClient
from raftctl.client.waiting import wait_for_member
from raftctl.cluster.commands import Rejection
from raftctl.cluster.request_bodies import RaiseRequest
from raftctl.cluster.state import CLUSTER_VERSION, Member
from raftctl.errors import RefusedError
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MemberFacts
from raftctl.waiting import ANSWER_SECONDS, Deadline

CHECK: Final = "cluster-version"
_REPORT_SECONDS: Final = 10.0  # a new leader has no reports at first
_PAUSE_SECONDS: Final = 0.5
_WAITS: Final = f"what needs cluster version {CLUSTER_VERSION} is refused"
NOT_RISEN: Final = (  # the note for an error that ends an upgrade early
    f"the cluster version has not risen, so {_WAITS}. Run `raftctl bootstrap` again when every member works. "
    "A member that is lost for good must be removed first: see `raftctl member remove --help`"
)


def plan_line(cluster: str) -> str:
    return (
        f"{cluster}: cluster version raised to {CLUSTER_VERSION}. This step ends the way back: "
        "no rollback is possible after it, and --keep-way-back leaves it to the next bootstrap"
    )


def kept(cluster: str) -> Finding:
    what = f"it has not risen, so you can still roll back, and {_WAITS}"
    return warning(cluster, CHECK, what, "to finish the upgrade, run `raftctl bootstrap` without --keep-way-back")


def raise_version(api: ApiClient, members: Mapping[str, Member], *, by: str, timeout: float) -> None:
    """Have the leader raise the version, unless it has risen. Raises RaftctlError."""
    patience = Deadline(min(timeout, _REPORT_SECONDS))
    while _has_not_risen(formation.wait_for_leader(api, members, timeout=timeout)):
        try:
            api.post(members, "/v1/raise-version", RaiseRequest(by=by), timeout)
            break
        except RefusedError as error:
            if error.reason == Rejection.NOTHING_TO_DO:  # another request was first
                break
            if error.reason != Reason.NEEDS_UPGRADE or patience.has_passed:
                raise
        time.sleep(_PAUSE_SECONDS)
    for member in members.values():  # so that whatever runs next gets one answer from all of them
        wait_for_member(api, member, timeout=ANSWER_SECONDS, problem=_has_not_risen)


def _has_not_risen(facts: MemberFacts) -> str:
    version = facts.state.cluster_version
    return f"it has cluster version {version}" if version < CLUSTER_VERSION else ""
