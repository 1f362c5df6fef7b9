"""Power cuts that lose all unsynced data, and tear relay logs."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from tests.chaos.outcome import data_members, root_of
from tests.support.faults.power_cuts import cut_power
from tests.support.faults.torn_relay_log import Tear
from tests.support.stage import Stage

HOSTS: Final = "hosts cut"
LOST: Final = "received transactions lost"
TEARS: Final = tuple(tear for tear in Tear if tear is not Tear.LYING_DISK)
LAG_SECONDS: Final = 0.5
CALL_SECONDS: Final = 0.5


class Power:
    """`done` counts HOSTS, LOST, each kind of tear, and the moments of the cuts."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.done: Counter[str] = Counter()

    def cut(
        self,
        members: Sequence[str],
        draw: float,
        *,
        may_lag: bool = True,
        may_tear: bool = True,
        moment: Callable[[], str] | None = None,
    ) -> str:
        """Cut the power of these members at once. Returns what they have lost.

        `moment` returns when the power is to fail, and says what goes on then."""
        when: list[str] = []
        tear = TEARS[int(draw * 100 % 1 * len(TEARS))] if may_tear else Tear.NONE
        lags = may_lag and draw * 10 % 1 < 0.5
        with self._appliers_held() if lags else contextlib.nullcontext():
            losses = cut_power(
                self._stage, members, dict.fromkeys(members, tear), moment=moment and (lambda: when.append(moment()))
            )
        self.done.update(f"cuts {text}" for text in when)
        self.done[HOSTS] += len(losses)
        self.done[LOST] += sum(loss.transactions for loss in losses.values())
        self.done.update(f"torn {loss.tear}" for loss in losses.values() if loss.tear is not Tear.NONE)
        lost = [f"{name} lost {n} transactions (tear: {how})" for name, (n, how) in sorted(losses.items())]
        return ", ".join(when + lost)

    @contextlib.contextmanager
    def _appliers_held(self) -> Iterator[None]:
        """Let the replicas lag. What they have applied is in their synced binary logs, and cannot be lost."""
        with contextlib.ExitStack() as close:
            for name in data_members(self._stage):
                with contextlib.suppress(MySQLError):
                    login = root_of(self._stage, name)
                    conn = close.enter_context(connect(login, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS))
                    if conn.scalar("SELECT @@GLOBAL.read_only"):
                        conn.execute(f"LOCK TABLES `{self._stage.database}`.appended READ")
            time.sleep(LAG_SECONDS)
            yield
