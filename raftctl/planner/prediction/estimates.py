"""The words for a backlog, which `status`, `explain` and `doctor` share."""

from __future__ import annotations

from raftctl.durations import about


def backlog_text(transactions: int, seconds: float | None, statement: str | None = None) -> str:
    """`statement`: the long one that the applier works on."""
    work = "at an unknown rate" if seconds is None else f"{about(seconds)} of work"
    if statement:
        work = f"now {statement}, " + ("and raftctl cannot tell how long that takes" if seconds is None else work)
    return f"{transactions:,} transaction{'' if transactions == 1 else 's'} left to apply, {work}"
