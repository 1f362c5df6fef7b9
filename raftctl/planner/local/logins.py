"""Judge a primary on which new logins hang, while its old connections may still commit (rule R18).

Times are monotonic seconds."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.rehearsal import unanswered_by
from raftctl.reports.facts import MemberReport, MySQLState, Stall
from raftctl.reports.observation import NO_ANSWER, TOO_MANY_CONNECTIONS

STUCK_SESSIONS_MIN: Final = 3  # one session may hang for a reason of its own
STUCK_SECONDS: Final = 3  # MySQL may end a session after 5 s if its client has given up
INHERITED_SECONDS: Final = 30.0  # an init_connect that hangs so soon after a promotion would hang on the next host too


def are_suspect(state: ClusterState, heard: Mapping[str, MemberReport]) -> bool:
    """Whether no replica's rehearsal can log in to the primary. Hanging logins soon use up `max_connections`."""
    paths = [heard[name].failed_paths.get(state.primary) for name in _replicas(state, heard)]
    return bool(paths) and all(path and path.code in (*NO_ANSWER, TOO_MANY_CONNECTIONS) for path in paths)


class HangingLogins:
    def __init__(self) -> None:
        self._since: float | None = None
        self._is_init_connect = False
        self._stuck: set[int] = set()  # also ended ones, since the last look that found none in init_connect
        self._excused_until = self._replica_at = -math.inf

    def was_replica(self, now: float) -> None:
        self._since, self._replica_at, self._stuck = None, now, set()

    def hang(self, began: float, *, is_init_connect: bool = False) -> None:
        """Record a login that has not finished."""
        self._since = began if self._since is None else self._since
        self._is_init_connect = is_init_connect

    def answered(self, in_init_connect: Mapping[int, int], now: float) -> None:
        """Record that raftctl's logins work. `in_init_connect`: the applications' sessions, with their seconds."""
        if not in_init_connect:
            self._stuck.clear()
        elif len(self._stuck) < STUCK_SESSIONS_MIN:
            self._stuck |= {session for session, seconds in in_init_connect.items() if seconds >= STUCK_SECONDS}
        if len(self._stuck) >= STUCK_SESSIONS_MIN:
            self.hang(now, is_init_connect=True)
        else:
            self._since = None

    def excuse(self, until: float) -> None:
        """Do not count the time of a large commit: an account change behind it blocks all logins."""
        self._excused_until = max(self._excused_until, until)

    def stall(self, state: ClusterState, heard: Mapping[str, MemberReport], now: float) -> Stall | None:
        if self._since is None or now <= self._excused_until:
            return None
        seconds = round(now - max(self._since, self._excused_until))
        why = "new sessions hang in init_connect" if self._is_init_connect else "mysqld does not answer new connections"
        is_inherited = self._is_init_connect and self._since - self._replica_at < INHERITED_SECONDS
        if is_inherited or all(unanswered_by(heard, name) for name in _replicas(state, heard)):
            return Stall("refused", seconds, f"{why}, and no replica would do better", of_logins=True)
        return Stall("login", seconds, why, of_logins=True)


def _replicas(state: ClusterState, heard: Mapping[str, MemberReport]) -> list[str]:
    servers = {name: heard[name].mysql for name in state.sync_set if name in heard and name != state.primary}
    return [name for name, mysql in servers.items() if mysql and mysql.state is MySQLState.REPLICA]
