"""Turn the inventory's section `backup` into the settings of each host."""

from __future__ import annotations

import functools
import re
import shutil
import sys
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.bootstrap.install.system import HostFile
from raftctl.errors import UsageError
from raftctl.hosts.local import LocalHost
from raftctl.hosts.reach import reach
from raftctl.inventory.fields import fault
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.inventory.secret_files import read_password, read_variables
from raftctl.member_files.backup import WORK_DIR, BackupSettings, dump_settings
from raftctl.member_files.layout import HostLayout
from raftctl.reports.backups import Duty
from raftctl.secret import Secret, url_password
from raftctl.waiting import COMMAND_SECONDS

RESTIC_MIN: Final = (0, 14)
_FETCH_SECONDS: Final = 2400.0
# A file that was written for restic itself often has these. The inventory decides them.
_NAMED_IN_INVENTORY: Final = re.compile(r"RESTIC_(REPOSITORY|PASSWORD)(_FILE|_COMMAND)?")


def settings_for(cluster: ClusterInventory, host: InventoryHost | None) -> BackupSettings | None:
    """Return the settings for a host, or for this machine. None if backups are off, and for a witness.

    Raises UsageError, and HostError if a sandbox cannot get restic."""
    backup = cluster.backup
    if backup is None or (host is not None and not host.has_mysql):
        return None
    for key in ("repository", "password_file"):
        if not getattr(backup, key):  # going on would silently turn backups off
            fault((cluster.name, "raftctl", "backup", key), "is empty", hint="set the variable that it comes from")
    variables = read_variables(backup.env_file, f"backup.env_file ({backup.env_file})") if backup.env_file else {}
    settings = BackupSettings(
        cluster=cluster.name,
        repository=backup.repository,
        password=read_password(backup.password_file, f"backup.password_file ({backup.password_file})"),
        environment={name: variables[name] for name in sorted(variables) if not _NAMED_IN_INVENTORY.fullmatch(name)},
        schedule=backup.schedule,
        verify_schedule=backup.verify_schedule,
        keep_seconds=backup.keep_seconds,
        archive_interval_seconds=backup.archive_interval_seconds,
    )
    restic = backup.restic if host or shutil.which(backup.restic) else ""
    if not restic and (host or cluster.hosts[0]).services:
        restic = _restic_of_sandboxes()
    return replace(settings, work_dir=_work_dir(cluster, host), restic=restic or settings.restic)


def without_repository(cluster: ClusterInventory, host: InventoryHost) -> BackupSettings:
    """Return the settings for a job that needs only a scratch server. The cluster need not have backups."""
    work_dir = _work_dir(cluster, host)
    return BackupSettings(cluster=cluster.name, repository=Secret(""), password=Secret(""), work_dir=work_dir)


def _work_dir(cluster: ClusterInventory, host: InventoryHost | None) -> str:
    named = cluster.backup.work_dir if cluster.backup else ""
    if host is not None and host.services:  # the members of a sandbox share one file system
        return f"{named}/{host.name}" if named else f"{host.directory}/copies"
    return named or WORK_DIR


def with_own_access(settings: BackupSettings, repository: str | None, env_file: str | None) -> BackupSettings:
    """Put the administrator's address and variables in place of those that the hosts have. Raises UsageError."""
    if repository and repository.startswith("rest:") and url_password(repository):
        hint = "write the address into the --env-file, as RESTIC_REPOSITORY"
        raise UsageError("--repository has a password, which other users of this machine can see", hint=hint)
    variables = read_variables(env_file, f"--env-file ({env_file})") if env_file else {}
    address = repository or variables.get("RESTIC_REPOSITORY", settings.repository).reveal()
    own = {name: value for name, value in variables.items() if not _NAMED_IN_INVENTORY.fullmatch(name)}
    address = address if ":" in address else str(Path(address).absolute())
    return replace(settings, repository=Secret(address), environment=settings.environment | own)


@functools.cache
def _restic_of_sandboxes() -> str:
    """Nobody installs packages on a sandbox's host, so the sandbox's own program provides restic."""
    program = [sys.executable, "-P", "-m", "raftctl.sandbox.restic"]
    return LocalHost("sandbox").run(program, timeout=_FETCH_SECONDS).stdout.decode().strip()


def backup_files(cluster: ClusterInventory, host: InventoryHost) -> list[HostFile]:
    """Return `backup.json`, which is empty once backups are turned off. Raises UsageError and HostError."""
    settings, path = settings_for(cluster, host), HostLayout(host.directory).backup
    if settings is None:
        return [HostFile(path, b"", 0o600)] if reach(host).read_file(path) else []
    return [HostFile(path, dump_settings(settings), 0o600)]


def stop_jobs(host: InventoryHost) -> None:
    """End the jobs of a stopped controller now. By themselves, they would first finish a step. Raises HostError."""
    if host.has_mysql and not host.services:
        units = [f"raftctl-{duty}.service" for duty in Duty]  # they exist only while they run
        reach(host).run(["systemctl", "stop", *units], timeout=COMMAND_SECONDS, check=False)
