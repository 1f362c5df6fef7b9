"""What takes transactions from a member behind raftctl's back, and the person who accepts a loss (rule R16).

A random setback always takes something that the member's controller has seen and stored.
`cluster.setback_schedules` has the cases in which only the leader or a running controller knows."""

from __future__ import annotations

import contextlib
import itertools
import random
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from raftctl.cluster.commands import ForceMembers
from raftctl.cluster.request_bodies import FailoverRequest
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.state import ClusterState
from raftctl.planner.requests import RequestPlan, plan_request
from tests.simulation.cluster.mysqld import Mysqld, Transaction

if TYPE_CHECKING:
    from tests.simulation.cluster.world import World

ELSEWHERE = "ffffffff-0000-0000-0000-000000000000"  # the server that a dump is from
PATIENCE_SECONDS = 15.0
COMMITS_BETWEEN_LOOKS = 4


class Setbacks:
    """`taken`: the transactions that any member has lost in this way."""

    def __init__(self, world: World, seed: int) -> None:
        self._world = world
        self._rng = random.Random(f"setbacks {seed}")
        self._dumps = itertools.count(1)
        self.taken: set[Transaction] = set()

    def draw(self) -> str:
        """Perhaps cause a setback. Return the member whose mysqld must be started again, or ""."""
        world, rng = self._world, self._rng
        if rng.random() >= world.config.setback_rate:
            return ""
        name = rng.choice(list(world.mysqlds))
        mysqld, count = world.mysqlds[name], rng.choice((1, 4, 12))
        match rng.choice(("relay log", "relay log", "backup", "gtids", "dump")):
            case "relay log" if mysqld.answers and self._is_witnessed(name, mysqld.relay):
                self.reset_replica(name)
            case "backup" if self._is_witnessed(name, mysqld.binlog[-count:]):
                self.restore(name, count)
                return name
            case "gtids" if mysqld.writable and not mysqld.waiting and self._is_witnessed(name, mysqld.binlog):
                is_looked_at = world.controllers[name].running and len(mysqld.binlog) > COMMITS_BETWEEN_LOOKS
                if world.config.acks or is_looked_at:  # else see the limit in the rule's details
                    self.reset_gtids(name)
            case "dump" if mysqld.writable:
                self.load_dump(name)
        return ""

    def _is_witnessed(self, name: str, transactions: Iterable[Transaction]) -> bool:
        return any(self._world.controllers[name].held_file.witnessed.has(*t.gtid) for t in transactions)

    def reset_replica(self, name: str) -> None:
        with self._taking(name, "RESET REPLICA") as mysqld:
            mysqld.discard_relay_log()

    def restore(self, name: str, count: int) -> None:
        """Leave mysqld stopped, without its last `count` transactions."""
        with self._taking(name, "older data") as mysqld:
            mysqld.restore(count)
        self._world.controllers[name].task = None  # no plan outlasts a restore

    def reset_gtids(self, name: str) -> None:
        with self._taking(name, "RESET BINARY LOGS AND GTIDS") as mysqld:
            mysqld.reset_gtids()
        mysqld.starts += 1  # ends the replicas' connections

    def load_dump(self, name: str) -> Transaction:
        number = next(self._dumps)
        transaction = Transaction(ELSEWHERE, number, -number)
        self._world.trace(lambda: f"FAULT {name} gets a GTID outside its binary log")
        self._world.mysqlds[name].load_dump(transaction)
        return transaction

    @contextlib.contextmanager
    def _taking(self, name: str, how: str) -> Iterator[Mysqld]:
        mysqld = self._world.mysqlds[name]
        before = mysqld.transactions
        self._world.two_disks.destroyed(mysqld)
        yield mysqld
        taken = before - mysqld.transactions
        self._world.trace(lambda: f"FAULT {how}: {name} loses {len(taken)} transactions, keeps {mysqld.executed_set}")
        self.taken |= taken
        self.write_off_extinct()

    def write_off_extinct(self) -> None:
        """Call this only right after a fault, so that it never excuses what raftctl erases."""
        mysqlds = self._world.mysqlds.values()
        if self.taken:
            self._world.write_off(lambda t: t in self.taken and not any(m.has(t, in_memory=True) for m in mysqlds))


class Operator:
    """A person who runs the command that the leader has been advising for a while. `commands`: those so far."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._version, self._since = 0, 0.0
        self.commands: list[str] = []

    def work(self) -> None:
        world = self._world
        if world.state.version != self._version:
            self._version, self._since = world.state.version, world.now
        if not world.leader or world.now - self._since < PATIENCE_SECONDS:
            return
        advice = " ".join(
            r.text for r in world.rules.decide(world.state, world.controllers[world.leader].view()).refusals
        )
        if not (FLAG in advice and self.accept_loss()) and "force-members" in advice:
            self._force()

    def accept_loss(self) -> bool:
        """Return whether the leader has agreed."""
        world = self._world
        request = FailoverRequest(by="somebody", accept_data_loss=True)
        plan = plan_request(world.state, world.controllers[world.leader].view(), request)
        if not isinstance(plan, RequestPlan):
            return False
        self.commands.append("failover")
        self._since = world.now
        world.commit(plan.command)
        return True

    def _force(self) -> None:
        """Choose the data of the member that has most. `cluster.forced` checks the command itself."""
        world = self._world
        target = max(world.mysqlds.values(), key=lambda mysqld: len(mysqld.transactions))
        self.commands.append("force-members")
        world.commit(
            ForceMembers(
                incarnation=world.state.incarnation + 1,
                survivors=tuple(world.mysqlds),
                learners=(),
                target=target.name,
                target_gtids=target.executed_set,
            )
        )

    def note(self, before: ClusterState, after: ClusterState) -> None:
        """Write off what a promotion loses with this person's consent."""
        is_accepted = not before.primary and after.primary and before.accepts_loss
        if self.commands and (is_accepted or after.incarnation > before.incarnation):
            self._world.write_off(lambda t: not self._world.mysqlds[after.primary].has(t, in_memory=True))
