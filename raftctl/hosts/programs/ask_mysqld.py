"""Run a running mysqld's command with more options, and print its output. Arguments: its socket, the options.

A mysqld that root starts reads its files before it changes its user. Root runs only a program that is root's own."""

import json
import os
import pwd
import re
import subprocess
import sys
from typing import Dict

from raftctl.hosts.programs.mysqld_process import MysqldProcess


def printed(mysqld: MysqldProcess, environment: Dict[str, str], user: int, group: int) -> bytes:
    def become() -> None:
        if os.geteuid() == 0:
            os.setgroups(
                [
                    number
                    for entry in pwd.getpwall()
                    if entry.pw_uid == user
                    for number in os.getgrouplist(entry.pw_name, group)
                ]
            )
            os.setgid(group)
            os.setuid(user)

    first = [word for word in mysqld.arguments if re.match("--(no-)?defaults", word)]
    rest = [word for word in mysqld.arguments if word not in first and not re.match("-D|--daemonize", word)]
    return subprocess.run(
        mysqld.program + first + sys.argv[2:] + rest,
        env=environment,
        cwd="/",
        timeout=30,
        preexec_fn=become,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    ).stdout


def is_roots(path: str) -> bool:
    is_own = os.path.lexists(path) and os.lstat(path).st_uid == 0
    return is_own and (path == "/" or is_roots(os.path.dirname(path)))


def main() -> None:
    mysqld = MysqldProcess(sys.argv[1])
    said = printed(mysqld, mysqld.environment, mysqld.uid, mysqld.gid)
    is_trusted = (
        len(mysqld.program) == 1
        and is_roots(os.path.abspath(mysqld.program[0]))
        and is_roots(os.path.realpath(mysqld.program[0]))
    )
    if sys.argv[2] == "--print-defaults" and b"--skip_replica_start" not in said and is_trusted:
        environment = {name: value for name, value in mysqld.environment.items() if name.startswith("MYSQL_")}
        as_root = printed(mysqld, environment, 0, 0) if mysqld.uid and os.geteuid() == 0 else b""
        said = as_root if b"--user=" in as_root and b"--user=" not in said else said
    print(json.dumps(said.decode(errors="replace")))


if __name__ == "__main__":
    main()
