"""Judge the base backups by the cluster's comparisons of its members (rules R19, R27). No I/O.

A trial restore compares two copies of one replica, so it cannot tell whether that replica is right. A comparison with
the primary can, but may end days later. Its answer is stored as a further `Verification`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.stored import Verification
from raftctl.cluster.comparisons import WrongData, listed
from raftctl.reports.backups import Order, VerificationResult

_LATER_SECONDS: Final = 0.001  # of two records about one trial, the later one counts


def verdicts(catalog: Catalog, history: str, order: Order, now: float) -> Iterator[Verification]:
    """Yield what the repository does not say yet."""
    done = catalog.verifications(history)
    for trial in done:
        if trial.awaits and order.proven.get(trial.server_uuid, 0.0) >= trial.awaits:
            yield _amended(trial, awaits=0.0)
    serial = done[-1].serial if done else 0
    if _is_unnoted(catalog, history, order):
        serial += 1
        yield Verification(
            history=history,
            serial=serial,
            at=now,
            outcome=VerificationResult.DIFFERENT,
            why=f"a member that differed in {listed(order.served)} has become the primary",
            compared_at=order.promoted,
            is_promotion=True,
        )
    for member, wrong in sorted(order.wrong.items()):
        why = f"{member} differed from the primary in {listed(wrong.tables)}"
        # Such a trial has blamed the earlier base backup for what the member has done since.
        tables = set(wrong.tables)
        blaming = [one for one in done if tables & set(one.tables) and _covers(wrong, one.server_uuid, one.compared_at)]
        explained = (one for one in blaming if one.outcome.is_failure and tables.issuperset(one.tables))
        yield from (_amended(one, outcome=VerificationResult.SKIPPED, why=why) for one in explained)
        right_at = _last_right(catalog, history, wrong, blaming)
        for base in catalog.bases(history):
            if _covers(wrong, base.server_uuid, base.at) and base.at > right_at and not catalog.is_wrong(base):
                serial += 1
                yield Verification(
                    history=history,
                    serial=serial,
                    at=now,
                    outcome=VerificationResult.DIFFERENT,
                    why=f"{why}, and has made the base backup {base.copy[:8]}",
                    member=member,
                    base=base.copy,
                    is_finding=True,
                )


def _is_unnoted(catalog: Catalog, history: str, order: Order) -> bool:
    """Whether all base backups have the rows of an earlier primary, and the repository does not say so yet."""
    bases, done = catalog.usable_bases(history), catalog.verifications(history)
    is_noted = any(one.is_promotion and one.compared_at == order.promoted for one in done)
    return bool(order.served and bases) and not is_noted and all(base.at < order.promoted for base in bases)


def _amended(trial: Verification, **changes: object) -> Verification:
    return replace(trial, snapshot="", at=trial.at + _LATER_SECONDS, **changes)


def _covers(wrong: WrongData, server_uuid: str, at: float) -> bool:
    is_in_time = wrong.since_ms < 1000 * at and (not wrong.until_ms or 1000 * at <= wrong.until_ms)
    return server_uuid == wrong.server_uuid and is_in_time


def _last_right(catalog: Catalog, history: str, wrong: WrongData, blaming: list[Verification]) -> float:
    """Return a time up to which the difference cannot have existed, as far as the repository shows that."""
    earlier = {one.base for one in blaming if set(wrong.tables) <= set(one.tables)}  # another table may have old drift
    own = [base.at for base in catalog.bases() if base.copy in earlier and base.server_uuid == wrong.server_uuid]
    hazards = catalog.unrepeatable(history) if wrong.is_rewritten else []
    causes = [one.since for one in hazards if wrong.since_ms < 1000 * one.since <= wrong.at_ms]
    return max(min(own, default=0.0), min(causes, default=0.0))
