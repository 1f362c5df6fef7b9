"""Which files `haproxy.yml` writes, without a service manager."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.playbooks.test_shared_tasks import script
from tests.support.builders.api_server import AUTHORITY
from tests.support.programs.haproxy import haproxy_command, missing

PLAYBOOK = Path(__file__).resolve().parents[3] / "playbooks" / "haproxy.yml"


def play(directory: Path, values: dict, *, proxies: int = 1, version: str = "") -> subprocess.CompletedProcess[str]:
    """Run it on the first of the `proxies`, with this `version` of HAProxy or the installed one."""
    if len(haproxy_command()) > 1:
        missing("haproxy is not installed")
    hosts = {f"db{number}": {"ansible_host": f"192.0.2.{number}"} for number in (1, 2, 3)}
    hosts["db1"]["raftctl_zone"] = "a 1"
    group = {f"lb{number}": {"ansible_connection": "local"} for number in range(proxies)}
    (directory / "proxies.json").write_text(json.dumps({"haproxy": {"hosts": group}}))
    (directory / "clusters.json").write_text(json.dumps({"orders": {"hosts": hosts, "vars": {"raftctl": {}}}}))
    (directory / "ca.crt").write_bytes(AUTHORITY.certificate)
    values = values | {"package": "", "service": "", "become": False, "directory": str(directory)}
    variables = {f"haproxy_{name}": value for name, value in values.items()}
    variables |= {"haproxy_authority": str(directory / "ca.crt")}
    variables |= {"cluster": "orders", "ansible_python_interpreter": sys.executable}
    command = ["ansible-playbook", "-i", "proxies.json", "-i", "clusters.json", "--limit", "lb0", str(PLAYBOOK)]
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
    if version:
        script(directory / "haproxy", f'exec {shlex.join(haproxy_command(version))} "$@"')
        path = f"{directory}:{path}"
    quiet = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 280}
    environment = os.environ | {"PATH": path}
    return subprocess.run([*command, "-e", json.dumps(variables)], cwd=directory, env=environment, check=False, **quiet)


def test_own_configuration_stays_and_the_variables_work(tmp_path: Path) -> None:
    own = "defaults\n  mode http\n  timeout client 5s\nfrontend shop\n  bind 127.0.0.1:8080\n"
    (tmp_path / "haproxy.cfg").write_text(own)
    values = {"bind": "::1", "interval": 700, "primary_port": 7000, "replica_lag_max": "1m", "zone": "a 1"}
    other = tmp_path / "other.cfg"
    other.write_text("listen billing-primary\n  bind *:7000\n")
    assert (play(tmp_path, values).returncode, list(tmp_path.glob("raftctl.d/*"))) == (2, []), (
        "another cluster has the port"
    )
    other.unlink()
    done = play(tmp_path, values)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:]
    assert (tmp_path / "haproxy.cfg").read_text() == own
    added = (tmp_path / "raftctl.d" / "zz-raftctl-orders.cfg").read_text()
    assert all(part in added for part in ("bind [::1]:7000\n", "bind [::1]:6447\n", "&wait=700ms&lag=60000ms\n"))
    assert re.findall(r"server (\S+) .* backup", added) == ["db2", "db3"]

    # An old HAProxy gets health checks. Only where it serves nothing else may a reload end old connections.
    (tmp_path / "haproxy.cfg").unlink()
    del values["interval"]
    done = play(tmp_path, values, version="2.2")
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:]
    found = re.findall(r"(?m)^ +(hard-stop-after|lua-load|option httpchk)", (tmp_path / "haproxy.cfg").read_text())
    assert found == ["hard-stop-after", "option httpchk", "option httpchk"]
    assert " inter 2000ms fastinter 500ms downinter 500ms " in (tmp_path / "haproxy.cfg").read_text()


@pytest.mark.parametrize(
    ("version", "proxies", "timing"),
    [("", 30, "&wait=600ms&"), ("2.2", 30, " inter 2000ms fastinter 2000ms "), ("2.2", 150, " inter 3000ms ")],
)
def test_many_proxies_ask_less_often_also_if_only_one_is_set_up(tmp_path, version, proxies, timing) -> None:
    done = play(tmp_path, {}, proxies=proxies, version=version)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:]
    assert timing in (tmp_path / "haproxy.cfg").read_text()


@pytest.mark.parametrize(
    ("own", "named", "written"),
    [("", "*", "haproxy.cfg"), ("global\n", "::1", "raftctl.d/zz-raftctl-orders.cfg")],
)
def test_a_new_proxy_binds_loopback_and_an_existing_one_keeps_its_address(tmp_path, own, named, written) -> None:
    def binds(**values: object) -> list[str]:
        done = play(tmp_path, values)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:]
        return re.findall(r"(?m)^ +bind (\S+)$", (tmp_path / written).read_text())

    if own:
        (tmp_path / "haproxy.cfg").write_text(f"{own}listen billing-primary\n  bind *:7446\n")
    assert binds() == ["127.0.0.1:6446", "127.0.0.1:6447"]
    address = binds(bind=named)[0].removesuffix(":6446")
    assert address.strip("[]") == named
    assert binds(primary_port=7000) == [f"{address}:7000", f"{address}:6447"]
