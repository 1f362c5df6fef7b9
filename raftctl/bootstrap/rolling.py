"""Change the hosts whose controllers run, one at a time, while writes go on.

A host gets its new program and files only when its turn has come. So a release that does not work on the first host
never reaches the others."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from raftctl import __version__
from raftctl.bootstrap import formation
from raftctl.bootstrap.set_up import HostPlan, start_units
from raftctl.client.api import ApiClient
from raftctl.client.waiting import wait_for_member
from raftctl.cluster.state import Member, Phase
from raftctl.errors import RaftctlError
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Step
from raftctl.status.model import ClusterStatus, Health, IssueCode
from raftctl.waiting import wait_until

_SETTLE_SECONDS: Final = 10.0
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
    start. `timeout` is for each wait. Raises RaftctlError; the remaining hosts are then unchanged."""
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
            name = next((name for name in pending if name != status.primary), next(iter(pending)))
        plan = pending.pop(name)
        yield Step(partial(set_up, plan))
        yield Step(partial(start_units, plan.host, again=True), f"restarting the controller of {name}")
        if problem := wait_for_member(api, plan.host.member, timeout=timeout, problem=other_program):
            rest = f"; {', '.join(pending)} unchanged" if pending else ""
            hint = f"see `raftctl logs {name}`; then run `raftctl bootstrap` again"
            raise RaftctlError(f"{name}: its controller does not start{rest}", causes=[problem], hint=hint)


def _is_unsettled(status: ClusterStatus) -> bool:
    critical = [issue.code for issue in status.issues if issue.code.critical]
    is_about_backups = critical and not any(code.is_outage for code in critical)
    return (status.health is Health.CRITICAL and not is_about_backups) or status.phase != Phase.STEADY


def other_program(facts: MemberFacts) -> str:
    return "" if facts.version == __version__ else f"raftctl {facts.version} answers, not {__version__}"
