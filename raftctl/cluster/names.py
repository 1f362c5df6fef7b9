"""Names of members: any host name or IP address, and what stands for it where there is less room."""

from __future__ import annotations

import base64
import hashlib
import ipaddress
import re
from collections.abc import Collection
from typing import Final

from raftctl.errors import UsageError

NAME_RULE: Final = "an IP address, or up to 253 letters, digits, '-', '_' and '.', with 1 to 63 in each dotted part"
LABEL: Final = r"[A-Za-z0-9_][A-Za-z0-9_-]{0,62}"
_HOST_NAME: Final = re.compile(rf"(?=.{{1,253}}$){LABEL}(?:\.{LABEL})*")
REPLICATION_USER_PREFIX: Final = "raftctl_repl_"
_ACCOUNT_ROOM: Final = 32 - len(REPLICATION_USER_PREFIX)  # MySQL allows 32 characters
_DIGEST_LENGTH: Final = 10


ADMIN_USER = "raftctl"
FENCER_USER = "raftctl_fence"
READER_USER = "raftctl_read"
SOURCE_CHANNEL_PREFIX: Final = "raftctl_source_"
REPLICATION_USERS_LIKE = REPLICATION_USER_PREFIX.replace("_", r"\_") + "%"
# A catch-up without fsyncs (rule R21). Both logs still reach the page cache, so a crash of mysqld alone loses nothing.
RELAXED: Final = ("sync_binlog = 0", "innodb_flush_log_at_trx_commit = 2")


def is_valid(name: str) -> bool:
    return _HOST_NAME.fullmatch(name) is not None or ("%" not in name and is_address(name))


def shortened(name: str, room: int) -> str:
    """Return `name` if it has at most `room` characters, else its start, `~` and a digest.

    No valid name contains `~`, so the result is never another member's name. Stored names depend on this function."""
    if len(name) <= room:
        return name
    digest = base64.b32encode(hashlib.sha256(name.encode()).digest()).decode().lower()
    return f"{name[: room - _DIGEST_LENGTH - 1].rstrip('.')}~{digest[:_DIGEST_LENGTH]}"


def in_account(name: str) -> str:
    """Return what stands for the member in the name of its replication account."""
    return shortened(name, _ACCOUNT_ROOM)


def replication_user(member: str) -> str:
    """Return the account with which `member` replicates."""
    return REPLICATION_USER_PREFIX + in_account(member)


def full_name(typed: str, names: Collection[str]) -> str:
    """Return the one of `names` that a person means: `db1` stands for `DB1.example.com`.

    Returns `typed` if it matches none. Raises UsageError if it matches several."""
    if typed in names:
        return typed
    start = f"{typed.lower()}."
    found = sorted({name for name in names if f"{name.lower()}.".startswith(start) and not is_address(name)})
    if len(found) > 1:
        raise UsageError(f"{typed} can mean {' or '.join(found)}", hint="give the full name")
    return found[0] if found else typed


def is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


# A witness's log (rule R26). The primary's shipper reads the binary log under this UUID and server id.
SHIPPER_UUID: Final = "72616674-6374-6c00-0000-736869707065"
SHIPPER_SERVER_ID: Final = 4294967294
FEED_USER: Final = "raftctl_witness_log"  # with this name, a member's receiver gets that log from its own controller


def consul_service(cluster: str) -> str:
    """Return the service in Consul that leads to the primary."""
    return f"{cluster}-primary"
