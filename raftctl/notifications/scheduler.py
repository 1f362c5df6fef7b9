"""Decide when a receiver gets a message, and what is in it. The leader has one `Scheduler` for each receiver.

Each event has a time at which it is due. When the first is due, the others that belong to the incident go with it."""

from __future__ import annotations

import dataclasses
import enum
import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.state import Bookmark, HistoryEntry, MemberRole, ToldIssue
from raftctl.notifications import occurrences
from raftctl.notifications.model import FAILOVER, RANK, SWITCHOVER, Message, Occurrence, Situation
from raftctl.notifications.occurrences import AWAY, BRIEF_SECONDS, CRITICAL, RETURNING, URGENT, Key, events_after
from raftctl.reports.facts import STALLED_SECONDS
from raftctl.status.advice import problems
from raftctl.status.catalogue import entry_of
from raftctl.status.entry import Loss, Topic
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow

SETTLE_SECONDS: Final = 1.5  # a change of primary waits this long for writes to work
RETURN_SECONDS: Final = 60.0  # a member that answers again has this long to catch up, before it is told as it is
STILL_SERVES_SECONDS: Final = 10.0  # so long, a primary that replicas still reach is no critical problem
FULL_DISK_SECONDS: Final = STALLED_SECONDS + 1.0  # until then, the status counts on the member, and shows no risk
SILENT_SECONDS_MIN: Final = 1.0  # a member that has reported since then was only slow to answer
FLAPS_MAX: Final = 3  # a problem that has ended so often within FLAP_SECONDS must stay away for CALM_SECONDS
FLAP_SECONDS: Final = 1800.0
CALM_SECONDS: Final = 300.0
REMINDER_MS: Final = 7 * 86_400_000
ALONG_MS: Final = 120_000  # an event below a receiver's level belongs to no incident after this time
_AGAIN_SECONDS: Final = 0.25

ELECTION_PATIENCES: Final = 4  # if enough voters answer, they get so many times `Look.patience` to elect a leader
UPDATES_MAX: Final = 3  # messages about writes that stop or resume while the quorum is lost
_NO_QUORUM: Final = (IssueCode.NO_QUORUM.value, "")


@dataclasses.dataclass(frozen=True, kw_only=True)
class Look:
    """What the controller `me` sees at one moment. `now` is from a monotonic clock, `at_ms` from the wall clock.

    `silent`: the seconds since each member's last report. `patience`: after so many, a member is told as lost.
    `noticed`: see `events_after`."""

    me: str
    now: float
    at_ms: int
    status: ClusterStatus
    history: Sequence[HistoryEntry] = ()
    silent: Mapping[str, float] = dataclasses.field(default_factory=dict)
    patience: float = BRIEF_SECONDS
    noticed: Mapping[int, float] = dataclasses.field(default_factory=dict)

    def wall_ms(self, then: float) -> int:
        return self.at_ms - round((self.now - then) * 1000)


class Flaps:
    """Counts how often each problem has ended."""

    def __init__(self) -> None:
        self._ends: list[tuple[Key, float]] = []

    def ended(self, key: Key, now: float) -> None:
        self._ends = [*(end for end in self._ends if now - end[1] < FLAP_SECONDS), (key, now)]

    def quiet_seconds(self, key: Key, now: float) -> float:
        """Return how long the problem must stay away until it counts as ended."""
        count = sum(other == key and now - at < FLAP_SECONDS for other, at in self._ends)
        return CALM_SECONDS if count >= FLAPS_MAX else BRIEF_SECONDS


class _Ending(enum.Enum):
    """Why a told problem seems to be over."""

    GONE = enum.auto()  # the status no longer has it
    CATCHING_UP = enum.auto()  # a lost member answers again, but has yet to return


@dataclasses.dataclass(frozen=True, kw_only=True)
class _Agenda:
    """What a message at this moment could tell, and when the first of it is due."""

    events: list[Occurrence]  # of the history
    begins: dict[Key, float]  # the untold issues, each with its time
    reminded: list[Key]  # the told problems that have lasted another week
    ended: set[Key]  # the told problems that are over
    first_at: float
    is_critical: bool
    is_failover: bool


class Scheduler:
    """Call `step` when the cluster has news, and at `due_at`. `mark` says what has been told.

    An issue is *untold* until it is due or goes along with a message. Then it is a *told* problem in `mark`. When it
    seems to be over, it is *ending*. If it stays away for long enough, a message tells its end."""

    def __init__(self, mark: Bookmark, level: Severity) -> None:
        self.mark = mark
        self.due_at = math.inf
        self._level = level
        self._flaps = Flaps()
        self._seen: dict[Key, float] = {}  # since when each issue is there
        self._ending: dict[tuple[Key, _Ending], float] = {}  # since when each problem is ending in that way
        self._waiting: dict[str, float] = {}  # since when each event of the history is known, by its id

    def step(self, look: Look) -> Message | None:
        """Return the message that is due. `look` must be from a leader with a quorum."""
        found = occurrences.by_key(look.status)
        told = {(problem.code, problem.member): problem for problem in self.mark.problems}
        self._note_issues(found, look)
        self._note_endings(told, found, look)
        agenda = self._agenda(told, found, look)
        again = look.now + _AGAIN_SECONDS
        if agenda.reminded or agenda.first_at <= look.now:
            message = self._tell(agenda, told, found, look)
            self.due_at = again
            return message
        self.due_at = min(agenda.first_at, again) if agenda.is_failover else agenda.first_at
        return None

    def _note_issues(self, found: Mapping[Key, list[Issue]], look: Look) -> None:
        """Note since when each issue is there. The time does not run while another issue explains it."""
        full = {member for code, member in found if code == IssueCode.DISK_FULL}
        copying = {member for code, member in found if code == IssueCode.REBUILDING}

        def since(code: str, member: str) -> float:
            if code in RETURNING and member in copying:  # `no-progress` tells a failure
                return look.now
            if code == IssueCode.REPLICA_LAGGING and member in full:
                return look.now
            if code == IssueCode.MEMBER_UNREACHABLE:
                return look.now - look.silent.get(member, 0.0)
            return self._seen.get((code, member), look.now)

        self._seen = {key: since(*key) for key in found}

    def _note_endings(self, told: Mapping[Key, ToldIssue], found: Mapping[Key, list[Issue]], look: Look) -> None:
        """Note which problems seem to be over. One that the status cannot show now is not."""
        away = {member for code, member in found if code in AWAY}
        silent = {member for code, member in found if code == IssueCode.MEMBER_UNREACHABLE}
        returning = {member for code, member in found if code in RETURNING}

        def is_hidden(code: str, member: str) -> bool:
            if entry_of(code).belongs_to(Topic.BACKUP):
                return _hides_backups(look)
            if code in CRITICAL and member != look.status.primary:
                return False
            return member in (silent if code in AWAY else away)

        def how(code: str, member: str) -> _Ending:
            return _Ending.CATCHING_UP if code in AWAY and member in returning else _Ending.GONE

        endings = [(key, how(*key)) for key in told if key not in found and not is_hidden(*key)]
        self._ending = {ending: self._ending.get(ending, look.now) for ending in endings}

    def _agenda(self, told: Mapping[Key, ToldIssue], found: Mapping[Key, list[Issue]], look: Look) -> _Agenda:
        events = self._untold(look)
        self._waiting = {event.id: self._waiting.get(event.id, look.now) for event in events}
        is_critical = any(code in CRITICAL for code, _ in found)
        is_failover = any(event.kind == FAILOVER for event in events)
        ends = self._ends(look.now)
        ended = {key for key, at in ends.items() if at <= look.now or (is_failover and key[0] in CRITICAL)}
        lost = {member for code, member in told.keys() - ended if code in AWAY}
        begins = self._begins([key for key in found if key not in told], lost, look)
        times = [*ends.values(), *begins.values(), *(self._due_at(event, lost, is_critical) for event in events)]
        return _Agenda(
            events=events,
            begins=begins,
            reminded=[key for key in told if key in found and self._is_reminder_due(told[key], look)],
            ended=ended,
            first_at=min(times, default=math.inf),
            is_critical=is_critical,
            is_failover=is_failover,
        )

    def _tell(
        self, agenda: _Agenda, told: Mapping[Key, ToldIssue], found: Mapping[Key, list[Issue]], look: Look
    ) -> Message | None:
        """Return the message, and move `mark` past it. None if all of it is below the receiver's level."""
        now, status = look.now, look.status
        basis = status.cluster, status.incarnation, self.mark.serial
        new = {
            key: ToldIssue(*key, look.wall_ms(self._seen[key]))
            for key, at in agenda.begins.items()
            if at <= now or _goes_along(key, look, agenda.events, agenda.is_critical)
        }
        events = agenda.events + [occurrences.begun(found[key], status, new[key].since_ms, basis=basis) for key in new]
        for key in agenda.reminded:
            event = occurrences.begun(found[key], status, told[key].since_ms, basis=basis)
            events.append(occurrences.still_there(event, (look.at_ms - told[key].since_ms) / 1000))
        for key in sorted(agenda.ended):
            at_ms = look.wall_ms(self._ending.get((key, _Ending.GONE), now))
            events.append(occurrences.ended(told[key], status, at_ms, basis=basis))
            self._flaps.ended(key, now)
        message = self._message(events, look)
        self.mark = Bookmark(
            index=max(self.mark.index, look.history[-1].index if look.history else 0),
            serial=self.mark.serial + (0 if message is None else 1),
            at_ms=look.at_ms,
            problems=(*(problem for key, problem in told.items() if key not in agenda.ended), *new.values()),
        )
        return message

    def _untold(self, look: Look) -> list[Occurrence]:
        """Return the new events of the history.

        No mark is stored for what is below the level, so the next leader finds that again. It must not go along with
        a later incident: neither an old event, nor a switchover after which the primary has changed again."""
        events = events_after(look.history, self.mark.index, look.noticed)
        superseded = [event for event in events if event.kind in (FAILOVER, SWITCHOVER)][:-1]
        oldest, level = utc(look.at_ms - ALONG_MS), RANK[self._level]
        return [e for e in events if RANK[e.severity] >= level or (e.at >= oldest and e not in superseded)]

    def _begins(self, keys: list[Key], lost: set[str], look: Look) -> dict[Key, float]:
        """Return when each new issue is due. What follows from the loss or the drain of a member is left out."""
        away = {member for code, member in self._seen if code in AWAY}
        drained = {
            row.name: row for row in look.status.members if row.drained_until and row.name != look.status.primary
        }
        is_short = self._is_short_of_members(drained.values(), look)
        full_since = [self._seen[key] for key in keys if key[0] == IssueCode.DISK_FULL]
        due = {}
        for code, member in keys:
            if code in RETURNING and member in drained:
                continue
            is_consequence = code in RETURNING and (member in lost or (member in away and code not in AWAY))
            if code == IssueCode.MEMBER_UNREACHABLE:
                due[code, member] = self._seen[code, member] + look.patience
            elif _only_lacks_its_controller((code, member), look):
                due[code, member] = self._seen[code, member] + STILL_SERVES_SECONDS
            elif full_since and code in (IssueCode.DISK_FULL, IssueCode.ACKS_SHORT):
                due[code, member] = min(full_since) + FULL_DISK_SECONDS
            elif not is_consequence and not (Loss.REDUNDANCY in entry_of(code).follows and is_short):
                due[code, member] = self._seen[code, member] + (entry_of(code).message_after_seconds or 0.0)
        return due

    def _is_short_of_members(self, drained: Iterable[MemberRow], look: Look) -> bool:
        """Whether a drained or returning member explains a loss of redundancy."""
        readers = {row.name for row in look.status.members if not row.should_vote}
        is_returning = any(code in RETURNING and member not in readers for code, member in self._seen)
        return is_returning or any(row.role == MemberRole.DATA for row in drained)

    def _ends(self, now: float) -> dict[Key, float]:
        """Return when the end of each problem that seems to be over is due."""
        due = {}
        for (key, how), since in self._ending.items():
            quiet = self._flaps.quiet_seconds(key, now)
            due[key] = since + (max(RETURN_SECONDS, quiet) if how is _Ending.CATCHING_UP else quiet)
        return due

    def _due_at(self, event: Occurrence, lost: set[str], is_critical: bool) -> float:
        if event.kind in (FAILOVER, SWITCHOVER):
            seconds = SETTLE_SECONDS if is_critical else 0.0
        elif event.severity is Severity.CRITICAL:
            seconds = 0.0
        else:
            seconds = RETURN_SECONDS if event.member in lost else BRIEF_SECONDS
        return self._waiting[event.id] + seconds

    def _is_reminder_due(self, problem: ToldIssue, look: Look) -> bool:
        weeks_then = max(self.mark.at_ms - problem.since_ms, 0) // REMINDER_MS
        return (look.at_ms - problem.since_ms) // REMINDER_MS > weeks_then

    def _message(self, events: list[Occurrence], look: Look) -> Message | None:
        """A message that is sent anyway also has the warnings and the changes of primary below the level."""
        level = RANK[self._level]
        if all(RANK[event.severity] < level for event in events):
            return None
        shown = [e for e in events if RANK[e.severity] >= min(level, RANK[Severity.WARNING]) or e.kind == SWITCHOVER]
        return Message(
            tuple(sorted(shown, key=_order)), occurrences.situation(look.status, look.me), problems(look.status)
        )


def _only_lacks_its_controller(key: Key, look: Look) -> bool:
    """Whether the issue is an unreachable primary whose mysqld seems to work, as in a slow restart of a controller."""
    sources = {row.mysql.replicating_from for row in look.status.members if row.mysql}
    return key[0] == IssueCode.PRIMARY_UNREACHABLE and key[1] in sources


def _hides_backups(look: Look) -> bool:
    """Whether a problem of backups may go on unseen: only an archive that works proves its end."""
    if (backup := look.status.backup) is None:
        return False
    is_stalled = any(issue.code is IssueCode.ARCHIVE_STALLED for issue in look.status.issues)
    is_unknown = backup.archiver is None or backup.archive_lag_seconds is None
    return is_stalled or is_unknown or not occurrences.situation(look.status, look.me).accepts_writes


def _goes_along(key: Key, look: Look, events: Sequence[Occurrence], is_critical: bool) -> bool:
    """Whether an issue that is not due yet belongs in a message that is sent now."""
    code, member = key
    has_failed = any(event.kind == FAILOVER and event.previous_primary == member for event in events)
    if code == IssueCode.MEMBER_UNREACHABLE:
        return has_failed or look.silent.get(member, 0.0) >= SILENT_SECONDS_MIN
    if code == IssueCode.NOT_IN_SYNC_SET:
        return has_failed
    if _only_lacks_its_controller(key, look):
        return False
    return code in URGENT or (code == IssueCode.HELD_BACK and is_critical)


def _order(event: Occurrence) -> tuple[bool, bool, int, bool]:
    return event.kind != FAILOVER, event.kind == Event.NOTIFY_FAILED, -RANK[event.severity], event.resolved


class QuorumScheduler:
    """Tells that the quorum is lost, and that it is back. Every controller has one: there is no leader then.

    Of the members that reach each other, the first voter by name tells. The same member tells the end. A member without
    a vote tells only if it reaches no voter: after a disaster, nobody else is left to do so."""

    def __init__(self) -> None:
        self.problem: ToldIssue | None = None  # what has been told
        self._flaps = Flaps()
        self._lost_at: float | None = None
        self._back_at: float | None = None
        self._since = 0.0  # of `problem`, by the monotonic clock: setting the wall clock may be what ends it
        self._basis: tuple[object, ...] = ()
        self._writes: list[bool | None] = []  # what each message has said about writes

    def has_quorum(self) -> None:
        """Call this instead of `step` while there is a leader and no `problem`."""
        self._lost_at = None

    def step(self, look: Look) -> Message | None:
        """Return the message that is due."""
        situation = occurrences.situation(look.status, look.me)
        event = self._back(look, situation) if look.status.quorum.ok else self._lost(look, situation)
        return Message((event,), situation, problems(look.status)) if event else None

    def _lost(self, look: Look, situation: Situation) -> Occurrence | None:
        status, self._back_at = look.status, None
        self._lost_at = look.now if self._lost_at is None else self._lost_at
        missing = [row.name for row in status.members if row.raft.state is None and row.should_vote]
        first = min((row for row in status.members if row.raft.state), key=lambda row: (not row.should_vote, row.name))
        if self.problem is None:
            if first.name != look.me:
                return None
            since, patience = self._lost_at, ELECTION_PATIENCES * look.patience
            if status.quorum.lacks_voters:
                since = look.now - min((look.silent.get(name, 0.0) for name in missing), default=0.0)
                patience = look.patience
            if look.now - since < patience:
                return None
            self.problem, self._since = ToldIssue(*_NO_QUORUM, look.wall_ms(since)), since
            self._basis = status.cluster, status.term, look.history[-1].index if look.history else 0
            self._writes = []
        elif situation.accepts_writes in (self._writes[-1], None) or len(self._writes) > UPDATES_MAX:
            return None
        basis = (*self._basis, len(self._writes), situation.accepts_writes)
        self._writes.append(situation.accepts_writes)
        event = occurrences.begun(occurrences.by_key(status)[_NO_QUORUM], status, self.problem.since_ms, basis=basis)
        text = f"{event.text}. Without a quorum there is no failover."
        if missing:
            text += f" {look.me} does not reach {', '.join(missing)}."
        if len(missing) >= status.quorum.required:
            text += " If those still reach each other, they go on and send their own message."
        if situation.accepts_writes:
            text += f" Writes go on only while enough replicas reach {situation.primary}."
        summary = event.summary + (", writes have stopped" if situation.accepts_writes is False else "")
        if not first.should_vote:
            summary = f"{look.me} reaches no member that votes"
        return msgspec.structs.replace(event, summary=summary, text=text)

    def _back(self, look: Look, situation: Situation) -> Occurrence | None:
        self._lost_at = None
        if self.problem is None:
            return None
        self._back_at = look.now if self._back_at is None else self._back_at
        resuming = 0.0 if situation.accepts_writes else occurrences.TRANSIENT_SECONDS
        if look.now - self._back_at < max(resuming, self._flaps.quiet_seconds(_NO_QUORUM, look.now)):
            return None
        problem, self.problem = ToldIssue(*_NO_QUORUM, look.wall_ms(self._since)), None
        self._flaps.ended(_NO_QUORUM, look.now)
        return occurrences.ended(problem, look.status, look.wall_ms(self._back_at), basis=self._basis)
