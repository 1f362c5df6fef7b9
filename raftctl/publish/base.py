"""What DNS and Consul have in common, and the one place that corrects a record."""

from __future__ import annotations

import dataclasses
import socket
from collections.abc import Callable
from typing import Final, Protocol

from raftctl.errors import RaftctlError
from raftctl.reports.publishing import Primary, Stamp, owner_of, standing_of

CALL_SECONDS: Final = 5.0
_ATTEMPTS: Final = 3  # a predecessor's last write may come between a read and a write

Dial = Callable[[str, int, float], socket.socket]  # host, port, timeout. Raises OSError or HostError


class PublishError(RaftctlError):
    """The server does not answer, or refuses. The message has no secret."""


class WrongRecordError(PublishError):
    """The record was read, is wrong, and could not be corrected."""


class TakenError(WrongRecordError):
    """The record has a stamp that a controller may not replace."""


@dataclasses.dataclass(frozen=True)
class Found[V]:
    """A record as it was read. `leads_to`: for people; "" if nowhere. `content`: for its `Record` alone.

    `places`: the addresses to which it leads, with the port if the record has one.
    `strays`: addresses to which the name also leads, by entries that are not raftctl's to remove."""

    stamp: Stamp | None
    leads_to: str
    content: V
    strays: frozenset[str] = frozenset()
    places: frozenset[str] = frozenset()


class Record[V](Protocol):
    """The primary's record on one server. A connection or a request may take CALL_SECONDS. Raises PublishError."""

    target: str
    title: str  # for messages

    def read(self) -> Found[V]: ...

    def is_right(self, found: Found[V], primary: Primary) -> bool: ...

    def write(self, found: Found[V], stamp: Stamp, primary: Primary | None) -> bool:
        """Write all or nothing. Return False if the stamp has changed since `found`. No `primary`: only the stamp."""

    def rehearse(self, primary: Primary) -> str:
        """Let the server check the permission to `write`, without a change. Return where the write would go."""


def dial_directly(host: str, port: int, timeout: float) -> socket.socket:
    return socket.create_connection((host, port), timeout)


def reason_of(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return f"no answer in {CALL_SECONDS:g} s"
    return str(getattr(error, "strerror", None) or error) or "the connection ended"


def keep[V](record: Record[V], stamp: Stamp, primary: Primary) -> bool:
    """Make the record lead to `primary`, and return whether that took a write. Raises PublishError.

    Only a read decides that it does: a DNS server accepts some updates that it then ignores."""
    found = record.read()
    for attempt in range(_ATTEMPTS + 1):
        if found.stamp is not None and not standing_of(found.stamp, stamp).may_be_replaced:
            raise TakenError(f"it belongs to {owner_of(found.stamp, stamp)}, and {_where(found)}")
        if found.stamp == stamp and record.is_right(found, primary):
            if strays := sorted(found.strays - {primary.ip}):
                raise WrongRecordError(f"somebody else has registered {', '.join(strays)} for the same service")
            return attempt > 0
        if attempt < _ATTEMPTS:
            try:
                record.write(found, stamp, primary)
                found = record.read()
            except PublishError as error:
                raise WrongRecordError(f"it {_where(found)}", causes=[error], hint=error.hint) from None
    raise WrongRecordError(f"it {_where(found)}, although raftctl has written it {_ATTEMPTS} times")


def _where[V](found: Found[V]) -> str:
    return f"leads to {found.leads_to}" if found.leads_to else "leads nowhere"
