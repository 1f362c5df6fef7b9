"""A dead member blocks the rise of the cluster version. So whatever a cluster needs to get rid of it works before."""

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Motive, Rejection
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.rules import losses
from raftctl.cluster.state import CLUSTER_VERSION, CompletedRebuild, HistoryEntry, Phase, Settings, SwitchBack
from raftctl.cluster.versions import unwrap, wrap
from raftctl.migrations.log import edge, previous_release
from tests.support.builders.apply_builders import a_forced_membership
from tests.support.builders.drawn_commands import PLAIN
from tests.support.builders.planner_builders import a_member, a_promote, a_state, an_init
from tests.unit.migrations.test_old_logs import RISE, Log, as_1_5_0_stores

BEGIN = c.BeginFailover(based_on=0, cause=c.Cause.HOST_SILENT)
PROMOTE, COMPLETE = a_promote(a_state()), c.CompletePromotion(based_on=0)
SWITCH = c.BeginSwitchover(based_on=0, target="db2")
REBUILD = c.BeginRebuild(based_on=0, member="db3", server_uuid="old")
REBUILT = c.CompleteRebuild(based_on=0, at_ms=7, member="db3")


@pytest.fixture(params=[2, 3, 4, 5])
def log(request):
    """A steady cluster. No test may raise its version, or write an entry of a higher one."""
    log = Log(an_init(settings=PLAIN), version=request.param)
    after(log, COMPLETE)
    yield log
    assert log.state.cluster_version == max(unwrap(data).cluster_version for _, data in log.entries) == request.param


def after(log, *commands):
    """Write the commands, and return the state. A member that starts from either release's snapshot has it too."""
    for command in commands:
        based = replace(command, based_on=log.state.version) if isinstance(command, c.Decision) else command
        assert log.propose(based) is None, command
    for snapshot in (as_1_5_0_stores(log.state), edge.write_snapshot(log.state)):
        assert edge.read_snapshot(snapshot) == log.state
    return log.state


def test_a_failover(log):
    state = after(log, BEGIN, PROMOTE, COMPLETE)
    assert (state.phase, state.primary, state.promoted_epoch, state.losses) == (Phase.STEADY, "db2", 2, ())
    assert state.last_failover.previous_primary == "db1"


@pytest.mark.parametrize(
    ("motive", "chosen", "attempts"),
    [(Motive.REQUESTED, "db2", 0), (Motive.SLOW_PRIMARY, "", 1), (Motive.AUTOMATIC, "", 0)],
)
def test_a_switchover(log, motive, chosen, attempts):
    promote = replace(PROMOTE, proof=c.Proof.PRIMARY_FENCED, reporters=("db1", "db2"))
    state = after(log, replace(SWITCH, motive=motive, by="ann"), promote, COMPLETE)
    assert (state.phase, state.primary, state.last_failover) == (Phase.STEADY, "db2", None)
    assert (state.switch_back.chosen, state.handover_attempts) == (chosen, attempts)


def test_the_switchover_before_a_planned_stop_is_no_persons_choice(log):
    assert after(log, replace(SWITCH, by="planned stop of db1")).switch_back.chosen == ""


@pytest.mark.parametrize("is_accepted", [True, False])
@pytest.mark.parametrize("from_primary", [True, False])
def test_a_rebuild(log, is_accepted, from_primary):
    state = after(log, replace(REBUILD, by="ann", is_accepted=is_accepted, from_primary=from_primary))
    assert state.rebuilds == {"db3": "old"}
    assert (bool(state.accepted_rebuilds), bool(state.rebuilds_from_primary)) == (is_accepted, from_primary)
    assert after(log, c.AcceptRebuild(member="db3")).accepted_rebuilds == ("db3",)
    state = after(log, REBUILT)
    assert (state.rebuilds, state.accepted_rebuilds, state.last_rebuild) == ({}, (), CompletedRebuild("db3", 7))


def test_the_cancellation_of_a_rebuild(log):
    state = after(log, replace(REBUILD, is_accepted=True), c.CancelRebuild(member="db3", by="ann"))
    assert (state.accepted_rebuilds, state.cancelled_rebuilds) == ((), ("db3",))
    state = after(log, replace(REBUILT, is_cancelled=True))
    assert (state.rebuilds, state.cancelled_rebuilds, state.last_rebuild) == ({}, ("db3",), CompletedRebuild())


def test_the_removal_of_a_member_and_its_replacement(log):
    state = after(
        log,
        c.AnnounceStop(member="db3", is_restart=False),
        c.BeginRemoval(based_on=0, member="db3"),
        c.Lockout(based_on=0, member="db3", why="it leaves"),
        c.ShrinkSyncSet(based_on=0, members=("db3",), required_acks=1),
        c.RemoveMember(based_on=0, member="db3"),
    )
    assert (list(state.members), state.stops, state.proven_replicas) == (["db1", "db2"], {}, ("db2",))
    assert after(log, c.AddMember(based_on=0, member=a_member("db4"))).accepted_rebuilds == ("db4",)


@pytest.mark.parametrize("commands", [[replace(BEGIN, accepts_loss=True, loss="some")], [BEGIN, c.AcceptLoss(epoch=2)]])
def test_an_accepted_loss(log, commands):
    assert after(log, *commands).accepts_loss
    state = after(log, PROMOTE, COMPLETE)
    assert (state.primary, losses.kept_after(state, 1, 1)) == ("db2", PROMOTE.target_gtids)


def test_force_members(log):
    forced = a_forced_membership()
    state = after(log, forced, COMPLETE)
    assert (state.phase, state.incarnation, state.primary, state.proven_replicas) == (Phase.STEADY, 2, "db2", ())
    assert losses.survivors(state) == {2: forced.target_gtids}


def test_a_planned_stop(log):
    stop = after(log, c.AnnounceStop(member="db3", is_restart=True, by="ann")).stops["db3"]
    assert (stop.by, stop.is_restart) == ("ann", True)
    assert after(log, c.EndStop(member="db3", announcement=stop.index)).stops == {}


def test_an_entry_that_went_past_the_gate_is_rejected():
    log = Log(an_init(settings=PLAIN))
    assert (log.append(wrap(c.PauseFailover(reason=""))), log.state.paused) == (Rejection.NEEDS_UPGRADE, None)


def test_the_rise_ends_the_old_format():
    log = Log(an_init(settings=PLAIN))
    assert unwrap(edge.write_snapshot(log.state)).cluster_version == 2
    assert log.propose(RISE) is log.propose(replace(BEGIN, based_on=log.state.version, accepts_loss=True)) is None
    written = [data for _, data in log.entries[1:]] + [edge.write_snapshot(log.state)]
    assert [unwrap(data).cluster_version for data in written] == [CLUSTER_VERSION] * 3


def test_nothing_but_the_founding_begins_a_log():
    assert edge.write_entry(edge.initial_state(), c.PauseFailover(reason="")) is Rejection.NOT_INITIALIZED


class MoreSettings(Settings, frozen=True):
    later: int = 0


@pytest.mark.parametrize("later", [0, 1])
def test_a_setting_that_1_5_0_would_overlook_must_have_its_default(later):
    command = c.ChangeSettings(replaces=0, settings=MoreSettings(later=later))
    assert (previous_release.entry(a_state(cluster_version=5), command) is Rejection.NEEDS_UPGRADE) == bool(later)


def test_of_a_time_that_the_history_has_forgotten_the_careful_answer_is_assumed():
    """A promotion may have voided what members remember, and a person may have chosen the primary."""
    warning = HistoryEntry(1, 0, "hook", 4, "db1", "db1", before="db1", after="db1")
    for count, expected in ((HISTORY_LIMIT, (4, "db1")), (HISTORY_LIMIT - 1, (0, ""))):
        state = edge.read_snapshot(as_1_5_0_stores(a_state(cluster_version=5, epoch=4, history=(warning,) * count)))
        assert (state.promoted_epoch, state.switch_back.chosen) == expected


def test_the_founding_is_forgotten_with_its_entry():
    """Backups that began after that name no founding, and must stay this cluster's."""
    log = Log(an_init(settings=PLAIN, at_ms=7))
    assert log.state.founded_ms == 7
    log.flood()
    assert log.state.founded_ms == 0


def test_a_change_of_settings_clears_the_attempts_and_counts_as_a_persons_choice():
    log = Log(an_init(settings=PLAIN), version=5)
    after(log, COMPLETE)
    log.state = replace(log.state, handover_attempts=1, switch_back=SwitchBack(attempts=2))
    assert log.state.chosen.is_complete
    changed = replace(PLAIN, when_slow="switchover", failover_prefer_zone="a")
    state = after(log, c.ChangeSettings(replaces=0, settings=changed, by="ann"))
    assert (state.handover_attempts, state.switch_back.attempts, "when_slow" in state.chosen.names) == (0, 0, True)


@pytest.mark.parametrize("takes_back", [True, False])
def test_an_undo_does_not_restore_what_the_leader_has_taken_back(takes_back):
    log = Log(an_init(settings=PLAIN), version=5)
    failing = replace(PLAIN, mysqld={"max_connections": "500"})
    after(log, COMPLETE, c.ChangeSettings(replaces=0, settings=failing, by="ann"))
    state = after(log, c.ChangeSettings(replaces=1, settings=PLAIN, takes_back=takes_back))
    assert state.settings_before == (PLAIN if takes_back else failing)
