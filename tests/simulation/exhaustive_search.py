"""The start states of the exhaustive model, and the search for violations.

The search is breadth-first."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any

from raftctl.cluster.commands import AnyCommand
from raftctl.cluster.state import ClusterState, Phase, Settings
from raftctl.planner.local.proofs import Proofs
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.world import Rules
from tests.simulation.exhaustive_model import (
    NAMES,
    NOBODY,
    Model,
    Server,
    Tables,
    check,
    controller_steps,
    gtids,
    led,
    mask_of,
    received,
    replace,
    restarted,
    successors,
    written,
)
from tests.support.builders.planner_builders import a_state
from tests.support.builders.settings import some_settings

ROUNDS = 40
_TO_DISK = "acknowledge_from changes to disk"  # a step that only `Start.after` can take


@dataclasses.dataclass(frozen=True, kw_only=True, eq=False)
class Start:
    """A steady cluster: db1 is the primary, and all members have the same data.

    `changes`: fields of the cluster state that differ. `crashes`, `writes`, `silences`, `wishes`: how many may happen.
    `behind`: only db1 has the required GTIDs yet. `outsiders`: members outside S still have their acknowledging flag
    on.
    `purged`: the primary has purged binary logs that the others need; they hold what it has acknowledged since its
    promotion. `wiped`: the others have no data. `dead`: members that do not run.
    `cuts`: how many hosts may lose power. `after`: steps that lead from there to the start, and use up no allowance.
    `flushers`: every member has one. `targets`, `orders`: as in `Tables`."""

    name: str
    data: int = 3
    settings: Settings = some_settings()  # noqa: RUF009 (frozen)
    changes: dict[str, object] = dataclasses.field(default_factory=dict)
    crashes: int = 1
    writes: int = 2
    silences: int = 1
    wishes: int = 0
    behind: bool = False
    outsiders: bool = False
    purged: bool = False
    wiped: bool = False
    dead: tuple[str, ...] = ()
    cuts: int = 0
    flushers: bool = False
    after: tuple[str, ...] = ()
    targets: tuple[str, ...] = ("",)
    orders: dict[str, Callable[[ClusterState], AnyCommand]] = dataclasses.field(default_factory=dict)

    def tables(self, rules: Rules) -> Tables:
        return Tables(rules, self.targets, self.orders, two_disks=self._uses_flushers)

    @property
    def _uses_flushers(self) -> bool:
        return self.flushers and self.settings.acknowledge_from == "disk"

    def model(self, tables: Tables) -> Model:
        model = self._steady(tables)
        allowed = {name: getattr(model, name) for name in ("crashes", "cuts", "writes", "silences", "wishes")}
        for step in self.after:
            if step == _TO_DISK:
                model = model._replace(state=tables.number_of(_from_disk(tables.states[model.state])))
                continue
            model = dict(successors(model._replace(**dict.fromkeys(allowed, 1)), tables))[step]._replace(**allowed)
        return model

    def _steady(self, tables: Tables) -> Model:
        state = a_state(data=self.data, settings=self.settings, required_gtids=gtids(3), **self.changes)
        acks, locked = state.source_acks, mask_of(state.locked)
        held = 7 if self.purged and not self.wiped else 3
        proven = tables.proofs_number(Proofs(locked=state.locked, source_acks=acks))
        compared = tables.proofs_number(Proofs(asked_epoch=state.epoch, primary_executed=gtids(held)))
        primary = Server(held, writable=True, waits_for=acks, locked=locked, has_flusher=self.flushers, proofs=proven)
        replicas = [
            Server(
                0 if self.wiped else 1 if self.behind else held,
                source=0,
                alive=name not in self.dead,
                receiving=name not in state.locked and not self.purged,
                purged=self.purged,
                acknowledges=acks > 0 and (name in state.acknowledgers or self.outsiders),
                has_flusher=self.flushers,
                uses_flusher=self._uses_flushers,
                proofs=compared,
            )
            for name in NAMES[1 : self.data]
        ]
        nothing = (NOBODY,) * self.data
        model = Model(
            state=tables.number_of(state),
            servers=(primary, *replicas),
            heard=nothing,
            first=nothing,
            fresh=(False,) * self.data,
            silent=0,
            acknowledged=held,
            opened=1,
            epochs=(1,) + (0,) * (self.data - 1),
            written=held.bit_length(),
            crashes=self.crashes,
            writes=self.writes,
            silences=self.silences,
            wishes=self.wishes,
            cuts=self.cuts,
            lags=self.cuts > 0,
        )
        for me in range(self.data):
            model = controller_steps(model, tables, me)
        return model


def _from_disk(state: ClusterState) -> ClusterState:
    return replace(state, settings=replace(state.settings, acknowledge_from="disk"))


@dataclasses.dataclass(frozen=True)
class Explored:
    """The result of a search.

    `trace` has the steps to `violation`. Both are empty if no rule was broken."""

    states: int
    depth: int
    decisions: int
    violation: Violation | None = None
    trace: tuple[str, ...] = ()


def explore(start: Start, *, depth: int, states_max: int, rules: Rules | None = None) -> Explored:
    """Search all that can happen in `depth` steps, but at most `states_max` states."""
    tables = start.tables(rules or Rules())
    first = start.model(tables)
    ways: dict[int, tuple[int, str]] = {hash(first): (0, "")}
    level = [first]
    for steps in range(1, depth + 1):
        following: list[Model] = []
        for model in level:
            if len(ways) >= states_max:
                return Explored(len(ways), steps - 1, len(tables.states))
            label = ""
            try:
                for label, after in successors(model, tables):
                    if after is not model and (key := hash(after)) not in ways:
                        check(after, tables)
                        ways[key] = (hash(model), label)
                        following.append(after)
            except Violation as violation:
                return Explored(
                    len(ways), steps, len(tables.states), violation, (*_way(ways, hash(model)), f"after {label}")
                )
        level = following
        if not level:
            break
    return Explored(len(ways), steps, len(tables.states))


def settle(start: Start) -> tuple[Model, ClusterState]:
    """Write once, then let all members finish their work. Return the end.

    There are no faults. The write has no acknowledgement at first."""
    tables = start.tables(Rules())
    model = written(start.model(tables), tables, 0)
    for _ in range(ROUNDS):
        for me in range(start.data):
            model = controller_steps(model, tables, me)
            if not model.servers[me].alive and NAMES[me] not in start.dead:
                model = restarted(model, me)
            elif model.servers[me].receiving:
                model = received(model, tables, me, acknowledges=model.servers[me].acknowledges)
        model = led(model, tables, tables.decide(model))
    return model, tables.states[model.state]


def _way(ways: dict[int, tuple[int, str]], end: int) -> list[str]:
    labels: list[str] = []
    while ways[end][1]:
        end, label = ways[end][0], ways[end][1]
        labels.append(label)
    return labels[::-1]


_AVAILABLE = some_settings(durability_policy="available")
_ALL = some_settings(durability="all")
_RELIEVED = {"epoch": 2, "primary": "", "previous_primary": "db1"}
_FAILOVER = _RELIEVED | {"phase": Phase.FAILOVER}
_SWITCHOVER = _RELIEVED | {"phase": Phase.SWITCHOVER, "target": "db2"}
_MEMORY = some_settings(acknowledge_from="memory")
_MEMORY_ALL = some_settings(acknowledge_from="memory", durability="all")
_MEMORY_AVAILABLE = some_settings(acknowledge_from="memory", durability_policy="available")
_ACKED = ("a client writes to db1", "db2 receives and acknowledges")
_FORGOT = (*_ACKED, "db2 loses power")
_REPORTED = ("db1 looks", "db2 looks", "db3 looks")
_SWITCH = ("a person asks for a switchover", "db3 takes all its steps", "the leader decides")
# db2 has the primary's answer, and receives again. Then db3 alone acknowledges a later write, and is locked out.
_REFILLS = (*_FORGOT, "db2 takes all its steps", "db2 receives")
_DB3_LEAVES = (
    *("a client writes to db1", "db3 receives and acknowledges", "db3 crashes"),
    *(*_REPORTED, "the leader decides"),
)


# db3 trails: the source has committed the write, and asks it for no reply.
_TRAILS = (*_ACKED, "db3 receives")
_DB2_LEAVES = ("db2 crashes", *_REPORTED, "the leader decides")
_DB3_SWITCH = ("a person asks for a switchover to db3", "db2 takes all its steps", "the leader decides")


def _with_cuts(name: str, *after: str, settings: Settings = _MEMORY, **more: Any) -> Start:
    """Return a start for power cuts. Other faults are allowed only where they matter, to keep the search short."""
    allowed: dict[str, Any] = {"cuts": 1, "crashes": 0, "silences": 0, "writes": 1}
    return Start(name=name, settings=settings, after=after, **(allowed | more))


def _with_flushers(name: str, *after: str, **more: Any) -> Start:
    return _with_cuts(name, *after, **({"settings": some_settings(), "flushers": True, "writes": 0} | more))


STARTS = (
    Start(name="steady"),
    Start(name="switchover", wishes=1, crashes=0),
    Start(name="k is raised", settings=_ALL),
    Start(name="k is about to grow", settings=_ALL, changes={"source_acks": 2}),
    Start(name="k is lowered", changes={"required_acks": 2}),
    Start(name="db3 leaves", changes={"locked": ("db3",)}),
    Start(name="db3 joins", changes={"sync_set": ("db1", "db2")}),
    Start(name="db3 returns", changes={"sync_set": ("db1", "db2"), "locked": ("db3",)}, outsiders=True),
    Start(name="failover begun", changes=_FAILOVER),
    Start(name="failover begun while k grows", settings=_ALL, changes=_FAILOVER | {"source_acks": 2}),
    Start(name="failover begun, only db1 has the required GTIDs", changes=_FAILOVER, behind=True),
    Start(name="switchover prepared", changes={"phase": Phase.PREPARING, "target": "db2", "early": ("db3",)}),
    Start(name="switchover begun", changes=_SWITCHOVER),
    Start(name="nobody acknowledges yet", settings=_AVAILABLE, changes={"required_acks": 0}, crashes=0, writes=1),
    Start(name="two, strict", data=2),
    Start(name="two, strict, db2 cannot catch up", data=2, purged=True),
    Start(name="two, strict, db2 lost its data", data=2, purged=True, wiped=True),
    Start(name="strict, db2 cannot catch up, db3 is dead", purged=True, dead=("db3",)),
    Start(name="strict, db2 lost its data, db3 is dead", purged=True, wiped=True, dead=("db3",)),
    Start(name="two, available", data=2, settings=_AVAILABLE),
    Start(name="two, one in S", data=2, settings=_AVAILABLE, changes={"sync_set": ("db1",), "required_acks": 0}),
    _with_cuts("memory", *_ACKED, cuts=2, writes=0),
    _with_cuts("memory, db2 forgot", *_FORGOT),
    _with_cuts("memory, db2 forgot, db1 is down", *_FORGOT, "db2 looks", "db1 crashes", "db1 looks", writes=0),
    _with_cuts(
        "memory, k is 2", *_ACKED, settings=_MEMORY_ALL, changes={"required_acks": 2, "source_acks": 2}, writes=0
    ),
    _with_cuts("memory, failover begun", *_ACKED, "db1 crashes", "db1 looks", "the leader decides", writes=0),
    _with_cuts("memory, switchover begun", *_ACKED, *_REPORTED, *_SWITCH, writes=0),
    _with_cuts("memory, db3 leaves while db2 refills", *_REFILLS, *_DB3_LEAVES, writes=0),
    _with_cuts("memory to disk", *_ACKED, _TO_DISK, writes=0),
    _with_cuts("memory, two, available", *_FORGOT, data=2, settings=_MEMORY_AVAILABLE),
    _with_flushers("flushers", writes=1, crashes=1),
    _with_flushers("flushers, db2 leaves while db3 trails", *_TRAILS, *_DB2_LEAVES),
    _with_flushers("flushers, switchover to db3, which trails", *_TRAILS, *_REPORTED, *_DB3_SWITCH, targets=("db3",)),
    _with_flushers("flushers, db2 is torn, db1 is down", *_TRAILS, "db2 loses power", "db1 crashes", "db1 looks"),
    _with_flushers("memory to flushers", *_ACKED, _TO_DISK, settings=_MEMORY),
)
