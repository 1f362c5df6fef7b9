"""The words for estimated times, which `status` and `explain` share."""

from __future__ import annotations


def about(seconds: float | None) -> str:
    if seconds is None:
        return "an unknown time"
    if seconds < 120:
        return f"about {round(seconds, 1 if seconds < 10 else 0):g} s"
    return f"about {seconds / 60:.0f} min" if seconds < 7200 else f"about {seconds / 3600:.1f} h"


def backlog_text(transactions: int, seconds: float | None) -> str:
    work = "at an unknown rate" if seconds is None else f"{about(seconds)} of work"
    return f"{transactions:,} transaction{'' if transactions == 1 else 's'} left to apply, {work}"
