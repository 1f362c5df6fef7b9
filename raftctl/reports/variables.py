"""What members tell of their MySQL variables. `cluster/settings/variables.py` has the rules for the shared ones."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster.settings.variables import OF_ONE_HOST

_MUST_DIFFER: Final = re.compile(
    rf"{OF_ONE_HOST}|.*(dir|_directory|(?<!core)_file|_basename|(?<!file)_path)|(log_bin|relay_log)_index|relay_log"
    r"|log_error|secure_file_priv|.*ssl_(ca|capath|cert|key)|(super_)?read_only|offline_mode|sync_relay_log"
    r"|rpl_semi_sync_.*_(enabled|count)|clone_valid_donor_list|binlog_expire_logs_auto_purge"
    r"|group_replication_(local_address|group_seeds|member_weight|clone_threshold)"
)


class Variable(msgspec.Struct, frozen=True):
    """A running value. `source`: an option file, `default`, `SET GLOBAL` or the like."""

    value: str
    source: str = ""


class VariablesReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where a mysqld deviates from the settings with this `number`. All other shared variables are in force there.

    `pending` wait for a restart. Each has the log's value with which mysqld runs, None if the log had none.
    `fatal`: those of them with which it did not start. `differing`: why a variable has another value."""

    number: int
    pending: dict[str, str | None] = {}
    fatal: tuple[str, ...] = ()
    differing: dict[str, str] = {}


class ClientUsage(msgspec.Struct, frozen=True, omit_defaults=True):
    """What applications use on the primary, and what a replica could give them. Accounts are (user, host)."""

    max_allowed_packet: int
    max_user_connections: int = 0
    most_of_one_user: int = 0  # sessions
    in_use: tuple[tuple[str, ...], ...] = ()
    lacking: tuple[tuple[str, ...], ...] = ()


def differences(members: Mapping[str, Mapping[str, Variable]]) -> dict[str, dict[str, Variable]]:
    """Return {name: {member: its value}} where members differ, but need not. Only those that have a variable count."""
    names = sorted({name for found in members.values() for name in found if not _MUST_DIFFER.fullmatch(name)})
    table = {name: {member: found[name] for member, found in members.items() if name in found} for name in names}
    return {name: row for name, row in table.items() if len({one.value for one in row.values()}) > 1}
