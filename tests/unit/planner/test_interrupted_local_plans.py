"""An interrupted plan continues where it stopped.

This is tested for every plan and every step.

The test executes the first steps of a plan, drops the rest and decides again: the rest must follow. The cluster model's
mysqld executes the steps, so each observation shows the result of the earlier ones.
"""

from __future__ import annotations

import dataclasses

import msgspec
import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.actions import Action
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.plans import Authority, LocalContext
from raftctl.planner.semi_sync.local import decide_local
from tests.simulation.cluster.mysqld import Mysqld, Transaction
from tests.support.builders.planner_builders import a_change, a_state

STEPS_MAX = 30


@dataclasses.dataclass
class Host:
    """A controller's memory and its mysqld, db2.

    db2 has replicated ten transactions from db1."""

    me: str
    state: ClusterState
    mysqlds: dict[str, Mysqld] = dataclasses.field(default_factory=dict)
    proofs: Proofs = Proofs(accounts=0)  # noqa: RUF009 (frozen)
    done: list[Action] = dataclasses.field(default_factory=list)

    def __post_init__(self) -> None:
        self.mysqlds = {n: Mysqld(n, f"{n}:3306", lambda *_: None) for n in ("db1", "db2", "db3")}
        for name in ("db2", "db3"):
            self.mysqlds[name].point_to(self.mysqlds["db1"])
            self.mysqlds[name].acknowledging = True
            self.mysqlds[name].start_receiver()
            self.mysqlds[name].applier_running = True
        for number in range(1, 11):
            transaction = Transaction(self.mysqlds["db1"].uuid, number, number)
            self.mysqlds["db1"].log(transaction, client=False)
        for name in ("db2", "db3"):
            self.mysqlds[name].receive(lambda *_: True, 10)

    @property
    def mine(self) -> Mysqld:
        return self.mysqlds[self.me]

    def decide(self) -> tuple[Action, ...]:
        """The actions that change something.

        StartApplier is also chosen if the applier runs already."""
        context = LocalContext(authority=Authority.LEASED, proofs=self.proofs)
        actions = decide_local(self.state, self.me, self.mine.observe(clients=1, donates=False), context).actions
        return tuple(a for a in actions if not (isinstance(a, do.StartApplier) and self.mine.applier_running))

    def carry_out(self, action: Action) -> None:
        self.done.append(action)
        answer = None
        match action:
            case do.StopReceiver():
                self.mine.stop_receiver()
            case do.StartReceiver():
                self.mine.start_receiver()
                self.mine.connect(lambda *_: True)
            case do.StartApplier():
                self.mine.applier_running = True
            case do.WaitApplied():
                while self.mine.relay:
                    self.mine.apply()
            case do.ForgetSource():
                self.mine.forget_source()
            case do.AskPrimary(primary):
                answer = self.mysqlds[primary].executed_set
            case do.PointTo(primary, keeps_relay_log):
                self.mine.point_to(self.mysqlds[primary], keeps_relay_log=keeps_relay_log)
            case do.SetAcknowledging(on):
                self.mine.set_acknowledging(on)
                self.mine.connect(lambda *_: True)
            case do.BecomeSource(acks):
                self.mine.become_source(acks)
            case do.SourceOff():
                self.mine.become_source(0)
            case do.LockAccounts(members):
                self.mine.lock_accounts(members)
            case do.DisableOfflineMode():
                self.mine.offline = False
            case do.EnableWrites(_):
                self.mine.open()
            case do.StopWriting():
                self.mine.stop_writing()
            case do.Fence():
                self.mine.fence()
                self.mine.start()
            case do.Rebuild(donor):
                self.mine.wipe(renew_uuid=True)
                self.mine.cloned_from(self.mysqlds[donor])
                self.mine.start()
                self.proofs = Proofs(accounts=0)
            case _:
                raise AssertionError(action)
        self.proofs = self.proofs.done(action, self.state.epoch, answer)

    def run(self, *, interrupt_after: int | None = None) -> list[Action]:
        """Execute plans until nothing is left to do.

        With `interrupt_after`, each plan is dropped after that many steps and decided again."""
        for _ in range(STEPS_MAX):
            actions = self.decide()
            if not actions:
                return self.done
            for action in actions[:interrupt_after]:
                self.carry_out(action)
        raise AssertionError(f"never ends: {self.done}")


REIGN_OF_DB2 = {"primary": "db2", "previous_primary": "db1", "epoch": 2, "phase": Phase.PROMOTING}


def _promoted() -> Host:
    return Host("db2", a_state(**REIGN_OF_DB2, sync_set=("db2", "db3"), locked=("db1",), required_gtids=GTIDSet()))


def _follower() -> Host:
    host = Host("db3", a_state(**REIGN_OF_DB2, sync_set=("db2", "db3"), required_gtids=GTIDSet()))
    _let_db2_have_everything(host)
    return host


def _former_primary() -> Host:
    host = Host("db1", a_state(**REIGN_OF_DB2, sync_set=("db2", "db3"), required_gtids=GTIDSet()))
    _let_db2_have_everything(host)
    host.mine.become_source(1)
    host.mine.open()
    return host


def _former_primary_with_extra_transactions() -> Host:
    host = _former_primary()
    host.mine.begin()
    host.mine.progress(content=99)
    return host


def _stands_by() -> Host:
    return Host("db3", a_change(Phase.FAILOVER, required_gtids=GTIDSet()))


def _demoted(phase: Phase) -> Host:
    host = Host("db1", a_change(phase, target="db2", required_gtids=GTIDSet()))
    host.mine.become_source(1)
    host.mine.open()
    return host


def _returns_to_an_old_source() -> Host:
    host = Host("db3", a_state(sync_set=("db1", "db2"), required_gtids=GTIDSet()))
    host.mysqlds["db1"].open()
    return host


def _restarted_primary() -> Host:
    return Host("db1", a_state(required_gtids=GTIDSet()))


def _let_db2_have_everything(host: Host) -> None:
    host.mysqlds["db2"].stop_receiver()
    for _ in range(10):
        host.mysqlds["db2"].apply()


SITUATIONS = {
    "promoted": _promoted,
    "follower": _follower,
    "former primary": _former_primary,
    "former primary with extra transactions": _former_primary_with_extra_transactions,
    "stands by": _stands_by,
    "previous primary in a switchover": lambda: _demoted(Phase.SWITCHOVER),
    "previous primary in a failover": lambda: _demoted(Phase.FAILOVER),
    "returns to an old source": _returns_to_an_old_source,
    "restarted primary": _restarted_primary,
}


@pytest.mark.parametrize("name", SITUATIONS)
def test_every_plan_ends(name: str) -> None:
    host = SITUATIONS[name]()
    done = host.run()
    assert done
    assert host.decide() == ()


@pytest.mark.parametrize("steps", [1, 2, 3])
@pytest.mark.parametrize("name", SITUATIONS)
def test_an_interrupted_plan_continues_where_it_stopped(name: str, steps: int) -> None:
    """Interruptions change neither the actions nor their order."""
    assert SITUATIONS[name]().run(interrupt_after=steps) == SITUATIONS[name]().run()


@pytest.mark.parametrize("name", SITUATIONS)
def test_the_rest_of_an_interrupted_plan_is_decided_again(name: str) -> None:
    length = len(SITUATIONS[name]().run())
    for step in range(length):
        host = SITUATIONS[name]()
        while len(host.done) < step:
            host.carry_out(host.decide()[0])
        left = host.decide()
        host.carry_out(left[0])
        if rest := left[1:]:
            assert host.decide()[: len(rest)] == rest


def test_the_order_in_which_a_promoted_member_enables_writes() -> None:
    host = _promoted()
    host.run()
    host.state = msgspec.structs.replace(host.state, phase=Phase.STEADY)
    kinds = [type(action) for action in host.run() if not isinstance(action, do.WaitApplied)]
    assert kinds == [
        do.StopReceiver,
        do.BecomeSource,
        do.LockAccounts,
        do.EnableWrites,
        do.ForgetSource,
        do.SetAcknowledging,
    ]


def test_a_server_with_extra_transactions_is_fenced_then_rebuilt() -> None:
    host = _former_primary_with_extra_transactions()
    done = host.run()
    kinds = [type(action) for action in done]
    assert kinds.index(do.Fence) < kinds.index(do.Rebuild) < kinds.index(do.PointTo)
    assert host.mine.executed_set == host.mysqlds["db2"].executed_set
