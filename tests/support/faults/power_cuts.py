"""Cut the power of sandbox members that have their own disks. They lose all that they have not synced."""

from __future__ import annotations

import contextlib
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.client.waiting import on_all
from raftctl.sandbox.cluster import Target
from tests.support.faults.torn_relay_log import RelayLog, Tear
from tests.support.stage import Stage

FOR_EVER_SECONDS: Final = 120.0


class Loss(NamedTuple):
    """What happened to a member's relay log. `transactions`: received, and not on its disk before it was torn."""

    transactions: int
    tear: Tear


def cut_power(
    stage: Stage,
    members: Sequence[str],
    tears: Mapping[str, Tear] | None = None,
    unsynced_after: Mapping[str, RelayLog] | None = None,
    moment: Callable[[], object] | None = None,
) -> dict[str, Loss]:
    """Cut the power of these members at the same moment. `power_on` or `sandbox start` starts them again.

    The stage needs `disks`. `tears`: how to tear the relay logs, by member. Members that are off already are left out.
    `unsynced_after`: the relay logs at a moment after which nothing has synced them. What follows is surely lost.
    `moment`: the power fails as soon as it returns. To find the processes takes long, so that comes before it.

    All processes are frozen before the first one dies: a replica that saw its primary die would sync its relay log.
    And all are dead before a disk is cut: an fsync that runs during the cut succeeds, although its data are lost."""
    running = [name for name in members if stage.sandbox.host(name).is_on()]
    if moment is not None:
        processes = [process for name in running for process in stage.sandbox.host(name).processes()]
        moment()
        for process in processes:
            process.send(signal.SIGSTOP)
    stage.sandbox.power_off(running)
    losses: dict[str, Loss] = {}

    def lose(name: str) -> None:
        losses[name] = _lose_unsynced(stage, name, (tears or {}).get(name, Tear.NONE), (unsynced_after or {}).get(name))

    on_all(lose, running)
    return losses


@contextlib.contextmanager
def syncs_delayed(stage: Stage, members: Sequence[str], seconds: float = FOR_EVER_SECONDS) -> Iterator[None]:
    """Each sync of these hosts waits before it reaches the disk. One that has begun waits on, so cut their power."""
    try:
        for name in members:
            stage.slow_disk(name, seconds)
        yield
    finally:
        for name in members:
            stage.slow_disk(name, 0.0)


def power_on(stage: Stage, members: Sequence[str]) -> None:
    on_all(lambda name: stage.sandbox.start(name, Target.HOST), members)


def _lose_unsynced(stage: Stage, member: str, tear: Tear, unsynced_after: RelayLog | None) -> Loss:
    """The logs are copied, because they explain a failure. To sync them would commit the file system's journal."""
    disk, logs = stage.disks[member], stage.sandbox.directory / member / "log"
    relay_log = RelayLog(stage.data_directory(member))
    with tempfile.TemporaryDirectory() as aside:
        shutil.copytree(logs, Path(aside, "log"))
        disk.cut_power()
        disk.unplug()
        disk.plug_in()
        shutil.copytree(Path(aside, "log"), logs, dirs_exist_ok=True)
    if unsynced_after is not None:
        relay_log.undo_writeback(unsynced_after)
    loss = Loss(relay_log.lost_transactions(), relay_log.tear(tear))
    disk.sync()
    return loss
