"""The history says only what has happened."""

from __future__ import annotations

import pytest

from raftctl.cluster.events import Event
from raftctl.cluster.names import replication_user
from raftctl.sandbox.cluster import Target
from tests.support.as_root import INSTALL_SECOND_FACTOR, UNLOGGED, WITH_SECOND_FACTOR, roles, sql
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

ACCESS_DENIED = (1045, 1698)  # the password, or the second factor once raftctl has repaired the password
REFUSAL = "SELECT LAST_ERROR_NUMBER, LAST_ERROR_TIMESTAMP FROM performance_schema.replication_connection_status"


@pytest.fixture(scope="module")
def stage(distribution):
    with start_stage(namespaces=False, settings=CALM) as made:
        yield made


def test_a_member_has_rejoined_only_when_the_new_primary_lets_it_in(stage):
    old, replicas = roles(stage)
    # MySQL prefers these accounts to raftctl's, whose host is '%'.
    shadows = [f"{replication_user(name)}@'%.%'" for name in replicas]
    create = [f"CREATE USER {shadow} {WITH_SECOND_FACTOR}" for shadow in shadows]
    for name in replicas:
        sql(stage, name, *UNLOGGED, INSTALL_SECOND_FACTOR, *create)
    assert stage.raftctl("pause", "--yes").returncode == 0  # else a primary that refuses its replica would be replaced
    stage.sandbox.kill(old, Target.HOST)
    wait_until(lambda: stage.raftctl("failover", "--dry-run").returncode == 0, what="its silence", timeout=60)
    assert stage.raftctl("failover", "--yes").returncode == 0
    new = stage.wait_new_primary(old).primary
    (other,) = set(replicas) - {new}
    promoted = next(entry.index for entry in reversed(stage.history()) if entry.kind == Event.PROMOTE)

    def rejoined():
        return [(e.member, e.why) for e in stage.history() if e.kind == Event.REJOINED and e.index > promoted]

    refusals = set()

    def is_refused_repeatedly():
        refusals.update(at for code, at in sql(stage, other, REFUSAL) if code in ACCESS_DENIED)
        return len(refusals) >= 3

    wait_until(is_refused_repeatedly, what="three refused logins", timeout=60)
    assert rejoined() == []

    sql(stage, new, *UNLOGGED, f"DROP USER {', '.join(shadows)}")
    assert wait_until(rejoined, what="the entry", timeout=60) == [(other, f"follows {new}")]
