"""The jobs that only read the repository: list what it holds, and search its archive. Times are Unix seconds."""

from __future__ import annotations

import collections
from collections.abc import Iterable, Iterator
from typing import IO, Final

import msgspec

from raftctl.backup.jobs import Job
from raftctl.backup.scratch_server import Progress
from raftctl.backup.site import Site
from raftctl.backup.storage import latest
from raftctl.backup.storage.catalog import Catalog, Piece, Window
from raftctl.backup.storage.commit_times import dated
from raftctl.backup.storage.restic import Restic
from raftctl.backup.storage.stored import Base, Segment
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.mysql.binlog.reader import has
from raftctl.mysql.binlog.segments import GTIDCollector, Logged, transactions
from raftctl.mysql.binlog.statement_effects import EVERY_TABLE, Change, Effect
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.binlog.transaction_effects import effect_of_transaction
from raftctl.reports.backups import Verified

_OPEN_SECONDS: Final = 20.0
_MICROSECOND: Final = 1e-6
_ROUTINE_FACTOR: Final = 100
_KEEPS_CASE: Final = "lower_case_table_names=0"


class Open(Job[str], frozen=True, kw_only=True):
    """Prove that this machine can read the repository, and return its id. Gives up sooner than other jobs."""

    def run(self, site: Site, progress: Progress) -> str:
        progress("reading the repository", None)
        return Restic(site.settings, site.scratch, stall_seconds=_OPEN_SECONDS).identity()


class Listing(msgspec.Struct, frozen=True):
    """The oldest come first. `archived` and `verified` are about the current `history`.

    `sound`: the copies that were read back, and have not failed since.
    `beside`: other histories that may be the latest."""

    bases: list[Base]
    windows: list[Window]
    history: str = ""
    archived: GTIDSet = GTIDSet()
    verified: Verified = Verified()
    sound: tuple[str, ...] = ()
    beside: tuple[str, ...] = ()
    has_several_clusters: bool = False


class ListBackups(Job[Listing], frozen=True, kw_only=True):
    """`own`: the history of the cluster that asks, if it is known."""

    own: str = ""

    def run(self, site: Site, progress: Progress) -> Listing:
        progress("reading the repository", None)
        return listing_of(site.repository.catalog(), self.own)


def listing_of(catalog: Catalog, own: str = "") -> Listing:
    if not (newest := latest.candidates(catalog)):
        return Listing([], [])
    current = own if own in catalog.histories else newest[0]
    windows = sorted(
        (span for name in catalog.histories for span in catalog.restorable(name)), key=lambda span: span.first
    )

    def narrowed(window: Window) -> Window:
        """Its ends must be restorable as they are printed. The moment at which two histories touch is ambiguous."""
        others = [span for span in windows if span.history != window.history]
        first, last = round(window.first, 6), round(window.last, 6)
        if first < window.first or any(span.last == first for span in others):
            first = round(first + _MICROSECOND, 6)
        if last > window.last or any(span.first == last for span in others):
            last = round(last - _MICROSECOND, 6)
        return window._replace(first=first, last=last)

    shown = [span for span in map(narrowed, windows) if span.first <= span.last]
    return Listing(
        catalog.bases(),
        shown,
        current,
        catalog.archived(current),
        catalog.verified(current),
        sound=tuple(base.copy for base in catalog.bases() if catalog.is_verified(base)),
        beside=tuple(name for name in newest if name not in catalog.of_same_cluster(current)),
        has_several_clusters=len(catalog.of_same_cluster(current)) < len(catalog.histories),
    )


class Match(msgspec.Struct, frozen=True, kw_only=True):
    """`bytes`: its size in the binary log. `changes`: only those that the search has asked for."""

    gtid: str
    time: float
    tables: tuple[Name, ...]
    summary: str
    bytes: int
    changes: tuple[Change, ...]

    @property
    def kind(self) -> str:
        """The most drastic kind among its changes."""
        kinds = {change.kind for change in self.changes}
        return next((kind for kind in ("DDL", "DELETE", "UPDATE", "INSERT") if kind in kinds), "OTHER")

    @property
    def rows(self) -> int | None:
        return rows_of(self.changes)

    @property
    def removes(self) -> bool:
        return any(change.removes for change in self.changes)


def rows_of(changes: Iterable[Change]) -> int | None:
    """Return None if the binary log does not tell."""
    counts = [change.rows for change in changes if _changes_rows(change)]
    return None if None in counts or not counts else sum(filter(None, counts))


def _changes_rows(change: Change) -> bool:
    return change.removes or change.kind not in ("DDL", "OTHER")


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """The oldest match comes first. The other fields say what the search has not seen.

    `has_more`: the limit has left out earlier matches. `complete_to`: the end of the archive, None if it is empty.
    `gaps`: what the archive lacks. `others`: the histories that have further transactions of that time.
    `partly_read`: transactions with a statement so long that its end, which may name a table, was not read."""

    matches: list[Match] = []
    has_more: bool = False
    complete_to: float | None = None
    gaps: GTIDSet = GTIDSet()
    others: tuple[str, ...] = ()
    partly_read: GTIDSet = GTIDSet()

    @property
    def likely_mistake(self) -> Match:
        """The latest match that removes data, or else the latest of all. There must be one.

        Applications go on deleting after a mistake. So a DELETE is passed over if another match removes a hundred
        times as many rows. A statement, whose rows nobody knows, outweighs only the DELETE of a single row."""
        removals = [
            (match, rows_of(its for its in match.changes if its.removes)) for match in self.matches if match.removes
        ]
        most = max((rows or _ROUTINE_FACTOR for _, rows in removals), default=0)
        large = [removal for removal, rows in removals if rows is None or rows * _ROUTINE_FACTOR > most]
        return (large or self.matches)[-1]


class Find(Job[Found], frozen=True, kw_only=True):
    """Return the newest `limit` transactions that meet all the given conditions. `history`: if not the current one.

    `min_rows` also lets pass what changes an unknown number of rows. `counts`: count the rows of the matches."""

    limit: int
    table: Name | None = None
    since: float = 0.0
    until: float | None = None
    only_ddl: bool = False
    only_removals: bool = False
    min_rows: int = 0
    counts: bool = True
    among: GTIDSet = GTIDSet()
    history: str = ""

    def run(self, site: Site, progress: Progress) -> Found:
        catalog = site.repository.catalog()
        if self.history and self.history not in catalog.histories:
            text = f"the repository has no history {self.history}"
            raise RefusedError(text, reason="unknown-history", hint="see `raftctl backup list`")
        if not (newest := latest.candidates(catalog)):
            return Found()
        history = self.history or newest[0]
        pieces, gaps = self.pieces_to_read(catalog, history)
        folds = not any(option.endswith(_KEEPS_CASE) for base in catalog.bases()[-1:] for option in base.options)
        total, done = sum(piece.segment.bytes for piece in pieces), 0
        matches: list[Match] = []
        partly_read, has_more = GTIDCollector(), False
        progress("searching the archive", 0.0)
        for piece, file in zip(pieces, site.repository.fetch([piece.segment for piece in pieces]), strict=True):
            room = self.limit - len(matches)
            found = collections.deque(self._search(catalog, file, piece, folds, partly_read), maxlen=room + 1)
            if has_more := len(found) > room:
                found.popleft()
            matches[:0] = [self._counted(file, transaction, match, folds) for transaction, match in found]
            done += piece.segment.bytes
            progress("searching the archive", done / total)
            if has_more:
                break
        return Found(
            matches=matches,
            has_more=has_more,
            complete_to=catalog.complete_to(history),
            gaps=gaps,
            others=self._other_histories(catalog, history),
            partly_read=partly_read.gtids,
        )

    def pieces_to_read(self, catalog: Catalog, history: str) -> tuple[list[Piece], GTIDSet]:
        """Return those that may have a match, without overlaps and the newest first; and the gaps among them."""
        pieces, seen, gaps = [], GTIDSet(), GTIDSet()
        for piece in catalog.pieces(history):
            segment, start = piece.segment, catalog.start_of(piece.segment)
            if seen and self._is_recent(segment):
                gaps |= start - seen
            new = (piece.gtids & self.among if self.among else piece.gtids) - seen
            if new and self._may_match(segment):
                pieces.append(Piece(segment, new))
            seen |= start | piece.gtids
            if self.until is not None and segment.last > self.until and piece.gtids == segment.gtids:
                return pieces[::-1], gaps
        return pieces[::-1], gaps | (catalog.archived(history) - seen) if seen else gaps

    def _is_recent(self, segment: Segment) -> bool:
        return max(segment.to, segment.last) >= self.since

    def _may_match(self, segment: Segment) -> bool:
        """MySQL compresses no transaction that has a statement, so `statements` counts them all."""
        return self._is_recent(segment) and (bool(segment.statements) or not self.only_ddl)

    def _other_histories(self, catalog: Catalog, history: str) -> tuple[str, ...]:
        searched = {piece.segment.name for piece in catalog.pieces(history) if piece.gtids == piece.segment.gtids}
        segments = (
            segment for name in catalog.histories for segment in catalog.segments(name) if segment.name not in searched
        )
        return tuple(
            dict.fromkeys(segment.history for segment in segments if segment.gtids and self._may_match(segment))
        )

    def _search(
        self, catalog: Catalog, file: IO[bytes], piece: Piece, folds: bool, partly_read: GTIDCollector
    ) -> Iterator[tuple[Logged, Match]]:
        """`folds`: the server turns the names of tables to lower case. Adds to `partly_read`."""
        for commit in dated(catalog, piece.segment, transactions(file)):
            is_late = self.until is not None and commit.earliest > self.until
            if commit.latest < self.since or is_late or not has(piece.gtids, commit.logged.gtid):
                continue
            transaction = commit.logged._replace(time=commit.earliest)
            effect = effect_of_transaction(file, transaction)
            if effect.is_partial and not (self.only_ddl and effect.mentioned):  # with `mentioned`, it is no DDL
                partly_read.add(transaction.gtid)
            if (self.only_ddl and not effect.is_ddl) or not (match := self._match(transaction, effect, folds)):
                continue
            if self.min_rows and not any(its.table is None and _changes_rows(its) for its in match.changes):
                if effect.row_bytes < self.min_rows:  # a row takes at least a byte, so most need no counting
                    continue
                match = self._counted(file, transaction, match, folds)
                if match.rows is not None and match.rows < self.min_rows:
                    continue
            yield transaction, match

    def _match(self, transaction: Logged, effect: Effect, folds: bool) -> Match | None:
        tables = tuple(_stored(table, folds) for table in effect.tables)
        if self.table is not None:
            if not any(self._wants(table, folds) for table in (*tables, *effect.mentioned)):
                return None
            if (wanted := _stored(self.table, folds)) not in tables and wanted.name != EVERY_TABLE:
                tables += (wanted,)
        if not (changes := self._changes(effect, folds)) and self.only_removals:
            return None
        return Match(
            gtid=":".join(filter(None, map(str, transaction.gtid[:3]))),
            time=transaction.time,
            tables=tables,
            summary=effect.summary,
            bytes=transaction.end - transaction.offset,
            changes=changes,
        )

    def _counted(self, file: IO[bytes], transaction: Logged, match: Match, folds: bool) -> Match:
        if not self.counts or not any(its.table and its.rows is None for its in match.changes):
            return match
        changes = self._changes(effect_of_transaction(file, transaction, counts=True), folds)
        return msgspec.structs.replace(match, changes=changes)

    def _changes(self, effect: Effect, folds: bool) -> tuple[Change, ...]:
        return tuple(
            change
            for change in effect.changes
            if (change.removes or not self.only_removals) and self._wants(change.table, folds)
        )

    def _wants(self, table: Name | None, folds: bool) -> bool:
        return self.table is None or table is None or _overlap(_stored(self.table, folds), _stored(table, folds))


def _stored(table: Name, folds: bool) -> Name:
    return Name(table.schema.lower(), table.name.lower()) if folds else table


def _overlap(changed: Name, other: Name) -> bool:
    return changed.schema == other.schema and (changed.name == other.name or EVERY_TABLE in (changed.name, other.name))
