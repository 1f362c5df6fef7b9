"""The status of the selected clusters: of one in full, or of each as far as its line in an overview needs it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import cache, partial
from typing import Final, cast

from msgspec.structs import replace

from raftctl.client.api import NoCertificatesError
from raftctl.client.cluster import SSH_SECONDS, Cluster, open_if_possible, unasked_status
from raftctl.client.credential import CredentialError
from raftctl.client.fleet_queries import ClusterAnswer, TooLateError, ask_at_once
from raftctl.client.lookup import known_clusters
from raftctl.client.selection import Selection, Via
from raftctl.errors import UsageError
from raftctl.inventory.differences import differing_settings
from raftctl.inventory.model import ClusterInventory, FaultyCluster
from raftctl.status.model import ClusterStatus, Health
from raftctl.waiting import Patience, in_background

# A cluster behind a firewall needs 3 s to give up the direct way, and then a login through SSH.
OVERVIEW_SECONDS: Final = Patience(6.0)


def seconds_for_all(options: Selection) -> float:
    """Return the time that many clusters have for a question to their controllers."""
    return options.timeout or (Patience(SSH_SECONDS) if options.via is Via.SSH else OVERVIEW_SECONDS)


def worst_first(status: ClusterStatus) -> tuple[int, bool, int]:
    """The key that sorts clusters. Among critical ones, an outage comes before bad settings or a failing backup."""
    has_outage = any(issue.code.is_outage for issue in status.issues)
    return -list(Health).index(status.health), not has_outage, -len(status.issues)


class Line:
    """One cluster of an overview. `opened` returns it, or a status that says why it cannot be opened."""

    def __init__(self, inventory: ClusterInventory, opened: Callable[[], Cluster | ClusterStatus]) -> None:
        self._inventory, self._opened = inventory, opened
        self._cluster: Cluster | None = None
        self._question: Future[ClusterStatus] | None = None

    def ask(self, timeout: float | None) -> ClusterStatus:
        """A question can outlast an overview. The next one waits for its answer, so that questions do not pile up."""
        if self._question is None or self._question.done():
            self._question = in_background(partial(self._ask, timeout))
        return self._question.result()

    def _ask(self, timeout: float | None) -> ClusterStatus:
        if isinstance(cluster := self._opened(), ClusterStatus):
            return cluster
        self._cluster = cluster
        return cluster.overview(timeout)

    def status(self, outcome: ClusterAnswer[ClusterStatus]) -> ClusterStatus:
        """Return the answer, or else a status from what is known."""
        if outcome.error is None:
            return cast(ClusterStatus, outcome.answer)
        if self._cluster and isinstance(outcome.error, TooLateError):
            return self._cluster.so_far(str(outcome.error))
        return unasked_status(self._inventory, outcome.error)

    def require_trust(self, now: ClusterStatus) -> None:
        if self._cluster:
            self._cluster.require_trust(now)


def overview_of(
    lines: Sequence[Line], options: Selection, on_answer: Callable[[int], object] = int
) -> list[ClusterStatus]:
    """Return each cluster's status, in the same order."""
    outcomes = ask_at_once(lines, lambda line: line.ask(options.timeout), seconds_for_all(options), on_answer=on_answer)
    return [line.status(outcome) for line, outcome in zip(lines, outcomes, strict=True)]


def _compared(inventory: ClusterInventory, now: ClusterStatus) -> ClusterStatus:
    """Name the settings that differ from the inventory. Without a quorum, a member may tell outdated ones."""
    if now.settings is None or not now.quorum.ok:
        return now
    return replace(now, inventory_differs=tuple(one.name for one in differing_settings(inventory, now.settings)))


class Statuses:
    """Fetches the status of the selected clusters. Raises UsageError.

    A cluster gets the status "quorum unknown" if it was never bootstrapped, or if its settings or local files are
    invalid. If only one cluster is selected, invalid settings or files raise UsageError instead."""

    def __init__(self, options: Selection) -> None:
        self._options = options
        self.clusters = found = known_clusters(options)
        self.faulty = [one for one in found if isinstance(one, FaultyCluster)]
        self._only = open_if_possible(found[0], options, NoCertificatesError) if len(found) == 1 else None
        self._lines = [Line(one, cache(partial(open_if_possible, one, options, UsageError))) for one in found]

    def ask(self, on_answer: Callable[[int], object] = int) -> list[ClusterStatus]:
        """Return the statuses, worst first."""
        if self._only is not None:
            now = self._only.confirmed_status(self._options.timeout) if isinstance(self._only, Cluster) else self._only
            return [_compared(self.clusters[0], now)]
        found = map(_compared, self.clusters, overview_of(self._lines, self._options, on_answer), strict=True)
        return sorted(found, key=worst_first)

    def rejections(self, found: Sequence[ClusterStatus]) -> dict[str, UsageError]:
        """Return the error of each cluster whose controllers reject the administrator's certificate.

        The status of such a cluster shows only what MySQL tells."""
        askers: dict[str, Cluster | Line] = {
            one.name: line for one, line in zip(self.clusters, self._lines, strict=True)
        }
        if isinstance(self._only, Cluster):
            askers = {found[0].cluster: self._only}
        doubted = [now for now in found if not now.quorum.ok and now.cluster in askers]
        outcomes = ask_at_once(doubted, lambda now: askers[now.cluster].require_trust(now), OVERVIEW_SECONDS)
        pairs = zip(doubted, outcomes, strict=True)
        return {now.cluster: one.error for now, one in pairs if isinstance(one.error, CredentialError)}
