"""Ask one cluster for all that the page shows. Status, history and predictions do not wait for each other."""

from __future__ import annotations

import dataclasses
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final, TypeVar
from urllib.parse import quote

from raftctl.client.api import CallError
from raftctl.client.cluster import SSH_SECONDS, Cluster, open_if_possible
from raftctl.client.selection import Selection
from raftctl.cluster.state import HistoryEntry, Member, Phase
from raftctl.errors import NoQuorumError, UsageError
from raftctl.inventory.model import ClusterInventory
from raftctl.planner.explanation import Explanation
from raftctl.status.model import ClusterStatus
from raftctl.web.poll import Poll
from raftctl.web.since import Look, after_look
from raftctl.web.timeline import Item, timeline

STATUS_SECONDS: Final = 1.0  # between two rounds, as `status --watch`
OVERVIEW_SECONDS: Final = 10.0
# The leader computes the predictions, so they are asked less often. After a fault, it needs a moment to call a member
# silent, so the pause begins short and doubles.
PREDICTION_SECONDS: Final = 1.0
PREDICTION_SECONDS_MAX: Final = 10.0
CHECK_SECONDS: Final = 0.25  # between two looks at whether history or predictions are due; that asks nobody
RETRY_SECONDS: Final = 2.0
_OVERVIEWS: Final = threading.BoundedSemaphore(16)  # with more at once, this machine's TLS work causes timeouts

T = TypeVar("T")


@dataclasses.dataclass(frozen=True)
class History:
    """`version` names the place in the Raft log at which it was read."""

    version: str
    entries: list[HistoryEntry]
    items: list[Item]


@dataclasses.dataclass(frozen=True)
class Predictions:
    """What the loss of each member would cause. It holds only for a status with this `basis`."""

    basis: object
    asked_monotonic: float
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
        self._for_overview = _Opened(inventory, options)  # `overview` makes its client close each connection
        self.look = Poll(self._look, pause_seconds=STATUS_SECONDS, closed=closed)
        self.overview = Poll(self._overview, pause_seconds=OVERVIEW_SECONDS, closed=closed)
        self.history = Poll(self._history, pause_seconds=CHECK_SECONDS, closed=closed)
        self.predictions = Poll(self._predictions, pause_seconds=CHECK_SECONDS, closed=closed)

    def _look(self, before: Look | None) -> Look:
        began, cluster = time.time(), self._cluster.get()
        status = cluster.status(self._timeout) if isinstance(cluster, Cluster) else cluster
        return after_look(before, status, began_ms=int(began * 1000), ended_ms=int(time.time() * 1000))

    def _overview(self, _: ClusterStatus | None) -> ClusterStatus:
        with _OVERVIEWS:
            cluster = self._for_overview.get()
            return cluster.overview(self._timeout) if isinstance(cluster, Cluster) else cluster

    def _history(self, before: History | None) -> History:
        """Read the history from one controller, and only if its log has grown."""
        cluster, status = self._reachable()
        rows = [row for row in status.members if row.raft.applied_index is not None]
        row = max(rows, key=lambda row: (row.name == status.leader, row.raft.applied_index or 0))
        version = f"{self.inventory.name}/{status.incarnation}/{row.raft.applied_index}"
        if before is not None and before.version == version:
            return before
        entries = self._get(cluster, cluster.in_order(status)[row.name], "/v1/history", list[HistoryEntry])
        return History(version, entries, timeline(entries))

    def _predictions(self, before: Predictions | None) -> Predictions:
        cluster, status = self._reachable()
        if why := why_no_predictions(status):
            raise NoQuorumError(why)
        pause_seconds = PREDICTION_SECONDS
        if before is not None and before.basis == basis_of(status):
            if time.monotonic() < before.asked_monotonic + before.pause_seconds:
                return before
            pause_seconds = min(2 * before.pause_seconds, PREDICTION_SECONDS_MAX)
        leader = next(iter(cluster.in_order(status).values()))
        names = sorted((row.name for row in status.members if row.vote != "none"), key=lambda n: n != status.primary)
        losses = [self._get(cluster, leader, f"/v1/explain?member={quote(name)}", Explanation) for name in names]
        return Predictions(basis_of(status), time.monotonic(), pause_seconds, losses)

    def _reachable(self) -> tuple[Cluster, ClusterStatus]:
        """Return the cluster and its last status. Raises NoQuorumError if no controller answered then."""
        cluster, look = self._cluster.get(), self.look.reading.value
        if not isinstance(cluster, Cluster) or look is None or not any(row.raft.state for row in look.status.members):
            raise NoQuorumError("no controller answers")
        return cluster, look.status

    def _get(self, cluster: Cluster, member: Member, path: str, kind: type[T]) -> T:
        try:
            return cluster.api.get(member, path, self._timeout or SSH_SECONDS, kind)
        except CallError as error:
            self._closed.wait(RETRY_SECONDS)  # do not hammer a controller that is in trouble
            raise NoQuorumError(f"{member.name}: {error}") from None
