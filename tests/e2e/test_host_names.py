"""With host names in the inventory: a silent name service, and a copy of a member's machine (rule R24)."""

from __future__ import annotations

import subprocess

import pytest

from raftctl.hosts.services import Unit
from raftctl.member_files.addresses import FILE
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.mysqld import greets
from tests.support.as_root import codes, roles, sql
from tests.support.faults.copied_host import COPY, copy_of
from tests.support.faults.name_service import stage_with_names
from tests.support.stage import CALM
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]
RECEIVERS = "SELECT COUNT(*) FROM performance_schema.replication_connection_status WHERE SERVICE_STATE <> 'OFF'"


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def named(request, distribution, tmp_path_factory):
    settings = (f"engine={request.param}", "failover.cooldown=1s", *CALM)
    with stage_with_names(tmp_path_factory.mktemp("names"), settings=settings, vip=True) as made:
        yield made


def test_a_failover_needs_no_name_service_also_after_a_restart(named):
    stage, names = named
    primary, replicas = roles(stage)
    saved = [stage.sandbox.directory / name / "state" for name in replicas]
    wait_until(lambda: all(FILE.load(one).by_name == names.addresses for one in saved), what="saved addresses")
    with stage.writing() as writer, names.silent():
        for name in replicas:
            stage.sandbox.kill(name, Target.CONTROLLER)
            stage.sandbox.start(name, Target.CONTROLLER)
        before = stage.wait(lambda s: codes(s) == {"name-service"}, "only the name service is reported")
        assert before.primary == primary
        stage.sandbox.kill(primary, Target.MYSQLD)
        after = stage.wait_new_primary(primary)
        assert writer.wait_for(100, 60), stage.story()
        if after.engine == "semi-sync":  # MySQL looks a group's donor up by its report_host
            stage.wait(lambda s: codes(s) == {"name-service"}, "the old primary is back")
    stage.verify(writer)
    assert (stage.status().primary, stage.status().epoch) == (after.primary, after.epoch)


def test_a_copy_is_refused_and_named_and_the_real_member_takes_over(named):
    stage, names = named
    sandbox, real = stage.sandbox, "db1"  # with the smallest name, its copy dials all others
    sandbox.stop(real, Target.HOST)
    with copy_of(stage, real) as (copy, address):
        sandbox.start(real, Target.HOST)
        stage.wait_healthy()
        stage.cluster.post(stage.status(), "/v1/members/set", {"name": real, "priority": 20}, 30)
        with stage.writing() as writer:
            copy.power_on(timeout=60)
            wait_until(lambda: greets(copy.directory / "run" / "mysqld.sock"), what="the copy's mysqld", timeout=120)
            status = stage.wait(lambda s: codes(s) == {"duplicate-member"}, "only the copy is reported")
            assert [(issue.member, address in issue.text) for issue in status.issues] == [(real, True)]

            names.register(real, address)  # as DHCP would
            stage.wait(lambda s: "name-service" in codes(s), "the wrong address is reported")
            sandbox.kill(real, Target.CONTROLLER)
            sandbox.start(real, Target.CONTROLLER)
            stage.wait(lambda s: codes(s) == {"duplicate-member", "name-service"}, "the real one is back")
            sandbox.kill(status.primary, Target.HOST)
            assert stage.wait_new_primary(status.primary).primary
            assert writer.wait_for(100, 60), stage.story()
            assert sql(stage, COPY, f"SELECT @@super_read_only, ({RECEIVERS})") == ((1, 0),)
            assert ip_addresses(sandbox.layout.network().namespace(COPY)) == [f"{address}/24"]

            names.register(real, names.addresses[f"{real}.test"])
            sandbox.start(status.primary, Target.HOST)
            status = stage.wait(lambda s: codes(s) == {"duplicate-member"}, "the old primary is back")
            if status.primary != real:
                stage.cluster.post(status, "/v1/switchover", {"target": real}, 60)
                status = stage.wait_new_primary(status.primary)
            copy.services.stop(Unit.MYSQLD, timeout=120)  # this must not ask the real one to step down
    stage.verify(writer)
    assert (stage.status().primary, stage.status().epoch) == (real, status.epoch)


def ip_addresses(namespace):
    command = ["ip", "-n", namespace, "-4", "-brief", "address", "show", "eth0"]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=30).stdout.split()[2:]
