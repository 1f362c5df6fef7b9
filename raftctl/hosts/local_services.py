"""This host's service manager. Import no third-party library here, because the watchdog uses this module."""

from __future__ import annotations

from pathlib import Path

from raftctl.hosts.services import ServiceManager
from raftctl.hosts.supervised import SupervisorServices
from raftctl.hosts.systemd import SystemdServices


def local_services(*, socket_path: str, mysqld_unit: str) -> ServiceManager:
    """Return the sandbox's supervisor if `socket_path` is set, else systemd."""
    if socket_path:
        return SupervisorServices(Path(socket_path))
    return SystemdServices(mysqld_unit=mysqld_unit)
