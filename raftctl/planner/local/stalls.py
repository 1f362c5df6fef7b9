"""Detect writes, commits and appliers that hang, and decide when to retry. Times are monotonic seconds."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from raftctl.backoff import Backoff, doubled
from raftctl.cluster.gtid import GTIDSet
from raftctl.reports.facts import STALLED_SECONDS, MemberReport, Stall
from raftctl.reports.group_view import GroupState
from raftctl.reports.observation import MySQLObservation

FLUSH_AFTER_SECONDS: Final = 1.0  # commits wait this long before the first FlushPendingAcks
FLUSH_AFTER_SECONDS_MAX: Final = 60.0
APPLIER_SECONDS: Final = 2.0  # an applier without progress for this time counts as stalled
IDLE_APPLIER_SECONDS: Final = 20.0  # an applier that begins nothing for this time has passed its backlog
APPLIER_REST_SECONDS: Final = 5.0  # the first pause before a stopped applier is started again
APPLIER_REST_SECONDS_MAX: Final = 60.0
JOIN_SECONDS: Final = 2.0  # the shortest time between two attempts to join a MySQL group
JOIN_SECONDS_MAX: Final = 120.0
STALL_SECONDS: Final = 20.0  # a primary on which no write finishes for this long has failed (rule R18)
# The same for a group's change of primary, and for its commits, which also wait while others purge binary logs.
STALLED_GROUP_SECONDS: Final = 60.0
HANGING_SECONDS: Final = 30.0  # wait this long for a mysqld that does not answer: it may still serve clients
STALLED_LOGINS_SECONDS: Final = HANGING_SECONDS  # its old connections may, too
CLOSED_SECONDS: Final = 5.0  # a new primary that has applied everything becomes writable within this time
JOINED_SECONDS: Final = 10.0  # a member that has been online for this time has joined successfully
SYNC_BYTES_PER_SECOND: Final = 20e6  # a disk that works is at least so fast
SYNC_SECONDS_MAX: Final = 300.0

PAUSE_SECONDS: Final = 3.0  # a client that gives up waiting for a lock may pause this long before its next attempt


class Stopwatch:
    """Measures how long a condition has been true without a break."""

    def __init__(self) -> None:
        self._since: float | None = None

    def note(self, is_true: bool, now: float, *, anew: bool = False) -> float:
        """Record whether the condition is true now, and return `seconds`. With `anew`, earlier time does not count."""
        if anew or not is_true:
            self.stop()
        if is_true and self._since is None:
            self._since = now
        return self.seconds(now)

    def stop(self) -> None:
        self._since = None

    def seconds(self, now: float) -> float:
        """Return how long the condition has been true, 0 if it is false."""
        return 0.0 if self._since is None else now - self._since


class StalledCommits:
    """Detects commits that have waited too long for acknowledgements."""

    def __init__(self) -> None:
        self._owned = GTIDSet()
        self._waiting = Stopwatch()
        self._unflushed = Stopwatch()
        self._flushes = 0
        self._clients = 0
        self.seconds = 0.0  # how long the same commits had been waiting at the last observation
        self.replica_connected = False  # an additional replica has connected while commits were waiting

    def note(self, seen: MySQLObservation | None, now: float) -> None:
        waiting = seen.gtid_owned if seen is not None and seen.semi_sync.wait_sessions else GTIDSet()
        clients = seen.semi_sync.clients if seen is not None else 0
        self.replica_connected = bool(waiting) and (self.replica_connected or clients > max(self._clients, 1))
        if are_new := not (self._owned and self._owned <= waiting):
            self._flushes = 0
        self._unflushed.note(bool(waiting), now, anew=are_new)
        self.seconds = self._waiting.note(bool(waiting), now, anew=are_new)
        self._owned, self._clients = waiting, clients

    def is_due(self, now: float) -> bool:
        return self._unflushed.seconds(now) >= doubled(FLUSH_AFTER_SECONDS, self._flushes, most=FLUSH_AFTER_SECONDS_MAX)

    def acks_flushed(self, now: float) -> None:
        """Record that an empty transaction was sent to release the waiting commits.

        The next attempt comes after twice the delay, because each failed attempt leaves one more session hanging."""
        self.replica_connected = False
        self._flushes += 1
        self._unflushed.note(bool(self._owned), now, anew=True)


class AwaitedMembers:
    """Detects commits in a MySQL group that wait for the other members, as with the consistency level AFTER.

    The group has delivered such a commit to the others, but the member on which it began has not finished it.
    Or that member is lost, and the commit waits in the applier of the new primary."""

    def __init__(self) -> None:
        self._pending = GTIDSet()
        self._waiting = Stopwatch()

    def note(
        self,
        seen: MySQLObservation | None,
        others: Iterable[MySQLObservation | None],
        now: float,
        *,
        applier_waits: bool = False,
    ) -> float:
        """Return how long the oldest of them has waited."""
        pending = GTIDSet()
        group = seen.group if seen is not None and seen.writable else None
        # Among several primaries, it also lacks the others' transactions that it has yet to certify.
        if seen and group and group.has_majority and not (group.has_several_primaries and group.certifier_queue):
            held, views = seen.holds, (other.group for other in others if other and other.group)
            pending = GTIDSet.union_of(view.gtid_received - held for view in views if view.view_id == group.view_id)
        if seen and applier_waits:
            pending |= seen.backlog
        still_pending = self._pending & pending
        self._pending = still_pending or pending
        return round(self._waiting.note(bool(pending), now, anew=not still_pending))


def backlog_awaits_members(report: MemberReport) -> bool:
    """Whether this is a group's new primary that takes no writes until the other members have applied its backlog."""
    seen = report.observation
    if report.mysql is None or seen is None or seen.group is None or seen.group.has_several_primaries:
        return False
    return seen.group.is_primary and bool(seen.backlog) and report.mysql.awaits_members_seconds >= APPLIER_SECONDS


class NoProgress:
    """Detects that a server has work, but has completed no transaction for `seconds`."""

    def __init__(self, has_work: Callable[[MySQLObservation], bool], seconds: float) -> None:
        self._has_work = has_work
        self._seconds = seconds
        self._executed = GTIDSet()
        self._stuck = Stopwatch()

    def note(self, seen: MySQLObservation | None, now: float) -> None:
        before, self._executed = self._executed, seen.gtid_executed if seen else GTIDSet()
        self._stuck.note(seen is not None and self._has_work(seen), now, anew=before != self._executed)

    def is_due(self, now: float) -> bool:
        return self._stuck.seconds(now) >= self._seconds


def stalled_applier() -> NoProgress:
    """Detect an applier that has transactions to apply, but makes no progress."""
    return NoProgress(lambda seen: not seen.holds <= seen.gtid_executed, APPLIER_SECONDS)


def reset_applier() -> NoProgress:
    """Detect an applier that has passed the transactions whose GTIDs somebody has reset.

    The server has executed nothing, and has received the very first transactions. A running applier would own one of
    them, however long that takes or waits for a lock. `stalled_applier` also counts the time while it is stopped."""

    def is_idle(seen: MySQLObservation) -> bool:
        channel = seen.channel
        if seen.gtid_executed or channel is None or not channel.applier_running or seen.by_hand.delay_seconds:
            return False
        is_busy = seen.gtid_owned or seen.gtid_reserved or channel.applier_error_code
        return not is_busy and any(one.first == 1 for one in seen.gtid_received.intervals())

    return NoProgress(is_idle, IDLE_APPLIER_SECONDS)


def closed_primary() -> NoProgress:
    """Detect a group primary that stays read-only with nothing left to apply.

    Somebody made the primary read-only, or MySQL failed to enable writes after an election and only logged a
    warning."""

    def is_closed(seen: MySQLObservation) -> bool:
        group = seen.group
        if group is None or not (group.is_primary and group.has_majority and seen.read_only):
            return False
        return not (group.certifier_queue or group.applier_queue) and seen.holds <= seen.gtid_executed

    return NoProgress(is_closed, CLOSED_SECONDS)


class ApplierRetryBackoff:
    """Decides when to restart an applier that stopped with an error.

    The pause doubles with each try. It is reset after the applier has run for as long as the longest pause."""

    def __init__(self) -> None:
        self._tries = 0
        self._until: float | None = None  # None: no restart is planned
        self._running = Stopwatch()

    def note(self, seen: MySQLObservation | None, now: float) -> None:
        channel = seen.channel if seen is not None else None
        runs = channel is not None and channel.applier_running
        if self._running.note(runs, now) >= APPLIER_REST_SECONDS_MAX:
            self._tries = 0
        if runs:
            self._until = None
        elif channel is not None and channel.applier_error_code and self._until is None:
            self._until = now + doubled(APPLIER_REST_SECONDS, self._tries, most=APPLIER_REST_SECONDS_MAX)

    def is_due(self, now: float) -> bool:
        return self._until is not None and now >= self._until

    def tried(self, now: float) -> None:
        if self._until is not None:
            self._tries += 1
            self._until = now + doubled(APPLIER_REST_SECONDS, self._tries, most=APPLIER_REST_SECONDS_MAX)


class JoinBackoff(Backoff):
    """Decides when to join a MySQL group again.

    Each attempt interrupts the group for a moment. So each one counts as failed, until the member has stayed ONLINE."""

    def __init__(self) -> None:
        super().__init__(JOIN_SECONDS, JOIN_SECONDS_MAX)
        self._online = Stopwatch()

    def note(self, seen: MySQLObservation | None, now: float) -> None:
        is_online = seen is not None and seen.group is not None and seen.group.state is GroupState.ONLINE
        if self._online.note(is_online, now) >= JOINED_SECONDS:
            self.reset()


# --- do the writes that have begun finish? (rule R18) -------------------------------------------------


def has_stalled(stall: Stall, *, in_group: bool) -> bool:
    limit = STALLED_GROUP_SECONDS if in_group and stall.where in ("commit", "election") else STALL_SECONDS
    if stall.of_logins:
        limit = STALLED_LOGINS_SECONDS
    return stall.seconds >= limit and not stall.is_on_purpose


def synced_by(earlier: float, grown_bytes: int, now: float) -> float:
    """Return when a binary log that has grown should be on disk. Its fsync shows no progress until then."""
    return min(max(earlier, now) + max(grown_bytes, 0) / SYNC_BYTES_PER_SECOND, now + SYNC_SECONDS_MAX)


class Sessions(NamedTuple):
    """`slow`: clients' statements that have run for a second, with the `state` of one. `committing`: those in a commit.

    `locked`: writes that wait for a global read lock. `blocked`: those that wait for the lock of a table.
    `tests`: raftctl's empty transactions that have not finished. `holders`: who has the global read lock.
    `held`: transactions that Group Replication has kept from beginning for a second or more.
    `elections`: 1 while MySQL makes this server the primary of its group, else 0.
    `awaited`: clients' transactions that must end before MySQL replaces this primary."""

    slow: int = 0
    state: str | None = None
    committing: int = 0
    locked: int = 0
    blocked: int = 0
    tests: int = 0
    hanging_tests: int = 0
    holders: str = ""
    held: int = 0
    elections: int = 0
    awaited: int = 0


class WriteTest(NamedTuple):
    """raftctl's write to a temporary table. `hangs_since`: when it began, if it has not ended. `refusal`: its error.

    `primary_changes`: the error says that the group is replacing this primary."""

    hangs_since: float | None = None
    refusal: str = ""
    primary_changes: bool = False


class Election(enum.Enum):
    """Whether a group's change of primary keeps writes out, and why; see `planner/group/election.py`."""

    NOT_IN_THE_WAY = "not-in-the-way"  # there is none, it lets writes in, or other rules watch its work
    AWAITS_FORMER_PRIMARY = "awaits-former-primary"  # which changes a table, or may be doing so
    HANGS = "hangs"


class Acks(enum.Enum):
    """Whether a primary's commits wait for acknowledgements, and whose fault that is."""

    NOT_AWAITED = "not-awaited"
    AWAITED = "awaited"  # too few connected replicas have received these commits
    IGNORED = "ignored"  # enough have, and mysqld still waits


class StallJudge:
    """Judges a primary since its last transaction. `commit_is_slow`: an empty transaction should test the commit.

    A statement that runs for long proves nothing: it may be at work. So the controller tries a write of its own
    (`controller/watchers/health/progress.py`), and this class judges by that test."""

    def __init__(self) -> None:
        self.stall: Stall | None = None
        self.commit_is_slow = False
        self._since: dict[str, float] = {}
        self._locked_at = 0.0
        self._logged_bytes = 0
        self._synced_by = float("-inf")

    def note(
        self,
        sessions: Sessions,
        test: WriteTest,
        now: float,
        *,
        logged_bytes: int,
        acks: Acks,
        election: Election = Election.NOT_IN_THE_WAY,
    ) -> None:
        if self._logged_bytes not in (0, logged_bytes):
            self._synced_by = synced_by(self._synced_by, logged_bytes - self._logged_bytes, now)
        # Commits that wait for replicas have their own rules. A large one moves while the binary log grows.
        # But the log also grows behind commits whose acknowledgements are ignored, and that is no progress.
        is_own_wait = acks is Acks.IGNORED or (acks is Acks.NOT_AWAITED and now > self._synced_by)
        self._logged_bytes = logged_bytes
        self.commit_is_slow = bool(sessions.committing and not sessions.tests) and is_own_wait
        causes = _causes(sessions, test, election, is_own_wait=is_own_wait)
        if "lock" in causes:
            self._locked_at = now
        elif self.stall and self.stall.where == "lock" and now - self._locked_at <= PAUSE_SECONDS:
            causes["lock"] = self.stall.text
        self._since = {where: self._since.get(where, now) for where in causes}
        if "innodb" in causes and test.hangs_since is not None:  # a test that ends, however slowly, is progress
            self._since["innodb"] = max(self._since["innodb"], test.hangs_since)
        # The writes had waited a second before they were found.
        stalls = [Stall(where, round(now - self._since[where]) + 1, text) for where, text in causes.items()]
        self.stall = max(stalls, key=lambda stall: min(stall.seconds, STALLED_SECONDS), default=None)


def _causes(sessions: Sessions, test: WriteTest, election: Election, *, is_own_wait: bool) -> dict[str, str]:
    """A global read lock explains everything. A lock of a table comes last: its holder may itself wait for InnoDB."""
    if sessions.locked:
        return {"lock": f"they wait for the global read lock of session {sessions.holders or 'unknown'}"}
    waiting = f". {sessions.slow} statements wait, for example in the state {sessions.state!r}" if sessions.slow else ""
    causes = {}
    if test.hangs_since is not None:
        causes["innodb"] = f"InnoDB takes no write{waiting}"
    if sessions.hanging_tests and is_own_wait:
        causes["commit"] = f"even an empty transaction does not commit{waiting}"
    if election is Election.HANGS:
        causes["election"] = "the group's change of primary does not end; see performance_schema.events_stages_current"
    elif election is Election.AWAITS_FORMER_PRIMARY:
        causes["lock"] = "the group's change of primary waits. Another member changes a table, or does not report"
    elif test.refusal:
        causes["refused"] = f"mysqld refuses them: {test.refusal}"
    if sessions.blocked:
        causes["lock"] = f"{sessions.blocked} of them wait for a locked table; see sys.schema_table_lock_waits"
    return causes
