"""Logs of the cluster versions 2 to 5: this release and 1.5.0 itself make the same of them, and neither forgets."""

import random
import subprocess
import sys
import typing
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply, assert_invariants
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.commands import Rejection
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.rules import losses
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState
from raftctl.cluster.versions import unwrap, wrap
from raftctl.migrations.log import edge, previous_release, seeding
from raftctl.migrations.log.phrases import marked
from raftctl.migrations.log.version5 import commands as old
from raftctl.migrations.log.version5.state import ClusterState as OldState
from raftctl.planner.primary.switch_back import is_overruled
from tests.support.builders.drawn_commands import PLAIN, Drawing, founding
from tests.support.builders.finding_members import SOURCE
from tests.support.builders.instant_log import InstantLog
from tests.support.builders.planner_builders import a_promote, a_state, an_init, gtids
from tests.support.releases import Release

REPLAYER = Path(__file__).resolve().parents[2] / "support" / "version5_replayer.py"
SEEDS, STEPS = range(24), 150
RISE = c.RaiseVersion(version=CLUSTER_VERSION, program="test")


class Log:
    """A log that 1.5.0 has begun. `states` and `rejections` are those after each entry."""

    def __init__(self, init, version=2):
        self.state, self.entries, self.states, self.rejections = edge.initial_state(), [], [], []
        self.append(pack(unpack(pack(init), old.AnyCommand)))
        if version > 2:
            self.append(wrap(old.RaiseVersion(version=version, program="1.5.0"), version))

    @property
    def next_index(self):
        return len(self.entries) + 1

    def append(self, data):
        self.state, outcome = edge.apply_entry(self.state, data, self.next_index)
        self.entries.append((self.next_index, data))
        self.states.append(self.state)
        self.rejections.append(outcome.rejection)
        return outcome.rejection

    def propose(self, command, *, past_the_gate=False):
        """`past_the_gate`: write also what the version cannot hold, so that the rules must reject it."""
        for step in edge.steps_of(self.state, command):
            data = edge.write_entry(replace(self.state, cluster_version=5) if past_the_gate else self.state, step)
            if rejection := data if isinstance(data, Rejection) else self.append(data):
                return rejection
        return None

    def flood(self):
        for _ in range(HISTORY_LIMIT):
            assert self.propose(c.Record(kind="hook", member="db1", epoch=self.state.epoch)) is None


@pytest.fixture(scope="module")
def logs():
    drawing, found = Drawing(), []
    for seed in SEEDS:
        rng = random.Random(seed)
        log = Log(founding(rng), version=rng.choice([2, 3, 4, 5, 5, 5]))
        for _ in range(STEPS):
            log.propose(drawing.command(log.state, rng, log.next_index), past_the_gate=True)
        found.append(log)
    return found


@pytest.fixture(scope="module")
def replayed_by_1_5_0(tmp_path_factory):
    release = Release("1.5.0", tmp_path_factory.mktemp("release"))

    def replay(logs):
        command, given = [sys.executable, str(REPLAYER)], pack(logs)
        done = subprocess.run(command, env=release.environment, input=given, capture_output=True, timeout=240)
        assert done.returncode == 0, done.stderr.decode()
        return msgspec.msgpack.decode(done.stdout)

    return replay


@pytest.fixture(scope="module")
def steps(logs, replayed_by_1_5_0):
    """For each entry: today's rejection and state, and what 1.5.0 has."""
    theirs = replayed_by_1_5_0([(b"", log.entries) for log in logs])
    pairs = zip(logs, theirs, strict=True)
    return [step for log, told in pairs for step in zip(log.rejections, log.states, told, strict=True)]


def shortened(state):
    return replace(state, history=tuple(map(marked, state.history[-1:])))


def test_the_logs_have_every_command_applied_and_most_rejections(logs):
    kinds = {entry.kind for log in logs for entry in log.state.history}
    assert {kind.__struct_config__.tag for kind in typing.get_args(old.AnyCommand)} - kinds == {"record"}
    never = {Rejection.ALREADY_INITIALIZED, Rejection.NOT_INITIALIZED, Rejection.STALE, Rejection.ADDRESS_IN_USE}
    never |= {
        Rejection.INVALID_CERTIFICATE,
        Rejection.TOO_MANY_CREDENTIALS,
        Rejection.LACKS_REQUIRED,
        Rejection.INVALID_MEMBER,
        Rejection.SOURCES_TOO_LARGE,
    }
    assert set(Rejection) - {one for log in logs for one in log.rejections} <= never


def test_each_entry_has_the_effect_that_it_has_in_1_5_0(steps):
    for rejection, state, theirs in steps:
        assert rejection == theirs["rejection"]
        assert shortened(seeding.as_old(state)) == shortened(unpack(theirs["state"], OldState))
        assert_invariants(state)


def answers(state):
    """Answer from the fields what `version5_replayer` asks the history."""
    epochs = [(state.incarnation, epoch) for epoch in range(state.epoch + 1)]
    found = {
        "founded": state.founded_ms,
        "promoted": [state.has_promoted_since(*then) for then in epochs],
        "replicas": [name for name in state.proven_replicas if name not in state.joining],
        "aborted": bool(state.aborted_version),
        "foundings": state.founding_attempts,
        "handovers": state.handover_attempts,
        "switch_backs": state.switch_back.attempts,
        "overruled": is_overruled(state),
        "accepts_loss": state.accepts_loss,
        "loss_epoch": losses.last_lossy_failover(state),
        "survived": losses.survivors(state),
        "kept": [losses.kept_after(state, *then) for then in epochs],
        "accepted": state.accepted_rebuilds,
        "cancelled": state.cancelled_rebuilds,
        "from_primary": state.rebuilds_from_primary,
        "last_rebuild": (state.last_rebuild.member, state.last_rebuild.at_ms / 1000),
        "stops": {name: msgspec.structs.astuple(stop) for name, stop in state.stops.items()},
    }
    return msgspec.msgpack.decode(pack(found))


def test_the_fields_say_what_1_5_0_reads_from_the_history(steps):
    """Except that 1.5.0 let a new member inherit the cancellation of an earlier one with its name, and dropped the
    old primary's in a lossy failover."""
    for _, state, theirs in steps:
        exempt = {one.member for one in state.history if one.kind == "add-member" or "failover" in one.detail}
        found, wanted = (
            one | {"cancelled": set(one["cancelled"]) - exempt} for one in (answers(state), theirs["answers"])
        )
        assert found == wanted


def as_1_5_0_stores(state):
    return wrap(seeding.as_old(state), state.cluster_version)


def test_a_snapshot_of_1_5_0_gives_the_fields_that_its_log_gives(logs):
    for state in (state for log in logs for state in log.states[::10]):
        read = edge.read_snapshot(as_1_5_0_stores(state))
        assert_invariants(read)
        assert (answers(read), seeding.as_old(read)) == (answers(state), seeding.as_old(state))
        assert (read.last_change, read.last_failover) == (state.last_change, state.last_failover)


def test_1_5_0_goes_on_from_the_snapshots_of_this_release(logs, replayed_by_1_5_0):
    half = STEPS // 2
    assert all(edge.read_snapshot(edge.write_snapshot(log.state)) == log.state for log in logs)
    theirs = replayed_by_1_5_0([(edge.write_snapshot(log.states[half - 1]), log.entries[half:]) for log in logs])
    found = [shortened(unpack(told[-1]["state"], OldState)) for told in theirs]
    assert found == [shortened(seeding.as_old(log.state)) for log in logs]


@pytest.mark.parametrize("seed", SEEDS)
def test_a_command_does_the_same_before_and_after_the_rise(seed):
    rng, drawing = random.Random(seed), Drawing()
    log = Log(founding(rng), version=5)
    for _ in range(STEPS):
        command = drawing.command(log.state, rng, log.next_index, may_misfit=False)
        risen, _ = apply(log.state, command, log.next_index)
        assert log.propose(command) is None
        assert replace(log.state, history=()) == replace(risen, history=()), command
        told = [[(one.kind, one.member, one.why, one.detail) for one in state.history] for state in (log.state, risen)]
        assert told[0] == told[1]


# --- the rise -------------------------------------------------------------------------------------------


def with_cancelled_rebuild():
    log = Log(an_init(settings=PLAIN))
    for command in (
        lambda version: c.CompletePromotion(based_on=version),
        lambda version: c.BeginRebuild(based_on=version, member="db2", server_uuid="u", by="ann", is_accepted=True),
        lambda _: c.CancelRebuild(member="db2", by="ann"),
        lambda version: c.CompleteRebuild(based_on=version, member="db2", is_cancelled=True),
    ):
        assert log.propose(command(log.state.version)) is None
    return log


def test_nothing_is_forgotten_while_the_version_has_not_risen():
    log = with_cancelled_rebuild()
    log.flood()
    assert edge.read_snapshot(edge.write_snapshot(log.state)).cancelled_rebuilds == ("db2",)
    assert log.state.cluster_version == 2


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_founding_time_that_1_5_0_forgot_stays_unknown(is_forgotten):
    log = Log(replace(an_init(settings=PLAIN), at_ms=7))
    if is_forgotten:
        log.flood()
    founded = log.state.founded_ms
    assert (founded == 0) == is_forgotten
    log.propose(RISE)
    log.flood()
    assert log.state.founded_ms == founded


def test_a_client_derives_the_fields_that_a_controller_of_1_5_0_leaves_out():
    state = with_cancelled_rebuild().state
    reported = replace(seeding.as_today(seeding.as_old(state)), history=())
    assert (reported.cancelled_rebuilds, edge.with_facts(reported, state.history)) == ((), state)


def test_all_members_have_the_leaders_fields_after_the_rise_and_what_came_just_before_it():
    log = with_cancelled_rebuild()
    log.flood()
    forgetful = edge.read_snapshot(as_1_5_0_stores(log.state))
    assert forgetful.cancelled_rebuilds == ()
    rise = edge.write_entry(log.state, RISE)
    log.propose(c.AnnounceStop(member="db3", is_restart=True))
    log.append(rise)
    for index, data in log.entries[-2:]:
        forgetful, _ = edge.apply_entry(forgetful, data, index)
    assert forgetful == log.state == edge.read_snapshot(edge.write_snapshot(log.state))
    assert (forgetful.cluster_version, forgetful.cancelled_rebuilds) == (CLUSTER_VERSION, ("db2",))
    assert list(forgetful.stops) == ["db3"]


def test_the_rise_changes_nothing_else(logs):
    assert {log.state.cluster_version for log in logs} == {2, 3, 4, 5}
    for log in logs:
        risen, outcome = edge.apply_entry(log.state, edge.write_entry(log.state, RISE), log.next_index)
        assert (outcome.applied, risen.cluster_version) == (True, CLUSTER_VERSION)
        unchanged = replace(risen, cluster_version=log.state.cluster_version, raised_by=log.state.raised_by)
        assert replace(unchanged, history=risen.history[:-1]) == log.state


def test_an_entry_of_the_old_version_is_rejected_after_the_rise():
    log = with_cancelled_rebuild()
    late = edge.write_entry(log.state, c.PauseFailover(reason=""))
    log.propose(RISE)
    assert (log.append(late), log.state.paused) == (Rejection.STALE, None)


def test_a_proposal_that_the_rise_overtakes_is_written_again():
    log = InstantLog(a_state(settings=PLAIN, cluster_version=2))
    propose, rises = log._raft.propose, [edge.write_entry(log.state, RISE)]

    async def behind_the_rise(data, timeout):
        while rises:
            await propose(rises.pop(), timeout)
        return await propose(data, timeout)

    log._raft.propose = behind_the_rise
    assert log.append(c.CancelRebuild(member="db2")).rejection is Rejection.NOTHING_TO_DO  # by today's rules
    assert [unwrap(data).cluster_version for data in log.entries] == [CLUSTER_VERSION, 2, CLUSTER_VERSION]


def test_an_acceptance_that_the_promotion_has_overtaken_still_tells_what_was_kept():
    log = Log(an_init(settings=PLAIN))
    log.propose(c.BeginFailover(based_on=log.state.version, cause=c.Cause.REQUESTED))
    log.propose(a_promote(log.state))
    log.propose(c.AcceptLoss(epoch=2, by="ann"))
    for state in (log.state, edge.read_snapshot(as_1_5_0_stores(log.state))):
        assert losses.kept_after(state, 1, 1) == gtids("A:1-100")


# --- the gate -------------------------------------------------------------------------------------------


class Later(c.Command, frozen=True, kw_only=True, tag="later"):
    pass


class LongerPause(c.PauseFailover, frozen=True, kw_only=True, tag="pause"):
    until_done: bool = False


def changing(**changes):
    return c.ChangeSettings(replaces=0, settings=replace(PLAIN, **changes), by="ann")


@pytest.mark.parametrize(
    ("command", "needs"),
    [
        (c.PauseFailover(reason=""), 2),
        (LongerPause(reason=""), 2),
        (changing(failover_cooldown=5), 2),
        (c.PauseFailover(reason="", seconds=60), 3),
        (changing(election_timeout=2), 3),
        (changing(failover_prefer_zone="a"), 4),
        (changing(mysqld={"max_connections": "500"}), 5),
        (c.SetSource(source=SOURCE), 5),
        (LongerPause(reason="", until_done=True), 6),
        (Later(), 6),
    ],
)
@pytest.mark.parametrize("version", [2, 3, 4, 5])
def test_what_the_version_cannot_hold_never_enters_the_log(command, needs, version):
    log = InstantLog(a_state(settings=PLAIN, cluster_version=version))
    assert edge.needs_upgrade(log.state, command) == (needs > version)
    assert log.append(command).rejection is (Rejection.NEEDS_UPGRADE if needs > version else None)
    assert [unwrap(data).cluster_version for data in log.entries] == ([] if needs > version else [version])


def test_a_second_founding_does_not_end_the_way_back():
    log = InstantLog(a_state(settings=PLAIN, cluster_version=2))
    assert (log.append(an_init()).rejection, log.entries) == (Rejection.ALREADY_INITIALIZED, [])


def test_a_new_cluster_begins_with_todays_version():
    state = edge.initial_state()
    assert edge.read_snapshot(edge.write_snapshot(state)) == state
    assert edge.apply_entry(state, edge.write_entry(state, an_init()), 1) == apply(ClusterState(), an_init(), 1)


@pytest.mark.parametrize("by", ["raftctl", "failover.when_slow"])
def test_a_persons_name_cannot_pass_for_raftctl(by):
    log = with_cancelled_rebuild()
    log.propose(c.BeginRebuild(based_on=log.state.version, member="db3", server_uuid="u", by=by, is_accepted=True))
    log.propose(c.BeginSwitchover(based_on=log.state.version, target="db2", by=by, motive=c.Motive.REQUESTED))
    assert (log.state.accepted_rebuilds, log.state.switch_back.chosen) == (("db3",), "db2")


def test_a_member_asks_a_leader_of_1_5_0_for_a_record():
    log = with_cancelled_rebuild()
    log.propose(c.BeginRebuild(based_on=log.state.version, member="db3", server_uuid="u"))
    log.propose(previous_release.as_record(log.state, c.CancelRebuild(member="db3")))
    assert log.state.cancelled_rebuilds == ("db2", "db3")
