"""Send sd_notify messages to systemd. Do nothing if NOTIFY_SOCKET is unset.

Manual: https://www.freedesktop.org/software/systemd/man/latest/sd_notify.html"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import socket
from typing import NoReturn


def notify(state: str) -> None:
    """Send `state`, such as READY=1. Ignore errors: systemd has its own deadline."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with contextlib.suppress(OSError):
        _socket().sendto(state.encode(), address)


@functools.cache
def _socket() -> socket.socket:
    """Create the socket only once. Sending then still works if file descriptors run out."""
    return socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)


async def keep_alive() -> NoReturn:
    """Tell systemd regularly that the event loop runs, if the unit has WatchdogSec."""
    seconds = int(os.environ.get("WATCHDOG_USEC", "0")) / 1e6
    if not seconds:
        await asyncio.Event().wait()
    while True:
        notify("WATCHDOG=1")
        await asyncio.sleep(seconds / 2)
