"""Derive `Fitness.only_filtered` for a report of 1.5.0, which tells it only in words.

Without it, rows that a removed common filter has dropped would hold up a failover that both releases make."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.migrations.log.quotes import rewritten
from raftctl.reports.facts import Fitness

_BEGINNING: Final = "lacks the rows that "  # the other reasons begin with "lacks the rows of"
_SIGN: Final = b"dropped while all data members had it"


def with_only_filtered[T](value: T, encoded: bytes) -> T:
    """Complete each report in `value`. `encoded`: its bytes, which are quicker to search."""
    completed: T = rewritten(value, Fitness, _completed) if _SIGN in encoded else value
    return completed


def _completed(fitness: Fitness) -> Fitness:
    return replace(fitness, only_filtered=True) if fitness.missing_rows.startswith(_BEGINNING) else fitness
