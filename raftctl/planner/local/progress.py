"""Rule R18 for one mysqld: do the writes that have begun finish?

A statement that runs for long proves nothing: it may be at work. So the controller tries a write of its own
(`controller/watchers/progress.py`), and this module judges by that test. Times are monotonic seconds."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftctl.cluster.facts import STALLED_SECONDS, Stall

PAUSE_SECONDS: Final = 3.0  # a client that gives up waiting for a lock may pause this long before its next attempt


class Sessions(NamedTuple):
    """`slow`: clients' statements that have run for a second, with the `state` of one. `committing`: those in a commit.

    `locked`: writes that wait for a global read lock. `blocked`: those that wait for the lock of a table.
    `tests`: raftctl's empty transactions that have not finished. `holders`: who has the global read lock."""

    slow: int = 0
    state: str | None = None
    committing: int = 0
    locked: int = 0
    blocked: int = 0
    tests: int = 0
    hanging_tests: int = 0
    holders: str = ""


class WriteTest(NamedTuple):
    """raftctl's write to a temporary table. `hangs_since`: when it began, if it has not ended. `refusal`: its error."""

    hangs_since: float | None = None
    refusal: str = ""


class StallJudge:
    """Judges a primary since its last transaction. `commit_is_slow`: an empty transaction should test the commit."""

    def __init__(self) -> None:
        self.stall: Stall | None = None
        self.commit_is_slow = False
        self._since: dict[str, float] = {}
        self._locked_at = 0.0
        self._logged_bytes = 0

    def note(self, sessions: Sessions, test: WriteTest, now: float, *, logged_bytes: int, awaits_acks: bool) -> None:
        # Commits that wait for replicas have their own rules. A large one moves while the binary log grows.
        is_own_wait = not awaits_acks and self._logged_bytes in (0, logged_bytes)
        self._logged_bytes = logged_bytes
        self.commit_is_slow = bool(sessions.committing and not sessions.tests) and is_own_wait
        causes = _causes(sessions, test, is_own_wait=is_own_wait)
        if "lock" in causes:
            self._locked_at = now
        elif self.stall and self.stall.where == "lock" and now - self._locked_at <= PAUSE_SECONDS:
            causes["lock"] = self.stall.text
        self._since = {where: self._since.get(where, now) for where in causes}
        if "innodb" in causes and test.hangs_since is not None:  # a test that ends, however slowly, is progress
            self._since["innodb"] = max(self._since["innodb"], test.hangs_since)
        # The writes had waited a second before they were found.
        stalls = [Stall(where, round(now - self._since[where]) + 1, text) for where, text in causes.items()]
        self.stall = max(stalls, key=lambda stall: min(stall.seconds, STALLED_SECONDS), default=None)


def _causes(sessions: Sessions, test: WriteTest, *, is_own_wait: bool) -> dict[str, str]:
    """A global read lock explains everything. A lock of a table comes last: its holder may itself wait for InnoDB."""
    if sessions.locked:
        return {"lock": f"they wait for the global read lock of session {sessions.holders or 'unknown'}"}
    waiting = f". {sessions.slow} statements wait, for example in the state {sessions.state!r}" if sessions.slow else ""
    causes = {}
    if test.hangs_since is not None:
        causes["innodb"] = f"InnoDB takes no write{waiting}"
    if sessions.hanging_tests and is_own_wait:
        causes["commit"] = f"even an empty transaction does not commit{waiting}"
    if test.refusal:
        causes["refused"] = f"mysqld refuses them: {test.refusal}"
    if sessions.blocked:
        causes["lock"] = f"{sessions.blocked} of them wait for a locked table; see sys.schema_table_lock_waits"
    return causes
