"""Hold what `status` claimed against what a failure really did. Pure functions."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

import msgspec

from tests.chaos.checker import Sighting, check_sighting
from tests.chaos.journal import HEALED, Happened, Operation, Outcome, Work


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """What `status` said when it was asked at the time `at`.

    `is_redundant`: members and settings are such that writes should survive any one failure.
    `can_be_lost`: what it said of the zone that is lost next; None if only a member is.
    `is_fresh`: a moment before, it said that this zone cannot be lost."""

    at: float
    health: str
    failures_tolerated: int
    at_risk: int | None
    is_redundant: bool = False
    can_be_lost: bool | None = None
    is_fresh: bool = False

    @property
    def promises_data(self) -> bool:
        return self.at_risk == 0 if self.can_be_lost is None else self.can_be_lost

    @property
    def promises_writes(self) -> bool:
        if self.can_be_lost is not None:
            return self.can_be_lost
        return self.failures_tolerated > 0 or (self.health == "ok" and self.is_redundant)

    def __str__(self) -> str:
        if self.can_be_lost is not None:
            return f"health {self.health}, can_be_lost {str(self.can_be_lost).lower()}"
        return f"health {self.health}, failures_tolerated {self.failures_tolerated}, at_risk {self.at_risk}"


class Trial(msgspec.Struct, frozen=True, kw_only=True):
    """A claim, and the failure of one member that followed it. The member was away from `failed_at` to `until`.

    Only writes that began after `counts_from` show that the cluster survived: before, an old lease may still hold.
    `cut_off`: the victim's own acknowledgements show nothing. `timed_out`: the cluster has had all its time.
    `sighting`: the rows of the member that accepted writes at the end.

    After a blackout, the other members were off too. `waited`: status said that they have forgotten, and how to go on.
    `may_wait`: they acknowledged from memory.

    If the victim is a zone, `zone_members` were away."""

    claim: Claim
    fault: str
    victim: str
    failed_at: float
    counts_from: float
    until: float
    cut_off: bool = False
    timed_out: bool = False
    sighting: Sighting | None = None
    waited: bool = False
    may_wait: bool = False
    zone_members: tuple[str, ...] = ()


class Judged(msgspec.Struct):
    """How many claims were judged, right or wrong. `disturbed`: trials in which something else happened.

    `waited`: blackouts after which the cluster waited for its primary, and said so.
    `zones`: claims that a zone can be lost; `fresh_zones` of them had just turned true.
    `unclaimed_zones`: zones that were lost without such a claim."""

    trials: int = 0
    disturbed: int = 0
    tolerated: int = 0
    nothing_at_risk: int = 0
    waited: int = 0
    zones: int = 0
    fresh_zones: int = 0
    unclaimed_zones: int = 0


def check_claims(
    trials: Iterable[Trial], operations: Sequence[Operation], deeds: Collection[Happened], judged: Judged
) -> list[str]:
    """Writes resumed where status promised it, and none is missing where it saw none at risk."""
    found = []
    for trial in trials:
        judged.trials += 1
        if any(_disturbs(deed, trial) for deed in deeds):
            judged.disturbed += 1
            continue
        false_claim = f"false claim ({trial.claim}) before {trial.fault} {trial.victim} @{trial.failed_at:.3f}"
        resumed = any(shows_survival(op, trial) for op in operations)
        if trial.waited and not resumed:
            judged.waited += 1
            if not trial.may_wait:
                found.append(f"{false_claim}: members have forgotten, although they acknowledge from disk")
        elif trial.claim.promises_writes and (resumed or trial.timed_out):
            judged.tolerated += not trial.zone_members
            judged.zones += bool(trial.zone_members)
            judged.fresh_zones += trial.claim.is_fresh
            if not resumed:
                found.append(f"{false_claim}: writes did not resume in {trial.until - trial.failed_at:.0f} s")
        judged.unclaimed_zones += trial.claim.can_be_lost is False
        if trial.claim.promises_data and trial.sighting:
            judged.nothing_at_risk += not trial.zone_members
            found += [f"{false_claim}: {text}" for text in check_sighting(trial.sighting, operations)]
    return found


def shows_survival(op: Operation, trial: Trial) -> bool:
    return (
        op.work is not Work.TOTAL
        and op.outcome in (Outcome.OK, Outcome.UNPROMISED)
        and trial.counts_from <= op.began
        and op.ended <= trial.until
        and not (trial.cut_off and op.member == trial.victim)
        and op.member not in trial.zone_members
    )


def _disturbs(deed: Happened, trial: Trial) -> bool:
    """Whether it happened during the trial, or so shortly before that status could not know it.

    A recovery is no excuse for a claim about a zone: status must not make it before it is true."""
    if trial.zone_members and deed.what == HEALED and deed.at < trial.claim.at:
        return False
    is_the_failure = deed.at == trial.failed_at
    return bool(deed.unsettles) and not is_the_failure and trial.claim.at - deed.unsettles < deed.at < trial.until
