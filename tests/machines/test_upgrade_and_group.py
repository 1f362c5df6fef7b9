"""Clusters with a machine that begin otherwise than by the quick start."""

from __future__ import annotations

import pytest

import raftctl
from raftctl.bootstrap.install.units import NICE
from raftctl.cluster.state import CLUSTER_VERSION
from tests.machines import stages
from tests.machines.life import label_the_work_directory, repository, write_inventory, writing
from tests.support.hosts.machine_hosts import COMMAND_SECONDS, MACHINE, MEMBERS, machine_hosts
from tests.support.hosts.virtual_machine import SECURITY
from tests.support.releases import LAST_RELEASE, Release

pytestmark = [pytest.mark.docker, pytest.mark.long, pytest.mark.timeout(3600)]

EXPEL_SECONDS = 20  # while another member joins, the machine can be silent in its group for over 10 s


@pytest.fixture(params=SECURITY)
def hosts(request, tmp_path):
    with machine_hosts(tmp_path, subnet="10.213.173", security=request.param) as started:
        yield started


def give_mysqld_the_controllers_priority(hosts):
    """An emulated controller can use a whole CPU. A seed that gets only the rest misses MySQL's deadlines in a join."""
    directory = "/etc/systemd/system/mysql.service.d"
    drop_in = f"printf '[Service]\\nNice={NICE}\\n' > {directory}/priority.conf"
    hosts.run_as_dba(f"mkdir -pZ {directory} && {drop_in} && systemctl daemon-reload")


def test_a_group_fails_over_and_is_backed_up(hosts):
    with repository(hosts) as backup:
        give_mysqld_the_controllers_priority(hosts)
        write_inventory(hosts, engine="group", group={"member_expel_timeout": EXPEL_SECONDS}, backup=backup)
        label_the_work_directory(hosts)
        hosts.raftctl("bootstrap", "--yes")
        with writing(hosts) as life:
            life.check_stage(stages.power_cut_as_primary)
            life.check_stage(stages.backup)


def upgrade(life):
    def look():
        now, pids = life.healthy(), [life.hosts.main_pid(member, "mysql") for member in MEMBERS]
        return {row.raftctl_version for row in now.members}, (now.epoch, pids, len(life.writer.errors))

    life.make_primary(MACHINE)
    versions, undisturbed = look()
    assert versions == {LAST_RELEASE}
    life.run("bootstrap --yes")
    assert look() == ({raftctl.__version__}, undisturbed)
    assert life.healthy().cluster_version == CLUSTER_VERSION


def test_an_upgrade_from_the_last_release_disturbs_no_write(hosts, tmp_path):
    write_inventory(hosts)
    last = Release(LAST_RELEASE, tmp_path)
    last.run("-i", str(hosts.inventory), "bootstrap", "--yes", timeout=COMMAND_SECONDS)
    with writing(hosts) as life:
        life.check_stage(upgrade)
        assert life.healthy().durability.acknowledge_from == "disk"
        life.check_stage(stages.replica_behind_its_flusher)
