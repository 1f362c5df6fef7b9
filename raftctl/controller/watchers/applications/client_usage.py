"""Find out whether this member could serve the primary's applications. `status/variables.py` judges the reports."""

from __future__ import annotations

import collections
import logging
from typing import Final

from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.observe import client_usage
from raftctl.mysql.observe.client_usage import Account
from raftctl.reports.variables import ClientUsage

CHECK_SECONDS: Final = 3.0
IN_USE_SECONDS: Final = 3600.0  # after its last session was seen
ACCOUNTS_MAX: Final = 100  # they are in each of the primary's reports


class ClientUsageWatch(Watcher):
    what = "watching who uses mysqld"
    pause_seconds = CHECK_SECONDS
    expected, log_level = (MySQLError,), logging.DEBUG

    def set_up(self) -> None:
        self.report: ClientUsage | None = None
        self._session = Session(self._context)
        self._used_at: dict[Account, float] = {}
        self._lacks_since: dict[Account, float] = {}

    async def check(self) -> None:
        seen, primary = self._mysqld.last_probe.observation, self._context.log.state.primary
        if seen is None or not self._is_calm:
            self.report = None if seen is None else self.report
        elif primary == self._context.me:
            self.report = await self._in_thread(self._as_primary)
        else:
            theirs = self._context.reports().get(primary)
            in_use = theirs.clientele.in_use if theirs and theirs.clientele else ()
            self.report = await self._in_thread(self._as_replica, in_use, seen.apply_lag_seconds or 0.0)

    def _as_primary(self) -> ClientUsage:
        conn, now = self._session.open(), self._context.clock()
        sessions, by_user = client_usage.sessions(conn), collections.Counter[str]()
        for (user, _), count in sessions.items():
            by_user[user] += count
        accounts = client_usage.open_accounts(conn, {user for user, _ in (*sessions, *self._used_at)}) or set()
        used_at = self._used_at | dict.fromkeys(client_usage.used_by(sessions, accounts), now)
        recent = [one for one, at in used_at.items() if one in accounts and now - at < IN_USE_SECONDS]
        recent.sort(key=lambda one: (-by_user[one[0]], one))
        self._used_at = {one: used_at[one] for one in recent[:ACCOUNTS_MAX]}
        return ClientUsage(*client_usage.limits(conn), max(by_user.values(), default=0), tuple(sorted(self._used_at)))

    def _as_replica(self, in_use: tuple[Account, ...], lag_seconds: float) -> ClientUsage:
        """An account may just have been created or dropped, so only a lack that lasts counts."""
        conn, now = self._session.open(), self._context.clock()
        own = client_usage.open_accounts(conn, {user for user, _ in in_use})
        missing = [one for one in in_use if own is not None and not {one, (one[0], "%")} & own]
        self._lacks_since = {one: self._lacks_since.get(one, now) for one in missing}
        lacking = (one for one, since in self._lacks_since.items() if now - since > 1.5 * CHECK_SECONDS + lag_seconds)
        return ClientUsage(*client_usage.limits(conn), lacking=tuple(lacking))
