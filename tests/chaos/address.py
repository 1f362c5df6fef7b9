"""The checks of a run with a VIP: where the address is, and that dead controllers stop no writes. Pure functions."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable, Sequence
from typing import Final

import msgspec

from raftctl.sandbox.cluster import Target
from tests.chaos.journal import Operation, Outcome, Work
from tests.chaos.schedule import Fault, Kind

VIP: Final = "vip"  # the end of the name of a client that knows only the VIP
STOP_SECONDS: Final = 3.0  # without an acknowledgement; a busy machine causes shorter pauses


class Spell(msgspec.Struct, frozen=True, kw_only=True):
    """From `since` to `until`, controllers were dead and writes on `primary` had to go on."""

    primary: str
    since: float
    until: float


def misplaced(primary: str | None, holders: Sequence[str], idle: Collection[str]) -> str:
    """Return what is wrong with the VIP of a healthy cluster, or "". `idle`: its clients that do not get on."""
    if list(holders) != [primary]:
        return f"the VIP is on {', '.join(holders) or 'no host'}, and the primary is {primary}"
    return f"{', '.join(idle)} cannot write at the VIP" if idle else ""


def must_go_on(fault: Fault, victim: str, *, primary: str, acks: int, data: int, members: int) -> bool:
    """Whether rule R14 covers this fault in a healthy semi-sync cluster of so many `data` members and `members`.

    If only the primary's controller is dead, the others fail over."""
    spares_the_primary = fault.kind is Kind.KILL_ALL or (fault.kind is Kind.KILL and victim != primary)
    return fault.target is Target.CONTROLLER and spares_the_primary and acks >= 1 and 2 * data > members


def check_spell(spell: Spell, operations: Iterable[Operation]) -> list[str]:
    """No write fails at the primary or at the VIP, and writes stop at neither.

    A write that has only waited too long, for example for another client's lock, counts as a pause."""
    writes = [op for op in operations if op.work is not Work.TOTAL and spell.since <= op.ended <= spell.until]
    ways = {
        "at the VIP": [op for op in writes if op.client.endswith(VIP)],
        f"on {spell.primary}": [op for op in writes if not op.client.endswith(VIP) and op.member == spell.primary],
    }
    found = []
    for where, some in ways.items():
        if failed := [op for op in some if op.error and not op.waited]:
            first = f"first of {failed[0].client} @{failed[0].ended:.3f}: {failed[0].error}"
            found.append(f"{len(failed)} errors {where} while only controllers were dead, {first}")
        acknowledged = sorted(op.ended for op in some if op.outcome in (Outcome.OK, Outcome.UNPROMISED))
        found += [
            f"no write {where} for {after - before:.1f} s @{before:.3f} while only controllers were dead"
            for before, after in itertools.pairwise([spell.since, *acknowledged, spell.until])
            if after - before > STOP_SECONDS
        ]
    return found
