"""Print the option files of a running mysqld. Arguments: its socket, basedir and admin_port."""

import base64
import json
import os
import re
import socket
import stat
import sys
from typing import Dict, List

from raftctl.hosts.programs.mysqld_process import MysqldProcess


def collect(path: str, files: Dict[str, str], directories: Dict[str, List[str]]) -> None:
    """Only fetch what mysqld may read. `mysql/option_files.py` interprets it, but cannot run on Python 3.6."""
    if path in files or len(files) > 500:
        return
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            if not stat.S_ISREG(mode) or mode & stat.S_IWOTH:  # mysqld ignores a file that everybody can write
                return
            data = file.read(1 << 20)
    except OSError:
        return
    files[path] = base64.b64encode(data).decode()
    for kind, target in re.findall(r"(?m)^\s*!\s*(includedir|include)[ \t]+(.*\S)", os.fsdecode(data)):
        if kind == "include":
            collect(target, files, directories)
        elif os.path.isdir(target):
            directories[target] = sorted(name for name in os.listdir(target) if name.endswith(".cnf"))
            for name in directories[target]:
                collect(target.rstrip("/") + "/" + name, files, directories)


def is_free(port: int) -> bool:
    with socket.socket() as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            trial.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def main() -> None:
    mysqld = MysqldProcess(sys.argv[1])
    files: Dict[str, str] = {}
    directories: Dict[str, List[str]] = {}
    if "--no-defaults" in mysqld.arguments:
        places = []
    elif mysqld.given("defaults-file"):
        places = [mysqld.given("defaults-file")]
    else:
        homes = [(sys.argv[2].rstrip("/") + "/etc", "my.cnf"), (mysqld.environment.get("MYSQL_HOME", ""), "my.cnf")]
        homes += [(mysqld.given("defaults-extra-file"), ""), (mysqld.environment.get("HOME", ""), ".my.cnf")]
        places = ["/etc/my.cnf", "/etc/mysql/my.cnf"] + [os.path.join(*home).rstrip("/") for home in homes if home[0]]
    places = [os.path.join("/", place) for place in places]
    for place in places:
        collect(place, files, directories)
    try:
        is_replaced = os.readlink("/proc/%d/exe" % mysqld.pid).endswith(" (deleted)")
    except OSError:
        is_replaced = False
    print(
        json.dumps(
            {
                "places": places,
                "files": files,
                "directories": directories,
                "arguments": mysqld.arguments,
                "suffix": mysqld.given("defaults-group-suffix") or mysqld.environment.get("MYSQL_GROUP_SUFFIX", ""),
                "spare_directory": "/etc/my.cnf.d" if os.path.isdir("/etc/my.cnf.d") else "",
                "free_admin_port": next(filter(is_free, range(int(sys.argv[3]), 65536)), 0),
                "is_replaced": is_replaced,
            }
        )
    )


if __name__ == "__main__":
    main()
