"""The base classes of all errors that raftctl raises on purpose.

Each package derives its own errors from these and defines them next to the code that raises them. Errors of libraries
are translated where the library is called."""

from __future__ import annotations

from collections.abc import Iterable

from raftctl import __version__
from raftctl.advice import Advice, Command

# This ends a hint to copy the administrator's directory.
OR_RECOVER = Advice("If it is lost, run ", Command("access recover"))


class RaftctlError(Exception):
    """An error to show to the user.

    `what` says what failed, `causes` why, and `hint` what to do. Notes (`add_note`) say what state things are in.
    The terminal shows each on a line of its own. `str(error)` has `what` and the causes in one line, for logs and JSON.

    Pass another error in `causes`, not as a part of the message. Write a command in backticks, without -i and -c."""

    exit_code = 1

    def __init__(self, message: str, *, causes: Iterable[str | Exception] = (), hint: str = "") -> None:
        given = list(causes)
        super().__init__(f"{message}: {'; '.join(map(str, given))}" if given else message)
        self.what = message
        self.causes: tuple[str, ...] = tuple(line for cause in given for line in _lines(cause))
        self.hint = hint


def _lines(cause: str | Exception) -> tuple[str, ...]:
    return (cause.what, *cause.causes) if isinstance(cause, RaftctlError) else (str(cause),)


def of_member(name: str, cause: str | Exception) -> str:
    """Return `cause` with the member's name in front. An error of its host has the name already."""
    return f"{name}: {str(cause).removeprefix(f'{name}: ')}"


class UsageError(RaftctlError):
    """A flag, a name or the inventory is wrong. raftctl changed nothing."""

    exit_code = 2


class EarlierFormatError(UsageError):
    """The file `name` needs a migration, see `raftctl.migrations`."""

    def __init__(self, name: str) -> None:
        hint = "it migrates the whole cluster (docs/operate/upgrade.md); for a sandbox, run `raftctl sandbox up DIR`"
        super().__init__(f"{name} has a format that needs a migration: run `raftctl bootstrap`", hint=hint)


class LaterFormatError(UsageError):
    """`what` has the format `number`, which only a later raftctl can read."""

    def __init__(self, what: str, *, written_by: str, number: int) -> None:
        writer = f"raftctl {written_by}" if written_by else "a later raftctl"
        super().__init__(
            f"{what} was written by {writer} in format {number}, which raftctl {__version__} cannot read",
            hint="upgrade raftctl on your machine, then on the hosts with `raftctl bootstrap`; do not change the file",
        )


class NoQuorumError(RaftctlError):
    """The controllers have no quorum, or no member is reachable."""

    exit_code = 3


class RefusedError(RaftctlError):
    """A change was refused. `reason` is a short code, such as `no-primary`."""

    def __init__(self, message: str, *, reason: str, causes: Iterable[str | Exception] = (), hint: str = "") -> None:
        super().__init__(message, causes=causes, hint=hint)
        self.reason = reason


class HostError(RaftctlError):
    """A host is unreachable, or a command or file operation on it failed."""


class MySQLError(RaftctlError):
    """A MySQL call failed.

    `code` is the error number of server or client, 0 if there is none. The message quotes no data, and may go anywhere.
    `full_text` is the server's own. Use it only for a statement that the reader has written."""

    def __init__(self, message: str, *, code: int = 0, hint: str = "", full_text: str = "") -> None:
        super().__init__(message, hint=hint)
        self.code = code
        self.full_text = full_text or message


class CorruptLogError(RaftctlError):
    """Raft's write-ahead log is damaged before its last record.

    A crash leaves at most an incomplete last record, which raftctl removes. Other damage is never repaired."""
