"""What this machine offers to backup jobs: a directory for scratch files, and MySQL's programs."""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import shutil
import stat
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path

from raftctl import presence
from raftctl.backup.restoring.side_server import installed_mysqld
from raftctl.backup.scratch_server import Mysqld
from raftctl.client.selection import Selection
from raftctl.hosts.local import cache_directory
from raftctl.inventory.model import ClusterInventory
from raftctl.operations.backup_places import Places
lazy from raftctl.cli import sandbox_programs


def places_for(options: Selection, on: str | None, source: str | None = None) -> Places:
    """Raises UsageError."""
    return Places(
        options, on=on, scratch=functools.cache(scratch_directory), find_mysqld=_mysqld_for, source=source or ""
    )


def scratch_directory() -> Path:
    """Return a private one. It lasts if it can, because restic's cache saves time. Raises OSError."""
    with contextlib.suppress(OSError, RuntimeError):  # no home
        directory = cache_directory().absolute() / "backup"
        # sudo may keep another user's HOME
        if next(path for path in directory.parents if presence.exists(path)).stat().st_uid == os.geteuid():
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            found = directory.lstat()
            if (found.st_uid, stat.S_IMODE(found.st_mode)) == (os.geteuid(), 0o700):
                return directory
    directory = Path(tempfile.mkdtemp(prefix="raftctl-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory


def is_sandbox(cluster: ClusterInventory) -> bool:
    """Whether its members are processes of this machine."""
    return bool(cluster.hosts[0].services and find_spec("raftctl.sandbox"))


def _mysqld_for(cluster: ClusterInventory) -> Mysqld:
    if not is_sandbox(cluster):
        return installed_mysqld()
    return sandbox_programs.mysqld()


def own_command(cluster: ClusterInventory) -> list[str]:
    """Return how the DBA runs this raftctl for this cluster, from any directory."""
    path = Path(sys.argv[0])
    is_program = path.name == "raftctl" and presence.is_file(path) and os.access(path, os.X_OK)
    program = [str(path.absolute())] if is_program else [sys.executable, "-P", "-m", "raftctl"]
    return [*program, f"--inventory={cluster.path.absolute()}", f"--cluster={cluster.name}"]


def client_command(cluster: ClusterInventory, program: str) -> list[str]:
    """Return how the DBA runs a client such as mysqladmin. A socket is to follow."""
    if not is_sandbox(cluster):
        return [program, "--host=localhost", "--protocol=socket", f"--user={cluster.admin.user}"]
    return sandbox_programs.client(program)
