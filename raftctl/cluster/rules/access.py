"""The credentials of viewers and operators in the cluster state.

A credential is a client certificate of the cluster's CA. The certificate has only a name and a random uid. It counts
while the state lists both, so a name that is granted again does not revive an earlier certificate."""

from __future__ import annotations

import enum
import re
from collections.abc import Collection
from typing import Final

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import ClusterState, Credential

replace = msgspec.structs.replace

CREDENTIALS_MAX: Final = 200
SECONDS_MAX: Final = 3650 * 86_400
_LATEST_MS: Final = 10**14  # in the year 5138, which can still be printed
_NAME: Final = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9._@-]{0,46}[A-Za-z0-9])?")  # it fits into a common name
_RESERVED: Final = ("raftctl", "administrator")
_UID: Final = re.compile(r"[0-9a-f]{32}")
_SERIAL: Final = re.compile(r"[0-9A-F]{2,40}")

# Why a controller refuses a credential
REVOKED: Final = "credential-revoked"  # or this controller has not applied the grant yet
EXPIRED: Final = "credential-expired"
NOT_ALLOWED: Final = "not-allowed"

Position = tuple[int, int]
"""How far a controller has come: its incarnation, and the last log entry that it has applied."""


class Validity(enum.StrEnum):
    VALID = "valid"
    EXPIRED = "expired"
    VOID = "void"  # the CA that signed it has been replaced


class AccessList(msgspec.Struct, frozen=True):
    """The answer of `GET /v1/access`. Both mappings are by name."""

    position: Position
    credentials: dict[str, Credential]
    validity: dict[str, Validity]

    @property
    def valid(self) -> dict[str, Credential]:
        return {name: one for name, one in self.credentials.items() if self.validity[name] is Validity.VALID}


def validity(credential: Credential, *, now_ms: int, authorities: Collection[str]) -> Validity:
    if credential.authority not in authorities:
        return Validity.VOID
    return Validity.VALID if now_ms < credential.expires_ms else Validity.EXPIRED


def author(credential: Credential) -> str:
    """Return its holder as the history names it. No member, and nothing that raftctl does by itself, has this form."""
    return f"{credential.role}:{credential.name}"


def what_is_wrong(name: str, members: Collection[str]) -> str:
    """Return why a credential cannot have this name, "" if it can."""
    if _NAME.fullmatch(name) is None:
        return f"the name {name!r} must have 1 to 48 characters: letters and digits, and between them . _ @ or -"
    if name.lower() in (*_RESERVED, *map(str.lower, members)):
        return f"the name {name} stands for a member, the administrator or raftctl itself"
    return ""


def without(state: ClusterState, uids: Collection[str]) -> ClusterState:
    return replace(state, credentials={name: one for name, one in state.credentials.items() if one.uid not in uids})


def _grant(state: ClusterState, command: c.GrantAccess) -> ClusterState | Rejection:
    new = command.credential
    is_sound = _UID.fullmatch(new.uid) and _SERIAL.fullmatch(new.authority) and 0 < new.expires_ms < _LATEST_MS
    if not is_sound or what_is_wrong(new.name, state.members):
        return Rejection.INVALID_CREDENTIAL
    others = without(state, (command.replaces,)).credentials
    if new.name in others:
        return Rejection.ALREADY_GRANTED
    if len(others) >= CREDENTIALS_MAX:  # until then, `access list` shows what needs to be granted again
        others = {name: one for name, one in others.items() if one.expires_ms > command.at_ms}
    if len(others) >= CREDENTIALS_MAX:
        return Rejection.TOO_MANY_CREDENTIALS
    new = replace(new, granted_by=command.by, granted_ms=command.at_ms)
    return replace(state, credentials=others | {new.name: new})


def _revoke(state: ClusterState, command: c.RevokeAccess) -> ClusterState | Rejection:
    if command.name not in state.credentials:
        return Rejection.NOTHING_TO_DO
    return without(state, (state.credentials[command.name].uid,))


HANDLERS: dict[type, c.Handler] = {c.GrantAccess: _grant, c.RevokeAccess: _revoke}
