"""Tell a credential that is refused from a cluster that does not answer."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from raftctl import tls
from raftctl.client.api import HUNG_UP, UNTRUSTED, ApiClient, CallError, in_parallel
from raftctl.cluster.rules.access import EXPIRED, REVOKED, Position
from raftctl.cluster.state import Member
from raftctl.reports.facts import MemberFacts

_OTHER_CA = "it has another CA: the credential is another cluster's, or a recovery of access has voided it"
_REJECTS = "it rejects the certificate, which has expired by its clock, or is not from its present CA"


def position(facts: MemberFacts) -> Position:
    return facts.state.incarnation, facts.raft.applied_index


def by_the_log(errors: Mapping[str, CallError], newest: MemberFacts | None) -> str:
    """Return why the log refuses the credential, "" if it does not. `newest`: of the controllers that accepted it.

    The controller that has come furthest is right. Another one may lack the grant, or the revocation."""
    accepted = position(newest) if newest else (0, 0)
    refusals = (error for error in errors.values() if error.reason in (REVOKED, EXPIRED))
    return next((str(error) for error in refusals if error.position >= accepted), "")


def by_tls(
    errors: Mapping[str, CallError], members: Mapping[str, Member], authority: Path, timeout: float
) -> dict[str, str]:
    """Return the cause for each of `members` whose controller runs, but shares no trust with this machine.

    A controller that rejects a certificate just hangs up, as one does that ends. So ask it again, without one."""

    def answers_strangers(member: Member) -> bool:
        try:
            ApiClient(tls.client_context(authority)).call(member, "GET", "/health", timeout=timeout)
        except CallError:
            return False
        return True

    reasons = {name: errors[name].reason for name in members if name in errors}
    again = in_parallel(
        {name: members[name] for name in reasons if reasons[name] == HUNG_UP}, answers_strangers, timeout
    )
    foreign = {name: _OTHER_CA for name in reasons if reasons[name] == UNTRUSTED}
    return foreign | {name: _REJECTS for name in again if again[name] is True}
