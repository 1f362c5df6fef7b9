"""A flusher's fault is no evidence against the primary, and its repair needs no other controller."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.planner.evidence.reports import RECONNECT_SECONDS, ReportBook
from raftctl.planner.local import actions as do
from raftctl.planner.semi_sync.local import decide_local
from raftctl.reports.observation import ReceiverState
from tests.support.builders.planner_builders import a_channel, a_context, a_replica, a_report, a_state

STEADY = a_state()
REFUSED = a_channel(receiver="CONNECTING", receiver_error_code=2013, flusher=True)


def shut_out_seconds(*channels, flusher=""):
    """The replica reports one of these channels in each second."""
    book = ReportBook(0.0)
    for now, channel in enumerate(channels):
        book.add(a_report("db1", state=STEADY), STEADY, now)
        seen = a_replica(channel=channel)
        book.add(a_report("db2", state=STEADY, seen=seen, hears_primary=True, flusher=flusher), STEADY, now)
    return book.view(now=now, version_since=0.0, failover_since=0.0, hung_up={}).members["db2"].shut_out_seconds


def test_a_replica_stays_shut_out_while_it_tries_a_direct_connection():
    trying = (a_channel(receiver="OFF"), a_channel(receiver="CONNECTING"))
    assert shut_out_seconds(REFUSED, REFUSED, *trying, replace(REFUSED, flusher=False)) == 4
    assert shut_out_seconds(REFUSED, REFUSED, *trying, a_channel()) == 0
    assert shut_out_seconds(trying[0], trying[0]) == 0
    assert shut_out_seconds(REFUSED, *trying[:1] * int(RECONNECT_SECONDS)) == 0


@pytest.mark.parametrize("flusher", [None, "it does not run"])
def test_a_replica_behind_a_dead_flusher_is_not_shut_out(flusher):
    assert shut_out_seconds(REFUSED, REFUSED, REFUSED, flusher=flusher) == 0


@pytest.mark.parametrize(("applies", "receiver"), [(True, ReceiverState.CONNECTING), (False, ReceiverState.OFF)])
def test_a_replica_leaves_its_flusher_without_asking_the_primary(applies, receiver):
    seen = a_replica(channel=replace(REFUSED, applier_running=applies, receiver=receiver))
    actions = decide_local(STEADY, "db2", seen, a_context(flusher=False)).actions
    assert actions == (do.PointTo("db1", keeps_relay_log=applies), do.StartReceiver())


def test_without_an_applier_the_receiver_stops_before_the_change():
    """It could receive a transaction between the look and the change, and MySQL would delete that."""
    seen = a_replica(channel=replace(REFUSED, applier_running=False))
    assert decide_local(STEADY, "db2", seen, a_context(flusher=False)).actions == (do.StopReceiver(),)


def test_a_backlog_is_not_given_up_to_leave_the_flusher():
    seen = a_replica(received="A:101", channel=replace(REFUSED, applier_running=False))
    assert decide_local(STEADY, "db2", seen, a_context(flusher=False)).actions == (do.StartApplier(),)
