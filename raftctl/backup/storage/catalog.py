"""What the repository holds of one cluster, and what can be restored from it. No I/O. Times are Unix seconds.

A *history* is a sequence of transactions in which each GTID has one meaning. A restore begins a new one, and so does
every loss of writes. A history has *base backups*, and *segments* of the binary log. One with a parent also uses the
parent's, but only for the transactions that it began with: what a restore has given up is never replayed (rule R19)."""

from __future__ import annotations

import datetime as dt
import functools
import itertools
import math
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

import msgspec

from raftctl.backoff import doubled
from raftctl.backup.storage.stored import (
    AnyStored,
    BackupHistory,
    Base,
    Copy,
    Segment,
    ServerSettings,
    Unrepeatable,
    Verification,
)
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.reports.backups import Lineage, Order, Question, Schedule, Summary, VerificationResult, Verified

_ABANDONED_SECONDS: Final = 600.0
_FUTURE_SECONDS: Final = 60.0  # what is dated further ahead was dated by a wrong clock
_NAMED_TABLES: Final = 10
_RETRY_SECONDS: Final = 3600.0
_DOUBLINGS_MAX: Final = 10
_HAZARD_PAUSE_SECONDS: Final = 60.0
_HAZARD_MEMORY_SECONDS: Final = 86400.0
_MICROSECOND: Final = 1e-6
_READING_SECONDS: Final = 3600.0  # a reader may act on a list of the snapshots for so long
_UNCLAIMED_SECONDS: Final = 3 * 86400.0


class Window(NamedTuple):
    """A route leads to every time from `first` to `last`, and on to the state `gtids`."""

    history: str
    first: float
    last: float
    gtids: GTIDSet


class Doubt(NamedTuple):
    """Why a base backup may not lead to the cluster's rows at any time from `since` on."""

    since: float
    why: str


class Piece(msgspec.Struct, frozen=True):
    """The transactions `gtids` of a segment."""

    segment: Segment
    gtids: GTIDSet


class Route(msgspec.Struct, frozen=True):
    """Replaying `pieces` on `base` gives exactly the transactions `gtids` of `history`.

    `settings`: those that the base and the pieces name, as far as they are known."""

    history: str
    gtids: GTIDSet
    base: Base
    pieces: tuple[Piece, ...]
    settings: dict[str, ServerSettings] = {}


def timestamp(time: float) -> str:
    """Return the time as in RFC 3339."""
    return dt.datetime.fromtimestamp(time, dt.UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")


class ForeignRepository(RefusedError):
    def __init__(self) -> None:
        super().__init__(
            "the repository has the backups of an earlier cluster of this name, so nothing is written to it",
            reason="foreign-repository",
            hint="run `raftctl restore --latest`, or choose another backup.repository",
        )


def _last_passed(done: list[Verification]) -> Verification | None:
    return next((one for one in reversed(done) if one.outcome is VerificationResult.PASSED and not one.awaits), None)


def _tried_at(bases: Iterable[Base], done: Iterable[Verification], now: float) -> list[float]:
    times = [backup.at for backup in bases if backup.verification] + [one.compared_at for one in done]
    return [at for at in times if at and at <= now + _FUTURE_SECONDS]


def _open_troubles(done: list[Verification]) -> list[Verification]:
    """Return those that did not pass, since the last one that compared rows and passed.

    A second copy of the same replica does not show that its rows are right. Only the cluster's answer does."""
    troubles: list[Verification] = []
    for verification in done:
        if verification.outcome is not VerificationResult.PASSED:
            troubles.append(verification)
        elif verification.compared_at:
            troubles = [one for one in troubles if verification.awaits and one.outcome is VerificationResult.DIFFERENT]
    return troubles


def _last_trial(done: list[Verification]) -> Verification | None:
    return next((one for one in reversed(done) if one.compared_at), None)


def _replacement_at(done: list[Verification]) -> float | None:
    """Return when a base backup is due because of these results. With None, the next scheduled one tries again."""
    if not (troubles := _open_troubles(done)):
        return None
    *earlier, last = troubles
    if (trial := _last_trial(done)) and trial.awaits and trial.serial > last.serial:  # that was the retry
        return None
    if last.outcome is VerificationResult.SKIPPED:  # it could not run, and would not now
        return None
    if last.is_finding:
        # A comparison condemns the member's base backups at once, and later the one that was under way.
        # It makes further ones only while no other member can, and that may last.
        further = len({one.at for one in troubles if one.is_finding and one.member == last.member}) - 2
        return last.at + _pause_after(further) if further > 0 else 0.0
    is_first_failure = not any(trouble.outcome.is_failure for trouble in earlier)
    came_with_a_new_base = bool(last.compared_at) and not last.is_promotion
    return 0.0 if is_first_failure or not came_with_a_new_base else None


def _pause_after(failures: int) -> float:
    return doubled(_RETRY_SECONDS, failures - 1, most=_RETRY_SECONDS * 2**_DOUBLINGS_MAX)


def _question(trial: Verification) -> Question | None:
    if trial.tables and trial.outcome is VerificationResult.DIFFERENT:
        return Question(trial.serial, trial.member, trial.compared_at, trial.tables)
    return Question(trial.serial, trial.member, trial.awaits) if trial.awaits else None


def _retry_at(bases: list[Base]) -> float | None:
    """Return when to try again for the rows that the last one has missed. The cause may last, so the pause doubles."""
    failures = len(list(itertools.takewhile(lambda base: base.missed, reversed(bases))))
    return bases[-1].finished + _pause_after(failures) if failures else None


def _due_after_hazard(bases: list[Base], unrepeatable: list[Unrepeatable], wrong: Collection[str]) -> float:
    """Return when a base backup is due for a hazard that the last one lacks. The `wrong` copies have ended none.

    An application may repeat such a statement all day. So the first is due at once, and then the pause begins with the
    time that a base backup takes, and grows fourfold with each that has followed a hazard within a day."""
    last = bases[-1]
    recent = (pair for pair in itertools.pairwise(bases) if pair[1].finished > last.finished - _HAZARD_MEMORY_SECONDS)
    made = sum(
        base.copy in wrong or any(one.first <= base.gtids and not one.is_within(before.cloned) for one in unrepeatable)
        for before, base in recent
    )
    pause = max(last.finished - last.at, _HAZARD_PAUSE_SECONDS) * 4.0 ** min(made - 1, _DOUBLINGS_MAX)
    return last.finished + min(pause, _HAZARD_MEMORY_SECONDS) if made else 0.0


def _without(windows: list[Window], spans: Iterable[tuple[float, float]]) -> list[Window]:
    """Each span includes its first moment, and not its last."""
    for since, after in spans:
        before = round(since - _MICROSECOND, 6)
        parts = (
            (one._replace(last=min(one.last, before)), one._replace(first=max(one.first, after))) for one in windows
        )
        windows = [part for part in itertools.chain.from_iterable(parts) if part.first <= part.last]
    return windows


class Catalog:
    """`is_whole`: every snapshot could be read. If not, nobody knows what the newest state is, or what is needed."""

    def __init__(self, stored: Iterable[AnyStored] = (), *, is_whole: bool = True) -> None:
        self.is_whole = is_whole
        self.stored: list[AnyStored] = []
        self.histories: dict[str, BackupHistory] = {}
        self.settings: dict[str, ServerSettings] = {}
        self._segments: dict[str, Segment] = {}
        self._bases: list[Base] = []
        self._copies: set[str] = set()
        self._wrong: dict[str, str] = {}  # why, by copy
        for item in stored:
            self.add(item)

    def add(self, item: AnyStored) -> None:
        self.stored.append(item)
        if isinstance(item, BackupHistory):
            # Of two members that began it at once, each has described its segments relative to its own start.
            twin = self.histories.get(item.history, item)
            self.histories[item.history] = max(twin, item, key=lambda it: (it.gtids.count(), it.began))
        elif isinstance(item, Segment) and item.serial >= self._segments.get(item.name, item).serial:
            self._segments[item.name] = item
        elif isinstance(item, ServerSettings):
            self.settings[item.name] = item
        elif isinstance(item, Base):
            self._bases.append(item)
        elif isinstance(item, Copy):
            self._copies.add(item.snapshot)
        elif isinstance(item, Verification) and item.is_finding:
            self._wrong[item.base] = item.why

    def is_wrong(self, base: Base) -> str:
        """Return why the base backup may have other rows than the cluster had, "" if nothing shows that."""
        return self._wrong.get(base.copy, "")

    # --- one history -----------------------------------------------------------------------------------

    def bases(self, history: str | None = None) -> list[Base]:
        """Return the base backups that were made in this history, or in any. The oldest comes first."""
        found = (backup for backup in self._bases if history in (None, backup.history) and backup.copy in self._copies)
        return sorted(found, key=lambda backup: backup.at)

    def segments(self, history: str) -> list[Segment]:
        """Return the history's own segments, in the order in which to replay them. Clocks do not decide that."""
        found = [segment for segment in self._segments.values() if segment.history == history]
        return sorted(found, key=lambda segment: (self.start_of(segment).count(), segment.to))

    def grown(self, segment: Segment) -> Segment:
        """Return the newest snapshot of this segment. It begins with the same bytes."""
        return self._segments.get(segment.name, segment)

    def start_of(self, segment: Segment) -> GTIDSet:
        return (self.histories[segment.history].gtids - segment.gtids) | segment.before

    def began(self, segment: Segment) -> float:
        """Return the time up to which the archive was complete without this segment."""
        count = segment.before.count()
        others = (
            other
            for other in self._segments.values()
            if other.history == segment.history and other.name != segment.name
        )
        ends = [other.to for other in others if other.before.count() + other.gtids.count() <= count]
        return max((at for at in (self.histories[segment.history].began, *ends) if at <= segment.to), default=0.0)

    def archived(self, history: str) -> GTIDSet:
        """Return the transactions up to the archive's end, with those in its gaps."""
        parts = (segment.before | segment.gtids for segment in self._segments.values() if segment.history == history)
        return self.histories[history].gtids | GTIDSet.union_of(parts)

    def newest(self, history: str) -> GTIDSet:
        """Return the last state that is known. A base backup may be ahead of the archive."""
        return self.archived(history) | GTIDSet.union_of(base.gtids for base in self.bases(history))

    def complete_to(self, history: str) -> float:
        ends = [segment for segment in self._segments.values() if segment.history == history]
        last = max(ends, key=lambda segment: ((segment.before | segment.gtids).count(), segment.to), default=None)
        return last.to if last else self.histories[history].began

    def pieces(self, history: str) -> list[Piece]:
        """Return all that this history may replay, in order. Pieces may overlap."""
        start = self.histories[history]
        inherited = self.pieces(start.parent) if start.parent in self.histories else []
        found = [Piece(part.segment, part.gtids & start.gtids) for part in inherited]
        found += [Piece(segment, segment.gtids) for segment in self.segments(history)]
        return [part for part in found if part.gtids]

    def unrepeatable(self, history: str) -> list[Unrepeatable]:
        """Return what a replay of this history may not repeat. The oldest comes first."""
        start = self.histories[history]
        inherited = self.unrepeatable(start.parent) if start.parent in self.histories else []
        found = [
            one if one.last <= start.gtids else msgspec.structs.replace(one, last=start.gtids)
            for one in inherited
            if one.first <= start.gtids
        ]
        own = (segment for segment in self._segments.values() if segment.history == history)
        return sorted([*found, *(one for segment in own for one in segment.unrepeatable)], key=lambda one: one.since)

    def unrepeatable_between(self, history: str, start: GTIDSet, end: GTIDSet) -> list[Unrepeatable]:
        """Return what a replay from the state `start` to the state `end` may meet."""
        if end <= start:
            return []
        return [one for one in self.unrepeatable(history) if one.first <= end and not one.is_within(start)]

    def doubts(self, history: str, base: Base) -> Iterator[Doubt]:
        """Yield what is known of rows that neither the base backup nor any binary log has."""
        if why := self.is_wrong(base):
            yield Doubt(-math.inf, why)
        for one in self.verifications(history):
            if one.outcome is VerificationResult.DIFFERENT and one.history == history and base.at < one.compared_at:
                why = f"rows have changed without the binary log before {timestamp(one.compared_at)}: {one.why}"
                yield Doubt(base.at if one.base == base.copy else one.compared_at, why)
        rebuilds = {segment.rebuilt for segment in self._segments.values() if segment.history == history}
        rebuilds |= {backup.rebuilt for backup in self.bases(history)}
        if later := [at for at in rebuilds if at > max(base.rebuilt, self.histories[history].began)]:
            risk = "If that was to spread rows that were written without the binary log, the base backup lacks them"
            uncovered = max((at for at in later if at <= base.at), default=min(later))
            yield Doubt(min(later), f"a member was rebuilt at {timestamp(uncovered)}. {risk}")

    def usable_bases(self, history: str) -> list[Base]:
        start = self.histories[history]
        inherited = self.usable_bases(start.parent) if start.parent in self.histories else []
        return [base for base in inherited if base.gtids <= start.gtids] + self.bases(history)

    def route(self, history: str, gtids: GTIDSet, *, base_id: str = "") -> Route | None:
        """Return the shortest way to the state `gtids`, None if there is none. `base_id`: begin with this backup.

        A longer way comes first if it adds no hazard, and the last base backup is wrong or has missed its rows."""
        bases = [
            backup for backup in self.usable_bases(history) if backup.gtids <= gtids and backup.copy.startswith(base_id)
        ]
        if not bases:
            return None
        bases = sorted(bases, key=lambda backup: backup.gtids.count())[::-1]
        right = [backup for backup in bases if self.is_wrong(bases[0]) and not self.is_wrong(backup)]
        fuller = [backup for backup in bases if backup.missed < bases[0].missed and self._may_stand_in(backup)] + right
        fuller = [one for one in fuller if not self.unrepeatable_between(history, one.cloned, bases[0].gtids)]
        fuller.sort(key=lambda backup: len(backup.missed))
        return next(filter(None, (self._route_from(base, history, gtids) for base in (*fuller, bases[0]))), None)

    def _may_stand_in(self, base: Base) -> bool:
        outcome = self.last_outcome(base)
        return not (base.origin.lacks_rows or self.is_wrong(base) or (outcome and outcome.is_damage))

    def _route_from(self, base: Base, history: str, gtids: GTIDSet) -> Route | None:
        missing, pieces = gtids - base.gtids, []
        for piece in self.pieces(history):
            if needed := piece.gtids & missing:
                pieces.append(Piece(piece.segment, needed))
                missing -= needed
        names = {base.settings, *(piece.segment.settings for piece in pieces)}
        return None if missing else Route(history, gtids, base, tuple(pieces), self._settings_named(names, base))

    def _settings_named(self, names: Collection[str], base: Base) -> dict[str, ServerSettings]:
        """A backup may name no settings. It then gets the first time zone that its cluster has recorded since."""
        found = {name: self.settings[name] for name in names if name in self.settings}
        later = (segment.settings for name in self.of_same_cluster(base.history) for segment in self.segments(name))
        if "" in names and (first := next(filter(None, map(self.settings.get, later)), None)):
            found[""] = msgspec.structs.replace(first, options=())
        return found

    def windows(self, history: str, *, only_right: bool = False) -> list[Window]:
        start, segments = self.histories[history], self.segments(history)
        starts = [(base.at, base.gtids) for base in self.bases(history) if not (only_right and self.is_wrong(base))]
        if start.parent and self.route(history, start.gtids):
            # A wrong clock may have dated its start. It must not leave the time until then to its parent alone.
            starts.insert(0, (min([start.began, *(segment.to for segment in segments)]), start.gtids))
        found: list[Window] = []
        for first, gtids in starts:
            if found and gtids <= found[-1].gtids and found[-1].first <= first <= found[-1].last:
                continue
            last, have = first, gtids
            for segment in segments:
                if not self.start_of(segment) <= have:
                    break
                last, have = max(last, segment.to), have | segment.gtids
            found.append(Window(history, first, last, have))
        return found

    def restorable(self, history: str) -> list[Window]:
        """Return the windows without the times for which a restore needs --accept-differences, or fails."""
        return _without(self.windows(history, only_right=True), self._at_risk(history))

    def _at_risk(self, history: str) -> list[tuple[float, float]]:
        """Return when each hazard or doubt begins, and the time of the base backup that is past it."""
        bases = [base for base in self.usable_bases(history) if not self.is_wrong(base)]
        found = [
            (one.since, min((base.at for base in bases if one.is_within(base.cloned)), default=math.inf))
            for one in self.unrepeatable(history)
        ]
        start, in_turn = self.histories[history], [base for base in bases if base.history == history]
        if start.parent and (inherited := self.route(history, start.gtids)) and inherited.base.history != history:
            in_turn.insert(0, inherited.base)
        for base, after in zip(in_turn, [*(base.at for base in in_turn[1:]), math.inf], strict=False):
            own_from = base.at if base.history == history else 0.0
            found += [(max(doubt.since, own_from), after) for doubt in self.doubts(history, base)]
        return [(since, after) for since, after in found if since < after]

    def summary(self, history: str, verify_schedule: Schedule | None = None, *, now: float = math.inf) -> Summary:
        """A base backup that is dated after `now` is not the newest: it would put off all others until that date."""
        archived, bases = self.archived(history), self.usable_bases(history)
        is_reached = any(archived <= window.gtids for window in self.windows(history))
        unrepeatable = self.unrepeatable(history)
        right = [base for base in reversed(bases) if not self.is_wrong(base)]
        ahead = [one for one in unrepeatable if not any(one.is_within(base.cloned) for base in right)]
        past = [base for base in bases if base.finished <= now + _FUTURE_SECONDS]
        own = [base for base in past if base.history == history]
        due = (_retry_at(past), _due_after_hazard(past, unrepeatable, self._wrong) if ahead and past else None)
        return Summary(
            archived=archived,
            complete_to=self.complete_to(history),
            last_backup=max((base.finished for base in past), default=None),
            reaches_back=self._reach(history, archived),
            has_gap=bool(bases) and not is_reached,
            needs_base=not is_reached or not self.bases(history),
            history=history,
            rebuilt=own[-1].rebuilt if own else None,
            verified=self.verified(history, verify_schedule, now=now),
            origin=past[-1].origin if past else None,
            missed=tuple(sorted(past[-1].missed)[:_NAMED_TABLES]) if past else (),
            retry_at=min((at for at in due if at is not None), default=None),
            hazard=ahead[0].hazard if ahead and bases else None,
        )

    def _reach(self, history: str, archived: GTIDSet) -> float | None:
        """Return the time from which on every point is restorable, None if the newest one is not."""
        firsts = [span.first for span in self.windows(history, only_right=True) if archived <= span.gtids]
        ends = [after for _, after in self._at_risk(history)]
        if not firsts or (reach := max([min(firsts), *ends])) == math.inf:
            return None
        if reach == (start := self.histories[history]).began and start.parent in self.histories:
            return self.summary(start.parent).reaches_back or reach
        return reach

    # --- verifications ---------------------------------------------------------------------------------

    def verifications(self, history: str) -> list[Verification]:
        """Return those of the cluster that has this history. The oldest comes first."""
        own = self.of_same_cluster(history)
        found = [item for item in self.stored if isinstance(item, Verification) and item.history in own]
        found.sort(key=lambda verification: (verification.serial, verification.at))
        return list({(one.serial, one.base): one for one in found}.values())  # see `verdicts.py`

    def last_outcome(self, base: Base) -> VerificationResult | None:
        """Return how the last restore from this base backup has ended, None if there was none."""
        outcomes = (
            verification.outcome
            for verification in reversed(self.verifications(base.history))
            if verification.base == base.copy
        )
        return next((outcome for outcome in outcomes if outcome is not VerificationResult.SKIPPED), None)

    def is_verified(self, base: Base) -> bool:
        """Whether it was read back or restored, has all tables, and no trial or comparison puts its rows in question.

        That a restore has given the cluster's rows is another statement: `Verified.passed_at`."""
        outcome, done = self.last_outcome(base), self.verifications(base.history)
        own = [one for one in done if (one.server_uuid, one.compared_at) == (base.server_uuid, base.at)]
        is_proven = _last_passed([one for one in done if one.base == base.copy and one.compared_at]) is not None
        is_open = not is_proven and any(one.awaits or one.outcome is VerificationResult.DIFFERENT for one in own)
        return not (base.emptied or self.is_wrong(base) or is_open) and (
            outcome is VerificationResult.PASSED if outcome else base.is_read_back
        )

    def _without_cured(self, done: list[Verification], bases: list[Base]) -> list[Verification]:
        """A finding and a promotion are no failed trials, so a later base backup of the primary's rows ends them."""
        right_at = max((backup.at for backup in bases if not self.is_wrong(backup)), default=-math.inf)
        cured = [one for one in done if one.is_promotion and one.compared_at <= right_at]
        cured += [one for one in done if one.is_finding and one.at < right_at]
        return [one for one in done if one not in cured]

    def _without_trials_of_wrong(self, done: list[Verification], bases: list[Base]) -> list[Verification]:
        """The trial that follows a base backup may end after the finding against that backup, and replaces nothing."""
        wrong = {(backup.server_uuid, backup.at) for backup in bases if self.is_wrong(backup)}
        return [one for one in done if (one.server_uuid, one.compared_at) not in wrong]

    def verified(self, history: str, schedule: Schedule | None = None, *, now: float = math.inf) -> Verified:
        own, done = self.of_same_cluster(history), self.verifications(history)
        bases, serial = [backup for backup in self.bases() if backup.history in own], done[-1].serial if done else 0
        done = self._without_cured(done, bases)
        passed = _last_passed(done)
        troubles = _open_troubles(done)
        is_unfinished = any(backup.verification > serial for backup in bases)
        since = max(_tried_at(bases, done, now), default=min(self.histories[name].began for name in own))
        scheduled = schedule.next_after(since) if schedule else None
        replacement = None if is_unfinished else _replacement_at(self._without_trials_of_wrong(done, bases))
        failures = [verification for verification in troubles if verification.outcome.is_failure]
        last = (failures or troubles)[-1] if troubles else None
        trial = _last_trial(done)
        return Verified(
            serial=serial,
            passed_at=passed.at if passed else None,
            seconds=passed.seconds if passed else None,
            outcome=last.outcome if last else VerificationResult.PASSED,
            why=last.why if last else "",
            is_unfinished=is_unfinished,
            due_at=min((at for at in (scheduled, replacement) if at is not None), default=None),
            question=_question(trial) if trial else None,
        )

    # --- which history ---------------------------------------------------------------------------------

    def of_same_cluster(self, history: str) -> list[str]:
        """Return the histories of the cluster that has this one, the oldest first. Several clusters can have one name:
        a lost one and its successor, or production and a drill."""
        ordered = sorted(self.histories.values(), key=lambda record: record.began)

        def cluster_of(record: BackupHistory) -> tuple[str, int]:
            if (
                not record.founded
                and (parent := self.histories.get(record.parent))
                and parent.cluster_id == record.cluster_id
            ):
                return cluster_of(parent)
            return record.cluster_id, record.founded or next(
                it.founded for it in ordered if it.cluster_id == record.cluster_id
            )

        own = cluster_of(self.histories[history]) if history in self.histories else None
        return [record.history for record in ordered if cluster_of(record) == own]

    def life(self, history: str) -> tuple[float, float]:
        """Return when the cluster with this history first and last wrote to the repository."""
        own = self.of_same_cluster(history)
        return self.histories[own[0]].began, max(max(self.histories[it].began, self.complete_to(it)) for it in own)

    def sources(self, history: str) -> set[str]:
        """Return the histories of this one's cluster, and of the clusters from whose backups that was restored."""
        found: set[str] = set()
        left = [history]
        while left:
            new = set(self.of_same_cluster(left.pop())) - found
            found |= new
            left += [self.histories[name].parent for name in new]
        return found

    def current(self, among: Collection[str] | None = None) -> BackupHistory | None:
        """Return the history that began last. A child counts as later than its parent, whatever the clocks said.

        One that another has outlived does not count: it was a restore that was cancelled. Between several clusters,
        this is only a guess: see `latest.py`."""

        def rank(record: BackupHistory) -> tuple[float, int]:
            began, depth = rank(self.histories[record.parent]) if record.parent in self.histories else (record.began, 0)
            return max(began, record.began), depth + 1

        names = self.histories if among is None else among
        ends = {name: max(self.histories[name].began, self.complete_to(name)) for name in names}
        alive = [self.histories[name] for name in names if ends[name] >= max(ends.values()) - _ABANDONED_SECONDS]
        return max(alive, key=rank, default=None)

    def history_for(self, order: Order, now: float) -> BackupHistory:
        """Return the history that a cluster with a working primary continues. A new one has no `snapshot` yet.

        Raises ForeignRepository: an empty cluster must not bury the backups from which it is to be restored."""
        assert order.executed is not None
        lineage = order.lineage
        own = [record for record in self.histories.values() if lineage.continues(record.lineage)]
        if not own:
            if not self._admits(lineage, order.required):
                raise ForeignRepository
            return self._after_loss(order) or BackupHistory.new(lineage, order.epoch, order.kept, began=now)
        last = max(own, key=lambda record: (record.epoch, record.began))
        # Of its own epoch, another member may have stored more than this report shows.
        if all(item.gtids <= order.executed for item in self._of(last.history) if item.epoch < order.epoch):
            return last
        return self._child(last.history, order, order.executed)

    def _of(self, history: str) -> list[BackupHistory | Base | Segment]:
        return [self.histories[history], *self.bases(history), *self.segments(history)]

    def _child(self, parent: str, order: Order, survived: GTIDSet) -> BackupHistory:
        common, began = self.archived(parent) & survived, self.complete_to(parent) + 0.001
        return BackupHistory.new(order.lineage, order.epoch, common, began=round(began, 6), parent=parent)

    def _after_loss(self, order: Order) -> BackupHistory | None:
        """Only what the primary had at its promotion is the parent's: it may have used lost numbers again since."""
        own = [name for name, record in self.histories.items() if order.lineage.is_same_cluster(record.lineage)]
        if (parent := self.current(own)) is None or not set(own) <= set(self.of_same_cluster(parent.history)):
            return None
        epoch = max(item.epoch for item in self._of(parent.history))
        later = [gtids for since, gtids in order.survived.items() if since > epoch]
        survived = functools.reduce(GTIDSet.__and__, later) if later else None
        return self._child(parent.history, order, survived) if survived else None

    def _admits(self, lineage: Lineage, founded_with: GTIDSet) -> bool:
        """Later transactions prove nothing: a new MySQL group of the same name uses the same GTIDs."""
        current = self.current()
        if current is None or not self.bases():
            return True
        if any(lineage.is_same_cluster(record.lineage) for record in self.histories.values()):
            return True
        newest = self.newest(current.history)
        return bool(newest) and newest <= founded_with  # raftctl was installed again on the same data

    # --- retention -------------------------------------------------------------------------------------

    def superseded(self, history: str) -> list[Segment]:
        """The last but one stays, for a reader that listed the snapshots just before the last one came."""
        own = self.of_same_cluster(history)
        segments = (item for item in self.stored if isinstance(item, Segment) and item.history in own)
        return [segment for segment in segments if segment.serial + 1 < self.grown(segment).serial]

    def expired(self, history: str, *, now: float, keep_seconds: float) -> list[AnyStored]:
        """Return what no restore to a time within `keep_seconds` needs. `history` is the cluster's own.

        Nothing expires while its newest state cannot be restored. Time counts only as far as the archive has come."""
        is_damaged = not self.is_whole or self.verified(history).outcome.is_damage
        if is_damaged or self.route(history, self.newest(history)) is None:
            return list(self.superseded(history))
        now = min(now, self.complete_to(history))
        spared = self._spared(history, now=now, keep_seconds=keep_seconds)
        cutoffs = {name: -math.inf if name in spared else now - keep_seconds for name in self.histories}
        needed = [item for name, cutoff in cutoffs.items() for item in self._needed(name, cutoff)]
        needed += [item for base in needed if isinstance(base, Base) for item in self._with_missed_rows(base)]
        passed = [
            it.serial
            for it in self.verifications(history)
            if it.compared_at and it.outcome is VerificationResult.PASSED
        ]
        kept = {item.copy if isinstance(item, Base) else item.name for item in needed}
        claimed = {base.copy: base for base in self.bases()}
        oldest = min((item.at for item in needed if isinstance(item, Base)), default=math.inf)

        def is_expired(item: AnyStored) -> bool:
            if isinstance(item, Copy):
                base = claimed.get(item.snapshot)
                return is_expired(base) if base else item.at < now - _UNCLAIMED_SECONDS
            if isinstance(item, BackupHistory | ServerSettings) or item.history not in self.histories.keys() - spared:
                return False
            if isinstance(item, Verification):
                is_a_doubt = item.outcome is VerificationResult.DIFFERENT and oldest < item.compared_at
                is_needed = item.base in kept or is_a_doubt
                return item.at < now - keep_seconds and not is_needed and item.serial < max(passed, default=0)
            if isinstance(item, Base):
                return item.copy not in kept
            return item.name not in kept or self._is_outgrown(item, now)

        return list(filter(is_expired, self.stored))

    def _with_missed_rows(self, base: Base) -> Iterator[Base | Segment]:
        """Yield the last base backup with the rows of each table that `base` has missed, and the way from there."""
        if not (left := base.missed):
            return
        own = self.of_same_cluster(base.history)
        earlier = [backup for backup in self.bases() if backup.history in own and backup.at < base.at]
        usable = [backup for backup in self.usable_bases(base.history) if backup.gtids <= base.gtids]
        for holder in reversed(earlier + [backup for backup in usable if backup.at < base.at]):
            if not holder.origin.lacks_rows and left - holder.missed:
                yield holder
                if route := self.route(base.history, base.gtids, base_id=holder.copy):
                    yield from (piece.segment for piece in route.pieces)
                if self._may_stand_in(holder):
                    left &= holder.missed

    def _is_outgrown(self, segment: Segment, now: float) -> bool:
        """Whether a later snapshot of the same segment replaces this one. A reader may still use the last but one."""
        grown = self.grown(segment)
        is_last_but_one = segment.serial + 1 == grown.serial
        may_be_read = is_last_but_one and grown.to > now - _READING_SECONDS
        return segment.serial < grown.serial and not may_be_read

    def _spared(self, history: str, *, now: float, keep_seconds: float) -> set[str]:
        """Return the histories of other clusters that this one must leave alone.

        It clears away a predecessor, and a drill that was made of it, once they have been silent for their own
        `backup.keep`. Any other cluster that worked at the same time may be production."""

        def is_over(other: str) -> bool:
            ended = self.life(other)[1]
            segments = [segment for name in self.of_same_cluster(other) for segment in self.segments(name)]
            keep = max(segments, key=lambda segment: segment.to).keep if segments else 0.0
            is_related = ended <= self.life(history)[0] or history in self.sources(other)
            return is_related and ended < now - max(keep, keep_seconds)

        return {name for name in self.histories.keys() - self.of_same_cluster(history) if not is_over(name)}

    def _needed(self, history: str, cutoff: float) -> Iterator[Base | Segment]:
        bases, segments = self.bases(history), self.segments(history)
        if max([self.complete_to(history), *(base.at for base in bases)]) < cutoff:
            return
        anchor = next((base for base in reversed(bases) if base.at <= cutoff and not self.is_wrong(base)), None)
        if anchor is not None:
            yield from (base for base in bases if base.at >= anchor.at or not base.gtids <= anchor.gtids)
            yield from (segment for segment in segments if segment.to >= anchor.at or not segment.gtids <= anchor.gtids)
            return
        yield from bases
        yield from segments
        if inherited := self.route(history, self.histories[history].gtids):
            yield inherited.base
            yield from (piece.segment for piece in inherited.pieces)
