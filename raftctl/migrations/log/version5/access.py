"""The rules for the credentials of viewers and operators."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.commands import Rejection
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5.state import ClusterState

CREDENTIALS_MAX: Final = 200
_LATEST_MS: Final = 10**14
_NAME: Final = re.compile("[A-Za-z0-9](?:[A-Za-z0-9._@-]{0,46}[A-Za-z0-9])?")
_RESERVED: Final = ("raftctl", "administrator")
_UID: Final = re.compile("[0-9a-f]{32}")
_SERIAL: Final = re.compile("[0-9A-F]{2,40}")


def what_is_wrong(name: str, members: Collection[str]) -> str:
    if _NAME.fullmatch(name) is None:
        return f"the name {name!r} must have 1 to 48 characters: letters and digits, and between them . _ @ or -"
    if name.lower() in (*_RESERVED, *map(str.lower, members)):
        return f"the name {name} stands for a member, the administrator or raftctl itself"
    return ""


def without(state: ClusterState, uids: Collection[str]) -> ClusterState:
    return replace(state, credentials={name: one for name, one in state.credentials.items() if one.uid not in uids})


def _grant(state: ClusterState, command: c.GrantAccess) -> ClusterState | Rejection:
    new = command.credential
    is_sound = _UID.fullmatch(new.uid) and _SERIAL.fullmatch(new.authority) and (0 < new.expires_ms < _LATEST_MS)
    if not is_sound or what_is_wrong(new.name, state.members):
        return Rejection.INVALID_CREDENTIAL
    others = without(state, (command.replaces,)).credentials
    if new.name in others:
        return Rejection.ALREADY_GRANTED
    if len(others) >= CREDENTIALS_MAX:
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
