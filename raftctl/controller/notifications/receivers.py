"""The receivers of this host's messages: each URL, and `hooks.on_event`."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from raftctl.cluster.events import Severity
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.notifications import sending
from raftctl.controller.notifications.apprise_process import DEADLINE_SECONDS
from raftctl.controller.process.tasks import in_background, in_own_thread
from raftctl.inventory.notify_settings import Receivers, url_name
from raftctl.member_files.notify import ON_EVENT
from raftctl.notifications.model import Message
from raftctl.secret import Secret

WAIT_SECONDS: Final = DEADLINE_SECONDS + 10.0  # a stalled disk can keep the process from starting


@dataclasses.dataclass(frozen=True, kw_only=True)
class Receiver:
    """`name` is no secret. `send` returns an error, or None. `takes_one`: it gets each event by itself."""

    name: str
    level: Severity
    send: Callable[[Message], Awaitable[str | None]]
    takes_one: bool = False


def receivers_of(wanted: Receivers, hooks: Hooks, state: Callable[[], ClusterState]) -> list[Receiver]:
    async def run_hook(message: Message) -> str | None:
        (document,) = message.documents()
        outcome = await hooks.run(ON_EVENT, state(), {}, stdin=json.dumps(document) + "\n")
        return None if outcome.status == 0 else outcome.text

    batches = _Batches()
    found = [
        Receiver(name=url_name(number, url), level=wanted.level, send=partial(batches.send, url))
        for number, url in enumerate(wanted.urls)
    ]
    if ON_EVENT in hooks.programs:
        found.append(Receiver(name=f"hooks.{ON_EVENT}", level=Severity.INFO, send=run_hook, takes_one=True))
    return found


class _Batches:
    """Messages that are sent at the same moment share one process, because loading Apprise takes a second of CPU."""

    def __init__(self) -> None:
        self._next: list[tuple[sending.Job, asyncio.Future[str | None]]] = []

    async def send(self, url: Secret, message: Message) -> str | None:
        result: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        if not self._next:
            in_background(self._run())
        self._next.append(((url, message), result))
        try:
            return await asyncio.wait_for(result, WAIT_SECONDS)
        except TimeoutError:
            return f"Apprise gave no result within {WAIT_SECONDS:g} s"

    async def _run(self) -> None:
        batch, self._next, loop = self._next, [], asyncio.get_running_loop()

        def ended(number: int, error: str | None) -> None:
            if not (result := batch[number][1]).done():
                result.set_result(error)

        def work() -> None:
            for number, error in sending.send([job for job, _ in batch]):
                with contextlib.suppress(RuntimeError):  # the controller has stopped
                    loop.call_soon_threadsafe(ended, number, error)

        await in_own_thread(work)
