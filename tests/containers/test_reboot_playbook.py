"""reboot.yml on two pairs that share the witness host db0. The hosts really shut down, and Docker starts them again."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from raftctl.cluster.events import Event
from tests.containers.test_shared_witness import OWN, PAIRS, WITNESS, view
from tests.support.hosts.container_hosts import ContainerHosts, container_hosts

pytestmark = [pytest.mark.docker, pytest.mark.timeout(2400)]

# The host's only repository then has a patch for a tool, and a newer MySQL that would replace the real one.
OFFER_UPDATES = """set -e; mkdir /srv/updates; cd /srv/updates
for one in tool=1 tool=2 mysql-server-core=99; do
  mkdir -p $one/DEBIAN
  printf 'Package: %s\\nVersion: %s\\nArchitecture: all\\nMaintainer: m\\nDescription: d\\n' ${one%=*} ${one#*=} \\
    > $one/DEBIAN/control
  dpkg-deb --build $one
  cat $one/DEBIAN/control >> Packages
  sum=$(sha256sum $one.deb)
  printf 'Filename: ./%s\\nSize: %s\\nSHA256: %s\\n\\n' $one.deb $(wc -c < $one.deb) ${sum%% *} >> Packages
done
dpkg --install tool=1.deb
rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] file:/srv/updates ./' > /etc/apt/sources.list"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ContainerHosts]:
    names = [WITNESS, *PAIRS["orders"], *PAIRS["billing"]]
    with container_hosts(tmp_path_factory.mktemp("hosts"), subnet="10.213.186", names=names) as running:
        running.sh(WITNESS, "systemctl disable --now mysql; apt-mark hold mysql-server-core")
        for name in names:
            running.sh(name, OFFER_UPDATES)
            running.start_after_shutdown(name)
        running.command_seconds = 1800.0
        yield running


def boots(hosts: ContainerHosts) -> dict[str, int]:
    """Return when each host's init process began, in ticks of the kernel that they share."""
    names = (WITNESS, *PAIRS["orders"], *PAIRS["billing"])
    return {name: int(hosts.sh(name, "cut -d ' ' -f 22 /proc/1/stat")) for name in names}


def versions(hosts: ContainerHosts, name: str) -> list[str]:
    return hosts.sh(name, "dpkg-query --show --showformat='${Version} ' mysql-server-core tool").split()


def test_one_host_after_the_other_and_no_witness_that_is_needed(hosts: ContainerHosts) -> None:
    orders, billing = view(hosts, "orders"), view(hosts, "billing", **OWN)
    for one in (orders, billing):
        one.raftctl("bootstrap", "--yes")
    orders.create_application()
    hosts.inventory.write_text(orders.inventory.read_text() + billing.inventory.read_text())
    stage, before = orders.stage(), boots(hosts)
    primary = stage.healthy_primary()
    (replica,) = set(PAIRS["orders"]) - {primary}
    (away,) = set(PAIRS["billing"]) - {billing.stage().healthy_primary()}
    mysql, _ = versions(hosts, primary)

    # The inventory of this run does not know the cluster that needs the witness.
    hosts.sh(away, "systemctl stop mysql")
    billing.stage().wait(lambda now: now.acknowledging_witness, "the witness stands in")
    with pytest.raises(AssertionError, match="w-billing") as refused:
        orders.play("reboot.yml", health_retries=1)
    assert (boots(hosts), versions(hosts, WITNESS)) == (before, [mysql, "1"])
    run = re.findall(r"reboot_run=([\w-]+)", str(refused.value))[-1]
    hosts.sh(away, "systemctl start mysql")

    with stage.writing(patience=30) as writer:
        hosts.play("reboot.yml", cluster="orders,w-billing", reboot_run=run)
        assert writer.wait_for(20, 120), stage.story()
    stage.verify(writer)
    after = boots(hosts)
    assert sorted((name for name in after if after[name] != before[name]), key=after.get) == [WITNESS, replica, primary]
    assert hosts.starts_after_shutdown(WITNESS) == 1
    assert [versions(hosts, name) for name in (replica, primary, away)] == [[mysql, "2"], [mysql, "2"], [mysql, "1"]]
    kinds = [entry.kind for entry in stage.history()]
    assert (kinds.count(Event.BEGIN_SWITCHOVER), kinds.count(Event.BEGIN_FAILOVER)) == (1, 0), stage.story()

    assert hosts.play("reboot.yml", reboot_run=run) == 0
    assert boots(hosts) == after
