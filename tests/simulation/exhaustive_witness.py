"""The exhaustive model with a witness that stands in (rule R26), and its start states.

The witness is the last server. It `has` all that it vouches for. The start of its log counts as `relay` and as
`unsynced`, because it can neither hand those transactions out nor be their second disk.
To ship and to sync are one step here. `cluster.witness` has the steps between, the restarts and the power cuts."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Any

from raftctl.cluster import commands as c
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FEED_USER, replication_user
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.planner.local.witness_log import Mark, is_fenced, may_ship, synced
from raftctl.planner.plans import LocalPlan
from raftctl.planner.semi_sync.recovery import log_to_fetch
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, Reader
from raftctl.reports.witness_log import WitnessLog
from tests.simulation.cluster.witness import SHIPPER
from tests.simulation.cluster.world import Rules
from tests.simulation.cluster.zones import setting
from tests.simulation.exhaustive_model import (
    FORGOT,
    NAMES,
    NOBODY,
    UNMARKED,
    UUIDS,
    Around,
    Model,
    Server,
    Tables,
    clients_of,
    controller_steps,
    gtids,
    replace,
    settled,
    with_server,
)
from tests.simulation.exhaustive_search import Start
from tests.support.builders.planner_builders import a_member
from tests.support.builders.settings import some_settings


def _mask(transactions: GTIDSet) -> int:
    return sum(1 << number - 1 for one in transactions.intervals() for number in range(one.first, one.last + 1))


def _logged(witness: Server) -> int:
    return witness.has & ~witness.relay


def _keeping(witness: Server, mark: Mark, logged: int) -> Server:
    start = _mask(mark.start) & ~logged
    forgot = FORGOT if mark.forgot else UNMARKED
    return witness._replace(log=mark, has=start | logged, relay=start, unsynced=start, mark=forgot)


@dataclasses.dataclass
class WitnessTables(Tables):
    """`witness`: its index. `damages`: it may lose its log, which counts as a crash."""

    witness: int = NOBODY
    damages: bool = False

    def _state_of(self, model: Model, me: int) -> ClusterState:
        number = model.servers[me].state
        return self.states[model.state if number == NOBODY else number]

    def _followed(self, witness: Server, state: ClusterState) -> Server:
        """Return the witness once it has turned to the log that `state` names."""
        mark = self.rules.current_mark(witness.log, state, NAMES[self.witness])
        return witness if mark == witness.log else _keeping(witness, mark, 0)

    def around(self, model: Model, me: int) -> Around:
        readers = sum(1 << i for i in clients_of(model, me)) | bool(model.servers[me].ships) << self.witness
        heard = model.heard[self.witness] if self.witness < len(model.heard) else NOBODY
        reports = {} if heard == NOBODY else {NAMES[self.witness]: self.reports[heard]}
        log = log_to_fetch(self._state_of(model, me), MemberReport(NAMES[me], 1, 1, 1), reports)
        return Around(readers.bit_count(), readers, log)

    def observe(self, me: int, server: Server, around: Around) -> MySQLObservation:
        seen = super().observe(me, server, around)
        readers = tuple(
            SHIPPER if i == self.witness else Reader(i, replication_user(name), name, UUIDS[i], acknowledges=True)
            for i, name in enumerate(NAMES)
            if around.readers >> i & 1
        )
        channel = replace(seen.channel, source_user=FEED_USER) if server.source == self.witness else seen.channel
        return replace(seen, readers=readers, channel=channel)

    def _look(self, number: int, me: int, server: Server, around: Around) -> tuple[int, LocalPlan]:
        """A witness always claims to receive, because no safety may depend on that."""
        if me != self.witness:
            return super()._look(number, me, server, around)
        state, name = self.states[number], NAMES[me]
        server = self._followed(server, state)
        mark = server.log
        assert mark is not None
        log = WitnessLog(
            log=mark.name.number if mark.name else 0,
            start=mark.start,
            logged=gtids(_logged(server)),
            forgot=mark.forgot,
            is_receiving=True,
        )
        fenced = state.epoch if is_fenced(state, name) else 0
        report = MemberReport(name, 1, state.version, state.epoch, fenced_epoch=fenced, witness_log=log)
        return self.report_number(report, (me, number, log)), LocalPlan()

    def more_steps(self, model: Model) -> Iterator[tuple[str, Model]]:
        witness = self._followed(model.servers[self.witness], self._state_of(model, self.witness))
        followed = with_server(model, self.witness, witness)
        yield "the witness turns to the present log", followed
        if self.damages and model.crashes and witness.log is not None and _logged(witness):
            damaged = _keeping(witness, self.rules.damaged_mark(witness.log), 0)
            yield "the log is deleted", with_server(model, self.witness, damaged)._replace(crashes=model.crashes - 1)
        for me in range(self.witness):
            if model.servers[me].alive:
                yield from self._steps_of_shipper(followed, me)

    def _steps_of_shipper(self, model: Model, me: int) -> Iterator[tuple[str, Model]]:
        """One that is told to stop goes on until it ends."""
        server, state, name = model.servers[me], self._state_of(model, me), NAMES[me]
        wanted = state.stand_in.log if state.stand_in and may_ship(state, name) else 0
        if server.ships and server.ships != wanted:
            yield f"{name}'s shipper ends", with_server(model, me, server._replace(ships=0))
        server, witness = server._replace(ships=server.ships or wanted), model.servers[self.witness]
        if not self.rules.accepts(self._state_of(model, self.witness), NAMES[self.witness], name, server.ships):
            return
        assert witness.log is not None
        binlog, start = server.has & ~server.relay, state.required_gtids
        has = gtids(binlog) | start
        mark = self.rules.opened_mark(witness.log, gtids(_logged(witness)), start=start, purged=GTIDSet(), has=has)
        if mark is None:
            return
        logged = _logged(witness) | binlog & ~_mask(mark.start)
        model = with_server(model, self.witness, _keeping(witness, synced(mark, gtids(logged)), logged))
        yield f"{name} ships", with_server(model, me, server)
        waiting = tuple((t, ackers | 1 << self.witness) for t, ackers in server.waiting)
        answered = with_server(model, me, server._replace(waiting=waiting))
        yield f"{name} ships, and the witness acknowledges", settled(answered, self, me)


@dataclasses.dataclass(frozen=True, kw_only=True, eq=False)
class WitnessStart(Start):
    """`one_disk`: a person may choose to go on with one copy."""

    damages: bool = False
    one_disk: bool = False

    def tables(self, rules: Rules) -> Tables:
        two_disks = not (self.damages or self.one_disk)
        return WitnessTables(rules, self.targets, self.orders, two_disks, witness=self.data, damages=self.damages)

    def _steady(self, tables: Tables) -> Model:
        model = super()._steady(tables)
        model = model._replace(
            servers=(*model.servers, Server(0, log=Mark())),
            heard=(*model.heard, NOBODY),
            first=(*model.first, NOBODY),
            fresh=(*model.fresh, False),
            epochs=(*model.epochs, 0),
        )
        return controller_steps(model, tables, self.data)


def _witness(state: ClusterState) -> str:
    return max(state.members)


# The leader's own reasons for these need many steps, and each of them is safe at any time.
_ORDERS = {
    "begins": lambda state: c.BeginStandIn(based_on=state.version, member=_witness(state)),
    "stops": lambda state: c.StopStandIn(based_on=state.version, member=_witness(state)),
    "fails over": lambda state: c.BeginFailover(based_on=state.version, cause=c.Cause.REQUESTED),
    "locks db2 out": lambda state: c.Lockout(based_on=state.version, member="db2", why="away"),
}
_AVAILABLE = _ORDERS | {"chooses available": lambda state: setting(state, durability_policy="available")}
_BEGINS, _STOPS, _FAILS_OVER = "a person begins", "a person stops", "a person fails over"
_WRITE, _SHIPS = "a client writes to db1", "db1 ships, and the witness acknowledges"
_LOGGED = (_BEGINS, _WRITE, _SHIPS)
_CUT_OFF = "db1's controller is cut off"
_ALONE = {"sync_set": ("db1",), "locked": ("db2",)}


def _start(name: str, *after: str, zones: str = "abc", state: dict[str, Any] | None = None, **more: Any) -> Start:
    roles = [MemberRole.DATA] * (len(zones) - 1) + [MemberRole.WITNESS]
    members = [replace(a_member(m, role=role), zone=zone) for m, role, zone in zip(NAMES, roles, zones, strict=False)]
    usual: dict[str, Any] = {"crashes": 0, "silences": 0, "writes": 1, "targets": (), "orders": _ORDERS}
    changes = {"members": members} | (state or {})
    return WitnessStart(name=name, data=len(zones) - 1, changes=changes, after=after, **(usual | more))


_ZONED: dict[str, Any] = {
    "zones": "aabbc",
    "settings": some_settings(durability="zone"),
    "state": {"passive": ("db2",), "required_acks": 1},
}
_TWO_ACKS = (*_LOGGED, "db2 receives and acknowledges")

WITNESS_STARTS = (
    _start("witness, steady", crashes=1, silences=1),
    _start("witness stands in", *_LOGGED, crashes=1, silences=1),
    _start("witness, a person interferes", *_LOGGED, orders=_AVAILABLE, one_disk=True, wishes=2, writes=0),
    _start("witness, db2 leaves", _WRITE, "db2 receives and acknowledges", _BEGINS, "a person locks db2 out"),
    _start("witness, db2 is outside", *_LOGGED, state=_ALONE, crashes=1, silences=1),
    _start("witness ends", *_LOGGED, _STOPS, crashes=1),
    _start("witness ends, and has not heard it", *_LOGGED, "db3 looks and acts", "db3's controller is cut off", _STOPS),
    _start("witness, failover begun", *_LOGGED, _CUT_OFF, _FAILS_OVER),
    _start("witness, failover begun, db1 answers", *_LOGGED, _FAILS_OVER, crashes=1),
    _start("witness, failover begun, db2 is outside", *_LOGGED, _CUT_OFF, _FAILS_OVER, state=_ALONE),
    _start("witness loses its log", *_LOGGED, damages=True, crashes=2, writes=0),
    _start("witness loses its log in a failover", *_LOGGED, _CUT_OFF, _FAILS_OVER, damages=True, crashes=1, writes=0),
    _start("witness, switchover", *_LOGGED, "db2 receives", targets=("db2",), wishes=1),
    _start("witness, k is 2, failover begun", *_TWO_ACKS, _CUT_OFF, _FAILS_OVER, zones="aabbc", writes=0),
    _start("witness, zones, failover begun", *_LOGGED, _CUT_OFF, _FAILS_OVER, **_ZONED, writes=0),
)
