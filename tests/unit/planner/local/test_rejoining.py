"""A replica has rejoined only when it has heard from the source to which it was pointed."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.planner.local.rejoining import Pointed
from raftctl.reports.observation import ReceiverState
from tests.support.builders import member_facts as f

POINTED = Pointed("db2", at=100.0)


@pytest.mark.parametrize(
    ("source", "receiver", "heard_seconds", "has_rejoined"),
    [
        pytest.param("db2", ReceiverState.ON, 0.05, True, id="a heartbeat"),
        pytest.param("db2", ReceiverState.CONNECTING, 0.05, False, id="the login is refused"),
        pytest.param("db2", ReceiverState.ON, None, False, id="logged in, but nothing came"),
        pytest.param("db2", ReceiverState.ON, 1.5, False, id="a heartbeat of the former source"),
        pytest.param("db2", ReceiverState.OFF, None, False, id="the request is refused"),
        pytest.param("db1", ReceiverState.ON, 0.05, False, id="another source"),
    ],
)
def test_only_what_the_new_source_has_sent_counts(source, receiver, heard_seconds, has_rejoined):
    seen = f.replica_mysqld(name="db3", source=source, receiver=receiver).observation
    seen = replace(seen, channel=replace(seen.channel, heard_seconds=heard_seconds))
    assert POINTED.has_rejoined(f.cluster_state(), seen, now=101.0) is has_rejoined


def test_a_silent_mysqld_or_a_removed_source_proves_nothing():
    assert not POINTED.has_rejoined(f.cluster_state(), None, now=101.0)
    assert not Pointed("db9", 100.0).has_rejoined(f.cluster_state(), f.replica_mysqld(name="db3").observation, 101.0)
