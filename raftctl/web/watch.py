"""Ask one cluster for all that the page shows. Status, history and predictions do not wait for each other.

Each question repeats in the background while a browser wants its answer. So no request of a browser waits for a member,
and ten browsers cost the cluster no more than one."""

from __future__ import annotations

import dataclasses
import math
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

import msgspec

from raftctl.backoff import doubled
from raftctl.client import overview
from raftctl.client.api import CallError
from raftctl.client.cluster import SSH_SECONDS, Cluster, open_if_possible
from raftctl.client.selection import Selection
from raftctl.cluster.state import HistoryEntry, Member, Phase
from raftctl.errors import NoQuorumError, RaftctlError, UsageError
from raftctl.inventory.model import ClusterInventory
from raftctl.planner.prediction.explanation import Explanation
from raftctl.status.history import (
    Span,
    changes_in,
    entry_member,
    entry_why,
    in_sync_set_after,
    severities,
)
from raftctl.status.model import ClusterStatus, Health, Issue, IssueCode
from raftctl.waiting import Deadline

STATUS_SECONDS: Final = 1.0  # between two rounds, as `status --watch`
OVERVIEW_SECONDS: Final = 10.0
# The leader computes the predictions, so they are asked less often. After a fault, it needs a moment to call a member
# silent, so the pause begins short and doubles.
PREDICTION_SECONDS: Final = 1.0
PREDICTION_SECONDS_MAX: Final = 10.0
CHECK_SECONDS: Final = 0.25  # between two looks at whether history or predictions are due; that asks nobody
RETRY_SECONDS: Final = 2.0
WANTED_SECONDS: Final = 90.0  # a browser lets a hidden tab ask only once a minute
GAP_MS: Final = 10_000  # after a longer time without a look, anything may have happened


class Since(msgspec.Struct, frozen=True):
    """Since when a cluster has its health. No controller stores that.

    It is `exact` if the page saw the change. Otherwise it is the earliest time that the page can prove: its first look,
    or the history's entry for a problem that still lasts."""

    at_ms: int
    exact: bool


@dataclasses.dataclass(frozen=True)
class Look:
    status: ClusterStatus
    ended_ms: int
    since: Since


def after_look(before: Look | None, status: ClusterStatus, *, began_ms: int, ended_ms: int) -> Look:
    """Return the look that follows `before`."""
    if before is None or abs(began_ms - before.ended_ms) > GAP_MS or _is_seen(before.status) != _is_seen(status):
        return Look(status, ended_ms, Since(began_ms, exact=False))
    return Look(status, ended_ms, before.since if before.status.health is status.health else Since(began_ms, True))


def _is_seen(status: ClusterStatus) -> bool:
    """If no member answers, the fault may be this machine's."""
    return any(row.via for row in status.members)


def since(look: Look, history: Sequence[HistoryEntry]) -> Since:
    if look.since.exact:
        return look.since
    status = look.status
    deciding = [one for one in status.issues if one.code.critical or status.health is not Health.CRITICAL]
    times = [at_ms for one in deciding if (at_ms := _began_ms(one, status, history)) is not None]
    return Since(min([look.since.at_ms, *times]), exact=False)


def _began_ms(issue: Issue, status: ClusterStatus, history: Sequence[HistoryEntry]) -> int | None:
    if issue.code is IssueCode.PAUSED and status.pause is not None:
        return status.pause.at_ms
    began = None
    for entry in history:
        lasts = _lasts_after(issue, entry)
        if lasts is not None:
            began = (began or entry.at_ms) if lasts else None
    return began


def _lasts_after(issue: Issue, entry: HistoryEntry) -> bool | None:
    """Whether the cluster had the issue after this entry. None if the entry does not tell."""
    if issue.code is IssueCode.NO_PRIMARY:
        return not entry.after
    is_in = in_sync_set_after(entry, issue.member) if issue.code is IssueCode.NOT_IN_SYNC_SET else None
    return None if is_in is None else not is_in


class Line(msgspec.Struct, frozen=True):
    """One entry of the history."""

    index: int
    at_ms: int
    kind: str
    severity: str
    member: str
    by: str
    why: str


class Change(msgspec.Struct, frozen=True):
    """A `PrimaryChange` as the page shows it."""

    kind: str
    old: str
    new: str
    outcome: str
    seconds: float | None
    phases: list[Span]
    steps: list[Line]


class Item(msgspec.Struct, frozen=True):
    """An entry, or a change of primary with its first entry."""

    line: Line
    change: Change | None = None


def timeline(entries: Sequence[HistoryEntry]) -> list[Item]:
    """Return the items, newest first."""
    items = [Item(line) for line in map(_line, entries, severities(entries), strict=True)]
    for one in reversed(changes_in(entries)):
        steps = [item.line for item in items[one.place]]
        items[one.place] = [Item(steps[0], Change(one.kind, one.old, one.new, one.outcome, *one.timing(), steps))]
    return items[::-1]


def _line(entry: HistoryEntry, severity: str) -> Line:
    return Line(entry.index, entry.at_ms, entry.kind, severity, entry_member(entry), entry.by, entry_why(entry))


@dataclasses.dataclass(frozen=True)
class FetchedHistory:
    """`version` names the place in the Raft log at which it was read."""

    version: str
    entries: list[HistoryEntry]
    items: list[Item]


@dataclasses.dataclass(frozen=True)
class Predictions:
    """What the loss of each member would cause. It holds only for a status with this `basis`."""

    basis: object
    renewal: Deadline
    pause_seconds: float
    losses: list[Explanation]


def file_stamps(paths: Iterable[Path]) -> list[int | None]:
    """Return values that change when one of the files, or its mode, does."""

    def stamp(path: Path) -> int | None:
        try:
            return path.stat().st_ctime_ns
        except OSError:
            return None

    return [stamp(path) for path in paths]


def basis_of(status: ClusterStatus) -> object:
    return status.epoch, status.leader, status.failures_tolerated, [(one.code, one.member) for one in status.issues]


def why_no_predictions(status: ClusterStatus) -> str | None:
    if not status.quorum.ok:
        return "only a Raft leader with a quorum can tell"
    if status.phase != Phase.STEADY:
        return "not before the cluster has a settled primary"  # and the leader has more urgent work
    return None


class _Opened:
    """The cluster with the current certificates. `bootstrap` and `rotate` replace them while the page runs."""

    def __init__(self, inventory: ClusterInventory, options: Selection) -> None:
        self._inventory, self._options = inventory, options
        self._last: tuple[object, Cluster | ClusterStatus] | None = None

    def get(self) -> Cluster | ClusterStatus:
        """Return a status that says why, if the cluster cannot be opened."""
        stamps = file_stamps(self._inventory.credentials / name for name in ("ca.crt", "client.crt", "client.key"))
        if self._last is None or self._last[0] != stamps:
            self._last = stamps, open_if_possible(self._inventory, self._options, UsageError)
        return self._last[1]


class Watch:
    """The polls of one cluster. Each runs only while the page shows its answer."""

    def __init__(self, inventory: ClusterInventory, options: Selection, closed: threading.Event) -> None:
        self.inventory = inventory
        self._timeout = options.timeout
        self._closed = closed
        self._cluster = _Opened(inventory, options)
        self._options = options
        # It has a client of its own, because an overview makes that close each connection.
        self._line = overview.Line(inventory, _Opened(inventory, options).get)
        self.look = Poll(self._look, pause_seconds=STATUS_SECONDS, closed=closed)
        self.overview = Poll(self._overview, pause_seconds=OVERVIEW_SECONDS, closed=closed)
        self.history = Poll(self._history, pause_seconds=CHECK_SECONDS, closed=closed)
        self.predictions = Poll(self._predictions, pause_seconds=CHECK_SECONDS, closed=closed)

    def _look(self, before: Look | None) -> Look:
        began, cluster = time.time(), self._cluster.get()
        # `status` would wait for the end of an election, and the page would then count as stale.
        status = cluster.snapshot(self._timeout) if isinstance(cluster, Cluster) else cluster
        return after_look(before, status, began_ms=int(began * 1000), ended_ms=int(time.time() * 1000))

    def _overview(self, _: ClusterStatus | None) -> ClusterStatus:
        return overview.overview_of([self._line], self._options)[0]

    def _history(self, before: FetchedHistory | None) -> FetchedHistory:
        """Read the history from one controller, and only if its log has grown."""
        cluster, status = self._reachable()
        rows = [row for row in status.members if row.raft.applied_index is not None]
        row = max(rows, key=lambda row: (row.name == status.leader, row.raft.applied_index or 0))
        version = f"{self.inventory.name}/{status.incarnation}/{row.raft.applied_index}"
        if before is not None and before.version == version:
            return before
        entries = self._get(cluster, cluster.in_order(status)[row.name], "/v1/history", list[HistoryEntry])
        return FetchedHistory(version, entries, timeline(entries))

    def _predictions(self, before: Predictions | None) -> Predictions:
        cluster, status = self._reachable()
        if why := why_no_predictions(status):
            raise NoQuorumError(why)
        pause_seconds = PREDICTION_SECONDS
        if before is not None and before.basis == basis_of(status):
            if not before.renewal.has_passed:
                return before
            pause_seconds = doubled(before.pause_seconds, 1, most=PREDICTION_SECONDS_MAX)
        leader = next(iter(cluster.in_order(status).values()))
        rows = [row for row in status.members if row.vote != "none" and (row.should_vote or row.is_voter)]
        names = sorted((row.name for row in rows), key=lambda name: name != status.primary)
        losses = [self._get(cluster, leader, f"/v1/explain?member={quote(name)}", Explanation) for name in names]
        return Predictions(basis_of(status), Deadline(pause_seconds), pause_seconds, losses)

    def _reachable(self) -> tuple[Cluster, ClusterStatus]:
        """Return the cluster and its last status. Raises NoQuorumError if no controller answered then."""
        cluster, look = self._cluster.get(), self.look.reading.value
        if not isinstance(cluster, Cluster) or look is None or not any(row.raft.state for row in look.status.members):
            raise NoQuorumError("no controller answers")
        return cluster, look.status

    def _get[T](self, cluster: Cluster, member: Member, path: str, kind: type[T]) -> T:
        try:
            return cluster.api.get(member, path, self._timeout or SSH_SECONDS, kind)
        except CallError as error:
            self._closed.wait(RETRY_SECONDS)  # do not hammer a controller that is in trouble
            raise NoQuorumError(f"{member.name}: {error}") from None


@dataclasses.dataclass(frozen=True)
class Reading[T]:
    """The last answer, None before the first. `error`: why the last attempt failed; `value` is older then.

    `tried_monotonic`: when the last attempt began, whatever its result."""

    value: T | None = None
    error: str | None = None
    asked_at: float = 0.0
    asked_monotonic: float = 0.0
    tried_monotonic: float = -math.inf

    @property
    def age_seconds(self) -> float:
        """The time since the question: a slow round has its first answers from then.

        The monotonic clock stops while a laptop sleeps, and the wall clock may be set back."""
        return max(time.time() - self.asked_at, time.monotonic() - self.asked_monotonic)


class Poll[T]:
    """Calls `ask` with its last answer, `pause_seconds` apart, until `closed` is set or nobody calls `latest`."""

    def __init__(self, ask: Callable[[T | None], T], *, pause_seconds: float, closed: threading.Event) -> None:
        self.reading: Reading[T] = Reading()
        self._ask = ask
        self._pause_seconds = pause_seconds
        self._closed = closed
        self._lock = threading.Lock()
        self._wanted = Deadline(0.0)
        self._runs = False
        self._hurry = threading.Event()

    def latest(self) -> Reading[T]:
        """Return at once what is known, and keep asking."""
        with self._lock:
            self._wanted.restart(WANTED_SECONDS)
            if not self._runs:
                threading.Thread(target=self._run, daemon=True, name="web-poll").start()
                self._runs = True
        return self.reading

    def hurry(self) -> None:
        """Let the next question follow without a pause."""
        self._hurry.set()

    def _run(self) -> None:
        while self._is_wanted():
            self._hurry.clear()
            began = time.time(), time.monotonic()
            try:
                self.reading = Reading(self._ask(self.reading.value), None, *began, began[1])
            except RaftctlError as error:
                self.reading = dataclasses.replace(self.reading, error=str(error), tried_monotonic=began[1])
            except Exception as error:  # noqa: BLE001 (outermost edge: the page must show a bug, not freeze)
                bug = f"internal error: {error!r}"
                self.reading = dataclasses.replace(self.reading, error=bug, tried_monotonic=began[1])
            self._hurry.wait(self._pause_seconds)

    def _is_wanted(self) -> bool:
        with self._lock:
            self._runs = not self._wanted.has_passed and not self._closed.is_set()
            return self._runs
