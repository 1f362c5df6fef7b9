"""Deliver this host's messages to each URL through Apprise, and to `hooks.on_event`. Each has an outbox."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import json
import logging
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.cluster.events import Severity
from raftctl.cluster.state import Bookmark, ClusterState
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.notifications import apprise_process
from raftctl.controller.notifications.apprise_process import DEADLINE_SECONDS
from raftctl.controller.process.tasks import in_own_thread, start_task, wait_for
from raftctl.inventory.notify_settings import Receivers, url_name
from raftctl.member_files.config import load
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.notify import ON_EVENT, load_receivers
from raftctl.notifications import model
from raftctl.notifications.model import Message
from raftctl.secret import Secret

Job = tuple[Secret, Message | None]  # without a message, the URL is only checked

logger = logging.getLogger(__name__)

WAIT_SECONDS: Final = DEADLINE_SECONDS + 10.0  # a stalled disk can keep the process from starting
MESSAGES_MAX: Final = 200  # the oldest are dropped
KEEP_SECONDS: Final = 86_400.0
PAUSE_SECONDS_MIN: Final = 2.0
PAUSE_SECONDS_MAX: Final = 300.0
FAILURES_IN_ORDER: Final = 3  # after so many, later messages may overtake: the receiver may refuse only this one


def send(jobs: Sequence[Job]) -> Iterator[tuple[int, str | None]]:
    """Yield the position and the error of each job as soon as it ends. Blocks, and never raises."""
    request = [{"url": url.reveal(), "letter": _letter(message) if message else None} for url, message in jobs]
    left = set(range(len(jobs)))
    command = [sys.executable, "-P", "-m", apprise_process.__name__]
    try:
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as run:
            assert run.stdin is not None
            assert run.stdout is not None
            with contextlib.suppress(BrokenPipeError), run.stdin:
                run.stdin.write(json.dumps(request).encode())
            for line in run.stdout:  # the process ends itself at its deadline
                with contextlib.suppress(ValueError, TypeError, KeyError):  # a plugin has printed something
                    number, error = json.loads(line)
                    left.remove(number)
                    yield number, error
        why = f"Apprise ended without a result (exit status {run.returncode})"
        if run.returncode == -signal.SIGALRM:
            why = f"no answer within {apprise_process.DEADLINE_SECONDS} s"
    except OSError as failure:
        why = f"cannot start Apprise: {failure.strerror}"
    yield from ((number, why) for number in sorted(left))


def send_to_all(urls: Sequence[Secret], message: Message | None) -> list[str | None]:
    """Return the error of each URL."""
    errors = dict(send([(url, message) for url in urls])) if urls else {}
    return [errors[number] for number in range(len(urls))]


def _letter(message: Message) -> dict[str, object]:
    return {
        "id": message.id,
        "severity": message.severity or "resolved",
        "title": model.title(message),
        "body": model.body(message),
        "events": message.documents(),
    }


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
        self._next: list[tuple[Job, asyncio.Future[str | None]]] = []

    async def send(self, url: Secret, message: Message) -> str | None:
        result: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        if not self._next:
            start_task(self._run())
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
            for number, error in send([job for job, _ in batch]):
                with contextlib.suppress(RuntimeError):  # the controller has stopped
                    loop.call_soon_threadsafe(ended, number, error)

        await in_own_thread(work)


def send_trial(config_path: Path) -> dict[str, str | None]:
    """Return the error of each receiver, by its name. Raises UsageError."""
    config, wanted = load(config_path), load_receivers(HostLayout(str(config_path.parent)).notify)
    receivers = receivers_of(wanted, Hooks.of(config), ClusterState)
    message = model.trial(config.cluster, config.node, int(time.time() * 1000))

    async def send() -> list[str | None]:
        return await asyncio.gather(*(receiver.send(message) for receiver in receivers))

    return dict(zip((receiver.name for receiver in receivers), asyncio.run(send()), strict=True))


@dataclasses.dataclass(eq=False)
class _Waiting:
    message: Message
    before: Bookmark | None
    since: float
    failures: int = 0


@dataclasses.dataclass(kw_only=True)
class Outbox:
    """The messages that one receiver has not accepted yet. They are sent in order, and again after a failure.

    `delivered` is called for each message of the leader. `failing` gets the error, once until a delivery works."""

    receiver: Receiver
    delivered: Callable[[Message], None]
    failing: Callable[[str], None]
    clock: Callable[[], float]

    def __post_init__(self) -> None:
        self._waiting: list[_Waiting] = []
        self._added = asyncio.Event()
        self._is_failing = False

    def add(self, message: Message, before: Bookmark | None = None) -> None:
        """`before`: the receiver's mark without this message. None if it is not from the leader."""
        parts = [Message((one,), message.situation) for one in message.events] if self.receiver.takes_one else [message]
        self._waiting += [_Waiting(part, before, self.clock()) for part in parts]
        self._drop(self._waiting[:-MESSAGES_MAX])
        self._added.set()

    def leave_to_the_leader(self) -> None:
        """Forget the messages that a new leader finds from the stored mark."""
        self._waiting = [one for one in self._waiting if one.before is None]

    @property
    def mark(self) -> Bookmark | None:
        """The mark before the oldest message of the leader that still waits."""
        return next((one.before for one in self._waiting if one.before is not None), None)

    @property
    def is_trying(self) -> bool:
        """Whether the first attempt to send a message has not ended."""
        return bool(self._waiting) and not self._waiting[0].failures

    async def run(self) -> None:
        while True:
            self._added.clear()
            await self.send_all()
            waited = self.clock() - self._waiting[0].since if self._waiting else None
            pause = None if waited is None else min(max(waited / 2, PAUSE_SECONDS_MIN), PAUSE_SECONDS_MAX)
            await wait_for(self._added, pause)

    async def send_all(self) -> None:
        self._drop([one for one in self._waiting if self.clock() - one.since >= KEEP_SECONDS])
        has_failed = False
        for one in list(self._waiting):
            if one not in self._waiting or (has_failed and one.failures >= FAILURES_IN_ORDER):
                continue
            if not await self._send(one):
                has_failed = True
                if one.failures < FAILURES_IN_ORDER:
                    return

    async def _send(self, one: _Waiting) -> bool:
        name = self.receiver.name
        if (error := await self.receiver.send(one.message)) is not None:
            one.failures += 1
            logger.warning("notification %s did not reach %s: %s", one.message.id, name, error)
            if one.failures == FAILURES_IN_ORDER and not self._is_failing:
                self._is_failing = True
                self.failing(f"{name}: {error}")
            return False
        logger.info("notification %s has reached %s", one.message.id, name)
        if one not in self._waiting:  # another leader has taken over meanwhile
            return True
        self._waiting.remove(one)
        self._is_failing = self._is_failing and any(other.failures for other in self._waiting)
        if one.before is not None:
            self.delivered(one.message)
        return True

    def _drop(self, old: list[_Waiting]) -> None:
        for one in old:
            logger.error("notification %s for %s is given up", one.message.id, self.receiver.name)
            self._waiting.remove(one)
