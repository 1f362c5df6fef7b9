"""Each host gets a second address, and its name moves there while the old address still answers (rule R24)."""

from __future__ import annotations

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.mysql.replication.replica import flusher_in_use
from raftctl.sandbox.cluster import Target
from tests.support.as_root import roles, sql
from tests.support.faults.name_service import add_addresses, stage_with_names, wait_until_stored
from tests.support.stage import CALM
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def bind(stage, member, address):
    """Let mysqld listen only there after its next start."""
    (stage.sandbox.directory / member / "conf.d" / "bind.cnf").write_text(f"[mysqld]\nbind_address = {address}\n")


@pytest.mark.parametrize("engine", ["semi-sync", "group"])
def test_writes_return_after_all_hosts_have_restarted_with_new_addresses(engine, distribution, tmp_path):
    with stage_with_names(tmp_path, settings=(f"engine={engine}", "failover.cooldown=1s", *CALM)) as (stage, names):
        primary, replicas = roles(stage)
        first, second = add_addresses(stage)
        wait_until_stored(stage, first)
        with stage.writing() as writer:
            for name in (primary, *replicas):
                stage.sandbox.kill(name, Target.HOST)
            for name, address in second.items():
                names.move(name, address)
                bind(stage, name, address)
            for name in second:
                stage.sandbox.start(name, Target.HOST)
            primary = stage.healthy_primary()
            assert writer.wait_for(100, 60), stage.story()
        stage.verify(writer)
        wait_until_stored(stage, second)
        assert {sql(stage, name, "SELECT @@bind_address")[0][0] for name in second} == set(second.values())
        done = stage.raftctl("doctor")
        assert done.returncode == 0, done


def source_of(stage, name):
    with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=20.0) as conn:
        _, (host, _) = flusher_in_use(conn) or ("", (conn.query("SHOW REPLICA STATUS")[0]["Source_Host"], 0))
    return host


def test_replication_moves_only_to_where_mysqld_listens(distribution, tmp_path):
    with stage_with_names(tmp_path, settings=("failover.cooldown=1s", *CALM)) as (stage, names):
        primary, (successor, other) = roles(stage)
        first, second = add_addresses(stage)
        bind(stage, successor, first[successor])
        assert stage.raftctl("restart", successor, "--yes").returncode == 0
        epoch = stage.wait_healthy().epoch
        wait_until_stored(stage, first)
        with stage.writing() as writer:
            for name, address in second.items():
                names.register(name, address)
            wait_until_stored(stage, second, of_mysqld={successor: first[successor]})
            for name in (successor, other):
                wait_until(lambda name=name: source_of(stage, name) == second[primary], what="a new source")
            assert stage.wait_healthy().epoch == epoch

            stage.make_primary(successor)
            assert writer.wait_for(100, 60), stage.story()
            assert source_of(stage, other) == first[successor]
        stage.verify(writer)
