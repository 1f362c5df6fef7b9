"""Print every mysqld with its unit and sockets. Arguments: the unit and the socket that the inventory names.

Any user can call a process mysqld, but only root can put it into a system unit whose name or command mentions MySQL.
Beside each socket, mysqld keeps a lock file with its pid. The greeting tells its own socket from the X plugin's."""

import json
import os
import socket
import stat
import subprocess
import sys
from typing import Any, Dict


def read(path: str) -> str:
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            return os.fsdecode(file.read() or b"")
    except OSError:
        return ""


def unit_of(pid: str, named_unit: str) -> Dict[str, Any]:
    for line in read("/proc/%s/cgroup" % pid).splitlines():
        hierarchy, group = line.split(":", 2)[1:]
        names = [name for name in group.split("/") if name.endswith(".service") and not name.startswith("user@")]
        for name in names if hierarchy in ("", "name=systemd") else []:
            command = ["systemctl", "show", "--property=Id,Names,ControlGroup,ExecStart,PrivateTmp", "--", name]
            try:
                said = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False).stdout
            except OSError:
                return {}
            unit: Dict[str, Any] = dict(line.partition("=")[::2] for line in os.fsdecode(said).splitlines())
            if unit.get("ControlGroup") == group:
                unit["is_named"] = named_unit in unit.get("Names", "").split()
                return unit if unit["is_named"] or "mysql" in name + unit.get("ExecStart", "") else {}
    return {}


def is_socket_of(path: str, pid: str, uid: int) -> bool:
    try:
        file, lock = os.lstat(path), os.lstat(path + ".lock")
    except (OSError, ValueError):
        return False
    is_own = stat.S_ISSOCK(file.st_mode) and stat.S_ISREG(lock.st_mode) and file.st_uid == lock.st_uid == uid
    return is_own and read(path + ".lock").strip() == pid and greets(path)


def greets(path: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.settimeout(3)
            probe.connect(path)
            return probe.recv(5)[4:] in (b"\x0a", b"\xff")  # the protocol's version, or an error
        except OSError:
            return False


def spelled(path: str, expected: str) -> str:
    return expected if os.path.realpath(path) == os.path.realpath(expected) else path


def main() -> None:
    named_unit, expected = sys.argv[1:]
    rows = [line.split(None, 7) for line in read("/proc/net/unix").split("\n")]
    listening = {row[7] for row in rows if len(row) == 8 and row[3] == "00010000"}
    servers = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        if read("/proc/%s/comm" % pid).strip() in ("mysqld", "mysqld-debug"):
            ids = read("/proc/%s/status" % pid).partition("\nUid:")[2].split()
            if ids:
                uid, unit = int(ids[1]), unit_of(pid, named_unit)
                candidates = {os.path.join("/proc/%s/cwd" % pid, path) for path in listening} if unit else ()
                paths = [path for path in candidates if is_socket_of(path, pid, uid)]
                sockets = {
                    spelled(os.path.realpath(path) if path.startswith("/proc/") else path, expected) for path in paths
                }
                servers.append(
                    {
                        "pid": int(pid),
                        "user": uid,
                        "unit": unit.get("Id", ""),
                        "sockets": sorted(sockets),
                        "private_tmp": unit.get("PrivateTmp", "no") != "no",
                        "is_named": bool(unit.get("is_named")),
                    }
                )
    print(json.dumps(servers))


if __name__ == "__main__":
    main()
