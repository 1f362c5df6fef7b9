"""Scripts for `WitnessWorld`. Most end with the loss of a host, after which `play` lets all others return.

db1 is the first primary. Those that name db2 are for a pair."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from raftctl.cluster import commands as c
from raftctl.cluster.state import Phase
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.waiting import steady, ticks, until
from tests.simulation.cluster.witnessed import LAYOUTS, PROMISED, WitnessWorld
from tests.simulation.cluster.zone_schedules import CALM as CALM_ZONES
from tests.simulation.cluster.zone_schedules import writes_go_on
from tests.simulation.cluster.zones import setting

CALM = CALM_ZONES | STEADY_POWER | PROMISED | LAYOUTS["pair"] | {"flushers": True, "log_sync_rate": 0.5}

Script = Callable[[WitnessWorld], Iterator[None]]


def play(world: WitnessWorld, script: Script) -> None:
    """Raises Violation."""
    for _ in script(world):
        world.tick()
    world.goes_on(world.faults())


def _logs(world: WitnessWorld, count: int = 6) -> Iterator[None]:
    """Wait until the witness has acknowledged so many more writes."""
    yield from until(world, lambda: bool(world.state.acting_witness))
    yield from writes_go_on(world)
    count += len(world.acknowledged)
    yield from until(world, lambda: len(world.acknowledged) >= count)
    assert world.acknowledged[-1] in world.keeper.records


def _begin(world: WitnessWorld) -> Iterator[None]:
    yield from until(world, world.is_arranged)
    yield from writes_go_on(world)
    yield from ticks(8)


def _replicas_leave(world: WitnessWorld, *, for_long: bool = True) -> Iterator[None]:
    """Take the hosts of zone b. With k = 2, one replica in zone a is left."""
    yield from _begin(world)
    for name in world.zones["b"]:
        world.cut_power(name)
    yield from _logs(world)
    if for_long:
        yield from until(world, lambda: not set(world.zones["b"]) & set(world.state.sync_set))


def _commits_wait(world: WitnessWorld, name: str) -> Iterator[None]:
    """Wait for a commit that only this server has."""
    mysqld, others = world.mysqlds[name], [one for one in world.mysqlds.values() if one.name != name]

    def is_alone() -> bool:
        last = mysqld.waiting[-1].transaction if mysqld.waiting else None
        copies = [one.has(last, in_memory=True) for one in others] if last else [True]
        return not any(copies) and last not in (*world.keeper.records, *world.keeper.tail)

    yield from until(world, is_alone)


def _fail_over(world: WitnessWorld) -> None:
    world.commit(c.BeginFailover(based_on=world.state.version, cause=c.Cause.REQUESTED))


def replica_is_away_briefly(world: WitnessWorld) -> Iterator[None]:
    yield from _replicas_leave(world, for_long=False)
    world.destroy("db1")


def replica_has_left_the_sync_set(world: WitnessWorld) -> Iterator[None]:
    yield from _replicas_leave(world)
    world.destroy("db1")


def all_lose_power(world: WitnessWorld) -> Iterator[None]:
    yield from _replicas_leave(world)
    yield from until(world, lambda: bool(world.keeper.tail))
    for name in world.controllers:
        world.cut_power(name)
    world.destroy("db1")


def witness_is_lost(world: WitnessWorld) -> Iterator[None]:
    yield from _replicas_leave(world)
    world.destroy(world.keeper.name)


def former_primary_returns(world: WitnessWorld) -> Iterator[None]:
    """It has a tail that must be cut, and only the witness can say against what."""
    yield from _begin(world)
    world.receive_rate["db2"] = 0.0
    yield from _commits_wait(world, "db1")
    world.cut_power("db1")
    yield from _logs(world)
    world.destroy("db2")


def replica_catches_up_half_way(world: WitnessWorld) -> Iterator[None]:
    yield from _replicas_leave(world)
    replica, had = world.mysqlds["db2"], len(world.mysqlds["db2"].transactions)
    world.boot("db2")
    yield from until(world, lambda: len(replica.transactions) > had + 3)
    assert not replica.has(world.acknowledged[-1], in_memory=True)
    world.cut_power("db2", keep=1, tears=True)
    world.destroy("db1")


def fetch_is_interrupted(world: WitnessWorld) -> Iterator[None]:
    yield from replica_has_left_the_sync_set(world)
    world.apply_rate["db2"] = 0.1
    world.boot("db2")
    yield from until(world, lambda: "a member fetches the log" in world.reached and len(world.mysqlds["db2"].relay) > 3)
    world.cut_power("db2", keep=2, tears=True)
    world.cut_power(world.keeper.name)


def crash_recovery_commits_a_tail(world: WitnessWorld) -> Iterator[None]:
    """The log begins only after the restart, and later writes lie on top of that tail."""
    yield from _begin(world)
    world.cut_power("db2")
    world.keeper.is_full = True
    yield from _commits_wait(world, "db1")
    world.cut_power("db1")
    world.boot("db1")
    yield from until(world, lambda: world.mysqlds["db1"].alive)
    assert not world.keeper.records
    world.keeper.is_full = False
    yield from _logs(world)
    world.destroy("db1")


def log_is_deleted_and_filled_again(world: WitnessWorld) -> Iterator[None]:
    yield from _replicas_leave(world)
    world.keeper.damage(keep=2)
    yield from _logs(world)
    world.cut_power(world.keeper.name)
    world.keeper.damage(with_mark=True)
    world.keeper.start()
    yield from _logs(world)
    world.destroy("db1")


def replica_is_rebuilt(world: WitnessWorld) -> Iterator[None]:
    yield from _begin(world)
    uuid = world.mysqlds["db2"].uuid
    world.commit(c.BeginRebuild(based_on=world.state.version, member="db2", server_uuid=uuid))
    yield from until(world, lambda: "db2" in world.cloning)
    yield from until(world, lambda: "db2" not in world.cloning)
    world.cut_power("db2")
    yield from _logs(world)
    world.destroy("db1")


def replica_needs_a_rebuild_without_the_witness(world: WitnessWorld) -> Iterator[None]:
    """It can leave the sync set only when no commit waits, and the witness will never release those."""
    yield from _replicas_leave(world, for_long=False)
    world.mysqlds["db1"].purged = world.mysqlds["db1"].executed_set
    world.destroy(world.keeper.name)


def member_outside_is_ahead_of_the_log(world: WitnessWorld) -> Iterator[None]:
    """After its controller's restart it removes its channel, which had told where its last transactions are from."""
    yield from _begin(world)
    replica = world.mysqlds["db2"]
    replica.kill()
    world.hosts["db2"].stop()
    yield from _logs(world)
    yield from until(world, lambda: "db2" not in world.state.sync_set)
    world.receive_rate["db2"] = 0.0
    world.boot("db2")
    yield from until(world, lambda: replica.alive and replica.applier_running and not world.mysqlds["db1"].locked)
    world.hosts["db2"].kill()
    world.receive_rate["db2"] = 1.0
    world.keeper.is_full = True
    yield from until(world, lambda: not replica.executed_set <= world.keeper.stored.start | world.keeper.logged)
    replica.stop_receiver()
    world.hosts["db2"].start()
    yield from until(world, lambda: replica.channel is None)
    assert "db2" not in world.state.sync_set
    world.destroy("db1")
    world.keeper.is_full = False


def same_primary_is_promoted_again(world: WitnessWorld) -> Iterator[None]:
    """It returns with a tail, and is gone before it has shipped that."""
    yield from _replicas_leave(world)
    world.keeper.is_full = True
    yield from _commits_wait(world, "db1")
    world.mysqlds["db1"].kill()
    _fail_over(world)
    world.start_mysqld("db1")
    yield from until(world, lambda: world.state.primary == "db1")
    world.destroy("db1")
    world.keeper.is_full = False


def failover_without_the_witness(world: WitnessWorld) -> Iterator[None]:
    """The new primary is alone in its sync set, and lost before any write."""
    yield from _begin(world)
    world.keeper.is_full = True
    world.cut_power("db1")
    yield from until(world, lambda: world.state.primary == "db2")
    assert world.state.stand_in is None
    world.destroy("db2")
    world.keeper.is_full = False


def witness_restarts_in_a_failover(world: WitnessWorld) -> Iterator[None]:
    """Its replay stops before the failover, and the old primary has not heard of that either."""
    yield from _replicas_leave(world)
    keeper, before = world.keeper, len(world.log)
    world.hosts["db2"].start()
    world.leader, world.stale = "db2", {"db1"}
    _fail_over(world)
    yield from until(world, lambda: keeper.hands_out(keeper.stored.name.number))
    yield
    keeper.kill()
    keeper.start()
    keeper.advance(before)
    world.stale.add(keeper.name)
    yield from ticks(8)
    world.destroy("db1")


def loss_is_accepted(world: WitnessWorld) -> Iterator[None]:
    """The primary goes on with older data than the log has, and gives the same GTIDs to new writes."""
    yield from _replicas_leave(world)
    world.setbacks.restore("db1", 6)
    world.start_mysqld("db1")
    yield from until(world, lambda: world.mysqlds["db1"].alive)
    yield from until(world, lambda: bool(world.leader) and world.operator.accept_loss())
    yield from until(world, lambda: world.state.phase is Phase.FAILOVER)
    yield from steady(world)
    yield from _logs(world)
    world.destroy("db1")


def log_is_deleted_for_good(world: WitnessWorld) -> Iterator[None]:
    """Two disks are lost, so nobody may be promoted. This script ends when the primary is back."""
    yield from _replicas_leave(world)
    world.cut_power("db1")
    world.cut_power(world.keeper.name)
    world.keeper.damage(with_mark=True)
    world.keeper.start()
    world.boot("db2")
    yield from ticks(60)
    assert world.state.last_primary == "db1"
    world.boot("db1")
    yield from writes_go_on(world)
    world.destroy(world.keeper.name)


def strict_is_set_while_the_replica_is_away(world: WitnessWorld) -> Iterator[None]:
    """The log then has the writes that only the primary had, too."""
    yield from _begin(world)
    world.commit(setting(world.state, durability_policy="available"))
    world.cut_power("db2")
    yield from until(world, lambda: world.state.sync_set == ("db1",) and not world.state.required_acks)
    yield from writes_go_on(world)
    world.commit(setting(world.state, durability_policy="strict"))
    yield from until(world, lambda: world.state.required_acks == 1)
    yield from _logs(world)
    world.destroy("db1")


FOR_ANY_LAYOUT = (replica_is_away_briefly, replica_has_left_the_sync_set, all_lose_power, witness_is_lost)
FOR_A_PAIR = (
    former_primary_returns,
    replica_catches_up_half_way,
    fetch_is_interrupted,
    crash_recovery_commits_a_tail,
    log_is_deleted_and_filled_again,
    log_is_deleted_for_good,
    replica_is_rebuilt,
    replica_needs_a_rebuild_without_the_witness,
    member_outside_is_ahead_of_the_log,
    same_primary_is_promoted_again,
    failover_without_the_witness,
    witness_restarts_in_a_failover,
    loss_is_accepted,
    strict_is_set_while_the_replica_is_away,
)
