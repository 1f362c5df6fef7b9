"""A simulated flusher, and the part of its controller that watches it (rule R13)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.controller.watchers.replication.flusher import LOOK_SECONDS

if TYPE_CHECKING:
    from tests.simulation.cluster.mark import Mark
    from tests.simulation.cluster.mysqld import Dump


class Flusher:
    """It stands for `controller/flusher/`.

    `connection` is its own connection to the source. While the flusher is frozen, that outlives the receiver's, and the
    kernel goes on confirming the source's bytes. `reply`: the position that it passes on after its next sync."""

    def __init__(self) -> None:
        self.alive = self.frozen = False
        self.can_start = True
        self.has_failed = False  # on disk
        self.connection: Dump | None = None
        self.reply: int | None = None
        self.confirmed_at = 0.0

    @property
    def passes(self) -> bool:
        return self.alive and not (self.frozen or self.has_failed)

    def hang_up(self) -> None:
        self.connection = self.reply = None

    def kill(self) -> None:
        self.alive = self.frozen = False
        self.hang_up()

    def fail(self) -> None:
        self.has_failed = True
        self.hang_up()


class FlusherWatch:
    """It stands for `controller/watchers/replication/flusher.py`. `trouble`: as in `FlusherFacts`."""

    def __init__(self, flusher: Flusher, mark: Mark) -> None:
        self._flusher = flusher
        self._mark = mark
        self._asked_at = float("-inf")
        self._is_waiting = self._knows_of_failure = False
        self.trouble: str | None = None

    def check(self, now: float, patience: float) -> None:
        flusher = self._flusher
        if flusher.has_failed:
            self._after_failed_sync()
        elif self._is_waiting and flusher.frozen:
            if now - self._asked_at >= patience:
                self.trouble = "it does not answer"
                flusher.kill()
        elif now - self._asked_at >= LOOK_SECONDS:
            self._asked_at, self._is_waiting = now, flusher.frozen
            if not flusher.frozen:
                self.trouble = "" if flusher.alive else "it does not run"
                flusher.alive |= flusher.can_start

    def _after_failed_sync(self) -> None:
        self.trouble = "a sync of the relay log has failed"
        if not self._knows_of_failure:
            self._knows_of_failure = True
            self._mark.forget()
        elif not self._mark.forgot:
            self._flusher.has_failed = self._knows_of_failure = False
            self._flusher.kill()
