"""Sessions in odd states, while the primary's role ends in one way or another.

The promises: no session costs a kill or a long pause of writes, no writer's session outlives the role, and readers stay
unless another session holds the change up."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import itertools
import random
import re
import time
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.sandbox.base import Target
from raftctl.sandbox.writer import Writer
from tests.chaos.administrator.routine import harm_in
from tests.chaos.administrator.run import SETTINGS, Plan
from tests.chaos.outcome import wait
from tests.support.as_root import sql
from tests.support.stage import WAIT_SECONDS, Stage, connect_soon, start_stage

PAUSE_SECONDS: Final = 30.0  # of writes. raftctl kills a mysqld whose change of primary hangs only after a minute
CLOSED_SECONDS: Final = 20.0  # after writes have resumed
ADMIN: Final = "with_connection_admin"  # offline_mode spares such an account
STATES_MAX: Final = 5


class Fate(enum.Enum):
    CLOSED = "closed"
    STAYS = "stays"
    EITHER = "either"


class State(NamedTuple):
    """`before` and `after`: what the session runs while the member has the role, and afterwards, whatever fails.

    `holds_up`: the engines in which a change of primary may wait for it. Every reader may then be closed."""

    before: tuple[str, ...]
    fate: Fate
    after: tuple[str, ...] = ()
    holds_up: tuple[str, ...] = ()


_INSERT, _READ, _LOCK = "INSERT INTO {0} VALUES ()", "SELECT * FROM {0}", "SELECT GET_LOCK('{0}', 0)"
_TEMPORARY: Final = "CREATE TEMPORARY TABLE own (id INT PRIMARY KEY)"
_GROUP, _BOTH = ("group",), ("group", "semi-sync")
# "{0}" is a table that only this session uses.
STATES: Final = {
    "reader": State((_READ,), Fate.STAYS, (_READ,)),
    "report": State((_TEMPORARY, "INSERT INTO own VALUES (1)", "SELECT * FROM own"), Fate.STAYS, holds_up=_GROUP),
    "prepared-write": State((f"PREPARE one FROM '{_INSERT}'", _READ), Fate.STAYS),
    "released-lock": State((_LOCK, "DO RELEASE_ALL_LOCKS()"), Fate.STAYS),
    "backup": State(("START TRANSACTION WITH CONSISTENT SNAPSHOT", _READ), Fate.STAYS, holds_up=_GROUP),
    "dropped-temporary-table": State((_TEMPORARY, "DROP TEMPORARY TABLE own"), Fate.EITHER, holds_up=_GROUP),
    "created-temporary-table": State((_TEMPORARY,), Fate.EITHER, holds_up=_GROUP),
    "open-handler": State(("HANDLER {0} OPEN",), Fate.EITHER, holds_up=_BOTH),
    "table-lock": State(("LOCK TABLES {0} READ",), Fate.EITHER, holds_up=_BOTH),
    "has-written": State((_INSERT,), Fate.CLOSED),
    "named-lock": State((_LOCK,), Fate.CLOSED),
    "late-named-lock": State((), Fate.CLOSED, (_LOCK,)),
    "never-rolls-back": State(("SET autocommit = 0",), Fate.CLOSED, (_READ, _INSERT)),
    "open-write": State(("BEGIN", _INSERT), Fate.CLOSED, holds_up=_GROUP),
    "row-lock": State(("BEGIN", f"{_READ} FOR UPDATE"), Fate.CLOSED, holds_up=_GROUP),
    "idle-xa": State(("XA START '{0}'", _INSERT, "XA END '{0}'"), Fate.CLOSED, holds_up=_GROUP),
}


def _switch_over(stage: Stage, _old: str, new: str) -> None:
    done = stage.raftctl("switchover", "--to", new, "--yes")
    assert done.returncode == 0, done


def _stop_controller(stage: Stage, old: str, _new: str) -> None:
    stage.sandbox.stop(old, Target.CONTROLLER)
    stage.wait_new_primary(old)
    stage.sandbox.start(old, Target.CONTROLLER)


def _elect(stage: Stage, _old: str, new: str) -> None:
    sql(stage, new, "SELECT group_replication_set_as_primary(@@server_uuid /*!80029 , 3 */)")


def _cut_off(stage: Stage, old: str, _new: str) -> None:
    stage.sandbox.partition([[old]], one_way=False)


class Ending(NamedTuple):
    """How the role ends. `is_failure`: fencing closes every session, and may kill mysqld."""

    act: Callable[[Stage, str, str], None]
    engines: tuple[str, ...] = _BOTH
    is_failure: bool = False


ENDINGS: Final = {
    "switchover": Ending(_switch_over),
    "controller-stop": Ending(_stop_controller),
    "election": Ending(_elect, _GROUP),
    "partition": Ending(_cut_off, is_failure=True),
}


class Round(NamedTuple):
    """`admins`: those of the `states` whose account has CONNECTION_ADMIN."""

    ending: str
    states: tuple[str, ...]
    admins: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.ending}: {', '.join(f'{one} (admin)' if one in self.admins else one for one in self.states)}"


def drawn(plan: Plan) -> Iterator[Round]:
    """No state repeats before all have had their turn. `plan.matching` chooses among the states."""
    draws, names = random.Random(plan.seed), [name for name in STATES if re.search(plan.matching, name)]
    endings = [name for name, ending in ENDINGS.items() if plan.engine in ending.engines]
    while names:
        for states in itertools.batched(draws.sample(names, len(names)), draws.randint(1, STATES_MAX), strict=False):
            yield Round(draws.choice(endings), states, tuple(one for one in states if draws.random() < 0.3))


@dataclasses.dataclass(frozen=True)
class Floor:
    """A cluster under a writer."""

    stage: Stage
    writer: Writer
    engine: str

    def play(self, one: Round) -> list[str]:
        """Return the broken promises."""
        stage, ending, old = self.stage, ENDINGS[one.ending], self.stage.healthy_primary()
        new, index = next(name for name in stage.sandbox.layout.names if name != old), stage.history()[-1].index
        with contextlib.ExitStack() as stack:
            sessions = {name: stack.enter_context(self._open(old, name, name in one.admins)) for name in one.states}
            stack.callback(stage.sandbox.heal)
            self.writer.longest_pause = 0.0
            ending.act(stage, old, new)
            stage.wait_new_primary(old)
            has_writes = self.writer.wait_for(20, WAIT_SECONDS)
            broken = self._judge_sessions(sessions, ending)
        if not has_writes or self.writer.longest_pause > PAUSE_SECONDS:
            broken.append(f"writes-return: no write for {self.writer.longest_pause:.0f} s or more")
        stage.wait_healthy()
        unasked = [entry for entry in stage.history() if ending.act is not _elect or entry.kind != Event.GROUP_ELECTED]
        broken += [] if ending.is_failure else [f"no-kill: {text}" for text in harm_in(unasked, index)]
        return [f"{one.name}: {text}" for text in broken]

    def _open(self, member: str, state: str, is_admin: bool) -> Connection:
        endpoint = self.stage.endpoint(member)
        conn = connect(dataclasses.replace(endpoint, user=ADMIN) if is_admin else endpoint, timeout=WAIT_SECONDS)
        for statement in (f"USE {self.stage.database}", *STATES[state].before):
            conn.execute(statement.format(_table(state)))
        return conn

    def _judge_sessions(self, sessions: dict[str, Connection], ending: Ending) -> list[str]:
        for name, conn in sessions.items():
            for statement in STATES[name].after:
                with contextlib.suppress(MySQLError):
                    conn.execute(statement.format(_table(name)))

        def with_fate(fate: Fate, *, is_closed: bool) -> str:
            found = (name for name, conn in sessions.items() if conn.has_hung_up() is is_closed)
            return ", ".join(name for name in found if STATES[name].fate is fate)

        left = wait(lambda: with_fate(Fate.CLOSED, is_closed=False), CLOSED_SECONDS)
        may_close_all = ending.is_failure or any(self.engine in STATES[name].holds_up for name in sessions)
        lost = "" if may_close_all else with_fate(Fate.STAYS, is_closed=True)
        return [f"{promise}: {names}" for promise, names in (("writers-close", left), ("readers-stay", lost)) if names]


def _table(state: str) -> str:
    return state.replace("-", "_") + "_rows"


@contextlib.contextmanager
def a_floor(plan: Plan) -> Iterator[Floor]:
    """A lost write raises AssertionError at the end."""
    with start_stage(settings=(f"engine={plan.engine}", *SETTINGS, *plan.settings)) as stage:
        with connect_soon(stage) as conn:
            for state in STATES:
                conn.execute(f"CREATE TABLE {_table(state)} (id INT PRIMARY KEY AUTO_INCREMENT)")
        sql(
            stage,
            stage.healthy_primary(),
            f"CREATE USER {ADMIN} IDENTIFIED BY '{stage.login.password.reveal()}'",
            f"GRANT CONNECTION_ADMIN ON *.* TO {ADMIN}",
            f"GRANT ALL ON {stage.database}.* TO {ADMIN}",
        )
        with stage.writing() as writer:
            yield Floor(stage, writer, plan.engine)
        stage.verify(writer)


def run_sessions(plan: Plan, tell: Callable[[str], None]) -> list[str]:
    """Return the broken promises."""
    broken: list[str] = []
    with a_floor(plan) as floor:
        end = time.monotonic() + 60 * plan.minutes
        for one in itertools.takewhile(lambda _: time.monotonic() < end, drawn(plan)):
            tell(one.name)
            found = floor.play(one)
            tell("; ".join(found) or f"ok, writes paused for {floor.writer.longest_pause:.1f} s")
            broken += found
    return broken
