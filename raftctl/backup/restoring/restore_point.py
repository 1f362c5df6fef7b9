"""Choose the point of a restore, and the way to it. This only reads the repository."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.backup.restoring.replay_risks import described, replay_risks, replay_stop
from raftctl.backup.storage import latest
from raftctl.backup.storage.catalog import Catalog, Route, timestamp
from raftctl.backup.storage.commit_times import corrections, dated, state_at
from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.stored import Segment
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.mysql.binlog.reader import has
from raftctl.mysql.binlog.segments import GTIDCollector, transactions

ACCEPT: Final = "--accept-differences"
_LIST: Final = "`raftctl backup list` shows what can be restored"


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """What the cluster had at `time`, or just before the transaction `before`. With neither, its newest state.

    `history` and `base`, if given, are names from `raftctl backup list`. `own`: the history of the cluster that asks.
    `cluster`: the name of another cluster, whose backups are meant.
    `accepts_differences`: the DBA takes rows that are not, or may not be, those that the cluster had."""

    time: float | None = None
    before: GTIDSet = GTIDSet()
    history: str = ""
    base: str = ""
    own: str = ""
    cluster: str = ""
    accepts_differences: bool = False

    @property
    def is_present(self) -> bool:
        return self.time is None and not self.before


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """`time`: when the cluster had that state. `left_out`: what its history has archived after it.

    `caveats`: why its rows may not be those that the cluster had."""

    route: Route
    time: float
    left_out: GTIDSet
    caveats: tuple[str, ...] = msgspec.field(default=(), name="doubts")  # an unfinished restore stores its plan

    @property
    def warnings(self) -> list[str]:
        names = ", ".join(self.route.base.emptied)
        emptied = (
            f"the base backup lacks the rows of tables that do not use InnoDB: {names}. If the restored data lack "
            f"rows for that reason, the restore needs {ACCEPT}"
        )
        return [*([emptied] if names else []), *self.caveats]


def plan_restore(repository: Repository, target: Target) -> Plan:
    """Changes nothing. Raises RaftctlError."""
    catalog = repository.catalog()
    if not (catalog.histories and catalog.bases()):
        raise RefusedError("the repository has no base backup of this cluster", reason="no-backup", hint=_LIST)
    if target.history and target.history not in catalog.histories:
        raise RefusedError(f"the repository has no history {target.history}", reason="unknown-history", hint=_LIST)
    newest = [target.history] if target.history else latest.candidates(catalog, target.own)
    others = () if target.history else (catalog.sources(target.own) or catalog.histories.keys()) - set(newest)
    histories = [*newest, *sorted(others, key=lambda name: -catalog.histories[name].began)]
    if target.before:
        history, gtids, time = _before(repository, catalog, histories, target.before)
    elif target.time is not None:
        (history, gtids), time = _at(repository, catalog, histories, target.time), target.time
        if newest[1:] and history not in catalog.sources(newest[0]):
            raise latest.side_by_side(catalog, newest)
    elif not catalog.is_whole:
        text, hint = "a snapshot cannot be read, so the newest state is unknown", "see `restic check`, or use --to-time"
        raise RefusedError(text, reason="repository", causes=_reach(catalog), hint=hint)
    elif newest[1:]:
        raise latest.side_by_side(catalog, newest)
    else:
        history, gtids = histories[0], catalog.newest(histories[0])
        time = max([catalog.complete_to(history), *(base.at for base in catalog.bases(history))])
    if route := catalog.route(history, gtids, base_id=target.base):
        caveats = _accepted_risks(catalog, route, time, target, is_own=history == target.own)
        caveats += [] if target.time is None else corrections(catalog, history, time)
        return Plan(route=route, time=time, left_out=catalog.newest(history) - gtids, caveats=tuple(caveats))
    if any(base.gtids <= gtids and base.copy.startswith(target.base) for base in catalog.usable_bases(history)):
        text, reason = "the archive lacks transactions between the base backup and that point", "archive-gap"
    else:
        text, reason = f"no base backup {target.base} is from before that point".replace("  ", " "), "outside-window"
    raise RefusedError(text, reason=reason, causes=_reach(catalog), hint=_LIST)


def _accepted_risks(catalog: Catalog, route: Route, time: float, target: Target, *, is_own: bool) -> list[str]:
    better = "run `raftctl backup create` first. " if target.is_present and is_own else ""  # the cluster has the rows
    if stop := replay_stop(catalog, route):
        text = f"no replay leads from the base backup {route.base.copy[:8]} to that point"
        raise RefusedError(text, reason="archive-gap", causes=[described(stop)], hint=f"{better}{_LIST}")
    risks = list(replay_risks(catalog, route, time))
    if risks and not target.accepts_differences:
        raise doubtful(route, risks, better)
    return risks


def doubtful(
    route: Route, causes: Sequence[str | Exception], better: str = "", *, names_base: bool = False
) -> RefusedError:
    """`names_base`: the restore would not choose this base backup by itself."""
    name = route.base.copy[:8]
    flags = f"--backup {name} {ACCEPT}" if names_base else ACCEPT
    text = f"a restore from the base backup {name} may not give the rows that the cluster had"
    return RefusedError(text, reason="rows-in-doubt", causes=causes, hint=f"{better}{flags} accepts the risk")


def differing(
    causes: Sequence[str], *, hint: str = f"choose another point, or accept that with {ACCEPT}"
) -> RefusedError:
    text = "the restored copy may not have the rows that the cluster had"
    return RefusedError(text, reason="rows-differ", causes=causes, hint=hint)


def not_archived(gtids: GTIDSet) -> RefusedError:
    """For a restore of the present."""
    text = f"the archive lacks the cluster's last {gtids.count()} transactions, so the restored data would lack them"
    hint = f"see `raftctl status`. {ACCEPT} restores what the archive has"
    return RefusedError(text, reason="not-archived", causes=[str(gtids)], hint=hint)


def _reach(catalog: Catalog) -> list[str]:
    windows = sorted(
        (span for name in catalog.histories for span in catalog.restorable(name)), key=lambda span: span.first
    )
    return [
        f"history {span.history} reaches from {timestamp(span.first)} to {timestamp(span.last)}"
        for span in windows[-5:]
    ]


def _at(repository: Repository, catalog: Catalog, histories: Sequence[str], time: float) -> tuple[str, GTIDSet]:
    windows = {name: span for name in histories for span in catalog.windows(name) if span.first <= time <= span.last}
    if not windows:
        text = f"{timestamp(time)} is outside of what can be restored"
        raise RefusedError(
            text, reason="outside-window", causes=_reach(catalog), hint="choose another time, or --latest"
        )
    if len(windows) > 1:
        text = (
            f"at {timestamp(time)} the cluster had several histories, or a wrong clock dated one: {', '.join(windows)}"
        )
        raise RefusedError(text, reason="ambiguous", causes=_reach(catalog), hint="choose one with --history")
    ((history, window),) = windows.items()
    # Go on until a later commit shows: a primary that was being replaced may have called its segment complete too soon.
    reachable = [
        segment for segment in catalog.segments(history) if segment.gtids and catalog.start_of(segment) <= window.gtids
    ]
    later = [segment for segment in reachable if max(segment.to, segment.last) >= time]
    read = ((segment, transactions(file)) for segment in later for file in repository.fetch([segment]))
    with contextlib.closing(read):
        found = state_at(catalog, read, time)
    return history, window.gtids if found is None else found


def _before(
    repository: Repository, catalog: Catalog, histories: Sequence[str], gtid: GTIDSet
) -> tuple[str, GTIDSet, float]:
    """If histories have used the same GTID, it means the transaction of the newest."""
    for history in histories:
        segments = [piece.segment for piece in catalog.pieces(history) if gtid <= piece.gtids]
        if segments and (found := _up_to(repository, catalog, segments[0], gtid)):
            return history, *found
    hint = "`raftctl backup find` shows what it has; a transaction needs up to backup.archive_interval to get there"
    raise RefusedError(f"the archive has no transaction {gtid}", reason="unknown-gtid", hint=hint)


def _up_to(repository: Repository, catalog: Catalog, segment: Segment, gtid: GTIDSet) -> tuple[GTIDSet, float] | None:
    """Return the state before this transaction, and the time of its commit."""
    passed = GTIDCollector()
    for file in repository.fetch([segment]):
        for commit in dated(catalog, segment, transactions(file)):
            if has(gtid, commit.logged.gtid):
                return catalog.start_of(segment) | (passed.gtids & segment.gtids), commit.earliest
            passed.add(commit.logged.gtid)
    return None
