"""Start a long job on this host. Like a hook, it has neither the controller's priority nor its limits."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Sequence
from typing import Final

from raftctl.errors import HostError
from raftctl.hosts.services import run_here
from raftctl.waiting import COMMAND_SECONDS

_PROPERTIES: Final = (
    "User=root",  # sets HOME, where ssh finds the key for an SFTP repository
    "KillMode=mixed",  # the job ends its own programs first
    "TimeoutStopSec=20s",
    "LimitNOFILE=65536",
)


def launch(name: str, argv: Sequence[str], with_systemd: bool) -> None:
    """Start it as the transient unit `raftctl-NAME`, and do not wait for its end. Raises HostError."""
    if not with_systemd:
        try:
            job = subprocess.Popen(argv, stdin=subprocess.DEVNULL, start_new_session=True)
            os.setpriority(os.PRIO_PROCESS, job.pid, max(os.getpriority(os.PRIO_PROCESS, 0), 0))
        except OSError as error:
            raise HostError(f"cannot run {argv[0]}: {error.strerror}") from None
        threading.Thread(target=job.wait, daemon=True, name=name).start()
        return
    command = [
        *("systemd-run", "--quiet", "--no-ask-password", "--collect"),
        *(f"--unit=raftctl-{name}.service", f"--description=raftctl {name} job"),
        *(f"--property={one}" for one in _PROPERTIES),
        *(f"--setenv={key}={value}" for key, value in os.environ.items() if key.startswith("PYTHON")),
        *(word.replace("$", "$$") for word in argv),
    ]
    if (done := run_here(command, COMMAND_SECONDS)).status != 0:
        raise HostError(done.last_error or f"systemd-run ended with status {done.status}")
