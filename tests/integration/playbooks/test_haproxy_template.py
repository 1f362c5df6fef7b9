"""HAProxy gets each member's MySQL port from the inventory, or else as raftctl has found it."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

from raftctl.client.known_servers import PORTS_FILE

TEMPLATE = Path(__file__).resolve().parents[3] / "playbooks" / "templates" / "haproxy.cfg.j2"


def test_ports_that_the_inventory_leaves_out(tmp_path):
    hosts = {"db1": {}, "db2": {}, "db3": {"raftctl_mysql_port": 3309}}
    (tmp_path / "hosts.json").write_text(json.dumps({"orders": {"hosts": hosts, "vars": {"raftctl": {}}}}))
    (tmp_path / PORTS_FILE).write_text(json.dumps({"db2": 3307, "db3": 3308}))
    names = ("directory", "interval", "bind", "primary_port", "replicas_port", "replica_lag_max")
    variables = {f"haproxy_{name}": "1" for name in names}
    variables |= {"cluster": "orders", "haproxy_authority": f"{tmp_path}/ca.crt", "ansible_managed": ""}
    command = [str(Path(sys.executable).with_name("ansible")), "localhost", "-i", f"{tmp_path}/hosts.json"]
    command += ["-m", "template", "-a", f"src={TEMPLATE} dest={tmp_path}/haproxy.cfg", "-e", json.dumps(variables)]
    subprocess.run(command, check=True, timeout=120, stdin=subprocess.DEVNULL, capture_output=True)
    servers = re.findall(r"(?m)^ +server \S+ (\S+)", (tmp_path / "haproxy.cfg").read_text())
    assert servers == ["db1:3306", "db2:3307", "db3:3309"] * 2
