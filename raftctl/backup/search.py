"""The jobs that only read the repository: list what it holds, and search its archive. Times are Unix seconds."""

from __future__ import annotations

import collections
from collections.abc import Iterator
from typing import IO, Final

import msgspec

from raftctl.backup import latest
from raftctl.backup.aside import Progress
from raftctl.backup.catalog import Base, Catalog, Piece, Segment, Window
from raftctl.backup.jobs import Job
from raftctl.backup.restic import Restic
from raftctl.backup.site import Site
from raftctl.cluster.backups import Verified
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.mysql.binlog.reader import has
from raftctl.mysql.binlog.segments import GTIDCollector, transactions
from raftctl.mysql.binlog.statement_effects import EVERY_TABLE
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.binlog.transaction_effects import effect_of_transaction

_OPEN_SECONDS: Final = 20.0
_MICROSECOND: Final = 1e-6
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
    windows = sorted((one for name in catalog.histories for one in catalog.windows(name)), key=lambda one: one.first)

    def narrowed(window: Window) -> Window:
        """Its ends must be restorable as they are printed. The moment at which two histories touch is ambiguous."""
        others = [one for one in windows if one.history != window.history]
        first, last = round(window.first, 6), round(window.last, 6)
        if first < window.first or any(one.last == first for one in others):
            first = round(first + _MICROSECOND, 6)
        if last > window.last or any(one.first == last for one in others):
            last = round(last - _MICROSECOND, 6)
        return window._replace(first=first, last=last)

    shown = [one for one in map(narrowed, windows) if one.first <= one.last]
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
    """`bytes`: its size in the binary log. `removes`: it drops or empties tables."""

    gtid: str
    time: float
    tables: tuple[Name, ...]
    summary: str
    bytes: int
    removes: bool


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


class Find(Job[Found], frozen=True, kw_only=True):
    """Return the newest `limit` transactions that meet all the given conditions. `history`: if not the current one."""

    limit: int
    table: Name | None = None
    since: float = 0.0
    until: float | None = None
    only_ddl: bool = False
    among: GTIDSet = GTIDSet()
    history: str = ""

    def run(self, site: Site, progress: Progress) -> Found:
        catalog = site.repository.catalog()
        if self.history and self.history not in catalog.histories:
            text = f"the repository has no history {self.history}"
            raise RefusedError(text, reason="unknown-history", hint="see `raftctl backup list`")
        if (current := catalog.current()) is None:
            return Found()
        history = self.history or current.history
        pieces, gaps = self.pieces_to_read(catalog, history)
        folds = not any(option.endswith(_KEEPS_CASE) for base in catalog.bases()[-1:] for option in base.options)
        total, done = sum(piece.segment.bytes for piece in pieces), 0
        matches: list[Match] = []
        partly_read = GTIDCollector()
        progress("searching the archive", 0.0)
        for piece, file in zip(pieces, site.repository.fetch([piece.segment for piece in pieces]), strict=True):
            found = self._matches(file, piece, folds, partly_read)
            matches[:0] = collections.deque(found, maxlen=self.limit + 1 - len(matches))
            done += piece.segment.bytes
            progress("searching the archive", done / total)
            if len(matches) > self.limit:
                break
        return Found(
            matches=matches[-self.limit :],
            has_more=len(matches) > self.limit,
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
        segments = (one for name in catalog.histories for one in catalog.segments(name) if one.name not in searched)
        return tuple(dict.fromkeys(one.history for one in segments if one.gtids and self._may_match(one)))

    def _matches(self, file: IO[bytes], piece: Piece, folds: bool, partly_read: GTIDCollector) -> Iterator[Match]:
        """`folds`: the server turns the names of tables to lower case. Adds to `partly_read`."""

        def stored(table: Name) -> Name:
            return Name(table.schema.lower(), table.name.lower()) if folds else table

        for one in transactions(file):
            is_late = self.until is not None and one.time > self.until
            if one.time < self.since or is_late or not has(piece.gtids, one.gtid):
                continue
            effect = effect_of_transaction(file, one)
            if effect.is_partial and not (self.only_ddl and effect.mentioned):  # with `mentioned`, it is no DDL
                partly_read.add(one.gtid)
            if self.only_ddl and not effect.is_ddl:
                continue
            tables = tuple(map(stored, effect.tables))
            if self.table is not None:
                wanted = stored(self.table)
                if not any(_overlap(wanted, table) for table in (*tables, *map(stored, effect.mentioned))):
                    continue
                if wanted not in tables and wanted.name != EVERY_TABLE:
                    tables += (wanted,)
            yield Match(
                gtid=":".join(filter(None, map(str, one.gtid[:3]))),
                time=one.time,
                tables=tables,
                summary=effect.summary,
                bytes=one.end - one.offset,
                removes=effect.removes,
            )


def _overlap(one: Name, other: Name) -> bool:
    return one.schema == other.schema and (one.name == other.name or EVERY_TABLE in (one.name, other.name))
