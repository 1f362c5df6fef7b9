"""Hold what `status` claimed against what a failure really did, and against what a client saw. Pure functions."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final

import msgspec

from tests.chaos.administrator.person import first_command
from tests.chaos.administrator.promises import Check, Problem, Promise, Violation, means_waiting, only_waiting
from tests.chaos.checker import Sighting, check_sighting
from tests.chaos.journal import HEALED, Happened, Operation, Outcome, Work

LAG_LIMIT_SECONDS: Final = 10.0  # the default of `check lag`, and what the observer asks of `GET /replica`
LAG_TOLERANCE_SECONDS: Final = 5.0
WRITE_PAUSE_SECONDS: Final = 5.0  # writes work if one was acknowledged so recently
NOTICE_SECONDS: Final = 20.0  # for so long, `status` may be behind the truth
MINUTE: Final = 60.0
WRITES_RETURN_SECONDS: Final = (
    MINUTE  # the longest fixed wait of a safety rule is 30 s (R24), and a failover may follow
)
_LOOKS_MIN: Final = 3  # on a slow machine, two looks can be far apart and each catch a passing state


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


class Destroyed(msgspec.Struct, frozen=True, kw_only=True):
    """All hosts lost power by `fault`, and `victim` its disk. The cluster was healthy, so raftctl's promise holds.

    `sighting`: the rows of the member that took writes afterwards; None if none did without a person."""

    fault: str
    victim: str
    failed_at: float
    sighting: Sighting | None


class Judged(msgspec.Struct):
    """How many claims were judged, right or wrong. `disturbed`: trials in which something else happened.

    `waited`: blackouts after which the cluster waited for its primary, and said so.
    `zones`: claims that a zone can be lost; `fresh_zones` of them had just turned true.
    `unclaimed_zones`: zones that were lost without such a claim.
    `destroyed`: disks. After `lost_writes` of these, an acknowledged write was gone. After `stayed_closed`, no member
    took writes."""

    trials: int = 0
    disturbed: int = 0
    tolerated: int = 0
    nothing_at_risk: int = 0
    waited: int = 0
    zones: int = 0
    fresh_zones: int = 0
    unclaimed_zones: int = 0
    destroyed: int = 0
    lost_writes: int = 0
    stayed_closed: int = 0


def check_destroyed(disks: Iterable[Destroyed], operations: Sequence[Operation], judged: Judged) -> list[str]:
    """Writes resume by themselves, on a member that has every acknowledged one."""
    found = []
    for disk in disks:
        broken = f"broken promise after {disk.fault} {disk.victim} @{disk.failed_at:.3f}"
        missing = check_sighting(disk.sighting, operations) if disk.sighting else []
        judged.destroyed += 1
        judged.lost_writes += bool(missing)
        judged.stayed_closed += disk.sighting is None
        found += [
            f"{broken}: {text}" for text in (missing if disk.sighting else ["writes do not resume by themselves"])
        ]
    return found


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


# --- what a client sees while a fault lasts -----------------------------------------------------------


class Reading(msgspec.Struct, frozen=True, kw_only=True):
    """One member as a reader finds it, and what raftctl says of it.

    `staleness_seconds`: the age of the oldest acknowledged row that it lacks; None if it cannot be read.
    `copied_bytes`: how far its running CLONE is; 0 if none runs, None if it does not tell.
    `lag_seconds`: the figure of `status`.
    `serves`: whether `GET /replica` with the limit answers 200; None for the primary, or without an answer.
    `has_controller`: its controller answers.
    `is_informed`: its controller can have the primary's reports. Without them, raftctl promises no true lag."""

    member: str
    staleness_seconds: float | None
    copied_bytes: int | None = 0
    lag_seconds: float | None = None
    serves: bool | None = None
    has_controller: bool = True
    is_informed: bool = True

    @property
    def is_stale(self) -> bool:
        return (self.staleness_seconds or 0.0) > LAG_LIMIT_SECONDS + LAG_TOLERANCE_SECONDS

    @property
    def is_fresh(self) -> bool:
        seconds = self.staleness_seconds
        return seconds is not None and seconds < LAG_LIMIT_SECONDS - LAG_TOLERANCE_SECONDS

    @property
    def is_harmed(self) -> bool:
        return self.staleness_seconds is None or self.staleness_seconds > LAG_LIMIT_SECONDS

    def __str__(self) -> str:
        if self.staleness_seconds is None:
            return f"{self.member} cannot be read"
        return f"{self.member} lacks a row that is {self.staleness_seconds:.0f} s old"


class Look(msgspec.Struct, frozen=True, kw_only=True):
    """What raftctl said, and what a client saw, `at` seconds into a trial.

    `headline`, `cause`, `next_step`: the paragraphs of the short `status`; "" if it has none.
    `warnings`: the codes of `status` that the catalogue calls a warning or critical.
    `notified`: the problems of which a receiver has heard at these levels, and not yet of their end.
    `write_pause_seconds`: the time since the last acknowledged write; 0 while the application is idle.
    `are_writes_barred`: the fault lets no member take writes, whatever raftctl does."""

    at: float
    health: str
    check: Check
    lag_check: Check
    headline: str = ""
    cause: str = ""
    next_step: str = ""
    problems: tuple[Problem, ...] = ()
    warnings: frozenset[str] = frozenset()
    notified: frozenset[str] = frozenset()
    write_pause_seconds: float = 0.0
    readings: tuple[Reading, ...] = ()
    voters: frozenset[str] = frozenset()
    are_writes_barred: bool = False

    @property
    def says_ok(self) -> bool:
        return self.health == "ok" or self.check.is_ok

    @property
    def says_wait(self) -> bool:
        return means_waiting(self.next_step) or only_waiting(self.problems)

    @property
    def writes_work(self) -> bool:
        return self.write_pause_seconds <= WRITE_PAUSE_SECONDS

    @property
    def could_take_writes(self) -> list[str]:
        """The voters that have applied every acknowledged row, while a majority runs with mysqld and controller.

        That majority can fence the rest and acknowledge, and it needs no applier for either."""
        voters = [one for one in self.readings if one.member in self.voters]
        running = [one for one in voters if one.has_controller and one.staleness_seconds is not None]
        if self.are_writes_barred or 2 * len(running) <= len(self.voters):
            return []
        return [one.member for one in running if one.staleness_seconds == 0]

    @property
    def harm(self) -> list[str]:
        """What a client suffers."""
        writes = [] if self.writes_work else [f"no write for {self.write_pause_seconds:.0f} s"]
        return writes + [str(reading) for reading in self.readings if reading.is_harmed]

    @property
    def is_well(self) -> bool:
        return self.check.is_ok and not self.harm

    def __str__(self) -> str:
        codes = ", ".join(f"{problem.member} {problem.code}" for problem in self.problems) or "no problem"
        return f"{', '.join(self.harm) or 'no harm'}; status: {codes}" + (
            f"; next: {self.next_step}" if self.next_step else ""
        )


def check_looks(looks: Sequence[Look]) -> list[Violation]:
    """Return the first lasting violation of each claim."""
    found = [*_lasting_falsehoods(looks), *itertools.islice(_needless_outages(looks), 1)]
    for promise, seconds, applies, complaint in _CLAIMS_OVER_TIME:
        for span in _spans(looks, applies, seconds):
            if text := complaint(span):
                found.append(Violation(promise, f"{_times(span)}, {text}: {span[-1]}"))
                break
    return found


def is_settled(looks: Sequence[Look]) -> bool:
    """Whether a fault that stays has nothing more to show, so that the person may begin to repair.

    That is so when it has been told of and each claim has had the time to be false, or when a wait has run out."""
    last = looks[-1]
    if {Promise.HARM_WARNS, Promise.WARNING_IS_SENT} & {found.promise for found in check_looks(looks)}:
        return True
    harmed = list(itertools.takewhile(lambda look: look.harm, reversed(looks)))[::-1]
    may_tell_more = last.says_wait or last.warnings - last.notified  # each warning has its own delay
    needed_seconds = MINUTE if may_tell_more else NOTICE_SECONDS + 2 * LAG_TOLERANCE_SECONDS
    if not harmed or last.at - harmed[0].at < needed_seconds:
        return False
    recent = [look for look in harmed if last.at - look.at <= NOTICE_SECONDS]
    return bool(last.warnings & last.notified) and not (last.says_wait and _advances(recent))


def owes_writes(looks: Sequence[Look]) -> bool:
    """Whether writes are down although a member could take them, and raftctl still has time to bring them back."""
    outage = list(itertools.takewhile(lambda look: not look.writes_work, reversed(looks)))[::-1]
    return any(look.could_take_writes for look in outage) and _needless_seconds(outage) < WRITES_RETURN_SECONDS


def _needless_outages(looks: Sequence[Look]) -> Iterator[Violation]:
    for writes_work, row in itertools.groupby(looks, lambda look: look.writes_work):
        outage = list(row)
        if not writes_work and (seconds := _needless_seconds(outage)) >= WRITES_RETURN_SECONDS:
            last = next(look for look in reversed(outage) if look.could_take_writes)
            text = f"{' or '.join(last.could_take_writes)} could have taken writes for {seconds:.0f} s"
            yield Violation(Promise.WRITES_RETURN, f"{_times(outage)}, {text}: {last}")


def _needless_seconds(outage: Sequence[Look]) -> float:
    """The times add up, so that a loop of failovers and restarts is no excuse."""
    pairs = itertools.pairwise(outage)
    return sum(now.at - before.at for before, now in pairs if before.could_take_writes and now.could_take_writes)


def _lasting_falsehoods(looks: Sequence[Look]) -> Iterator[Violation]:
    told = {look.at: {(promise, about): text for promise, about, text in _falsehoods(look)} for look in looks}
    for key in dict.fromkeys(key for falsehoods in told.values() for key in falsehoods):
        if span := next(_spans(looks, lambda look, key=key: key in told[look.at], NOTICE_SECONDS), None):
            yield Violation(key[0], f"{_times(span)}, {told[span[-1].at][key]}")


def _falsehoods(look: Look) -> Iterator[tuple[Promise, str, str]]:
    """Yield what is untrue in one look: the promise, the statement that it is about, and a text."""
    if not look.writes_work:
        silence = f"no write was acknowledged for {look.write_pause_seconds:.0f} s"
        if look.says_ok:
            yield Promise.OK_IS_TRUE, "writes", f"{silence}, but health is {look.health}: {look.check.line}"
        if look.headline.endswith(("accepts writes", "accept writes")):
            yield Promise.WRITES_ARE_TRUE, "headline", f"{silence}, but `status` says: {look.headline}"
    for reading in look.readings:
        if reading.is_informed:
            yield from _false_lags(look, reading)
    is_current = look.writes_work and all(reading.is_fresh for reading in look.readings)
    if is_current and "s behind" in look.lag_check.line:
        yield Promise.LAG_IS_TRUE, "check lag", f"no member is behind, but `check lag` says: {look.lag_check.line}"
    of_cause, of_next = first_command(look.cause), first_command(look.next_step)
    if of_cause and of_next and of_cause != of_next:
        yield Promise.ONE_NEXT_STEP, "next", f"the cause advises `{of_cause}`, but the next step is `{of_next}`"


def _false_lags(look: Look, reading: Reading) -> Iterator[tuple[Promise, str, str]]:
    member, truth, said = reading.member, reading.staleness_seconds, reading.lag_seconds
    if truth is not None and said is not None and not _agrees(said, truth, look.write_pause_seconds):
        yield Promise.LAG_IS_TRUE, f"status {member}", f"{reading}, but its lag_seconds is {said:.1f}"
    if reading.is_stale and look.lag_check.is_ok:
        yield Promise.LAG_IS_TRUE, f"check lag {member}", f"{reading}, but `check lag` says: {look.lag_check.line}"
    if reading.is_stale and reading.serves:
        yield Promise.LAG_IS_TRUE, f"serves {member}", f"{reading}, but GET /replica?lag={LAG_LIMIT_SECONDS:g}s is 200"
    if reading.is_stale and reading.serves and look.says_ok:
        yield Promise.OK_IS_TRUE, f"reads {member}", f"{reading} and serves reads, but: {look.check.line}"
    if reading.is_fresh and reading.serves is False and look.says_ok:
        yield Promise.LAG_IS_TRUE, f"refuses {member}", f"all is OK and {member} is current, but it gets no readers"


def _agrees(lag_seconds: float, staleness_seconds: float, write_pause_seconds: float) -> bool:
    """While writes hang, a member may also be behind by a write that is not acknowledged yet."""
    most = max(staleness_seconds, write_pause_seconds)
    return staleness_seconds - LAG_TOLERANCE_SECONDS <= lag_seconds <= most + LAG_TOLERANCE_SECONDS


def _spans(looks: Sequence[Look], applies: Callable[[Look], object], seconds: float) -> Iterator[Sequence[Look]]:
    """For each look, yield the shortest row of looks that ends with it, lasts `seconds`, and in which all apply."""
    row: list[Look] = []
    for look in looks:
        row = [*row, look] if applies(look) else []
        while len(row) > _LOOKS_MIN and look.at - row[1].at >= seconds:
            row = row[1:]
        if len(row) >= _LOOKS_MIN and look.at - row[0].at >= seconds:
            yield row


def _advances(span: Sequence[Look]) -> bool:
    """Whether a client sees things get better: writes resume, or a member catches up, returns or is being copied."""
    first, last = span[0], span[-1]
    if last.writes_work and not first.writes_work:
        return True
    return any(map(_member_advances, zip(*(look.readings for look in span), strict=True)))


def _member_advances(readings: Sequence[Reading]) -> bool:
    before, now = readings[0].staleness_seconds, readings[-1].staleness_seconds
    catches_up = readings[0].is_harmed and now is not None and (before is None or now < before - 1.0)
    return catches_up or _is_being_copied(readings)


def _is_being_copied(readings: Sequence[Reading]) -> bool:
    """A copy that starts over does not advance, however many bytes each attempt moves."""
    copied = [reading.copied_bytes for reading in readings if reading.copied_bytes is not None]
    while copied and not copied[-1]:  # it may have ended
        copied.pop()
    return len(set(copied) - {0}) > 1 and copied == sorted(copied)


def _waits_in_vain(span: Sequence[Look]) -> str:
    return "" if _advances(span) else "the advice was to wait, and nothing got better"


def _stays_unwarned(span: Sequence[Look]) -> str:
    return "" if _advances(span) else "no problem was a warning, and nothing got better"


def _stays_untold(span: Sequence[Look]) -> str:
    lasting = frozenset.intersection(*(look.warnings for look in span))
    is_told = any(look.warnings & look.notified for look in span)
    return f"no notification told of {', '.join(sorted(lasting))}" if lasting and not is_told else ""


def _denies_progress(span: Sequence[Look]) -> str:
    """Only a new warning counts: one about earlier attempts may stay while the next attempt runs."""
    before, now = ({one.member for one in look.problems if one.code == "no-progress"} for look in (span[0], span[-1]))
    blamed = now - before
    for readings in zip(*(look.readings for look in span), strict=True):
        if readings[0].member in blamed and readings[0].copied_bytes and _is_being_copied(readings):
            return f"the copy to {readings[0].member} advanced, but `status` began to report no-progress"
    return ""


# Each row has a promise, a duration, the looks that count, and the complaint about a span of such looks.
_CLAIMS_OVER_TIME: Final = (
    (Promise.WAITING_HELPS, MINUTE, lambda look: look.says_wait, _waits_in_vain),
    (Promise.HARM_WARNS, MINUTE, lambda look: look.harm and not look.warnings, _stays_unwarned),
    (Promise.WARNING_IS_SENT, MINUTE, lambda look: look.warnings, _stays_untold),
    (Promise.PROGRESS_IS_SEEN, NOTICE_SECONDS, lambda look: True, _denies_progress),
)


def _times(span: Sequence[Look]) -> str:
    return f"from +{span[0].at:.0f} s to +{span[-1].at:.0f} s"
