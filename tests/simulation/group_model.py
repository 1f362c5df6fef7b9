"""A small MySQL group of which every possible sequence of steps is checked.

The decisions are the production code. A server is only a few fields, and a commit is one step: the group either has a
majority, or nothing happens. What MySQL does in a partition follows measurements on real servers: above all, an old
member that was cut off takes servers of a new group for its own, as long as it can log in there.

All delays are as bad as possible: a member that takes no step is slow, and every waiting time is over at once.
No gate holds an action back: a controller that is cut off also opens its server by the last state that it knows.
"""

from __future__ import annotations

import dataclasses
import functools
import random
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import to_json
from raftctl.cluster.request_bodies import FailoverRequest
from raftctl.cluster.rules.group import name_of_group
from raftctl.cluster.state import ClusterState, Engine, MemberRole, Phase
from raftctl.planner import group
from raftctl.planner.disaster.forced import ForcePlan, judge_force
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.evidence.high_water import Held, HighWater
from raftctl.planner.group import leader, local, membership_rules
from raftctl.planner.local import actions as do
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.plans import Authority, Closure, GroupContext, LocalContext, LocalPlan
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.requests import plan_request
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import MemberFacts, MemberReport, MySQLFacts, RaftFacts
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import MySQLObservation
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.exhaustive_model import NAMES, UUIDS, gtids, mask_of
from tests.simulation.state_keys import essence, without
from tests.support.builders.planner_builders import a_member, a_replica, a_semi_sync, a_state

replace = msgspec.structs.replace
NOBODY = -1
LONG = 1e6
NUMBERS = 8  # transactions of one name
STRAYS = 4  # the first server's own name; earlier ones are names of groups
SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
ABOUT_CLIENTS = (do.FreeAccounts, do.FreeApplier, do.FreeWriters)  # no client locks anything here
OF_SEMI_SYNC = ("proven_replicas", "aborted_version")  # a group reads the second only for a drain, and has none here
ROUNDS = 60
STEPS = 60


class Server(NamedTuple):
    """One mysqld and its controller. Sets of transactions and of members are bit masks.

    `memory`: transactions that a crash loses. `group`: which founding its group is from; `view`: that group's members,
    0 outside; `changes`: how often the members of the group have changed. `closed`: clients wait (offline_mode).
    `accounts`, `locks`: the members that have an account here, and those whose account is locked. `copies`: how often a
    CLONE replaced its data. `proofs`, `knows`: what its controller has proven, and the newest state that it has, as
    numbers in `Log`. `killed`: its controller has killed it in the epoch of that state. `held`: its controller has made
    it read-only as a primary. `forged`: transactions from a second group, under GTIDs that the real one uses too.
    `appointed`: its group makes it the primary as soon as all members answer. `mark`: the most that its controller
    has seen it hold, in runs with restores (rule R16)."""

    disk: int = 1
    memory: int = 0
    group: int = 0
    view: int = 0
    changes: int = 1
    primary: int = 0
    closed: bool = False
    accounts: int = 7
    locks: int = 0
    copies: int = 0
    proofs: int = 0
    knows: int = 0
    killed: bool = False
    held: bool = False
    forged: int = 0
    appointed: bool = False
    mark: Held = Held()

    @property
    def holds(self) -> int:
        return self.disk | self.memory


class Model(NamedTuple):
    """The whole cluster.

    `isolated`: a member whose mysqld reaches nobody. `silent`: one whose controller reaches nobody. `heard`: each
    member's last report, and the state on which it was made, as numbers in `Log`. `written`: all transactions that
    ever were. `names`: the name of each founding's group. `crashes`, `cuts`, `writes`, `wishes`, `strays`, `forces`,
    `stops`: how many may still happen. A wish is a person's request to change a member. A stray is a transaction that
    somebody writes to a server outside of any group. `forces`: `raftctl force-members`. `stops`: STOP
    GROUP_REPLICATION. `strict`: the policy `strict` is in force.
    `restores`: how many servers may still return on older data.

    A stray may also be written in a second group, which has ended again."""

    state: int
    servers: tuple[Server, ...]
    heard: tuple[tuple[int, int], ...]
    isolated: int = NOBODY
    silent: int = NOBODY
    acknowledged: int = 1
    written: int = 1
    names: tuple[int, ...] = (0, 0)
    crashes: int = 2
    cuts: int = 1
    writes: int = 2
    wishes: int = 0
    strays: int = 0
    forces: int = 0
    stops: int = 0
    strict: int = 0
    restores: int = 0

    def with_server(self, me: int, **changes: object) -> Model:
        servers = list(self.servers)
        servers[me] = servers[me]._replace(**changes)
        return self._replace(servers=tuple(servers))


class GroupRules:
    """The production decisions. Tests break one on purpose."""

    compares_with_anybody = False
    counts_from_the_start = True  # else only after the script

    def name_of_group(self, state: ClusterState) -> str:
        return name_of_group(state, "model")

    def decide(self, state: ClusterState, view: ClusterView) -> leader.Verdict:
        return leader.decide(state, view)

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return local.decide_local(state, me, seen, context)

    def promised_epoch(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
        return local.promised_epoch(state, me, seen, context)


@dataclasses.dataclass
class Log:
    """Gives numbers to cluster states, reports and proofs, and remembers the decisions.

    `has_marks`: rule R16 is modelled. Only then do the last promotion and the accepted losses of a state count."""

    rules: GroupRules
    has_marks: bool = False
    states: list[ClusterState] = dataclasses.field(default_factory=list)
    reports: list[MemberReport] = dataclasses.field(default_factory=list)
    proofs: list[Proofs] = dataclasses.field(default_factory=list)
    names: list[str] = dataclasses.field(default_factory=list)
    _numbers: dict[object, int] = dataclasses.field(default_factory=dict)
    _plans: dict[object, tuple[int, tuple[do.Action, ...]]] = dataclasses.field(default_factory=dict)
    _decided: dict[object, int] = dataclasses.field(default_factory=dict)

    def use(self, rules: GroupRules) -> None:
        self.rules, self._plans, self._decided = rules, {}, {}

    def number_of(self, state: ClusterState) -> int:
        unread = () if self.has_marks else ("promoted_epoch", "losses")
        state = without(essence(state), *OF_SEMI_SYNC, *unread)
        return self._number(self.states, state, to_json(state))

    def proofs_number(self, proofs: Proofs) -> int:
        return self._number(self.proofs, proofs, (proofs, str(proofs.primary_executed)))

    def name_number(self, state: ClusterState) -> int:
        name = self.rules.name_of_group(state)
        return self._number(self.names, name, ("name", name))

    def _number[T](self, known: list[T], one: T, key: object) -> int:
        number = self._numbers.setdefault(key, len(known))
        if number == len(known):
            known.append(one)
        return number

    def plan(self, model: Model, me: int) -> tuple[int, tuple[do.Action, ...]]:
        """Return the report of this member, and what its controller does."""
        own = model.servers[me]
        reaches = sum(connects(model, me, i) << i for i in members_of(own.view))
        key = (me, own._replace(memory=bool(own.memory), disk=own.holds, accounts=0, locks=0), reaches, model.strict)
        if key not in self._plans:
            state, seen = self.states[own.knows], observe(model, me)
            proofs, held = self.proofs[own.proofs].in_epoch(state.epoch), own.held and own.primary == me
            context = LocalContext(
                authority=Authority.CONFIRMED,
                proofs=proofs,
                group=GroupContext(closure=Closure.HELD if held else Closure.NONE),
            )
            plan = self.rules.decide_local(state, NAMES[me], seen, context)
            promised = self.rules.promised_epoch(state, NAMES[me], seen, context)
            report = MemberReport(
                member=NAMES[me],
                seq=0,
                version=state.version,
                epoch=state.epoch,
                fenced_epoch=promised,
                holds=seen.holds if promised else gtids(0),
                killed=own.killed,
                forgot=own.mark.forgot,
                lost=own.mark.lost,
                mysql=MySQLFacts(local.describe(state, NAMES[me], seen), seen, errant=plan.errant),
            )
            actions = tuple(action for action in plan.actions if not isinstance(action, ABOUT_CLIENTS))
            self._plans[key] = self._number(self.reports, report, ("report", key)), actions
        return self._plans[key]

    def decide(self, model: Model) -> int:
        """Return the state after the leader's decision, with every waiting time over."""
        key = (model.state, model.heard, model.silent)
        if key not in self._decided:
            self._decided[key] = self._applied(
                model, self.rules.decide(self.states[model.state], self.view(model)).command
            )
        return self._decided[key]

    def _applied(self, model: Model, command: c.AnyCommand | None) -> int:
        state = self.states[model.state]
        after, outcome = apply(state, command, 1) if command else (state, None)
        return self.number_of(after) if outcome and outcome.applied else model.state

    def view(self, model: Model) -> ClusterView:
        """Return what the leader knows. Raft's configuration follows the members at once."""
        state, members = self.states[model.state], {}
        for i, (report, number) in enumerate(model.heard):
            if NAMES[i] in state.members:
                fresh = replace(self.reports[report], version=state.version - (number != model.state))
                members[NAMES[i]] = Seen(report=fresh, age=LONG if i == model.silent else 0.0)
        voters = tuple(m for m in state.members if m != state.leaving)
        return ClusterView(members=members, listening_seconds=LONG, version_seconds=LONG, voters=voters)

    def wishes(self, model: Model) -> Iterator[tuple[str, int]]:
        """Return what a person may request, each with the state after that."""
        state, view = self.states[model.state], self.view(model)
        if state.phase is not Phase.STEADY:
            return
        for name in NAMES[: len(model.servers)]:
            if name not in state.members:
                new = replace(a_member(name), uid="new")
                yield f"{name} is added", self._wished(model, membership_rules.request_add(state, new, by="ann"))
                continue
            is_data = state.members[name].role is MemberRole.DATA
            role = MemberRole.ASYNC if is_data else MemberRole.DATA
            wishes = {
                "removed": membership_rules.request_removal(state, view, name, by="ann"),
                "rebuilt": membership_rules.request_rebuild(state, view, name, by="ann", is_accepted=True),
                f"made {role}": membership_rules.request_set(state, view, name, role=role, by="ann"),
            }
            yield from ((f"{name} is to be {wish}", self._wished(model, made)) for wish, made in wishes.items())

    def _wished(self, model: Model, answer: c.AnyCommand | list[Refusal]) -> int:
        return model.state if isinstance(answer, list) else self._applied(model, answer)

    def takes_part(self, model: Model, me: int) -> bool:
        """Whether the member's controller receives the log."""
        return model.silent != me and NAMES[me] in self.states[model.state].members


# --- what MySQL does --------------------------------------------------------------------------------


def connects(model: Model, a: int, b: int) -> bool:
    """Whether a's group connection reaches b. b need not be in the same group."""
    together, other = model.isolated not in (a, b), model.servers[b]
    return a == b or (together and bool(other.view) and bool(other.accounts & ~other.locks & 1 << a))


def members_of(mask: int) -> list[int]:
    return [i for i in range(mask.bit_length()) if mask >> i & 1]


def has_majority(model: Model, me: int) -> bool:
    view = model.servers[me].view
    return 2 * sum(connects(model, me, other) for other in members_of(view)) > view.bit_count()


def companions(model: Model, me: int) -> list[int]:
    """Return the members that really are in this member's group and reachable, itself included."""
    own = model.servers[me]
    return [
        i
        for i in members_of(own.view)
        if i == me or (model.servers[i].group == own.group and model.servers[i].view and connects(model, me, i))
    ]


def was_expelled(model: Model, me: int) -> bool:
    """Whether this member's own group has continued without it. It learns that before it can commit."""
    return any(not model.servers[i].view >> me & 1 for i in companions(model, me))


def leads(model: Model, me: int) -> bool:
    """Whether this member is the primary of a group that can commit."""
    own = model.servers[me]
    return bool(own.view) and own.primary == me and has_majority(model, me) and not was_expelled(model, me)


def commits(model: Model, me: int) -> bool:
    """Whether a commit succeeds here: a new primary first applies everything that it has received."""
    return leads(model, me) and not model.servers[me].memory


def written(model: Model, me: int) -> Model:
    """Commit one transaction on the primary `me` and acknowledge it to the client.

    A new primary applies everything that it has received first (BEFORE_ON_PRIMARY_FAILOVER)."""
    lost = model.acknowledged & ~model.servers[me].holds
    if lost:
        raise Violation("lost-write", f"{NAMES[me]} accepts writes without {gtids(lost)}")
    if model.strict and model.servers[me].view == 1 << me and model.servers[me].changes == 1:
        raise Violation("lone-write", f"{NAMES[me]} acknowledges a write before anybody has joined its group")
    new = following(model.servers[me].holds, model.names[model.servers[me].group])
    if new & model.written:
        raise Violation("reused-gtid", f"{NAMES[me]} gives {gtids(new)} to another transaction")
    model = model.with_server(me, disk=model.servers[me].holds | new, memory=0)
    for other in companions(model, me):
        if other != me:
            model = model.with_server(other, memory=model.servers[other].memory | new)
    return model._replace(acknowledged=model.acknowledged | new, written=model.written | new, writes=model.writes - 1)


def following(held: int, name: int) -> int:
    """Return the next transaction under this name for a server that has `held`."""
    numbers = held >> NUMBERS * name & (1 << NUMBERS) - 1
    return 1 << NUMBERS * name + numbers.bit_length()


def left(model: Model, me: int) -> Model:
    """Leave the group in an orderly way: the others continue with a smaller one."""
    rest, changes = [i for i in companions(model, me) if i != me], model.servers[me].changes + 1
    everything = _held_by(model, companions(model, me))
    for other in rest:
        own = model.servers[other]
        primary = rest[0] if own.primary == me else own.primary
        view = own.view & ~(1 << me)
        model = model.with_server(other, view=view, primary=primary, memory=everything & ~own.disk, changes=changes)
    return model.with_server(me, view=0, disk=model.servers[me].holds, memory=0)


def _held_by(model: Model, members: list[int]) -> int:
    return functools.reduce(int.__or__, (model.servers[i].holds for i in members), 0)


def killed(model: Model, me: int) -> Model:
    """Kill mysqld. It starts again, outside of any group."""
    return model.with_server(me, view=0, memory=0, closed=False, held=False, proofs=0)


def elected(model: Model, me: int) -> Model:
    """Complete `group_replication_set_as_primary`, once each member has answered or is expelled.

    MySQL refuses the call beside an UNREACHABLE member, which is like a controller that takes no step. But it accepts
    the call in the seconds before it notices a loss, and nobody can cancel it then."""
    own, together = model.servers[me], companions(model, me)
    if not own.appointed or together != members_of(own.view) or was_expelled(model, me):
        return model
    everything = _held_by(model, together)  # each member receives the election after all earlier transactions
    for i in together:
        model = model.with_server(i, primary=me, appointed=False, memory=everything & ~model.servers[i].disk)
    return model


def expelled(model: Model, me: int, lost: int) -> Model:
    """The group of `me` has a majority and continues without `lost`."""
    together = companions(model, me)
    everything = _held_by(model, together)
    for i in together:
        own = model.servers[i]
        primary = together[0] if own.primary == lost else own.primary
        model = model.with_server(
            i, view=own.view & ~(1 << lost), primary=primary, memory=everything & ~own.disk, changes=own.changes + 1
        )
    return model


# --- what controllers do ----------------------------------------------------------------------------


def uuid_of(model: Model, me: int) -> str:
    return UUIDS[me][:-1] + str(1 + model.servers[me].copies % 9)


def observe(model: Model, me: int) -> MySQLObservation:
    own = model.servers[me]
    view = tuple(
        GroupMember(
            server_uuid=uuid_of(model, i),
            address=f"{NAMES[i]}:3306",
            state=GroupState.ONLINE if connects(model, me, i) else GroupState.UNREACHABLE,
            is_primary=own.primary == i,
        )
        for i in members_of(own.view)
    )
    writable = bool(own.view) and own.primary == me and not own.memory  # it applies what it has received first
    writable = writable and not own.held
    return replace(
        a_replica(),
        server_uuid=uuid_of(model, me),
        read_only=not writable,
        super_read_only=not writable,
        offline_mode=own.closed,
        gtid_executed=gtids(own.holds),
        gtid_received=gtids(0),
        channel=None,
        semi_sync=a_semi_sync(replica_enabled=False, replica_status=False),
        relay_log_synced=False,
        group=GroupView(
            uuid_of(model, me),
            view_id=f"{own.group}:{own.changes}",
            members=view,
            applier_queue=int(bool(own.memory)),
            is_foreign=bool(own.forged),
            foreign_gtids=gtids(own.forged) if own.forged else None,
            was_whole=bool(model.strict),
        ),
    )


def controlled(model: Model, log: Log, me: int) -> Model:
    """Observe mysqld, report, and carry out the first action of the plan."""
    takes_part = log.takes_part(model, me)
    if takes_part:
        own, (before, after) = model.servers[me], (log.states[n] for n in (model.servers[me].knows, model.state))
        same = (before.branch, before.epoch) == (after.branch, after.epoch)
        model = model.with_server(me, knows=model.state, killed=own.killed and same)
    if log.has_marks:
        model = _marked(model, log, me)
    report, actions = log.plan(model, me)
    if takes_part:
        heard = list(model.heard)
        heard[me] = (report, model.state)
        model = model._replace(heard=tuple(heard))
    if actions and isinstance(actions[0], do.RefuseClients):  # it only closes, so it is worth no step of its own
        model, actions = acted(model, log, me, actions[0]), actions[1:]
    return acted(model, log, me, actions[0]) if actions else model


def _marked(model: Model, log: Log, me: int) -> Model:
    own = model.servers[me]
    water = HighWater(own.mark)
    water.note(log.states[own.knows], NAMES[me], 0, replace(observe(model, me), gtid_executed=gtids(own.disk)), 0.0)
    return model.with_server(me, mark=water.held)


def acted(model: Model, log: Log, me: int, action: do.Action) -> Model:
    own = model.servers[me]
    state = log.states[own.knows]
    answer = None
    match action:
        case do.KeepAccounts(_, members, locked):
            accounts = mask_of(tuple(name for name, _ in members))
            locks = own.locks & accounts | mask_of(locked) & ~own.accounts
            model = model.with_server(me, accounts=accounts, locks=locks)
        case do.LockAccounts(members):
            model = model.with_server(me, locks=mask_of(members))
        case do.LeaveGroup(kill=kill):
            model = killed(model, me).with_server(me, killed=True) if kill else left(model, me)
            own = model.servers[me]
        case do.FoundGroup(offline):
            if own.forged & model.acknowledged:
                raise Violation("lost-write", f"{NAMES[me]} has other transactions under {gtids(own.forged)}")
            model = model.with_server(me, group=len(model.names), view=1 << me, primary=me, changes=1)
            model = model.with_server(me, closed=own.closed or offline, held=False, forged=0, appointed=False)
            model = model._replace(names=(*model.names, log.name_number(state)))
        case do.JoinGroup():
            return joined(model, log, me, action)
        case do.ForceGroup(offline):
            if has_majority(model, me):
                return model
            model = model.with_server(me, view=1 << me, primary=me, changes=own.changes + 1)
            model = model.with_server(me, closed=offline)
        case do.RefuseClients():
            model = model.with_server(me, closed=True)
        case do.HoldWrites():
            model = model.with_server(me, closed=True, held=True)
        case do.EnableWrites():
            model = model.with_server(me, held=False)
        case do.BecomePrimary():
            if not has_majority(model, me):
                return model
            model = elected(model.with_server(me, appointed=True), me)
        case do.DisableOfflineMode():
            model = model.with_server(me, closed=False)
        case do.AskPrimary(primary):
            source = NAMES.index(primary)
            if model.silent in (me, source) or not (commits(model, source) or log.rules.compares_with_anybody):
                return model
            answer = gtids(model.servers[source].holds)
        case do.Rebuild(donor):
            source = NAMES.index(donor)
            if model.isolated in (me, source) or not (commits(model, source) or log.rules.compares_with_anybody):
                return model
            donor = model.servers[source]
            copy = {"disk": donor.holds, "accounts": donor.accounts, "locks": donor.locks, "copies": own.copies + 1}
            return killed(model, me).with_server(me, forged=0, mark=Held(promoted=own.mark.promoted), **copy)
        case _:
            return model
    return model.with_server(me, proofs=log.proofs_number(log.proofs[own.proofs].done(action, state.epoch, answer)))


def joined(model: Model, log: Log, me: int, action: do.Action) -> Model:
    """Join the group of any member that lets this one in."""
    own = model.servers[me]
    proofs = log.proofs_number(log.proofs[own.proofs].done(action, log.states[own.knows].epoch))
    for seed in range(len(model.servers)):
        if seed == me or not connects(model, me, seed) or not has_majority(model, seed) or was_expelled(model, seed):
            continue
        group = companions(model, seed)
        held = model.servers[seed].holds
        admits = all(not model.servers[i].locks >> me & 1 for i in group)
        if not admits or model.servers[me].holds & ~held:
            continue
        if own.forged:
            raise Violation("different-data", f"{NAMES[me]} joins with other transactions under {gtids(own.forged)}")
        one = model.servers[seed]
        for i in group:
            model = model.with_server(i, view=one.view | 1 << me, changes=one.changes + 1)
        return model.with_server(
            me,
            view=one.view | 1 << me,
            group=one.group,
            primary=one.primary,
            changes=one.changes + 1,
            disk=held,
            closed=True,
            held=False,
            appointed=False,
            proofs=proofs,
        )
    return model.with_server(me, proofs=proofs)


# --- what a person does -----------------------------------------------------------------------------


def restored(model: Model, me: int) -> Model:
    """Start a server on a backup without its last transaction, if its controller has seen that one."""
    own = model.servers[me]
    last = 1 << own.disk.bit_length() - 1
    if last == 1 or not gtids(last) <= own.mark.executed:
        return model
    return killed(model, me).with_server(me, disk=own.disk & ~last)._replace(restores=model.restores - 1)


def accepted(model: Model, log: Log) -> Model:
    """Run `raftctl failover --accept-data-loss` if the leader asks for it."""
    state, view = log.states[model.state], log.view(model)
    if Reason.WOULD_LOSE_WRITES not in [refusal.reason for refusal in log.rules.decide(state, view).refusals]:
        return model
    plan = plan_request(state, view, FailoverRequest(by="ann", accept_data_loss=True))
    assert not isinstance(plan, list), plan
    after, _ = apply(state, plan.command, 1)
    assert after.accepts_loss
    return written_off(model, log)._replace(state=log.number_of(after))


def written_off(model: Model, log: Log) -> Model:
    """Stop expecting the acknowledged writes that no member of the sync set has."""
    kept = _held_by(model, members_of(mask_of(log.states[model.state].sync_set)))
    exists = _held_by(model, list(range(len(model.servers))))
    return model._replace(acknowledged=model.acknowledged & kept, written=exists)


def forced(model: Model, log: Log, target: int) -> Model:
    """Force the membership to all members that answer. `target` becomes the primary. Refused: nothing changes."""
    state, survivors = log.states[model.state], [i for i in range(len(model.servers)) if log.takes_part(model, i)]
    probes = dict.fromkeys(state.members, SILENT) | {NAMES[i]: _probe(model, log, i) for i in survivors}
    plan = judge_force(group, state.members, probes, survivors=[NAMES[i] for i in survivors], target=NAMES[target])
    if not isinstance(plan, ForcePlan):
        return model
    command = c.ForceMembers(
        incarnation=plan.incarnation,
        branch=f"branch-{plan.incarnation}",
        survivors=plan.survivors,
        learners=(),
        target=plan.target,
        target_gtids=plan.target_gtids,
    )
    after, outcome = apply(state, command, 1)
    assert outcome.applied, outcome
    kept = model.acknowledged & model.servers[target].disk & ~model.servers[target].forged  # the plan said what is lost
    for i in survivors:
        model = killed(model, i)
    return model._replace(state=log.number_of(after), acknowledged=kept, forces=model.forces - 1, strict=0)


def _probe(model: Model, log: Log, me: int) -> SurvivorProbe:
    """What this member answers. Only what is on its disk counts."""
    state = log.states[model.state]
    seen = observe(model.with_server(me, memory=0), me)
    report = MemberReport(member=NAMES[me], seq=0, version=1, epoch=state.epoch)
    report = replace(report, mysql=MySQLFacts(local.describe(state, NAMES[me], seen), seen))
    raft = RaftFacts("follower", 1, "", 0, 0, 0, tuple(state.members))
    return SurvivorProbe(facts=MemberFacts(NAMES[me], "", raft, report, state), mysql=seen, mysql_answers=True)


# --- the search -------------------------------------------------------------------------------------


def successors(model: Model, log: Log) -> Iterator[tuple[str, Model]]:
    size = len(model.servers)
    yield "the leader decides", model._replace(state=log.decide(model))
    if model.wishes:
        yield from ((wish, model._replace(state=after, wishes=model.wishes - 1)) for wish, after in log.wishes(model))
    is_lost = not any(leads(model, me) for me in range(size))
    for me in range(size):
        name, own = NAMES[me], model.servers[me]
        yield f"{name}'s controller acts", controlled(model, log, me)
        if model.forces and is_lost and log.takes_part(model, me):
            yield f"a person continues with {name}", forced(model, log, me)
        if not own.view:
            if model.restores:
                yield f"{name} returns with older data", restored(model, me)
            if model.strays:
                stray = following(own.disk, STRAYS + me)
                yield (
                    f"somebody writes to {name}",
                    model.with_server(me, disk=own.disk | stray)._replace(strays=model.strays - 1),
                )
                forged = following(own.disk, model.names[own.group])
                after = model.with_server(me, disk=own.disk | forged, forged=own.forged | forged)
                yield f"somebody writes to {name} in a second group", after._replace(strays=model.strays - 1)
            continue
        yield from steps_in_group(model, me)
    if (cut := max(model.isolated, model.silent)) != NOBODY:
        yield f"{NAMES[cut]} is reachable again", model._replace(isolated=NOBODY, silent=NOBODY)
    elif model.cuts:
        for me in range(size):
            after = model._replace(cuts=model.cuts - 1)
            yield f"{NAMES[me]} is isolated", after._replace(isolated=me, silent=me)
            yield f"{NAMES[me]}'s mysqld is isolated", after._replace(isolated=me)
            yield f"{NAMES[me]}'s controller is isolated", after._replace(silent=me)


def steps_in_group(model: Model, me: int) -> Iterator[tuple[str, Model]]:
    """Yield what can happen to a server that is in a group, without its controller."""
    name, own = NAMES[me], model.servers[me]
    if model.writes and leads(model, me) and not (own.closed or own.held):
        yield f"{name} acknowledges a write", written(model, me)
    if model.stops:
        yield f"somebody stops {name}'s group", left(model, me)._replace(stops=model.stops - 1)
    if model.crashes:
        yield f"{name} crashes", killed(model, me)._replace(crashes=model.crashes - 1)
    if own.memory:
        yield f"{name} writes to its disk", model.with_server(me, disk=own.holds, memory=0)
    if own.appointed:
        yield f"{name}'s group makes it the primary", elected(model, me)
    together = companions(model, me)
    for other in members_of(own.view):
        if other not in together and 2 * len(together) > own.view.bit_count():
            yield f"{name}'s group expels {NAMES[other]}", expelled(model, me, other)
    if was_expelled(model, me):
        yield f"{name} learns that it was expelled", model.with_server(me, view=0, disk=own.holds, memory=0)


def settle(model: Model, log: Log) -> Model:
    """Let everybody finish, without further faults. Return the end."""
    model = model._replace(isolated=NOBODY, silent=NOBODY, crashes=0, cuts=0, writes=0)
    model = model._replace(wishes=0, strays=0, forces=0, stops=0, restores=0)
    for _ in range(ROUNDS):
        before = model
        for me in range(len(model.servers)):
            model = elected(controlled(model, log, me), me)
            own = model.servers[me]
            model = model.with_server(me, disk=own.holds, memory=0)
            if own.view and was_expelled(model, me):
                model = model.with_server(me, view=0, disk=own.holds, memory=0)
            lost = [i for i in members_of(own.view) if own.view and i not in companions(model, me)]
            if lost and 2 * len(companions(model, me)) > own.view.bit_count():
                model = expelled(model, me, lost[0])
        model = model._replace(state=log.decide(model))
        if model == before:
            break
    return model


def start(log: Log, *, size: int = 3, **budget: int) -> Model:
    """A healthy group with db1 as the primary."""
    state = a_state(data=size, engine=Engine.GROUP, required_gtids=gtids(1), required_acks=0)
    log.has_marks = bool(budget.get("restores"))
    number = log.number_of(state)
    log.proofs_number(Proofs(accounts=0))
    log.name_number(state)
    log.reports.append(MemberReport(member="", seq=0, version=0, epoch=0))
    everyone = (1 << size) - 1
    servers = tuple(Server(view=everyone, group=1, knows=number) for _ in range(size))
    model = Model(number, servers, ((0, NOBODY),) * size)._replace(**budget)
    for me in range(size):
        model = controlled(model, log, me)
    return model


@dataclasses.dataclass(frozen=True)
class Explored:
    states: int
    violation: Violation | None = None
    trace: tuple[str, ...] = ()


def replayed(model: Model, log: Log, script: Iterable[str]) -> Model:
    """Take the steps that `script` names. `NAMES settle`: these controllers and the leader act until nothing
    changes."""
    for label in script:
        if label.endswith(" settle"):
            for _ in range(ROUNDS):
                for name in label.removesuffix(" settle").split():
                    model = controlled(model, log, NAMES.index(name))
                model = model._replace(state=log.decide(model))
        else:
            model = dict(successors(model, log))[label]
    return model


def explore(
    *,
    depth: int,
    rules: GroupRules | None = None,
    size: int = 3,
    policy: str = "strict",
    script: Iterable[str] = (),
    **budget: int,
) -> Explored:
    """Search all that can happen in `depth` steps after `script`, breadth-first."""
    log = Log(rules if rules and rules.counts_from_the_start else GroupRules())
    first = replayed(start(log, size=size, **budget), log, script)
    log.use(rules or GroupRules())
    ways: dict[int, tuple[int, str]] = {hash(first): (0, "")}
    level = [first]
    for _ in range(depth):
        following = []
        for model in level:
            try:
                for label, after in successors(model, log):
                    if hash(after) not in ways:
                        ways[hash(after)] = (hash(model), label)
                        following.append(after)
            except Violation as violation:
                return Explored(len(ways), violation, _way(ways, hash(model)))
        level = following
    return Explored(len(ways))


@dataclasses.dataclass(frozen=True)
class Lives:
    """The result of random lives. `stuck`: the seeds of those that did not end in an open group with all members."""

    violation: Violation | None = None
    trace: tuple[str, ...] = ()
    stuck: tuple[int, ...] = ()


def live(
    seeds: Iterable[int], *, size: int, rules: GroupRules | None = None, wishes: int = 0, strict: int = 0
) -> Lives:
    """Take random steps, then let everybody finish. Stop at the first violation.

    If somebody wrote to a server or forced the membership, the data may have diverged. Then a person decides."""
    log, stuck = Log(rules or GroupRules()), []
    first = start(
        log, size=size, crashes=6, cuts=2, writes=4, wishes=wishes, strays=1, forces=1, stops=2, strict=strict
    )
    for seed in seeds:
        rng, model, trace = random.Random(seed), first, []
        try:
            for _ in range(STEPS):
                label, model = rng.choice(
                    [step for step in successors(model, log) if step[1] != model] or [("", model)]
                )
                trace.append(label)
        except Violation as violation:
            return Lives(violation, tuple(trace))
        end = settle(model, log)
        if not is_open(end, log) and not (model.strays and model.forces):
            chosen = NAMES.index(log.states[end.state].data_members[0])
            end = settle(forced(end, log, chosen), log)
        if not is_open(end, log):
            stuck.append(seed)
    return Lives(stuck=tuple(stuck))


def is_open(model: Model, log: Log) -> bool:
    """Whether exactly the data members are in one group that accepts writes, and no change is left to do."""
    state = log.states[model.state]
    inside = mask_of(state.data_members)
    complete = all(own.view == (inside if inside >> i & 1 else 0) for i, own in enumerate(model.servers))
    changing = state.joining or state.leaving or state.retiring or state.rebuilds
    accepts = any(leads(model, i) and not (own.closed or own.held) for i, own in enumerate(model.servers))
    return complete and not changing and accepts


def _way(ways: dict[int, tuple[int, str]], end: int) -> tuple[str, ...]:
    labels: list[str] = []
    while ways[end][1]:
        end, label = ways[end][0], ways[end][1]
        labels.append(label)
    return tuple(labels[::-1])
