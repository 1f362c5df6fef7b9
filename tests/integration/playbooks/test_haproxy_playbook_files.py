"""Which files `haproxy.yml` writes, without a service manager."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

from tests.integration.playbooks.test_shared_tasks import script
from tests.support.builders.api_server import AUTHORITY
from tests.support.programs.haproxy import haproxy_command, missing

PLAYBOOK = Path(__file__).resolve().parents[3] / "playbooks" / "haproxy.yml"


def test_own_configuration_stays_and_the_variables_of_release_1_0_work(tmp_path: Path) -> None:
    if len(haproxy_command()) > 1:
        missing("haproxy is not installed")
    hosts = {f"db{number}": {"ansible_host": f"192.0.2.{number}"} for number in (1, 2, 3)}
    hosts["db1"]["raftctl_zone"] = "a 1"
    (tmp_path / "proxies.json").write_text(json.dumps({"haproxy": {"hosts": {"lb": {"ansible_connection": "local"}}}}))
    (tmp_path / "clusters.json").write_text(json.dumps({"orders": {"hosts": hosts, "vars": {"raftctl": {}}}}))
    (tmp_path / "ca.crt").write_bytes(AUTHORITY.certificate)
    own = "defaults\n  mode http\n  timeout client 5s\nfrontend shop\n  bind 127.0.0.1:8080\n"
    (tmp_path / "haproxy.cfg").write_text(own)
    values = {"package": "", "service": "", "become": False, "directory": str(tmp_path), "bind": "::1", "interval": 700}
    values |= {"primary_port": 7000, "replica_lag_max": "1m", "authority": str(tmp_path / "ca.crt")}
    values |= {"zone": "a 1"}
    variables = {f"haproxy_{name}": value for name, value in values.items()}
    variables |= {"cluster": "orders", "ansible_python_interpreter": sys.executable}
    command = [
        "ansible-playbook",
        "-i",
        "proxies.json",
        "-i",
        "clusters.json",
        str(PLAYBOOK),
        "-e",
        json.dumps(variables),
    ]
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"}

    def play() -> subprocess.CompletedProcess[str]:
        quiet = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        return subprocess.run(command, cwd=tmp_path, env=environment, timeout=280, check=False, **quiet)

    other = tmp_path / "other.cfg"
    other.write_text("listen billing-primary\n  bind *:7000\n")
    assert (play().returncode, list(tmp_path.glob("raftctl.d/*"))) == (2, []), "another cluster has the port"
    other.unlink()
    done = play()
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:]
    assert (tmp_path / "haproxy.cfg").read_text() == own
    added = (tmp_path / "raftctl.d" / "zz-raftctl-orders.cfg").read_text()
    assert all(part in added for part in ("bind [::1]:7000\n", "bind [::1]:6447\n", "&wait=700ms&lag=60000ms\n"))
    assert re.findall(r"server (\S+) .* backup", added) == ["db2", "db3"]

    # An old HAProxy gets health checks. Only where it serves nothing else may a reload end old connections.
    script(tmp_path / "haproxy", f'exec {shlex.join(haproxy_command("2.2"))} "$@"')
    environment["PATH"] = f"{tmp_path}:{environment['PATH']}"
    (tmp_path / "haproxy.cfg").unlink()
    del variables["haproxy_interval"]
    command[-1] = json.dumps(variables)
    done = play()
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:]
    found = re.findall(r"(?m)^ +(hard-stop-after|lua-load|option httpchk)", (tmp_path / "haproxy.cfg").read_text())
    assert found == ["hard-stop-after", "option httpchk", "option httpchk"]
    assert " inter 2000ms fastinter 500ms downinter 500ms " in (tmp_path / "haproxy.cfg").read_text()
