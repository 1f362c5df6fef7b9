"""Who may call which route of the API.

A change needs the administrator's certificate or an operator's credential. An attacker on a member host has neither.
`messages.MemberRequest` lists what a member may request from the leader.

These checks do not protect Raft itself, because its members trust each other. An attacker on a member host can run a
fake controller. It can claim to be the leader, or claim that `raftctl force-members` has removed the other members."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftctl.cluster.rules.access import author
from raftctl.cluster.state import Credential, Member
from raftctl.escaping import printable, without_backticks
from raftctl.tls import ADMINISTRATOR, Subject

REASON_LENGTH_MAX: Final = 500


class Caller(enum.Enum):
    """The kind of caller, according to its verified certificate."""

    STRANGER = "stranger"  # has no certificate, or is not a member now
    REVOKED = "revoked"  # has a credential that the log does not list
    EXPIRED = "expired"
    MEMBER = "member"  # another host of the cluster
    OWN_HOST = "own-host"
    VIEWER = "viewer"
    OPERATOR = "operator"
    ADMINISTRATOR = "administrator"


EVERYBODY: Final = frozenset(Caller)
LAPSED: Final = frozenset({Caller.REVOKED, Caller.EXPIRED})
ADMINISTRATOR_ONLY: Final = frozenset({Caller.ADMINISTRATOR})
OPERATORS: Final = ADMINISTRATOR_ONLY | {Caller.OPERATOR}
READERS: Final = OPERATORS | {Caller.VIEWER, Caller.MEMBER, Caller.OWN_HOST}

MAY_CALL: Final[Mapping[str, frozenset[Caller]]] = {
    "GET /primary": EVERYBODY,  # load balancers
    "OPTIONS /primary": EVERYBODY,
    "GET /replica": EVERYBODY,
    "OPTIONS /replica": EVERYBODY,
    "GET /health": EVERYBODY,
    "OPTIONS /health": EVERYBODY,
    "GET /role": EVERYBODY,
    "GET /throttle": EVERYBODY,  # gh-ost and batch jobs
    "GET /metrics": EVERYBODY,  # Prometheus
    "GET /v1/member": READERS,
    "GET /v1/status": READERS,
    "GET /v1/history": READERS,
    "GET /v1/explain": READERS,
    "GET /v1/variables": READERS,
    "POST /v1/variables": ADMINISTRATOR_ONLY,
    "POST /v1/switchover": OPERATORS,
    "POST /v1/failover": OPERATORS,  # `accept_data_loss` is for the administrator
    "POST /v1/pause": OPERATORS,
    "POST /v1/resume": OPERATORS,
    "POST /v1/members/drain": OPERATORS,
    "POST /v1/members/undrain": OPERATORS,
    "POST /v1/members/add": ADMINISTRATOR_ONLY,
    "POST /v1/members/remove": ADMINISTRATOR_ONLY,
    "POST /v1/members/rebuild": ADMINISTRATOR_ONLY,
    "POST /v1/members/rejoin": ADMINISTRATOR_ONLY,
    "POST /v1/members/restart": ADMINISTRATOR_ONLY,
    "POST /v1/members/set": ADMINISTRATOR_ONLY,
    "POST /v1/settings": ADMINISTRATOR_ONLY,
    "POST /v1/raise-version": ADMINISTRATOR_ONLY,
    "POST /v1/commands/init": ADMINISTRATOR_ONLY,
    "GET /v1/access": ADMINISTRATOR_ONLY,
    "POST /v1/access/grant": ADMINISTRATOR_ONLY,
    "POST /v1/access/revoke": ADMINISTRATOR_ONLY,
    "POST /v1/access/recovered": ADMINISTRATOR_ONLY,
    "POST /v1/comparison": ADMINISTRATOR_ONLY,
    "POST /v1/sources/try": ADMINISTRATOR_ONLY,
    "POST /v1/sources/record": ADMINISTRATOR_ONLY,
    "POST /v1/sources/compared": ADMINISTRATOR_ONLY,
    "POST /v1/sources/set": ADMINISTRATOR_ONLY,
    "POST /v1/sources/remove": ADMINISTRATOR_ONLY,
    "POST /v1/pre-stop": frozenset({Caller.OWN_HOST}),  # before a planned stop
    "POST /v1/pre-stop/turn": frozenset({Caller.OWN_HOST}),
    "POST /v1/introduce": frozenset({Caller.STRANGER}),  # a host that was added meanwhile; the route checks it
}


def may_call(method: str, path: str) -> frozenset[Caller]:
    """Return the callers of a route. One that is not listed has none."""
    return MAY_CALL.get(f"{'GET' if method == 'HEAD' else method} {path}", frozenset())


def caller(
    who: Subject | None, *, me: str, members: Mapping[str, Member], credentials: Mapping[str, Credential], now_ms: int
) -> Caller:
    """Return the kind of caller. `who` is the subject of its certificate."""
    if who is None:
        return Caller.STRANGER
    if who == Subject(ADMINISTRATOR):
        return Caller.ADMINISTRATOR
    if who.holder is not None:
        credential = credentials.get(who.holder)
        if credential is None or credential.uid != who.uid:
            return Caller.REVOKED
        # TLS checks the date only in a full handshake. A connection or a session can outlast it.
        return Caller(credential.role.value) if now_ms < credential.expires_ms else Caller.EXPIRED
    member = members.get(who.name)
    if member is None or member.uid != who.uid:  # the certificate of a removed member is still valid
        return Caller.STRANGER
    return Caller.OWN_HOST if who.name == me else Caller.MEMBER


def signed(body: Any, credential: Credential) -> Any:
    """Return an operator's request as it may enter the log. Raises ValueError.

    Hooks read `by`, so it comes from the certificate. An administrator reads the reason among raftctl's
    own advice, so it loses the backticks that mark a command."""
    if reason := getattr(body, "reason", ""):
        reason = without_backticks(printable(" ".join(reason.split())))
        if len(reason) > REASON_LENGTH_MAX:
            raise ValueError(f"an operator's reason may have at most {REASON_LENGTH_MAX} characters")
        body = replace(body, reason=reason)
    return replace(body, by=author(credential))
