"""A small cluster of which every possible sequence of steps is checked.

The decisions are the production code.

It covers changes of the sync set and of k, acknowledgements, crashes, power cuts, flushers, failovers and zones. A
server is only a few fields. The random model (`cluster.world`) covers the rest: torn relay logs, reordered messages,
abandoned statements, time. All delays are as bad as possible: a member that takes no step is slow, a lease never ends,
and every waiting time is over at once.

A state is a tuple of small values, so that equal states are recognized. `Tables` stores decisions and observations once
and gives each a number.
"""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from raftctl.cluster.codec import to_json
from raftctl.cluster.commands import AnyCommand, BeginSwitchover
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.cluster.settings.zones import by_zone
from raftctl.cluster.state import ClusterState
from raftctl.planner.local import actions as do
from raftctl.planner.local.actions import Action
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.local.witness_log import Mark, may_ship
from raftctl.planner.plans import Authority, Commits, LocalContext, LocalPlan, LogToFetch
from raftctl.planner.semi_sync import local
from raftctl.planner.semi_sync.primary import proven_acks
from raftctl.planner.semi_sync.switchover import request_switchover
from raftctl.planner.view import ClusterView, Seen, proof, receives
from raftctl.reports.facts import MemberReport, MySQLFacts, MySQLState
from raftctl.reports.observation import Channel, MySQLObservation, ReceiverState, SemiSync
from tests.simulation.cluster.mysqld import REFUSED, Violation
from tests.simulation.cluster.world import Rules
from tests.simulation.cluster.zone_checks import acknowledgers, check_kept, check_not_passive, check_two_zones
from tests.simulation.state_keys import essence, without

replace = msgspec.structs.replace
NAMES = ("db1", "db2", "db3", "db4", "db5")
UUIDS = tuple(f"{i:08x}-0000-0000-0000-000000000001" for i in range(1, len(NAMES) + 1))
NOBODY = -1
LONG = 1e6
STEPS_MAX = 8
UNMARKED, MARKED, FORGOT, FLUSHED, TORN = range(5)
_AFTER_A_POWER_CUT = {MARKED: FORGOT, FLUSHED: TORN}
_AFTER_CATCHING_UP = {FORGOT: MARKED, TORN: FLUSHED}


class Server(NamedTuple):
    """One mysqld and what its controller knows.

    Sets of transactions and of members are bit masks.

    `has`: transactions that were replicated or written here. All are executed, except those in `waiting` and `relay`.
    `waiting`: this source's transactions without enough acknowledgements, each with the members that gave one.
    `state`: the old cluster state on which an unreachable controller acts, NOBODY if it has the newest one.
    `ships`: the number of the log for which its shipper runs. `log`: only a witness has one (`exhaustive_witness`)."""

    has: int
    alive: bool = True
    writable: bool = False
    closing: bool = False  # super_read_only reads ON, but commits still wait
    waits_for: int = 0  # acknowledgements; 0 with semi-sync off
    waiting: tuple[tuple[int, int], ...] = ()
    locked: int = 0
    source: int = NOBODY
    receiving: bool = False
    purged: bool = False  # the source has purged binary logs that this server needs
    acknowledges: bool = False
    relay: int = 0  # received, but not applied
    unsynced: int = 0  # the part of `relay` that a loss of power may take
    from_memory: bool = False  # it does not sync each event, although it acknowledges
    mark: int = UNMARKED  # rule R13
    has_flusher: bool = False  # one that works
    uses_flusher: bool = False  # its channel goes through it
    knows_login: bool = True
    proofs: int = 0  # what the controller has proven, as a number in `Tables`; 0: nothing
    state: int = NOBODY
    ships: int = 0
    log: Mark | None = None


class Model(NamedTuple):
    """The whole cluster.

    `heard` and `first` are numbers of reports. `fresh`: whether each report was made on the newest state.
    `acknowledged`: the transactions that clients know to be committed. `opened`: the newest epoch that became writable.
    `epochs`: each server's own epoch. `crashes`, `cuts`, `writes`, `silences` and `wishes`: how many may still happen.
    `lags`: to apply is a step of its own. That only matters for power cuts, and multiplies the states.
    `silent`: the controllers that are cut off, as a bit mask. `wishes` are switchovers and `Tables.orders`.
    `logs`: how many logs a witness has begun."""

    state: int
    servers: tuple[Server, ...]
    heard: tuple[int, ...]
    first: tuple[int, ...]
    fresh: tuple[bool, ...]
    silent: int
    acknowledged: int
    opened: int
    epochs: tuple[int, ...]
    written: int
    crashes: int
    writes: int
    silences: int
    wishes: int
    cuts: int
    lags: bool
    logs: int = 0


class Around(NamedTuple):
    """What a look depends on besides the server. `clients` counts those that acknowledge, and `readers` names them."""

    clients: int
    readers: int = 0
    log_to_fetch: LogToFetch | None = None


@dataclasses.dataclass
class Tables:
    """Stores what each number stands for, and caches the production code's answers.

    A person may ask for a switchover to one of `targets` ("": to any member), or give one of `orders`.
    `two_disks`: every acknowledged write must be on two disks."""

    rules: Rules
    targets: tuple[str, ...] = ("",)
    orders: Mapping[str, Callable[[ClusterState], AnyCommand]] = dataclasses.field(default_factory=dict)
    two_disks: bool = False
    states: list[ClusterState] = dataclasses.field(default_factory=list)
    reports: list[MemberReport] = dataclasses.field(default_factory=list)
    proofs: list[Proofs] = dataclasses.field(default_factory=lambda: [Proofs()])
    _state_numbers: dict[object, int] = dataclasses.field(default_factory=dict)
    _report_numbers: dict[object, int] = dataclasses.field(default_factory=dict)
    _proofs_numbers: dict[Proofs, int] = dataclasses.field(default_factory=lambda: {Proofs(): 0})
    _decided: dict[object, AnyCommand | None] = dataclasses.field(default_factory=dict)
    _applied: dict[object, int] = dataclasses.field(default_factory=dict)
    _looked: dict[object, tuple[int, LocalPlan]] = dataclasses.field(default_factory=dict)
    _answers: dict[Server, GTIDSet] = dataclasses.field(default_factory=dict)

    def number_of(self, state: ClusterState) -> int:
        """Return the number of a state. This model has no marks of rule R16, so the last promotion does not count.

        All transactions have the first server's UUID, so only that server can seem to have writes of its own."""
        proven = tuple(name for name in state.proven_replicas if name == NAMES[0])
        state = replace(without(essence(state), "promoted_epoch"), proven_replicas=proven)
        number = self._state_numbers.setdefault(to_json(state), len(self.states))
        if number == len(self.states):
            self.states.append(state)
        return number

    def report_number(self, report: MemberReport, key: object) -> int:
        number = self._report_numbers.setdefault(key, len(self.reports))
        if number == len(self.reports):
            self.reports.append(report)
        return number

    def proofs_number(self, proofs: Proofs) -> int:
        number = self._proofs_numbers.setdefault(proofs, len(self.proofs))
        if number == len(self.proofs):
            self.proofs.append(proofs)
        return number

    def done(self, number: int, action: Action, epoch: int, answer: GTIDSet | None = None) -> int:
        """Return what is proven after `action` succeeded."""
        return self.proofs_number(self.proofs[number].done(action, epoch, answer))

    def decide(self, model: Model) -> AnyCommand | None:
        key = (model.state, model.heard, model.first, model.fresh, model.silent)
        if key not in self._decided:
            state, view = self.states[model.state], self.view(model)
            command = self._decided[key] = self.rules.decide(state, view).command
            if command is not None:
                check_kept(state, self.states[self.apply(model.state, command)], view)
        return self._decided[key]

    def apply(self, state: int, command: AnyCommand) -> int:
        key = (state, to_json(command))
        if key not in self._applied:
            self._applied[key] = self.number_of(self.rules.apply(self.states[state], command, 1))
        return self._applied[key]

    def answer(self, primary: Server) -> GTIDSet:
        """Return the answer to AskPrimary. The server looks like the first one, whose UUID all transactions have."""
        if primary not in self._answers:
            self._answers[primary] = self.rules.answer(observation(0, primary, 0))
        return self._answers[primary]

    def view(self, model: Model) -> ClusterView:
        """Return the leader's view.

        Every member that was not heard for some time counts as silent."""
        state, members = self.states[model.state], {}
        for i, name in enumerate(NAMES[: len(model.servers)]):
            if model.heard[i] == NOBODY or model.silent >> i & 1:
                continue
            version = state.version if model.fresh[i] else state.version - 1
            report = replace(self.reports[model.heard[i]], version=version)
            first = replace(self.reports[model.first[i]], version=version) if model.first[i] != NOBODY else None
            receiving = bool(state.primary) and receives(state, report)
            members[name] = Seen(report=report, age=0.1, receiving_age=0.1 if receiving else LONG, first=first)
        return ClusterView(members=members, listening_seconds=LONG, version_seconds=LONG)

    def around(self, model: Model, me: int) -> Around:
        return Around(len(clients_of(model, me)))

    def observe(self, me: int, server: Server, around: Around) -> MySQLObservation:
        return observation(me, server, around.clients)

    def more_steps(self, model: Model) -> Iterable[tuple[str, Model]]:
        return ()

    def look(self, number: int, me: int, server: Server, around: Around) -> tuple[int, LocalPlan]:
        """Observe and decide as the controller does.

        Return the number of its report, and the plan."""
        key = (number, me, server, around)
        if key not in self._looked:
            self._looked[key] = self._look(number, me, server, around)
        return self._looked[key]

    def _look(self, number: int, me: int, server: Server, around: Around) -> tuple[int, LocalPlan]:
        state, name = self.states[number], NAMES[me]
        mark = {"unsynced": server.mark in (MARKED, FORGOT), "forgot": server.mark == FORGOT}
        if not server.alive:
            report = MemberReport(name, 1, state.version, state.epoch, mysql=MySQLFacts(MySQLState.DOWN), **mark)
            return self.report_number(report, (me, number, server.mark)), LocalPlan()
        seen = self.observe(me, server, around)
        flusher = server.has_flusher and state.settings.acknowledge_from == "disk" and not state.is_async
        context = LocalContext(
            authority=Authority.LEASED,
            proofs=replace(self.proofs[server.proofs].in_epoch(state.epoch), accounts=state.accounts),
            commits=Commits.STALLED if server.waiting else Commits.FLOWING,
            epoch_seconds=LONG,
            password_in_use=server.knows_login,
            flusher=flusher,
            flushed=server.mark in (FLUSHED, TORN),
            torn=server.mark == TORN,
            log_to_fetch=around.log_to_fetch,
            **mark,
        )
        plan = self.rules.decide_local(state, name, seen, context)
        fenced = self.rules.promised_epoch(state, name, seen, context)
        report = MemberReport(
            name,
            1,
            state.version,
            state.epoch,
            fenced_epoch=fenced,
            holds=seen.holds if fenced else GTIDSet(),
            locked=(context.proofs.locked or ()) if state.primary == name else (),
            source_acks=proven_acks(state, name, seen, context),
            ships=bool(server.ships) or may_ship(state, name),
            mysql=MySQLFacts(
                local.describe(state, name, seen), seen, errant=plan.errant, needs_rebuild=plan.needs_rebuild
            ),
            **mark,
        )
        return self.report_number(report, (me, number, server, around)), plan


@functools.cache
def gtids(mask: int) -> GTIDSet:
    """Convert a bit mask.

    Transaction i is number i + 1 of the first server's UUID, whoever wrote it."""
    return GTIDSet(Interval(UUIDS[0], "", i + 1, i + 1) for i in range(mask.bit_length()) if mask >> i & 1)


def names(mask: int) -> tuple[str, ...]:
    return tuple(name for i, name in enumerate(NAMES) if mask >> i & 1)


def mask_of(members: tuple[str, ...]) -> int:
    return sum(1 << i for i, name in enumerate(NAMES) if name in members)


def observation(me: int, server: Server, clients: int) -> MySQLObservation:
    owned = sum(1 << t for t, _ in server.waiting)
    channel = None
    if server.source != NOBODY:
        channel = Channel(
            source_host=NAMES[server.source],
            source_port=3306,
            source_uuid=UUIDS[server.source],
            receiver=ReceiverState.ON if server.receiving else ReceiverState.OFF,
            applier_running=True,
            receiver_error_code=REFUSED if server.purged else 0,
            receiver_error="the source purged required binary logs" if server.purged else "",
            flusher=server.uses_flusher,
        )
    return MySQLObservation(
        server_uuid=UUIDS[me],
        server_id=me + 1,
        version="8.4.6",
        read_only=not server.writable and not server.closing,
        super_read_only=not server.writable,
        offline_mode=False,
        gtid_owned=gtids(owned),
        gtid_executed=gtids(server.has & ~owned & ~server.relay),
        gtid_purged=GTIDSet(),
        gtid_received=gtids(server.relay),
        channel=channel,
        semi_sync=SemiSync(
            source_enabled=server.waits_for > 0,
            source_status=server.waits_for > 0,
            required_acks=server.waits_for,
            wait_sessions=len(server.waiting) if server.waits_for else 0,
            clients=clients,
            replica_enabled=server.acknowledges,
            replica_status=server.acknowledges and server.receiving,
        ),
        relay_log_synced=server.acknowledges and not server.from_memory,
        in_memory=gtids(unproven(server)),
    )


def unproven(server: Server) -> int:
    """Return what a power cut may take from a member that will not say that it has forgotten."""
    return server.unsynced if server.mark in (FLUSHED, TORN) else 0


# --- steps ------------------------------------------------------------------------------------------


def successors(model: Model, tables: Tables) -> Iterator[tuple[str, Model]]:
    """Yield everything that can happen next. Raises Violation."""
    for i, server in enumerate(model.servers):
        stepped = controller_steps(model, tables, i)
        yield f"{NAMES[i]} looks and acts", stepped
        if server.log is not None:
            continue
        if not model.silent >> i & 1:
            yield f"{NAMES[i]} looks", controller_steps(model, tables, i, acts=False)
        yield f"{NAMES[i]} takes all its steps", model if stepped == model else further_steps(stepped, tables, i)
        if server.alive and server.writable and model.writes:
            yield f"a client writes to {NAMES[i]}", written(model, tables, i)
        if server.alive and server.receiving:
            yield f"{NAMES[i]} receives", received(model, tables, i, acknowledges=False)
            if server.acknowledges:
                yield f"{NAMES[i]} receives and acknowledges", received(model, tables, i, acknowledges=True)
        if not server.alive:
            yield f"{NAMES[i]} starts again", restarted(model, i)
        elif model.crashes:
            yield f"{NAMES[i]} crashes", crashed(model, i)._replace(crashes=model.crashes - 1)
        if server.alive and server.relay:
            yield f"{NAMES[i]} applies", with_server(model, i, server._replace(relay=0, unsynced=0))
        if server.has_flusher:
            yield from _steps_of_flusher(model, i)
        if model.cuts:
            yield f"{NAMES[i]} loses power", rebooted(model, i, lost=server.unsynced)
            if server.unsynced:
                yield f"{NAMES[i]} loses power, but no transaction", rebooted(model, i, lost=0)
    yield "the leader decides", led(model, tables, tables.decide(model))
    for label, wish in _wishes(model, tables) if model.wishes else ():
        yield f"a person {label}", led(model, tables, wish)._replace(wishes=model.wishes - 1)
    yield from _losses(model, tables)
    yield from tables.more_steps(model)


def _steps_of_flusher(model: Model, me: int) -> Iterator[tuple[str, Model]]:
    """A flusher that dies counts as a crash. It stays dead."""
    server = model.servers[me]
    if unproven(server):
        yield f"{NAMES[me]} syncs its relay log", with_server(model, me, server._replace(unsynced=0))
    if model.crashes and server.uses_flusher:
        without = with_server(model, me, server._replace(has_flusher=False, receiving=False))
        yield f"{NAMES[me]}'s flusher dies", without._replace(crashes=model.crashes - 1)


def _wishes(model: Model, tables: Tables) -> Iterator[tuple[str, AnyCommand]]:
    state = tables.states[model.state]
    for target in tables.targets:
        wish = request_switchover(state, tables.view(model), target=target, by="ann")
        if isinstance(wish, BeginSwitchover):
            yield "asks for a switchover" + (f" to {target}" if target else ""), wish
    yield from ((label, order(state)) for label, order in tables.orders.items())


def _losses(model: Model, tables: Tables) -> Iterator[tuple[str, Model]]:
    """Cut a controller or a zone off, or a zone's power. Replication may go on in a cut, in either direction."""
    found = by_zone(tables.states[model.state].members.values())
    zones = {f"zone {zone}": members for zone, members in found.items() if len(members) > 1}
    if model.silent:
        back = tuple(server._replace(state=NOBODY) for server in model.servers)
        yield "all are heard again", model._replace(servers=back, silent=0)
    elif model.silences:
        for who, members in ({f"{name}'s controller": (name,) for name in NAMES[: len(model.servers)]} | zones).items():
            cut = model._replace(silent=mask_of(members), silences=model.silences - 1)
            for i in map(NAMES.index, members):
                cut = with_server(cut, i, cut.servers[i]._replace(state=model.state))
            yield f"{who} is cut off", cut
    for who, members in zones.items() if model.cuts else ():
        dark = model
        for i in map(NAMES.index, members):
            dark = rebooted(dark, i, lost=dark.servers[i].unsynced)
        yield f"{who} loses power", dark._replace(cuts=model.cuts - 1)


def with_server(model: Model, index: int, server: Server) -> Model:
    return Model(model.state, _replaced(model.servers, index, server), *model[2:])  # faster than `_replace`


def clients_of(model: Model, source: int) -> list[int]:
    return [i for i, s in enumerate(model.servers) if s.alive and s.receiving and s.acknowledges and s.source == source]


def led(model: Model, tables: Tables, command: AnyCommand | None) -> Model:
    """Apply a decision. After it, every report is from an earlier version."""
    if command is None:
        return model
    after = tables.apply(model.state, command)
    if after == model.state:
        return model
    if (stand_in := tables.states[after].stand_in) and stand_in.log > 0:  # see `state_keys.essence`
        model = model._replace(logs=model.logs + 1)
        after = tables.number_of(replace(tables.states[after], stand_in=replace(stand_in, log=-model.logs)))
    epoch, before = tables.states[after].epoch, tables.states[model.state].epoch
    servers = model.servers
    if epoch != before:  # the primary's answers from another epoch no longer count
        proofs = (tables.proofs[s.proofs].in_epoch(epoch) for s in servers)
        servers = tuple(s._replace(proofs=tables.proofs_number(p)) for s, p in zip(servers, proofs, strict=True))
    nothing = (NOBODY,) * len(servers)
    return model._replace(state=after, servers=servers, fresh=(False,) * len(servers), first=nothing)


def controller_steps(model: Model, tables: Tables, me: int, *, acts: bool = True) -> Model:
    """Observe, report, and take the first action of the plan if `acts` is true."""
    server = model.servers[me]
    number = model.state if server.state == NOBODY else server.state
    heard, plan = tables.look(number, me, server, tables.around(model, me))
    if not model.silent >> me & 1:
        model = _hear(model, tables, me, heard)
    # These two have no effect here.
    steps = [action for action in plan.actions if not isinstance(action, (do.FlushPendingAcks, do.KeepSettings))]
    for action in steps[:1] if acts else ():
        model = acted(model, tables, me, action, tables.states[number])
    return model


def further_steps(model: Model, tables: Tables, me: int) -> Model:
    """After a first step, observe and act until nothing is left to do.

    As one step, this reaches distant states with few steps."""
    for _ in range(STEPS_MAX - 1):
        after = controller_steps(model, tables, me)
        if after == model:
            break
        model = after
    return model


def _hear(model: Model, tables: Tables, me: int, heard: int) -> Model:
    if model.fresh[me] and model.heard[me] == heard:
        return model
    first = model.first[me]
    same = model.fresh[me] and first != NOBODY and proof(tables.reports[first]) == proof(tables.reports[heard])
    return model._replace(
        heard=_replaced(model.heard, me, heard),
        first=_replaced(model.first, me, first if same else heard),
        fresh=_replaced(model.fresh, me, True),
    )


def _replaced[T](values: tuple[T, ...], index: int, value: T) -> tuple[T, ...]:
    return (*values[:index], value, *values[index + 1 :])


def acted(model: Model, tables: Tables, me: int, action: Action, state: ClusterState) -> Model:
    server, answer = model.servers[me], None
    match action:
        case do.StopReceiver():
            server = server._replace(receiving=False, unsynced=0 if tables.rules.syncs_when_fenced else server.unsynced)
        case do.StartReceiver():
            source = model.servers[server.source]
            has_way = server.has_flusher or not server.uses_flusher
            if has_way and source.alive and not server.purged and not source.locked >> me & 1:
                server = server._replace(receiving=True)
        case do.ForgetSource():
            server = server._replace(source=NOBODY, receiving=False, uses_flusher=False)
        case do.PointTo(primary, flusher=flusher):
            server = server._replace(
                source=NAMES.index(primary), receiving=False, knows_login=True, uses_flusher=flusher
            )
        case do.FetchLog(witness):
            server = server._replace(source=NAMES.index(witness), knows_login=False, uses_flusher=False)
        case do.DiscardRelayLog() | do.SyncRelayLog() | do.MarkForgotten() | do.CaughtUp() | do.WaitApplied():
            server = _with_relay_log_changed(server, action, tables.rules)
        case do.AskPrimary(primary):
            asked = model.servers[NAMES.index(primary)]
            if not asked.alive:
                return model
            answer = tables.answer(asked)
        case do.SetAcknowledging(on):
            server = server._replace(acknowledges=on, from_memory=False, unsynced=0 if on else server.unsynced)
        case do.BecomeSource(acks):
            server = server._replace(waits_for=acks)
        case do.SourceOff():
            server = server._replace(waits_for=0)
        case do.LockAccounts(members):
            model = locked(model, tables, me, mask_of(members))
            server = model.servers[me]
        case do.EnableWrites(acks):
            if server.waits_for == acks or not tables.rules.open_is_verified:
                return opened(model, me, state.epoch)
        case do.StopWriting():
            server = server._replace(writable=False, closing=bool(server.waiting))
            if server.waiting:
                return with_server(model, me, server)
        case do.Fence():
            return crashed(model, me) if server.waiting else with_server(model, me, server._replace(writable=False))
        case do.Rebuild(donor):
            source = model.servers[NAMES.index(donor)]
            if source.alive and not source.waiting and not source.relay:
                copy = Server(has=source.has, mark=server.mark, has_flusher=server.has_flusher, state=server.state)
                return with_server(model, me, copy)
        case do.StartApplier() | do.DisableOfflineMode():
            pass
        case _:
            raise AssertionError(action)
    server = server._replace(proofs=tables.done(server.proofs, action, state.epoch, answer))
    return settled(with_server(model, me, server), tables, me)


def _with_relay_log_changed(server: Server, action: Action, rules: Rules) -> Server:
    is_suspect = server.mark in (FORGOT, TORN)
    match action:
        case do.WaitApplied():
            return server._replace(relay=0, unsynced=0)
        case do.DiscardRelayLog():
            kept = server.has & ~server.relay
            return server._replace(has=kept, relay=0, unsynced=0, receiving=False, knows_login=False)
        case do.SyncRelayLog(each_event=False, flushed=True):
            syncs = server.mark in (MARKED, FORGOT) and rules.syncs_before_unmarking
            mark = server.mark if is_suspect else FLUSHED
            return server._replace(from_memory=True, mark=mark, unsynced=0 if syncs else server.unsynced)
        case do.SyncRelayLog(each_event=False):
            mark = FORGOT if is_suspect else MARKED if rules.writes_mark else UNMARKED
            return server._replace(from_memory=True, mark=mark)
        case do.SyncRelayLog(each_event=True):
            mark = server.mark if is_suspect else UNMARKED
            unsynced = 0 if rules.syncs_before_unmarking else server.unsynced
            return server._replace(from_memory=False, unsynced=unsynced, mark=mark)
        case do.MarkForgotten():
            return server._replace(mark=FORGOT)
        case do.CaughtUp():
            return server._replace(mark=_AFTER_CATCHING_UP.get(server.mark, server.mark))
    raise AssertionError(action)


def locked(model: Model, tables: Tables, me: int, members: int) -> Model:
    """Lock the accounts and end their connections."""
    if not tables.rules.locks_accounts:
        return model
    model = with_server(model, me, model.servers[me]._replace(locked=members))
    for i, server in enumerate(model.servers):
        if server.source == me and members >> i & 1:
            model = with_server(model, i, server._replace(receiving=False))
    return model


def opened(model: Model, me: int, epoch: int) -> Model:
    server = model.servers[me]
    model = with_server(model, me, server._replace(writable=True))._replace(epochs=_replaced(model.epochs, me, epoch))
    if epoch < model.opened:
        return model
    if missing := model.acknowledged & ~(server.has & ~server.relay):
        raise Violation("lost-write", f"{NAMES[me]} opens in epoch {epoch} without {gtids(missing)}")
    return model._replace(opened=epoch)


def crashed(model: Model, me: int) -> Model:
    """Crash the server.

    Its next start commits everything in its binary log. Its replicas lose the connection."""
    server = Server(
        has=model.servers[me].has,
        alive=False,
        source=model.servers[me].source,
        locked=model.servers[me].locked,
        purged=model.servers[me].purged,
        relay=model.servers[me].relay,
        unsynced=model.servers[me].unsynced,
        mark=model.servers[me].mark,
        has_flusher=model.servers[me].has_flusher,
        uses_flusher=model.servers[me].uses_flusher,
        knows_login=model.servers[me].knows_login,
        state=model.servers[me].state,
    )
    model = with_server(model, me, server)
    for i, other in enumerate(model.servers):
        if other.source == me and other.receiving:
            model = with_server(model, i, other._replace(receiving=False))
    return model


def restarted(model: Model, me: int) -> Model:
    return with_server(model, me, model.servers[me]._replace(alive=True))


def rebooted(model: Model, me: int, *, lost: int) -> Model:
    """Cut the host's power, and start it again. Its new controller confirms the newest state before it acts."""
    model = crashed(model, me)
    server = model.servers[me]
    server = server._replace(
        alive=True,
        has=server.has & ~lost,
        relay=server.relay & ~lost,
        unsynced=0,
        mark=_AFTER_A_POWER_CUT.get(server.mark, server.mark),
        state=NOBODY if server.state == NOBODY else model.state,
    )
    return with_server(model, me, server)._replace(cuts=model.cuts - 1)


def written(model: Model, tables: Tables, me: int) -> Model:
    server, number = model.servers[me], model.written
    server = server._replace(has=server.has | 1 << number, waiting=(*server.waiting, (number, 0)))
    model = with_server(model, me, server)._replace(written=number + 1, writes=model.writes - 1)
    return settled(model, tables, me)


def received(model: Model, tables: Tables, me: int, *, acknowledges: bool) -> Model:
    """Receive everything that the source has. The acknowledgement may get lost.

    A flusher syncs only for an acknowledgement, and a source asks for one only while a commit waits."""
    server = model.servers[me]
    source = model.servers[server.source]
    if not source.alive:
        return with_server(model, me, server._replace(receiving=False))
    new = source.has & ~source.relay & ~server.has
    if model.lags:
        syncs = server.acknowledges and not server.from_memory
        server = server._replace(relay=server.relay | new, unsynced=server.unsynced | (0 if syncs else new))
    if acknowledges and server.uses_flusher and source.waiting and tables.rules.syncs_before_replying:
        server = server._replace(unsynced=0)
    model = with_server(model, me, server._replace(has=server.has | new))
    if not acknowledges:
        return model
    if source.waiting:
        check_not_passive(tables.states[model.state], NAMES[me], NAMES[server.source])
    waiting = tuple((t, ackers | 1 << me) for t, ackers in source.waiting)
    return settled(with_server(model, server.source, source._replace(waiting=waiting)), tables, server.source)


def settled(model: Model, tables: Tables, me: int) -> Model:
    """Finish acknowledged commits in order, and answer their clients."""
    server = model.servers[me]
    waiting, told = server.waiting, model.acknowledged
    while waiting and waiting[0][1].bit_count() >= server.waits_for:
        told |= 1 << waiting[0][0]
        waiting = waiting[1:]
    if waiting == server.waiting:
        return model
    state = tables.states[model.state]
    fresh = told & ~model.acknowledged
    if model.epochs[me] < model.opened and not gtids(fresh) <= state.required_gtids:
        raise Violation("old-primary", f"{NAMES[me]} acknowledges {gtids(fresh)} after a newer primary opened")
    closing = server.closing and bool(waiting)
    return with_server(model, me, server._replace(waiting=waiting, closing=closing))._replace(acknowledged=told)


def check(model: Model, tables: Tables) -> None:
    """Check rules R2, R6, R13 and R20.

    Acknowledged writes must be on the primary's disk. They must also be in the required GTIDs, or on at least k of
    the acknowledgers. A member that has forgotten counts, because no failover relies on it."""
    state = tables.states[model.state]
    primary = state.primary or state.previous_primary
    server = model.servers[NAMES.index(primary)]
    if missing := model.acknowledged & ~(server.has & ~server.unsynced):
        raise Violation("primary-disk", f"{gtids(missing)} is not on the disk of {primary}")
    for t in range(model.acknowledged.bit_length() if tables.two_disks else 0):
        if model.acknowledged >> t & 1 and sum((s.has & ~s.unsynced) >> t & 1 for s in model.servers) < 2:
            raise Violation("two-disks", f"{gtids(1 << t)} is on one disk")
    for t in range(model.acknowledged.bit_length()):
        if not model.acknowledged >> t & 1 or state.required_gtids.has(UUIDS[0], t + 1):
            continue
        servers = zip(NAMES, model.servers, strict=False)
        holders = {name for name, s in servers if (s.has & ~unproven(s)) >> t & 1 or s.mark == FORGOT}
        if len(holders.intersection(acknowledgers(state))) < state.required_acks:
            raise Violation("ack-set", f"{gtids(1 << t)} is only on {holders}; {acknowledgers(state)} acknowledge")
        check_two_zones(state, holders)
