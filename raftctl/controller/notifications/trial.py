"""Send a test message from this host, with the settings that its controller has."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.notifications.receivers import receivers_of
from raftctl.member_files.config import load
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.notify import load_receivers
from raftctl.notifications import wording


def send_trial(config_path: Path) -> dict[str, str | None]:
    """Return the error of each receiver, by its name. Raises UsageError."""
    config, wanted = load(config_path), load_receivers(HostLayout(str(config_path.parent)).notify)
    receivers = receivers_of(wanted, Hooks.of(config), ClusterState)
    message = wording.trial(config.cluster, config.node, int(time.time() * 1000))

    async def send() -> list[str | None]:
        return await asyncio.gather(*(receiver.send(message) for receiver in receivers))

    return dict(zip((receiver.name for receiver in receivers), asyncio.run(send()), strict=True))
