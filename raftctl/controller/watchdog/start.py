"""`raftctl controller watchdog`: read the configuration and start the watchdog."""

from __future__ import annotations

import dataclasses
import json
import os
import sys
from pathlib import Path
from typing import NoReturn

from raftctl.controller.watchdog import watchdog
from raftctl.errors import UsageError
from raftctl.member_files.config import load


def become_watchdog(config_path: Path) -> NoReturn:
    """Replace this process with the watchdog. Raises UsageError, for example on a witness.

    The exec saves memory: the watchdog does not load the libraries that read the configuration."""
    config = load(config_path)
    if config.mysql is None:
        raise UsageError(f"{config.node} is a witness and has no mysqld, so it needs no watchdog")
    settings = watchdog.WatchdogSettings(
        node=config.node,
        directory=config.directory,
        secrets_file=config.secrets_file,
        mysql_socket=config.mysql.socket,
        mysql_port=config.mysql.port,
        services_socket=config.services.socket,
        mysqld_unit=config.services.mysqld_unit,
    )
    command = [sys.executable, "-P", "-m", watchdog.__name__, json.dumps(dataclasses.asdict(settings))]
    os.execv(sys.executable, command)  # noqa: S606 (no shell is wanted)
