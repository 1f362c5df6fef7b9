"""The data of the page, from the latest answers of all clusters. Nothing here waits for a member."""

from __future__ import annotations

import re
import shlex
import threading
import time
from collections.abc import Collection
from typing import Final

import msgspec

from raftctl import __version__
from raftctl.advice import Command, pieces
from raftctl.client import wording
from raftctl.client.lookup import has_inventory, inventory_file, known_cluster, known_clusters
from raftctl.client.overview import worst_first
from raftctl.client.selection import Selection, Via
from raftctl.inventory.model import ClusterInventory
from raftctl.planner.prediction.explanation import Explanation
from raftctl.reports.facts import ZoneTolerance
from raftctl.status.advice import Problem, problems
from raftctl.status.headline import Headline, headline
from raftctl.status.model import ClusterStatus, Health, MemberRow
from raftctl.waiting import Deadline
from raftctl.web import summary
from raftctl.web.watch import (
    OVERVIEW_SECONDS,
    WANTED_SECONDS,
    Item,
    Look,
    Poll,
    Reading,
    Since,
    Watch,
    basis_of,
    file_stamps,
    since,
    why_no_predictions,
)

STALE_SECONDS: Final = 8.0  # a round with a silent host takes 3 s, and the next one ends 4 s later
INVENTORY_SECONDS: Final = 2.0

# A command is pasted into a shell, and a controller may have sent it. So it has only harmless characters, and no flag
# that would answer its question for confirmation.
_FLAGS: Final = "help|authority|to|via|for|dry-run|repair|even-if-healthy|steps"
_HARMLESS_WORD: Final = re.compile(rf"[a-zA-Z0-9_][a-zA-Z0-9_:=-]*(?:\.[a-zA-Z0-9_:=-]+)*|--(?:{_FLAGS})")


class Part(msgspec.Struct, frozen=True):
    text: str
    is_command: bool = False


class IssueView(msgspec.Struct, frozen=True):
    code: str
    member: str | None
    text: list[Part]


class ProblemView(msgspec.Struct, frozen=True):
    heading: str
    critical: bool
    causes: list[IssueView]
    consequences: list[IssueView]
    advice: list[Part]


def problem_view(problem: Problem) -> ProblemView:
    """Offer the commands of an issue's text only if that is the advice."""
    causes, consequences = (
        [IssueView(one.code, one.member, [Part(one.text)] if problem.advice else parts(one.text)) for one in issues]
        for issues in (problem.causes, problem.consequences)
    )
    heading = problem.members or "whole cluster"
    return ProblemView(heading, problem.is_critical, causes, consequences, parts(problem.advice))


def parts(text: str) -> list[Part]:
    """Split the text at the commands that the page offers to copy."""
    return [
        Part(f"raftctl {piece.words}", is_command=True)
        if isinstance(piece, Command) and all(map(_HARMLESS_WORD.fullmatch, piece.words.split(" ")))
        else Part(piece)
        for piece in pieces(text)
    ]


class ClusterLine(msgspec.Struct, frozen=True):
    """One cluster in the list of all. `health` and `age_seconds` are None until it has answered."""

    name: str
    health: Health | None = None
    primary: str = ""
    quorum: str = ""
    failures_tolerated: int | None = None
    problem: str = ""
    stale: bool = False
    release: str = ""
    age_seconds: float | None = None


class HistoryView(msgspec.Struct, frozen=True):
    """`items` is None if the browser has this `version`. With an `error`, newer entries may be missing."""

    version: str
    items: list[Item] | None
    error: str | None


class Losses(msgspec.Struct, frozen=True):
    """What if each member were lost. `error`: why that is not known."""

    members: list[Explanation]
    error: str | None = None


class Shown(msgspec.Struct, frozen=True):
    """One cluster in full. `flags` make a copied command work on this cluster from any directory."""

    age_seconds: float
    health: Health
    since: Since
    headline: Headline
    figures: list[summary.Figure]
    activity: list[str]
    problems: list[ProblemView]
    remarks: list[str]
    topology: list[summary.Node]
    members: list[MemberRow]
    zones: tuple[ZoneTolerance, ...]
    losses: Losses
    history: HistoryView
    flags: str


class Page(msgspec.Struct, frozen=True):
    """The answer of `/data`. Only the page's own script reads it, so it may change in any release.

    `cluster`: the one to show, None until the worst is known. `shown`: None until it has answered."""

    now_ms: int
    clusters: list[ClusterLine]
    cluster: str | None
    shown: Shown | None
    errors: list[str]
    stale_seconds: float = STALE_SECONDS
    version: str = __version__


class Board:
    """Watches the clusters of the inventory. Raises UsageError if there is none, or not the one that is named."""

    def __init__(self, options: Selection) -> None:
        self._path = inventory_file(options)
        self._stamps = file_stamps([self._path])
        self._named = known_cluster(options).name if options.cluster else None
        self._options = Selection(self._path, None, options.timeout, options.via)
        self._closed = threading.Event()
        self._watches: dict[str, Watch] = {}
        self._watch(known_clusters(self._options))
        self._inventory: Poll[None] = Poll(self._reload, pause_seconds=INVENTORY_SECONDS, closed=self._closed)
        self._choosing = Deadline(0.0)  # it runs while a browser waits for the choice of the worst cluster
        self._choosing_since = 0.0

    def close(self) -> None:
        self._closed.set()

    def page(self, cluster: str, history_version: str) -> Page:
        """Return the page for `cluster`, or for the one that the page starts with if there is no such cluster."""
        watches, errors = self._watches, []
        if error := self._inventory.latest().error:
            errors.append(f"The inventory has changed, and cannot be read. The page uses the earlier one: {error}")
        only = next(iter(watches)) if len(watches) == 1 else None
        name = next((one for one in (cluster, self._named, only) if one in watches), None)
        look = watches[name].look.latest() if name else Reading[Look]()
        is_known = name is not None or self._have_all_answered(watches.values())
        ranked = [_shown_line(one, look) if one == name else _other_line(one, watch) for one, watch in watches.items()]
        lines = [line for _, line in sorted(ranked, key=lambda pair: pair[0])]
        shown = None
        if name and look.value:
            flags = self._flags(watches[name].inventory)
            shown = _shown(watches[name], look.value, look.age_seconds, history_version, flags)
        if look.error:
            errors.append(f"The status cannot be read: {look.error}")
        worst = lines[0].name if is_known and lines else None
        return Page(int(time.time() * 1000), lines, name or worst, shown, errors)

    def _have_all_answered(self, watches: Collection[Watch]) -> bool:
        """Whether each cluster has been asked since the browser came. A silent one is critical after its deadline."""
        if self._choosing.has_passed:
            self._choosing_since = time.monotonic()
            for watch in watches:
                watch.overview.hurry()
        have_all = all(watch.overview.latest().tried_monotonic >= self._choosing_since for watch in watches)
        self._choosing = Deadline(0.0 if have_all else WANTED_SECONDS)
        return have_all

    def _flags(self, inventory: ClusterInventory) -> str:
        flags = ["-i", str(self._path.absolute())] if has_inventory(inventory) else []
        flags += ["-c", inventory.name] if len(self._watches) > 1 else []
        return shlex.join([*flags, *(["--via", Via.SSH] if self._options.via is Via.SSH else [])])

    def _reload(self, _: None) -> None:
        if (stamps := file_stamps([self._path])) != self._stamps:
            self._watch(known_clusters(self._options))
            self._stamps = stamps

    def _watch(self, clusters: list[ClusterInventory]) -> None:
        kept = {name: watch for name, watch in self._watches.items() if watch.inventory in clusters}
        self._watches = {one.name: kept.get(one.name) or Watch(one, self._options, self._closed) for one in clusters}


def _shown(watch: Watch, look: Look, age_seconds: float, history_version: str, flags: str) -> Shown:
    status, reading = look.status, watch.history.latest()
    history = reading.value
    version = history.version if history else ""
    remarks = (
        wording.drains,
        wording.notices,
        wording.without_zone,
        wording.mixed_versions,
        wording.pending_restarts,
        wording.kept_data,
        _comparison,
    )
    return Shown(
        age_seconds=age_seconds,
        health=status.health,
        since=since(look, history.entries if history else ()),
        headline=headline(status),
        figures=summary.figures(status),
        activity=summary.activity(status),
        problems=[problem_view(one) for one in problems(status)],
        remarks=[text for remark in remarks for text in remark(status)],
        topology=summary.topology(status),
        members=[_without_gtids(row) for row in status.members],
        zones=status.zones,
        losses=_losses(watch, status),
        history=HistoryView(version, history.items if history and version != history_version else None, reading.error),
        flags=flags,
    )


def _comparison(status: ClusterStatus) -> list[str]:
    return [text] if status.comparison and (text := wording.comparison_text(status.comparison)) else []


def _without_gtids(row: MemberRow) -> MemberRow:
    """A GTID set can have a megabyte, and the page shows none."""
    mysql = row.mysql and msgspec.structs.replace(row.mysql, gtid_executed=None, gtid_received=None)
    return msgspec.structs.replace(row, mysql=mysql)


def _losses(watch: Watch, status: ClusterStatus) -> Losses:
    """Never show a prediction that was made for another situation."""
    reading = watch.predictions.latest()
    if error := why_no_predictions(status) or reading.error:
        return Losses([], error)
    found = reading.value
    is_current = found is not None and found.basis == basis_of(status) and reading.age_seconds < STALE_SECONDS
    return Losses(found.losses if found and is_current else [])


_Ranked = tuple[tuple[int, ...], ClusterLine]


def _shown_line(name: str, look: Reading[Look]) -> _Ranked:
    return _line(name, look.value.status if look.value else None, look.error, look.age_seconds, STALE_SECONDS)


def _other_line(name: str, watch: Watch) -> _Ranked:
    reading = watch.overview.latest()
    return _line(name, reading.value, reading.error, reading.age_seconds, 2 * OVERVIEW_SECONDS)


def _line(name: str, status: ClusterStatus | None, error: str | None, age: float, stale_seconds: float) -> _Ranked:
    """The order is that of `status`. A cluster without an answer comes before the healthy ones."""
    if status is None:
        return (1,), ClusterLine(name, problem=error or "")
    primary = status.primary or ("unknown" if status.phase is None else "none")
    problem = error or wording.first_problem(status)
    tolerated = None if status.phase is None else status.failures_tolerated
    quorum, release = wording.quorum_text(status), wording.releases(status)
    line = ClusterLine(name, status.health, primary, quorum, tolerated, problem, age > stale_seconds, release, age)
    return (0 if status.health is not Health.OK else 1 if error else 2, *worst_first(status)), line
