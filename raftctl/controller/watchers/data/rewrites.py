"""Ask for a comparison of each table that this mysqld has rewritten, or that differed and is gone (rule R27).

Every member asks for itself: a replica may apply the statement hours after the primary."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from raftctl.cluster.commands import CompareSoon, Rejection
from raftctl.cluster.comparisons import ALL_TABLES, NAMES_MAX, Occasion
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.coordination.messages import Propose
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.migrations.log.edge import has_risen
from raftctl.mysql.rewrites import Listing, list_older_tables, list_tables
from raftctl.reports.facts import MySQLState

FILE: Final = StateFile("table-times.json", Listing)
LOOK_SECONDS: Final = 4.0
_SHARE: Final = 0.005  # of its time, mysqld may list tables
_TABLE_SECONDS_MAX: Final = 0.0005  # a listing that takes longer for each table has waited for something else


class RewriteWatch(Watcher):
    what = "looking for rewritten tables"
    pause_seconds = LOOK_SECONDS
    checks_at_start = True
    expected = (MySQLError,)
    log_level = logging.INFO

    def set_up(self) -> None:
        self._session = Session(self._context)
        self._looking = asyncio.Lock()
        self._listing = FILE.load(self._context.directory)
        self._listed: GTIDSet | None = None  # mysqld had these transactions before the last listing
        self._found: set[str] = set()  # the tables that differed at the last listing
        self._started_at = self._context.clock()

    async def check(self) -> None:
        """A comparison calls this too, so that it knows the occasion of a difference that it has found."""
        async with self._looking:
            await self._look()

    async def _look(self) -> None:
        mysql, seen, state = self._report.mysql, self._report.observation, self._context.log.state
        if mysql is None or seen is None or mysql.state not in (MySQLState.PRIMARY, MySQLState.REPLICA):
            return
        if seen.by_hand.delay_seconds:  # it is never compared
            return
        last = self._listing
        if not (has_risen(state) and self._is_calm) or (
            last and last.is_settled and seen.gtid_executed == self._listed
        ):
            return
        began = self._context.clock()
        earlier, listing = await self._in_thread(self._list, last)
        took = min(self._context.clock() - began, len(listing.made) * _TABLE_SECONDS_MAX, 1.0)
        self.pause_seconds = max(LOOK_SECONDS, took / _SHARE)
        found = {table for one in self._context.log.state.comparisons.differing.values() for table in one.tables}
        # A replica may lack a table that differs elsewhere, by a filter.
        fresh = found - self._found - {ALL_TABLES} if mysql.state is MySQLState.PRIMARY else set()
        if not (
            await self._ask(listing.rewritten_since(earlier), Occasion.REWRITTEN)
            and await self._ask(listing.moved_since(earlier, found, fresh), Occasion.MOVED)
        ):
            return
        self._listing, self._listed, self._found = listing, seen.gtid_executed, found
        if last is None or (listing.server_uuid, listing.made) != (last.server_uuid, last.made):
            await self._save(FILE, listing)

    def _list(self, last: Listing | None) -> tuple[Listing, Listing]:
        """Return an earlier listing and the present one. A table may be altered before the very first look."""
        with self._session.another() as conn:
            earlier = last or list_older_tables(conn, self._context.clock() - self._started_at)
            return earlier, list_tables(conn, earlier)

    async def _ask(self, tables: list[str], occasion: Occasion) -> bool:
        """Return whether the cluster has taken note."""
        if not tables or sum(member.mysql is not None for member in self._context.log.state.members.values()) < 2:
            return True
        named = tuple(tables) if len(tables) <= NAMES_MAX else (ALL_TABLES,)
        command = CompareSoon(member=self._context.me, tables=named, occasion=occasion)
        result = await self._context.ask_leader(Propose(command))
        return result.applied or result.reason == Rejection.NOTHING_TO_DO
