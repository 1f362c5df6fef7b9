"""The directory that RAFTCTL_CREDENTIALS names: the administrator's, or one from `raftctl access grant`.

    credential.json        whose it is, and the members at the time of the grant
    ca.crt                 to verify the controllers
    client.crt client.key  to show to them
    members.json           the members as they were last seen, if they differ and the directory is writable

The role and the expiry in `credential.json` only make errors early and clear. The controllers go by their log."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.client.selection import CREDENTIALS_VARIABLE
from raftctl.cluster.rules.access import NOT_ALLOWED
from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.rules.membership import what_is_wrong
from raftctl.cluster.state import AccessRole, Credential, Member
from raftctl.errors import RefusedError, UsageError
from raftctl.formats import from_stored

FILE: Final = "credential.json"
MEMBERS_FILE: Final = "members.json"
WARNING_SECONDS: Final = 30 * 86_400
ASK_AGAIN: Final = "ask the administrator for a new credential (docs/operate/security.md)"
_ADMINISTRATORS_FILES: Final = frozenset({"ca.key", "secrets.json"})


class CredentialError(UsageError):
    """This machine's credential is of no use. That says nothing about the cluster's health."""


class Grant(msgspec.Struct, frozen=True):
    """The content of `credential.json`."""

    cluster: str
    credential: Credential
    members: dict[str, Member]

    def __post_init__(self) -> None:
        if not are_usable(self.members):
            raise ValueError("its list of members is invalid")

    def require_unexpired(self) -> None:
        mine = self.credential
        if time.time() * 1000 >= mine.expires_ms:
            text = f"the credential of {mine.name} expired at {utc(mine.expires_ms)}, by this machine's clock"
            raise CredentialError(text, hint=ASK_AGAIN)

    def require(self, role: AccessRole | None, what: str) -> None:
        """Raise RefusedError unless this credential has `role`. None stands for the administrator."""
        mine = self.credential
        if mine.role is not role:
            who = "an operator or the administrator" if role else "the administrator"
            raise RefusedError(
                f"{what} is for {who}, and the credential of {mine.name} has the role {mine.role}",
                reason=NOT_ALLOWED,
                hint=f"nothing was changed. Ask {who}; with the administrator's files, unset {CREDENTIALS_VARIABLE}",
            )


def are_usable(members: Mapping[str, Member]) -> bool:
    return bool(members) and not any(name != one.name or what_is_wrong(one) for name, one in members.items())


def named_directory() -> Path | None:
    """Return the directory, None if the variable is not set. Raises CredentialError."""
    named = os.environ.get(CREDENTIALS_VARIABLE)
    if named == "":  # probably a mistake in a script, which must not run as the administrator for it
        raise CredentialError(f"{CREDENTIALS_VARIABLE} is empty", hint="name a directory, or unset the variable")
    return None if named is None else Path(named).absolute()


def named_grant() -> Grant | None:
    """Return the viewer's or operator's credential, None for the administrator. Raises UsageError."""
    if (directory := named_directory()) is None:
        return None
    path = directory / FILE
    try:
        if not presence.exists(path) and any(presence.exists(directory / name) for name in _ADMINISTRATORS_FILES):
            return None
        return from_stored(path.read_bytes(), Grant, name=str(path))
    except OSError as error:
        hint = f"{CREDENTIALS_VARIABLE} must name the whole directory of a credential, and this user must own it"
        raise CredentialError(f"cannot read the credential {path}: {error.strerror}", hint=hint) from None
    except msgspec.DecodeError as error:
        raise CredentialError(f"the credential {path} is damaged", causes=[error], hint=ASK_AGAIN) from None


def expiry_warning() -> str:
    """Return a warning if the credential expires soon, else "". Never raises."""
    with contextlib.suppress(UsageError):
        if (grant := named_grant()) and 0 < grant.credential.expires_ms / 1000 - time.time() < WARNING_SECONDS:
            return f"the credential of {grant.credential.name} expires at {utc(grant.credential.expires_ms)}"
    return ""
