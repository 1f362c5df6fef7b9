"""The migration's steps on files, without hosts."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from raftctl.migrations.format1_files import _HERE, MemberFiles, check, convert_logs, old_secrets


def migrate_members(directories: Sequence[Path]) -> None:
    """Convert the `raftctl_dir` of all members of a stopped cluster, on this machine. Does not touch MySQL.

    Raises RaftctlError."""
    members = [MemberFiles(_HERE, str(directory)) for directory in directories]
    pending = check(members)
    for member in pending:
        member.park()
    if len(pending) == len(members):
        convert_logs(pending)
    for member in pending:
        old = old_secrets(_HERE, member.layout.secrets)
        member.convert(old.converted() if old else None)
    for member in pending:
        member.release()
