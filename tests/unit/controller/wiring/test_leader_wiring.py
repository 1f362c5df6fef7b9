"""What the rounds of a running leader decide, when they come, and what a request waits for."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import FailoverRequest, RestartRequest
from raftctl.cluster.settings.timers import is_settled
from raftctl.cluster.state import Phase
from raftctl.controller.coordination.leader import RECORD_BYTES_MAX
from raftctl.controller.coordination.messages import LeaseGrant, PreStop, WriteHistory
from raftctl.controller.watchers.health.gauges import GaugeWatch
from raftctl.planner.evidence.cluster_time import SETTLE_SECONDS
from raftctl.planner.leader_step import LeaderStep
from raftctl.planner.local.pacing import FREE_TRIES, READMISSION_SECONDS
from raftctl.planner.members.absences import announcement
from raftctl.planner.plans import Reshape, Verdict
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MySQLState
from raftctl.reports.variables import VariablesReport
from raftctl.reports.vitals import Gauge, Part
from tests.support.builders.leader_views import STEADY, STOPPED
from tests.support.builders.planner_builders import a_replica, a_state, applied
from tests.support.builders.settings import some_settings
from tests.support.virtual_time import in_virtual_time

A_RECORD = c.Record(kind=Event.CAUGHT_UP, member="db2", epoch=1)
FAST, SLOW = Gauge(Part.DISK, 0.001), Gauge(Part.DISK, 0.1, 0.001, raised_seconds=25.0)
PAUSED = applied(STEADY, c.PauseFailover(reason="work"))


@pytest.fixture
def lead(start):
    return lambda state=None: start("db3", state, leader="db3")


class Planner:
    """Gives these verdicts, and then none."""

    def __init__(self, controller, *verdicts):
        self.rounds, self.verdicts = 0, list(verdicts)
        controller.leader._step = LeaderStep(self)

    def __call__(self, _state, _view):
        self.rounds += 1
        return self.verdicts.pop(0) if self.verdicts else Verdict()


# --- what a round decides -----------------------------------------------------------------------------


@in_virtual_time
async def test_the_loss_of_the_primary_begins_a_failover(lead):
    db3 = await lead()
    assert (db3.state.version, db3.leader.refusals) == (STEADY.version, ())
    db3.peers["db1"] = {"mysql": MySQLState.DOWN}
    await db3.passes(0.3)
    assert db3.state.phase is Phase.FAILOVER


@in_virtual_time
async def test_a_failover_that_is_held_back_is_shown_and_is_in_the_history_once(lead):
    db3 = await lead(PAUSED)
    db3.peers["db1"] = {"mysql": MySQLState.DOWN}
    await db3.passes(1.0)
    assert [refusal.reason for refusal in db3.leader.refusals] == [Reason.PAUSED]
    assert db3.history.count(Event.HELD_BACK) == 1


@in_virtual_time
async def test_a_pause_expires_only_when_the_leader_can_trust_its_clock(build):
    db3 = build("db3", replace(PAUSED, paused=replace(PAUSED.paused, until_ms=1)))
    db3.has_clocks = False
    await db3.start(leader="db3", seconds=SETTLE_SECONDS - 0.5)
    assert db3.state.paused is not None
    await db3.passes(1.5)
    assert db3.state.paused is None


@in_virtual_time
async def test_a_value_with_which_mysqld_did_not_start_is_taken_back(lead):
    db3 = await lead(a_state(settings=some_settings(mysqld={"innodb_buffer_pool_instances": "64"})))
    pending = VariablesReport(db3.state.settings_number, pending={"innodb_buffer_pool_instances": None})
    db3.peers = {"db1": {"variables": pending}, "db2": {"variables": replace(pending, fatal=tuple(pending.pending))}}
    await db3.passes(1.0)
    assert db3.state.settings.mysqld == {}


@in_virtual_time
async def test_a_stop_ends_when_the_member_works_again(lead):
    db3 = await lead()
    db3.peers["db2"] = {"seen": a_replica(uptime_seconds=3000)}
    assert (await db3.node.carry_out(RestartRequest(name="db2"), dry_run=False)).applied
    await db3.passes(2.0)
    assert list(db3.state.stops) == ["db2"]
    db3.peers["db2"] = {"seen": a_replica(uptime_seconds=0)}
    await db3.passes(1.0)
    assert db3.state.stops == {}


@in_virtual_time
async def test_new_timers_come_into_force(lead):
    db3 = await lead()
    wanted = replace(db3.state.settings, election_timeout=0.8)
    assert (await db3.node.commit(c.ChangeSettings(replaces=db3.state.settings_number, settings=wanted))).applied
    await db3.passes(1.0)
    assert (is_settled(db3.state), db3.state.settings.election_timeout) == (True, 0.8)


@in_virtual_time
async def test_a_replica_that_is_locked_out_again_and_again_must_rest(lead):
    db3 = await lead()
    for _ in range(FREE_TRIES + 1):
        db3.peers["db2"] = {"mysql": MySQLState.DOWN}
        await db3.until(lambda: db3.state.locked)
        db3.peers["db2"] = {"seen": STOPPED}
        await db3.passes(1.0)
        if db3.state.locked:
            break
        db3.peers["db2"] = {}
        await db3.until(lambda: "db2" in db3.state.sync_set)
    lockouts = [entry for entry in db3.state.history if entry.kind == Event.LOCKOUT]
    assert len(lockouts) == FREE_TRIES + 1
    assert str(FREE_TRIES + 1) in lockouts[-1].why
    assert [refusal.reason for refusal in db3.leader.refusals] == [Reason.FLAPPING]
    await db3.passes(READMISSION_SECONDS)
    assert db3.state.locked == ()


@in_virtual_time
async def test_a_slow_leader_transfers_its_leadership(lead, monkeypatch):
    db3 = await lead()
    db3.peers = {name: {"gauges": (FAST,), "hears_primary": True, "unheard": ()} for name in db3.peers}
    await db3.passes(1.0)
    assert db3.raft.successors == ()
    monkeypatch.setattr(GaugeWatch, "for_report", (SLOW,))
    await db3.passes(1.0)
    assert db3.raft.successors == ("db1", "db2")


@in_virtual_time
async def test_the_leader_grants_the_primary_a_lease(lead):
    db3 = await lead()
    assert {peer for peer, message in db3.raft.sent if isinstance(message, LeaseGrant)} == {"db1"}


@in_virtual_time
async def test_a_leader_that_is_the_primary_grants_itself_the_lease(start):
    db1 = await start("db1", leader="db1")
    assert db1.reconciler.is_open_primary


# --- when a round comes -------------------------------------------------------------------------------


@in_virtual_time
async def test_only_a_leader_decides_and_a_new_one_at_once_with_all_that_is_committed(start):
    db3 = await start("db3")
    planner = Planner(db3)
    await db3.passes(1.0)
    assert planner.rounds == 0
    db3.raft.unapplied = PAUSED
    db3.raft.elect("db3")
    await db3.moment()
    assert (planner.rounds > 0, db3.state.paused) == (True, PAUSED.paused)


@pytest.mark.parametrize(("told", "rounds"), [({}, 0), ({"mysql": MySQLState.DOWN}, 1)], ids=["as before", "news"])
@in_virtual_time
async def test_only_a_report_with_news_starts_a_round(lead, told, rounds):
    planner = Planner(db3 := await lead())
    await db3.after_next(lambda: planner.rounds)
    before, db3.peers["db2"] = planner.rounds, told
    db3.hears("db2")
    await db3.moment()
    assert planner.rounds == before + rounds


@in_virtual_time
async def test_a_calm_leader_rests(lead):
    planner = Planner(db3 := await lead())
    await db3.passes(2.0)
    assert 3 <= planner.rounds <= 5


@pytest.mark.parametrize(
    "first", [Verdict(A_RECORD), Verdict(reshape=Reshape(("db1", "db3"), ()))], ids=["entry", "voters"]
)
@in_virtual_time
async def test_the_next_round_follows_each_step_at_once(lead, first):
    db3 = await lead()
    planner = Planner(db3, first, Verdict(successors=("db1",)))
    await db3.after_next(lambda: planner.rounds)
    assert db3.raft.successors == ("db1",)
    assert (db3.history, len(db3.raft.voters)) == (([A_RECORD.kind], 3) if first.command else ([], 2))


@pytest.mark.parametrize("request_", [WriteHistory(A_RECORD), PreStop()], ids=["entry", "stop of a replica"])
@in_virtual_time
async def test_a_members_request_starts_a_round(lead, request_):
    planner = Planner(db3 := await lead())
    await db3.after_next(lambda: planner.rounds)
    before = planner.rounds
    await db3.leader.serve("db2", request_)
    await db3.moment()
    assert planner.rounds == before + 1


# --- requests -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "ask",
    [
        lambda leader: leader.serve("db3", PreStop(asks_for_turn=True)),
        lambda leader: leader.serve("db1", PreStop(is_controller=True)),
        lambda leader: leader.serve("db3", PreStop()),
        lambda leader: leader.carry_out(RestartRequest(name="db3"), dry_run=True),
    ],
    ids=["turn", "controller's stop", "mysqld's stop", "operator"],
)
@in_virtual_time
async def test_a_request_first_ends_the_stop_of_a_member_that_is_back(lead, ask):
    db3 = await lead()
    db3.raft.unapplied = applied(db3.state, announcement("db2", by="ann", is_restart=True))
    db3.leader._current = db3.leader._leads = False  # elected, but it has had no round yet
    await ask(db3.leader)
    assert "db2" not in db3.state.stops
    assert Event.PLANNED_STOP_ENDED in db3.history


@in_virtual_time
async def test_a_new_leader_plans_a_request_with_all_that_is_committed(lead):
    db3 = await lead()
    db3.raft.unapplied = replace(db3.state, phase=Phase.FAILOVER, primary="", previous_primary="db1", epoch=2)
    db3.leader._current = db3.leader._leads = False
    await db3.leader.carry_out(FailoverRequest(), dry_run=True)
    assert db3.state.epoch == 2


@in_virtual_time
async def test_a_new_leader_commits_only_after_all_that_is_committed(lead):
    db3 = await lead()
    db3.raft.unapplied = PAUSED
    db3.leader._current = db3.leader._leads = False
    assert (await db3.leader.commit(c.ResumeFailover())).applied


@in_virtual_time
async def test_a_members_long_entry_is_shortened_before_it_enters_the_log(lead):
    db3 = await lead()
    await db3.leader.serve("db2", WriteHistory(replace(A_RECORD, why="x" * 2 * RECORD_BYTES_MAX)))
    assert (db3.history, len(db3.raft.entries[-1]) < RECORD_BYTES_MAX) == ([A_RECORD.kind], True)
