"""Replace the old semi-sync plugins of running servers, while the primary is read-only."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftctl.bootstrap.server_change import ServerChange
from raftctl.client.waiting import on_all
from raftctl.mysql import by_hand
from raftctl.mysql.client import Connection

_HEAD_START_SECONDS: Final = 0.02


def change_over(
    conn: Connection, primary: ServerChange, replicas: Sequence[ServerChange], *, back: bool = False
) -> None:
    """Replace the plugins on each server that still has the other generation.

    `conn` is the primary's. It must be read-only, and no commit may be waiting. Afterwards semi-sync has its earlier
    values and the receivers run again, so no write is less safe than before."""
    due = [one for one in (primary, *replicas) if one.plan.replaces_plugins and one.has_other_generation() == back]
    due = [one for one in due if not one.is_copy]
    if not due:
        return
    paused = [one for one in replicas if one in due or (primary in due and not one.is_copy)]
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(1) as background:
        connections = {one: stack.enter_context(one.connect()) for one in paused} | {primary: conn}
        # mysqld's thread for acknowledgements looks up once a second, or when a replica hangs up. So tell it first.
        off = {by_hand.SOURCE_SWITCH: "OFF"} if primary in due else {}
        switching = background.submit(by_hand.set_variables, conn, off)
        time.sleep(_HEAD_START_SECONDS)
        on_all(lambda one: by_hand.pause_receiver(connections[one]), paused)
        switching.result()
        by_hand.pause_receiver(conn)
        on_all(lambda one: one.replace_plugins(connections[one], back=back), due)
        on_all(lambda one: by_hand.resume_replication(connections[one], one.before), [*paused, primary])
