"""Change the hosts whose controllers run, one at a time, while writes go on.

A host gets its new program and files only when its turn has come. So a release that does not work on the first host
never reaches the others."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from raftctl import __version__
from raftctl.bootstrap import formation
from raftctl.bootstrap.checks.finding import Finding, warning
from raftctl.bootstrap.set_up import HostPlan, start_units
from raftctl.client import stand_ins
from raftctl.client.api import ApiClient
from raftctl.client.waiting import wait_for_member
from raftctl.cluster.state import ClusterState, Member, Phase
from raftctl.errors import RaftctlError, RefusedError
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Step
from raftctl.status.model import ClusterStatus, Health, IssueCode
from raftctl.waiting import Deadline, wait_until

_SETTLE_SECONDS: Final = 10.0
_END_STAND_IN: Final = (
    "bring the replica back, and run `raftctl bootstrap` again. To go on without it, with one copy of each write, "
    "run `raftctl config set durability_policy=available` first"
)
_SILENT: Final = (IssueCode.MEMBER_UNREACHABLE, IssueCode.NO_LEADER_CONTACT)
_WITHOUT_MYSQLD: Final = (IssueCode.MYSQLD_UNRESPONSIVE, IssueCode.MYSQLD_UNKNOWN, IssueCode.MYSQLD_DOWN)


def change_in_turn(
    api: ApiClient,
    members: Mapping[str, Member],
    plans: Sequence[HostPlan],
    *,
    set_up: Callable[[HostPlan], None],
    progress: Callable[[str], None],
    timeout: float,
) -> Iterator[Step]:
    """Set up each host and restart its controller: first those that do not answer, last the primary's.

    A working controller stops only while all others answer, and the cluster has no problem that it did not have at the
    start. While a witness stands in, commits need its controller and the primary's, so these two wait for its end.
    `timeout` is for each wait. Raises RaftctlError; the remaining hosts are then unchanged."""
    pending = {plan.host.name: plan for plan in plans}
    if not pending:
        return
    # A failover that is under way ends soon. Problems that last must not keep a repair or a better release away.
    wait_until(lambda: not _is_unsettled(formation.read_status(api, members)), timeout=min(timeout, _SETTLE_SECONDS))
    before = formation.read_status(api, members)
    silent = [name for name in pending if any(i.member == name and i.code in _SILENT for i in before.issues)]
    # On a host that is not to be changed, these problems may come from an earlier run with the same release.
    suspect = () if _is_unsettled(before) else _WITHOUT_MYSQLD
    tolerated = formation.lacking_rows(members) | {
        (i.code, i.member)
        for i in before.issues
        if i.code not in _SILENT and (i.member in pending or i.code not in suspect)
    }
    while pending:
        if silent:
            name = silent.pop(0)
        else:
            what = f"bootstrap leaves {', '.join(pending)} unchanged, because the cluster is"
            status = formation.wait_until_healthy(
                api, members, timeout=timeout, progress=progress, tolerated=tolerated, what=what
            )
            name = _next_turn(api, members, pending, status.primary, progress=progress, timeout=timeout)
        plan = pending.pop(name)
        yield Step(partial(set_up, plan))
        yield Step(partial(start_units, plan.host, again=True), f"restarting the controller of {name}")
        if problem := wait_for_member(api, plan.host.member, timeout=timeout, problem=other_program):
            rest = f"; {', '.join(pending)} unchanged" if pending else ""
            hint = f"see `raftctl logs {name}`; then run `raftctl bootstrap` again"
            raise RaftctlError(f"{name}: its controller does not start{rest}", causes=[problem], hint=hint)


def _next_turn(
    api: ApiClient,
    members: Mapping[str, Member],
    pending: Collection[str],
    primary: str | None,
    *,
    progress: Callable[[str], None],
    timeout: float,
) -> str:
    """Return a member whose controller no commit needs, the primary last. Raises RefusedError."""
    for _ in Deadline(timeout).gentle_tries():
        state, _reports = stand_ins.ask(api, members)
        if free := [name for name in pending if name not in _needed_for_commits(state)]:
            return min(free, key=lambda name: name == primary)
        progress(f"waiting: {state.acting_witness} stands in for a replica")
    text = f"bootstrap leaves {', '.join(pending)} unchanged, because {_why_needed(state)}"
    raise RefusedError(text, reason="not-healthy", hint=_END_STAND_IN)


def check_stand_in(state: ClusterState | None, restarted: Collection[str]) -> list[Finding]:
    """Say in the plan which of the controllers that must be `restarted` will have to wait."""
    if state is None or not (needed := [name for name in _needed_for_commits(state) if name in restarted]):
        return []
    what = f"bootstrap will wait before it changes {' and '.join(needed)}, because {_why_needed(state)}"
    return [warning(state.cluster, "controller", what, _END_STAND_IN)]


def _needed_for_commits(state: ClusterState) -> tuple[str, ...]:
    return (state.acting_witness, state.last_primary) if state.acting_witness else ()


def _why_needed(state: ClusterState) -> str:
    witness = state.acting_witness
    return f"{witness} stands in for a replica: writes would stop without the controller of {witness} or of the primary"


def _is_unsettled(status: ClusterStatus) -> bool:
    critical = [issue.code for issue in status.issues if issue.code.critical]
    is_about_backups = critical and not any(code.is_outage for code in critical)
    return (status.health is Health.CRITICAL and not is_about_backups) or status.phase != Phase.STEADY


def other_program(facts: MemberFacts) -> str:
    return "" if facts.version == __version__ else f"raftctl {facts.version} answers, not {__version__}"
