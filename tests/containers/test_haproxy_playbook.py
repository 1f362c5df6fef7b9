"""`haproxy.yml` under systemd, with the distribution's HAProxy."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.builders.api_server import AUTHORITY
from tests.support.hosts.container_hosts import container_hosts

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

MAIN = "/etc/haproxy/haproxy.cfg"
DROP_INS = "/etc/systemd/system/haproxy.service.d"
NO_MOUNTS = b"[Service]\nBindReadOnlyPaths=\n"  # the container may not mount
OWN = b"\nfrontend shop\n    bind 127.0.0.1:8080\n    http-request return status 200\n"
OF_RELEASE_1_0 = b"""# Ansible managed
defaults
    default-server check-ssl verify required ca-file /etc/haproxy/raftctl-orders.crt
listen orders-primary
    bind *:6446
"""
INSTALL = (
    "apt-get update -qq -o Acquire::Check-Valid-Until=false && apt-get install -y -qq --no-install-recommends haproxy"
)


def test_it_keeps_the_hosts_own_configuration_and_replaces_its_earlier_one(tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_bytes(AUTHORITY.certificate)
    variables = {"haproxy_hosts": "db1", "haproxy_package": "", "haproxy_authority": str(tmp_path / "ca.crt")}
    with container_hosts(tmp_path, subnet="10.213.86", names=("db1",)) as hosts:

        def ports() -> set[str]:
            listening = hosts.sh("db1", "ss -Hltn '( sport = :8080 or sport = :6446 or sport = :6447 )'").splitlines()
            return {line.split()[3].rpartition(":")[2] for line in listening}

        def worker_users() -> set[str]:
            workers = f"$(cat /proc/{hosts.main_pid('db1', 'haproxy')}/task/*/children)"
            return set(hosts.sh("db1", f"for pid in {workers}; do stat -c %U /proc/$pid; done").split())

        hosts.sh("db1", f"mkdir {DROP_INS} && cat > {DROP_INS}/container.conf", data=NO_MOUNTS)
        hosts.sh("db1", INSTALL, timeout=300)
        hosts.sh("db1", f"cat >> {MAIN} && systemctl restart haproxy", data=OWN)
        own = hosts.sh("db1", f"cat {MAIN}")
        assert hosts.play("haproxy.yml", **variables) > 0
        assert (hosts.sh("db1", f"cat {MAIN}"), ports(), worker_users()) == (own, {"8080", "6446", "6447"}, {"haproxy"})
        assert hosts.play("haproxy.yml", **variables) == 0

        hosts.sh("db1", f"rm /etc/haproxy/raftctl.d/* && cat > {MAIN}", data=OF_RELEASE_1_0)
        assert hosts.play("haproxy.yml", **variables) > 0
        hosts.sh("db1", "systemctl restart haproxy")
        assert (ports(), worker_users()) == ({"6446", "6447"}, {"haproxy"})
        assert hosts.sh("db1", f"cat {MAIN}.*~").strip() == OF_RELEASE_1_0.decode().strip()
