"""Describe mysqld's systemd unit, and how SELinux or AppArmor confine it.

`way` lists every link on the way to a path, and then the path without links."""

import json
import os
import socket
import struct
import subprocess
import sys
from typing import List


def read(path: str) -> str:
    try:
        with open(path, "rb") as file:
            return file.read().decode(errors="replace").strip("\0\n")
    except OSError:
        return ""


def run(*command: str) -> str:
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, timeout=30, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode(errors="replace")


def way(path: str, hops: int = 40) -> List[str]:
    place, parts = "/", path.split("/")
    for number, part in enumerate(parts, 1):
        step = os.path.normpath(os.path.join(place, part))
        if hops and os.path.islink(step):
            return [step, *way("/".join([os.path.join(place, os.readlink(step)), *parts[number:]]), hops - 1)]
        place = step
    return [place]


def main() -> None:
    name, socket_path, own_unit, python = sys.argv[1:5]
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(3)
        probe.connect(socket_path)
        pid = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
    said = run("systemctl", "show", "--property=Id,MainPID,Type,Restart,KillMode,ExecStop", "--", name).splitlines()
    unit = dict(line.partition("=")[::2] for line in said)
    label = read("/proc/%d/attr/current" % pid)
    is_selinux = ":mysqld_t:" in label and read("/sys/fs/selinux/enforce") == "1"
    ways = [way(path) for path in sys.argv[5:]]
    print(
        json.dumps(
            {
                "unit": unit.get("Id", ""),
                "is_main": unit.get("MainPID") == str(pid),
                "kind": unit.get("Type", ""),
                "kill_mode": unit.get("KillMode", ""),
                "own_stop": any(line.startswith("ExecStop={") and " pre-stop " not in line for line in said),
                "needs": {
                    "reads": sorted({step for steps in [*ways, way(socket_path), way(python)] for step in steps}),
                    "writes": sorted({steps[-1] for steps in ways}),
                    "restarts_always": unit.get("Restart") == "always",
                },
                "controller_unit": read(own_unit),
                "selinux_ports": run("semanage", "port", "--list") if is_selinux else None,
                "local_ports": [
                    int(port) for port in read("/proc/sys/net/ipv4/ip_local_port_range").split() or (32768, 60999)
                ],
                "apparmor": label.endswith("(enforce)"),
            }
        )
    )


if __name__ == "__main__":
    main()
