"""Single-row commits of Group Replication, with and without raftctl."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import Final

from raftctl.sandbox.distribution import find_or_fetch
from tests.bench.choices import Choices
from tests.bench.clusters import GIVE_UP_SECONDS, System
from tests.bench.results import Samples
from tests.bench.unmanaged import DATABASE

WRITES: Final = {1: 1000, 8: 3000, 64: 6000}  # by number of clients


def commits(system: System, choices: Choices) -> Samples:
    found = {}
    for clients, writes in WRITES.items():
        began = time.monotonic()
        assert _start_clients(system, clients, writes).wait(timeout=GIVE_UP_SECONDS) == 0
        rate = writes / (time.monotonic() - began)
        found[f"commits_{clients}"] = [rate]
    return found


def _start_clients(system: System, clients: int, writes: int) -> subprocess.Popen[bytes]:
    """Start `mysqlslap`."""
    endpoint = system.endpoint(system.primary)
    *run, client = find_or_fetch().client_argv
    command = [
        *run,
        str(Path(shutil.which(client) or client).with_name("mysqlslap")),
        "--no-defaults",
        f"--host={endpoint.host}",
        f"--port={endpoint.port}",
        f"--user={endpoint.user}",
        f"--create-schema={DATABASE}",
        f"--query=INSERT INTO {DATABASE}.side VALUES ()",
        f"--concurrency={clients}",
        f"--number-of-queries={writes}",
        "--no-drop",
    ]
    password = endpoint.password() if callable(endpoint.password) else endpoint.password
    environment = os.environ | {"MYSQL_PWD": password.reveal()}
    return subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)
