"""Decide when MySQL's own expiry of binary logs must pause, because it could purge what is not archived.

During such a *hold*, the controller purges the files that are both expired and archived."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

MARGIN_SECONDS: Final = 3600.0  # mysqld also purges when it starts, before its controller can act
RESERVE_BYTES_MAX: Final = 40 << 30


class HoldDecision(enum.Enum):
    """Only HOLD keeps MySQL from purging. The other values say why not."""

    HOLD = "binary logs could expire before they are archived, so raftctl purges them instead of MySQL"
    NOT_NEEDED = "MySQL's own settings purge the binary logs again"
    NO_ROOM = "their disk is nearly full. Free some space"
    NO_SWITCH = "before MySQL 8.0.29, raftctl cannot prevent that. Raise binlog_expire_logs_seconds"
    NO_PRIVILEGE = "raftctl's account lacks BINLOG_ADMIN. Run `raftctl bootstrap`"


class Means(msgspec.Struct, frozen=True, kw_only=True):
    """What a hold needs of the server, and of the disk with its binary logs. `file_bytes`: max_binlog_size."""

    has_switch: bool
    may_purge: bool
    free_bytes: int
    total_bytes: int
    file_bytes: int


def is_near(expiry_seconds: float, *, behind_seconds: float, interval_seconds: float, last: HoldDecision) -> bool:
    """Whether a file that is not archived may expire soon. The lag of a working archive does not flip the answer."""
    slack = 0.0 if last is HoldDecision.NOT_NEEDED else 2 * interval_seconds
    return 0 < expiry_seconds <= max(behind_seconds, 0.0) + MARGIN_SECONDS + slack


def verdict_when_near(means: Means, last: HoldDecision) -> HoldDecision:
    if not means.has_switch:
        return HoldDecision.NO_SWITCH
    if not means.may_purge:
        return HoldDecision.NO_PRIVILEGE
    # After a hold, MySQL purges only when it begins the next file.
    reserve = max(min(means.total_bytes // 10, RESERVE_BYTES_MAX), means.file_bytes)
    return (
        HoldDecision.HOLD
        if means.free_bytes >= reserve * (1.5 if last is HoldDecision.NO_ROOM else 1)
        else HoldDecision.NO_ROOM
    )
