"""Who may call which path of the API.

Changing the cluster through the API needs the operator's certificate. An attacker on a member host does not have that
certificate. `messages.MemberRequest` lists what a member may request from the leader.

These checks do not protect Raft itself, because its members trust each other. An attacker on a member host can run a
fake controller. It can claim to be the leader, or claim that `raftctl force-members` has removed the other members."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final

from raftctl.cluster.state import Member
from raftctl.tls import OPERATOR, Subject


class Caller(enum.Enum):
    """The kind of caller, according to its verified certificate."""

    STRANGER = "stranger"  # has no certificate, or is not a member now
    MEMBER = "member"  # another host of the cluster
    OWN_HOST = "own-host"
    OPERATOR = "operator"


EVERYBODY: Final = frozenset(Caller)
READERS: Final = frozenset({Caller.MEMBER, Caller.OWN_HOST, Caller.OPERATOR})
OPERATOR_ONLY: Final = frozenset({Caller.OPERATOR})

MAY_CALL: Final[Mapping[str, frozenset[Caller]]] = {
    "/primary": EVERYBODY,  # load balancers
    "/replica": EVERYBODY,
    "/health": EVERYBODY,
    "/role": EVERYBODY,
    "/metrics": EVERYBODY,  # Prometheus
    "/v1/member": READERS,  # for the commands on a member's host
    "/v1/status": READERS,
    "/v1/history": READERS,
    "/v1/explain": READERS,
    "/v1/pre-stop": frozenset({Caller.OWN_HOST}),  # before a planned stop
    "/v1/introduce": frozenset({Caller.STRANGER}),  # a host that was added meanwhile; the route checks its certificate
}
"""The allowed callers per path. All other paths are OPERATOR_ONLY."""


def caller(who: Subject | None, *, me: str, members: Mapping[str, Member]) -> Caller:
    """Return the kind of caller. `who` is the subject of its certificate."""
    if who is None:
        return Caller.STRANGER
    if who == Subject(OPERATOR):
        return Caller.OPERATOR
    member = members.get(who.name)
    if member is None or member.uid != who.uid:  # the certificate of a removed member is still valid
        return Caller.STRANGER
    return Caller.OWN_HOST if who.name == me else Caller.MEMBER
