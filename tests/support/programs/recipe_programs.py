"""The programs that the manual's recipes for backups call, under their usual names."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path

from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.restic import find_or_fetch_restic


def path_with_programs(directory: Path, distribution: MySQLDistribution) -> str:
    """Write a script for each program into `directory`, and return a PATH that begins there."""
    *loader, mysql = distribution.client_argv
    clients = ("mysql", "mysqladmin", "mysqlbinlog")
    scripts = {name: shlex.join([*loader, str(Path(mysql).with_name(name))]) for name in clients}
    scripts["restic"] = shlex.quote(find_or_fetch_restic())
    scripts["raftctl"] = shlex.join(["env", f"PATH={os.environ['PATH']}", sys.executable, "-m", "raftctl"])
    scripts["mysqld"] = (
        f'first=$1; shift; {shlex.join(distribution.mysqld)} "$first" {shlex.join(distribution.options)}'
    )
    for name, script in scripts.items():
        (directory / name).write_text(f'#!/bin/sh\n{script} "$@"\n')
        (directory / name).chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"
