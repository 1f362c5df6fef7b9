"""`raftctl controller flusher`: read the configuration and start the flusher."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NoReturn

from raftctl.errors import UsageError
from raftctl.member_files.config import load


def become_flusher(config_path: Path) -> NoReturn:
    """Replace this process with the flusher, which does not need the libraries that read the configuration.

    Raises UsageError, for example on a witness."""
    config = load(config_path)
    if config.mysql is None:
        raise UsageError(f"{config.node} is a witness and has no relay log, so it needs no flusher")
    command = [
        sys.executable,
        "-P",
        "-m",
        "raftctl.controller.flusher.flusher",
        config.node,
        str(Path(config.directory)),
    ]
    os.execv(sys.executable, command)  # noqa: S606 (no shell is wanted)
