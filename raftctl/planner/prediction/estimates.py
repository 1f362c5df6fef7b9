"""The words for estimated times and for sizes, which `status`, `explain` and `doctor` share."""

from __future__ import annotations


def about(seconds: float | None) -> str:
    if seconds is None:
        return "an unknown time"
    if seconds < 120:
        return f"about {round(seconds, 1 if seconds < 10 else 0):g} s"
    return f"about {seconds / 60:.0f} min" if seconds < 7200 else f"about {seconds / 3600:.1f} h"


def hours_text(seconds: float) -> str:
    if seconds < 3600:
        return f"less than an hour ({about(seconds)})"
    return f"about {seconds / 3600:,.{1 if seconds < 36_000 else 0}f} hours"


def backlog_text(transactions: int, seconds: float | None, statement: str | None = None) -> str:
    """`statement`: the long one that the applier works on."""
    work = "at an unknown rate" if seconds is None else f"{about(seconds)} of work"
    if statement:
        work = f"now {statement}, " + ("and raftctl cannot tell how long that takes" if seconds is None else work)
    return f"{transactions:,} transaction{'' if transactions == 1 else 's'} left to apply, {work}"
