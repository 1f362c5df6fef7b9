"""Change the hosts whose controllers run, one at a time, while writes go on.

A host gets its new program and files only when its turn has come. So a release that does not work on the first host
never reaches the others."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence

from raftctl import __version__
from raftctl.bootstrap import formation
from raftctl.bootstrap.host_plan import HostPlan
from raftctl.bootstrap.set_up import restart_units
from raftctl.client.api import ApiClient
from raftctl.client.waiting import FIRST_CALL_SECONDS, wait_for_member
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.state import Member
from raftctl.cluster.status_model import ClusterStatus, IssueCode
from raftctl.errors import NoQuorumError, RaftctlError


def change_in_turn(
    api: ApiClient,
    members: Mapping[str, Member],
    plans: Sequence[HostPlan],
    *,
    set_up: Callable[[HostPlan], None],
    progress: Callable[[str], None],
    timeout: float,
) -> None:
    """Set up each host and restart its controller: first those that do not answer, last the primary's.

    A working controller stops only while all others answer, and the cluster has no problem that it did not have at the
    start. `timeout` is for each wait. Raises RaftctlError; the remaining hosts are then unchanged."""
    pending = {plan.host.name: plan for plan in plans}
    before: ClusterStatus | None = None
    with contextlib.suppress(NoQuorumError):
        before = api.fetch(members, "/v1/status", FIRST_CALL_SECONDS, ClusterStatus) if pending else None
    issues = {(issue.code, issue.member) for issue in before.issues} if before else set()
    unreachable = {(IssueCode.MEMBER_UNREACHABLE, name) for name in members}
    silent = [name for name in pending if before is None or (IssueCode.MEMBER_UNREACHABLE, name) in issues]
    while pending:
        if silent:
            name = silent.pop(0)
        else:
            what = f"bootstrap leaves {', '.join(pending)} unchanged, because the cluster is"
            status = formation.wait_until_healthy(
                api, members, timeout=timeout, progress=progress, tolerated=issues - unreachable, what=what
            )
            name = next((name for name in pending if name != status.primary), next(iter(pending)))
        plan = pending.pop(name)
        set_up(plan)
        progress(f"restarting the controller of {name}")
        restart_units(plan.host)
        if problem := wait_for_member(api, plan.host.member, timeout=timeout, problem=_other_program):
            rest = f"; {', '.join(pending)} unchanged" if pending else ""
            hint = f"see `raftctl logs {name}`; then run `raftctl bootstrap` again"
            raise RaftctlError(f"{name}: its controller does not start: {problem}{rest}", hint=hint)


def _other_program(facts: MemberFacts) -> str:
    return "" if facts.version == __version__ else f"raftctl {facts.version} answers, not {__version__}"
