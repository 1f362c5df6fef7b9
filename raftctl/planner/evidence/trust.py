"""Whether a member's rows can be trusted (rule R25).

Promotion, the readers' health checks, the choice of a donor and the choice of who makes backups all ask `distrust`.
To add a reason, add one line to `_doubts`. The primary's own rows are the cluster's, so it serves and gives copies
whatever this module says. Whether a member may acknowledge is another question (`semi_sync/sync_set.py`)."""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

from raftctl.advice import Advice
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.state import ClusterState
from raftctl.planner.refusal import Reason, Refusal
from raftctl.reports.differences import Differs
from raftctl.reports.facts import Fitness, MemberReport

READERS_LAG_SECONDS: Final = 10.0  # beyond a configured delay. With more, `status` warns, and `/replica` says no


class Use(enum.Flag):
    """What the rows are needed for."""

    READS = enum.auto()
    BACKUP = enum.auto()  # for the archive; for a base backup if no donor and no primary can make it
    DONOR = enum.auto()
    SWITCHOVER = enum.auto()
    FAILOVER = enum.auto()
    FOUNDING = enum.auto()  # to start a lost MySQL group again, or to go on as its last member


_COPY: Final = Use.BACKUP | Use.DONOR
_CHOICES: Final = Use.READS | _COPY | Use.SWITCHOVER  # the primary can do these instead
_ALL: Final = _CHOICES | Use.FAILOVER | Use.FOUNDING
_DIFFERS: Final = "differs from the primary in {}"


class Distrust(NamedTuple):
    """One reason against a member's rows. `bars`: the uses that it rules out.

    `can_be_accepted`: a person can let a failover promote the member anyway, and so give up what it lacks."""

    code: str
    bars: Use
    reason: Reason
    text: str
    can_be_accepted: bool = False


def _doubts(report: MemberReport) -> list[Distrust]:
    """Return all that speaks against the member's rows, the gravest first."""
    fitness, seen, name = report.fitness, report.observation, report.member
    filters, delay = (seen.by_hand.filters, seen.by_hand.delay_seconds) if seen else ((), 0)
    differs = report.differs
    lacks, no_target = _lacks(fitness), Reason.NO_TARGET
    is_filtered = fitness.only_filtered and not fitness.emptied
    # A group's founder may have errant transactions: those of a second group can be the newest writes.
    no_primary = _CHOICES | Use.FAILOVER
    table = (
        (report.unfit, "unfit", no_primary, no_target, "is unfit: {}"),
        (report.incomplete, "incomplete", _ALL, no_target, "must be rebuilt"),
        (report.errant, "errant", no_primary, Reason.ERRANT_TRANSACTIONS, "has errant transactions {}"),
        # Later writes may have got the same GTIDs, so its own prove nothing.
        (report.has_given_up, "given-up", no_primary, no_target, "has writes that the cluster has given up"),
        # To promote damaged data is better than to lose a write that no other member has.
        (report.damage, "damaged", _CHOICES | Use.FOUNDING, Reason.DAMAGED_DATA, "has damaged data, says InnoDB: {}"),
        (not is_filtered and lacks, "rows-missing", _ALL, no_target, "{}"),
        # The DBA has decided that these rows are not protected, so they hold up no failover.
        (is_filtered and lacks, "rows-filtered", _CHOICES, no_target, "{}"),
        # A failover compares the transactions themselves (rule R16).
        (report.lost, "lost", _CHOICES, Reason.MISSING_TRANSACTIONS, "has lost transactions that it had: {}"),
        (differs and differs.tables, "data-differs", _barred_by(differs), Reason.DATA_DIFFERS, _DIFFERS),
        # Readers may want such a replica, but a copy of it is not a copy of the primary.
        (fitness.unfit_as_data, "unfit-as-data", _COPY, no_target, "would be unfit as a data member: {}"),
        (", ".join(filters), "filtered", _COPY, no_target, "has {}"),
        (delay, "delayed", _COPY, no_target, "has a delay of {} s"),
    )
    return [
        Distrust(code, bars, reason, f"{name} {text.format(found)}", can_be_accepted=code == "rows-missing")
        for found, code, bars, reason, text in table
        if found
    ]


def _barred_by(differs: Differs | None) -> Use:
    """A failover may promote such a member, as the last resort (rule R27)."""
    if differs is None or not differs.is_avoided:
        return Use.DONOR
    if differs.is_wrong:
        return _CHOICES
    return _COPY | Use.READS if differs.has_other_rows else _COPY


def _lacks(fitness: Fitness) -> str:
    """Say which rows the member lacks although it has their GTIDs, "" if none."""
    return fitness.missing_rows or (f"lacks the rows of {', '.join(fitness.emptied)}" if fitness.emptied else "")


def distrust(report: MemberReport, use: Use, *, accepts_loss: bool = False) -> Distrust | None:
    """Return the gravest reason not to rely on this member's rows for `use`, None if there is none."""
    barring = (one for one in _doubts(report) if use in one.bars and not (accepts_loss and one.can_be_accepted))
    return next(barring, None)


def refuse_switchover(report: MemberReport | None) -> Refusal | None:
    if report is None or (found := distrust(report, Use.SWITCHOVER)) is None:
        return None
    return Refusal(found.reason, found.text, report.member)


def refuse_promotion(state: ClusterState, report: MemberReport, use: Use, *, accepts_loss: bool) -> Refusal | None:
    """Refuse to promote the member after a failure. With the reason WOULD_LOSE_WRITES, a person can overrule that.

    The last primary gives up nothing, whatever it lacks."""
    name = report.member
    if (found := distrust(report, use, accepts_loss=accepts_loss or name == state.last_primary)) is None:
        return None
    if not found.can_be_accepted:
        return Refusal(found.reason, found.text, name)
    way_out = Advice(f"Bring {state.last_primary} back to keep these rows. To promote {name} without them, run ", FLAG)
    return Refusal(Reason.WOULD_LOSE_WRITES, Advice(found.text, ". ", way_out), name)


def drawback(report: MemberReport) -> int:
    """Rank the candidates of a failover: 0 if nothing speaks against the member, more for a graver doubt."""
    if (found := distrust(report, Use.SWITCHOVER)) is None:
        return int(report.differs is not None)
    return 2 + found.can_be_accepted + 2 * (found.reason is Reason.DAMAGED_DATA)


def is_wrong(report: MemberReport | None) -> bool:
    """Whether the member differs so that it acknowledges only while no other replica can."""
    return report is not None and report.differs is not None and report.differs.is_wrong


def changed_rows(state: ClusterState, report: MemberReport) -> str:
    """Say which rows applications would miss, or find changed, after the promotion of this member. "" if none."""
    differs = f"{report.member} {_DIFFERS.format(report.differs.tables)}" if report.differs else ""
    return "; ".join(filter(None, (lacking_rows(state, report), differs)))


def lacking_rows(state: ClusterState, report: MemberReport) -> str:
    """Say which rows the promotion of this member would give up, "" if none."""
    lacks = _lacks(report.fitness)
    return f"{report.member} {lacks}" if lacks and report.member != state.last_primary else ""
