"""Rule R22, through the controller's own step; and the log's rules for sources."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.state import Engine, OutsideSource, Phase, SourceLogin, SourceTLS
from raftctl.migrations.log import edge
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.local.step import LocalStep, Turn
from raftctl.planner.primary.lease import Lease
from raftctl.planner.semi_sync.replica import holdings
from raftctl.planner.source_checks import why_not_to_add, why_rows_may_stay_away, why_unusable
from raftctl.reports.observation import ReceiverState, SourceChannel
from raftctl.reports.sources import SourceFacts
from tests.support.builders.planner_builders import (
    UUIDS,
    a_change,
    a_replica,
    a_semi_sync,
    a_source,
    a_state,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

OLD = OutsideSource("old", "0123abcd", SourceLogin("old", 3306, "move"), server_id=99, server_uuid=UUIDS["C"])
STEADY = a_state(sources={"old": OLD})
RUNNING = SourceChannel(OLD.channel, ReceiverState.ON, applies=True)
ENDED = SourceChannel(OLD.channel, ReceiverState.OFF, applies=False)
KNOWN = Circumstances(confirmed=True, lease_valid=True, answering_sources=frozenset({OLD.channel}))
FOLLOW, COPIED = do.FollowSource(OLD.channel), gtids("C:1-50")
CLOSED = {"read_only": True, "super_read_only": True}


def a_memory(me="db1", **proofs):
    memory = Memory(me, 0.0)
    memory.proofs = Proofs(session=1, accounts=0, locked=(), source_acks=1, **proofs)
    return memory


def actions(state, seen, me="db1", *, memory=None, now=0.0, **known):
    return (memory or a_memory(me)).observed(state, ProbeResult(1, seen), replace(KNOWN, **known), now).actions


def test_an_open_primary_starts_the_channel_once() -> None:
    assert actions(STEADY, a_source()) == (FOLLOW,)
    assert actions(STEADY, a_source(sources=(RUNNING,))) == ()


@pytest.mark.parametrize(
    ("state", "seen", "known"),
    [
        (replace(STEADY, phase=Phase.PROMOTING), a_source(), {}),
        (STEADY, a_source(**CLOSED), {}),
        (STEADY, replace(a_source(), semi_sync=replace(a_source().semi_sync, replica_enabled=True)), {}),
        (STEADY, a_source(), {"confirmed": False}),
        (STEADY, a_source(), {"answering_sources": frozenset()}),
        (replace(STEADY, sources={"old": replace(OLD, loaded=None)}), a_source(), {}),
        (replace(STEADY, sources={"old": replace(OLD, loaded=gtids("A:1-900"))}), a_source(), {}),
        (replace(STEADY, copied_gtids=COPIED), a_source(), {}),
    ],
    ids=["promoting", "closed", "would acknowledge", "old state", "silent", "copying", "copy lost", "not recorded"],
)
def test_no_channel_starts_too_early(state, seen, known) -> None:
    assert FOLLOW not in actions(state, seen, **known)


@pytest.mark.parametrize(("code", "is_retried"), [(2003, True), (13114, False)])
def test_a_receiver_whose_history_does_not_fit_stays_stopped(code, is_retried) -> None:
    stopped = replace(ENDED, applies=True, receiver_error_code=code)
    assert actions(STEADY, a_source(sources=(stopped,))) == ((FOLLOW,) if is_retried else ())


@pytest.mark.parametrize("channels", [(), (ENDED,)])
def test_nothing_starts_while_the_history_is_being_checked(channels) -> None:
    assert actions(STEADY, a_source(sources=channels), unchecked_sources=frozenset({OLD.channel})) == ()


def test_the_gate_wants_the_same_state_and_a_lease() -> None:
    step = LocalStep(a_memory(), Lease(0.0), 0.0, was_primary=False)
    assert step.turn(FOLLOW, STEADY, STEADY, {}, 0.0) is Turn.REST
    step.lease.asked(1, 0.0)
    step.lease.granted(seq=1, epoch=STEADY.epoch, ttl=4.0)
    assert step.turn(FOLLOW, STEADY, STEADY, {}, 0.0) is Turn.RUN
    assert step.turn(FOLLOW, STEADY, replace(STEADY, version=11), {}, 0.0) is Turn.REPLAN


@pytest.mark.parametrize(
    ("state", "seen", "me"),
    [
        (a_change(Phase.SWITCHOVER, target="db2", sources=STEADY.sources), a_source(), "db1"),
        (STEADY, a_source(**CLOSED), "db1"),
        (STEADY, a_replica(), "db2"),
        (a_state(), a_source(), "db1"),
    ],
)
def test_any_other_server_ends_the_channel_first(state, seen, me) -> None:
    assert actions(state, replace(seen, sources=(RUNNING,)), me)[0] == do.EndChannels()


@pytest.mark.parametrize(("channel", "fenced_epoch"), [(RUNNING, 0), (ENDED, 2)])
def test_a_read_only_primary_is_not_fenced_while_a_source_writes(channel, fenced_epoch) -> None:
    memory = a_memory(stopped_epoch=2)
    actions(a_change(Phase.SWITCHOVER, target="db2"), a_source(sources=(channel,), **CLOSED), memory=memory)
    assert memory.report.fenced_epoch == fenced_epoch


def test_a_former_primary_acknowledges_only_after_its_receiver_has_ended() -> None:
    seen = a_replica(semi_sync=a_semi_sync(replica_enabled=False, replica_status=False), sources=(ENDED,))
    assert actions(STEADY, seen, "db2") == (do.SetAcknowledging(on=True), do.ForgetChannels((OLD.channel,)))
    connecting = replace(seen, sources=(replace(ENDED, receiver=ReceiverState.CONNECTING),))
    assert actions(STEADY, connecting, "db2") == (do.EndChannels(),)


def test_the_primary_keeps_and_applies_the_relay_log_of_a_silent_source() -> None:
    seen, forget = a_source(sources=(ENDED,)), do.ForgetChannels((OLD.channel,))
    assert actions(STEADY, a_source(sources=(BEHIND,)), answering_sources=frozenset()) == (APPLY,)
    assert forget not in actions(STEADY, replace(seen, **CLOSED))
    assert actions(STEADY, seen) == (forget, FOLLOW)


BEHIND, FORGET = replace(ENDED, received=gtids("C:1-9")), do.ForgetChannels((OLD.channel,))
APPLY = replace(FOLLOW, receives=False)


@pytest.mark.parametrize(("spare", "expected"), [("C:1-8", (FOLLOW,)), ("C:1-9", (FORGET, FOLLOW))])
def test_the_primary_applies_even_a_kept_backlog_unless_it_is_spare(spare, expected) -> None:
    seen = a_source(sources=(BEHIND,))
    assert actions(STEADY, seen, kept_backlog=BEHIND.received, spare_backlog=gtids(spare)) == expected


def test_a_spare_backlog_is_neither_applied_nor_dropped_until_the_source_can_be_followed() -> None:
    seen = a_source(sources=(BEHIND,))
    assert actions(STEADY, seen, spare_backlog=BEHIND.received, answering_sources=frozenset()) == ()


@pytest.mark.parametrize(("kept", "expected"), [("C:1-8", ()), ("C:1-9", (FORGET,))])
def test_the_channel_of_a_removed_source_goes_when_its_backlog_is_kept(kept, expected) -> None:
    assert actions(a_state(), a_source(sources=(BEHIND,)), kept_backlog=gtids(kept)) == expected


@pytest.mark.parametrize(("applied_too", "forgets"), [("C:1-8", False), ("C:1-9", True)])
def test_a_former_primary_has_its_backlog_until_the_cluster_has_applied_it(applied_too, forgets) -> None:
    seen = a_replica(executed=f"A:1-100,{applied_too}", sources=(BEHIND,))
    assert (FORGET in actions(STEADY, seen, "db2", kept_backlog=gtids("C:1-9"))) == forgets


PIN = c.PinSource(member="db1", channel=OLD.channel, tls=SourceTLS.VERIFY_CA, authorities="first")


def test_only_the_first_authority_of_a_source_is_pinned() -> None:
    state = applied(STEADY, PIN)
    assert state.sources["old"] == replace(OLD, login=replace(OLD.login, tls=PIN.tls, authorities="first"))
    assert apply(state, replace(PIN, authorities="second"), 1)[0] == state


@pytest.mark.parametrize(
    ("channel", "expected"),
    [
        (RUNNING, (do.EndChannels(),)),
        (ENDED, (FORGET, FOLLOW)),
        (replace(RUNNING, received=BEHIND.received), ()),
        (BEHIND, (replace(FOLLOW, receives=False),)),
    ],
)
def test_a_channel_from_before_the_pin_applies_its_backlog_and_never_connects_again(channel, expected) -> None:
    assert actions(applied(STEADY, PIN), a_source(sources=(replace(channel, verifies=False),))) == expected


def test_a_source_that_the_dba_wants_unverified_is_never_pinned() -> None:
    unverified = replace(OLD, login=replace(OLD.login, is_unverified=True))
    state = a_state(sources={"old": unverified})
    assert apply(state, PIN, 1)[0] == state
    before_the_rise = a_state(cluster_version=5)
    assert [edge.needs_upgrade(before_the_rise, c.SetSource(source=one)) for one in (OLD, unverified)] == [False, True]


def test_a_channel_from_before_the_pin_rests_while_its_source_is_down() -> None:
    seen = a_source(sources=(replace(ENDED, verifies=False),))
    assert actions(applied(STEADY, PIN), seen, answering_sources=frozenset()) == ()


def test_a_source_that_is_not_pinned_yet_is_followed() -> None:
    assert actions(STEADY, a_source(sources=(replace(RUNNING, verifies=False),))) == ()


def test_a_restarted_controller_leaves_the_channel_alone() -> None:
    assert actions(a_state(), a_source(sources=(RUNNING,)), confirmed=False) == ()


def test_a_channel_that_keeps_failing_is_started_ever_less_often() -> None:
    memory, starts = a_memory(), []
    for now in range(200):
        if FOLLOW in actions(STEADY, a_source(sources=(replace(RUNNING, applies=False),)), memory=memory, now=now):
            memory.begins(FOLLOW, now)
            starts.append(now)
    assert starts == [0, 4, 12, 28, 60, 120, 180]


def test_a_sources_commit_that_waits_for_a_replica_is_not_errant_there() -> None:
    assert gtids("C:7") <= holdings(a_source(owned="C:7", sources=(RUNNING,)))
    assert not gtids("C:7") & holdings(a_replica(owned="C:7", sources=(ENDED,)))


def test_a_late_member_records_the_copy_instead_of_being_rebuilt() -> None:
    state = replace(STEADY, copied_gtids=COPIED, required_gtids=gtids("A:1-100,C:1-60"))
    memory, seen = a_memory("db2"), a_replica(executed="A:1-100,C:51-60", channel=None)
    assert (actions(state, seen, memory=memory), memory.report.needs_rebuild) == ((do.RecordCopy(COPIED),), "")


@pytest.mark.parametrize(
    ("executed", "known"), [("", {}), ("A:1", {"incomplete": True}), ("A:1", {"confirmed": False})]
)
def test_a_member_without_trusted_data_does_not_claim_the_copy(executed, known) -> None:
    state = replace(STEADY, copied_gtids=COPIED)
    assert do.RecordCopy(COPIED) not in actions(state, a_replica(executed=executed), "db2", **known)


def test_a_member_with_the_sources_server_id_does_not_replicate() -> None:
    assert actions(STEADY, a_replica(server_id=OLD.server_id), "db2") == (do.StopReceiver(),)


def test_the_copy_outlives_its_source_and_a_forced_membership_but_no_restore() -> None:
    state = applied(a_state(cluster_version=5), c.SetSource(source=OLD, copied=COPIED))
    assert applied(state, c.RemoveSource(name="old", epoch=state.epoch)).copied_gtids == COPIED
    force = c.ForceMembers(incarnation=2, survivors=("db2",), learners=(), target="db2", target_gtids=gtids("A:1-9"))
    forced, restored = applied(state, force), applied(state, replace(force, is_restore=True))
    assert (forced.sources, forced.copied_gtids) == (state.sources, COPIED)
    assert (restored.sources, restored.copied_gtids) == ({}, gtids(""))


SEVERAL = some_settings(group_single_primary_mode=False)
GROUP = a_state(engine=Engine.GROUP)


@pytest.mark.parametrize(
    ("state", "command", "rejection"),
    [
        (STEADY, c.SetSource(source=OLD), "stale"),
        (STEADY, c.RemoveSource(name="old", epoch=STEADY.epoch - 1), "stale"),
        (GROUP, c.SetSource(source=OLD, copied=COPIED), "wrong-engine"),
        (replace(GROUP, settings=SEVERAL), c.SetSource(source=OLD), "wrong-engine"),
        (replace(GROUP, sources=STEADY.sources), c.ChangeSettings(replaces=0, settings=SEVERAL), "invalid-settings"),
    ],
)
def test_the_log_rejects(state, command, rejection) -> None:
    after, outcome = apply(state, command, 1)
    assert (after, outcome.rejection) == (state, rejection)


NEW = replace(OLD, name="new")
OURS = {"version": "8.4.2", "lower_case_table_names": "0"}
THEIRS = OURS | {
    "gtid_mode": "ON",
    "log_bin": "ON",
    "binlog_format": "ROW",
    "server_id": "9",
    "server_uuid": UUIDS["B"],
}


@pytest.mark.parametrize(
    ("changed", "purged", "problems"),
    [
        ({"version": "8.0.33"}, "B:1-3", 0),
        ({}, "B:1-4", 1),
        *(({"version": version}, "", 1) for version in ("5.6.51", "9.7.0", "")),
        ({"gtid_mode": "ON_PERMISSIVE", "binlog_format": "MIXED", "log_bin": "OFF"}, "", 3),
        ({"server_id": "2"}, "", 1),
        ({"lower_case_table_names": "1"}, "", 1),
        ({"server_uuid": OLD.server_uuid}, "", 1),
    ],
)
def test_a_source_is_checked_before_it_is_added(changed, purged, problems) -> None:
    facts = SourceFacts(variables=THEIRS | changed, own_variables=OURS, purged=gtids(purged))
    assert len([*why_unusable(facts, {"db2": 2}), *why_not_to_add(STEADY, NEW, facts, gtids("B:1-3"))]) == problems


@pytest.mark.parametrize(
    ("changes", "problems"),
    [
        ({"databases": ("shop",)}, 0),
        ({"databases": ("crm",)}, 1),
        ({}, 1),
        ({"databases": ("crm",), "loaded": None}, 0),
    ],
)
def test_what_an_earlier_filter_has_dropped_needs_a_copy(changes, problems) -> None:
    earlier = c.SetSource(source=replace(OLD, databases=("shop",))), c.RemoveSource(name="old")
    state = applied(a_state(cluster_version=5), *earlier)
    facts = SourceFacts(variables=THEIRS, own_variables=OURS, executed=COPIED)
    assert len([*why_not_to_add(state, replace(NEW, **changes), facts, COPIED)]) == problems


@pytest.mark.parametrize(("executed", "problems"), [("B:1,C:1-50", 0), ("B:1", 1)])
def test_only_a_successor_takes_the_place_of_a_source(executed, problems) -> None:
    facts = SourceFacts(variables=THEIRS, own_variables=OURS, executed=gtids(executed))
    assert len([*why_not_to_add(STEADY, OLD, facts, COPIED)]) == problems


@pytest.mark.parametrize(
    ("variables", "seen", "doubts"),
    [
        ({}, {"databases": {"shop": True}, "upstreams": {"up:3306": "7"}, "logs_not": ("tmp",)}, 0),
        ({"log_slave_updates": "OFF"}, {"logs_not": ("mysql",)}, 0),
        ({"log_slave_updates": "OFF"}, {"upstreams": {"up:3306": "7"}}, 1),
        ({"log_replica_updates": "OFF"}, {"upstreams": {"up:3306": "7"}}, 1),
        ({}, {"hides_status": True}, 1),
        ({}, {"databases": {"shop": True, "shpo": None}}, 1),
        ({}, {"logs_only": ("shop",)}, 1),
        ({}, {"logs_not": ("mysql", "tmp")}, 1),
    ],
)
def test_a_source_that_may_withhold_rows_is_in_doubt(variables, seen, doubts) -> None:
    assert len([*why_rows_may_stay_away(SourceFacts(variables=THEIRS | variables, **seen))]) == doubts
