"""Part of the pre-start check: no shared variable may keep mysqld down. This needs neither controller nor quorum."""

from __future__ import annotations

from pathlib import Path

from raftctl.member_files.variables import LEDGER, STARTS, Starts
from raftctl.mysql.binlog import unacknowledged
from raftctl.mysql.binlog.reader import BinlogError, open_binlog
from raftctl.mysql.data_directory import change_persisted
from raftctl.mysql.observe.files import ServerFiles


def withhold(directory: Path, files: ServerFiles) -> list[str]:
    """Count this attempt, and return the variables whose new values it must do without. Raises OSError, ValueError.

    A value that needs a restart gets one attempt, and only after a clean shutdown. A value that was set online has
    worked so far, so it goes only if a start has failed without the others."""
    ledger = LEDGER.load(directory)
    if ledger is None or not ledger.variables:
        return []
    starts = STARTS.load(directory) or Starts()
    new = {name: one for name, one in ledger.variables.items() if not one.is_proven}
    untried = {name: one.started_persisted for name, one in new.items() if one.needs_restart}
    names = change_persisted(files, untried) if untried and (starts.count or _has_crashed(files)) else []
    if starts.count and not names:
        names = change_persisted(files, {name: one.started_persisted for name, one in new.items()})
    STARTS.save(directory, Starts(starts.count + 1, starts.withheld | dict.fromkeys(names, starts.count + 1)))
    return names


def _has_crashed(files: ServerFiles) -> bool:
    try:
        with open_binlog(unacknowledged.last_file(files), owner=files.owner) as binlog:
            return binlog.in_use
    except BinlogError:  # an encrypted one does not tell
        return False
