"""Judge a primary on which new logins hang, while its old connections may still commit (rule R18).

Times are monotonic seconds."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from raftctl.cluster.facts import MemberReport, MySQLState, Stall
from raftctl.cluster.state import ClusterState
from raftctl.planner.rehearsal import unanswered_by

STUCK_SESSIONS_MIN: Final = 3  # one session may hang for a reason of its own


class HangingLogins:
    def __init__(self) -> None:
        self._since: float | None = None
        self._why = ""
        self._stuck: set[int] = set()
        self._excused_until = -math.inf

    def hang(self, began: float) -> None:
        """Record a test login that got no answer."""
        self._note("mysqld does not answer new connections", began)

    def answered(self, stuck: set[int], now: float) -> None:
        """Record that raftctl's logins work. `stuck`: the applications' sessions that hang in `init_connect`."""
        self._stuck = set(sorted(self._stuck | stuck)[-STUCK_SESSIONS_MIN:]) if stuck else set()
        if len(self._stuck) >= STUCK_SESSIONS_MIN:
            self._note("new sessions hang in init_connect", now)
        else:
            self._since = None

    def _note(self, why: str, since: float) -> None:
        self._since, self._why = since if self._since is None else self._since, why

    def excuse(self, until: float) -> None:
        """Do not count the time of a large commit: an account change behind it blocks all logins."""
        self._excused_until = max(self._excused_until, until)

    def stall(self, state: ClusterState, heard: Mapping[str, MemberReport], now: float) -> Stall | None:
        if self._since is None or now <= self._excused_until:
            return None
        seconds = round(now - max(self._since, self._excused_until))
        if any(_takes_logins(heard, name) for name in state.sync_set if name != state.primary):
            return Stall("login", seconds, self._why, of_logins=True)
        return Stall("refused", seconds, f"{self._why}, and no replica would do better", of_logins=True)


def _takes_logins(heard: Mapping[str, MemberReport], name: str) -> bool:
    mysql = heard[name].mysql if name in heard else None
    return mysql is not None and mysql.state is MySQLState.REPLICA and not unanswered_by(heard, name)
