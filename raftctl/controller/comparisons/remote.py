"""Read another member's tables through its controller, whose account logs in only locally.

Each session is a side connection, so no heartbeat of Raft waits behind an answer. Only the primary gets one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, cast

import msgspec

from raftctl.checksum.job import Progress
from raftctl.checksum.questions import AnyQuestion, Question
from raftctl.cluster.codec import pack, unpack
from raftctl.errors import MySQLError
from raftctl.mysql.checksum import TooLong, TooMuch
from raftctl.mysql.connection.client import Connection
from raftctl.raftnode.side_connection import AcceptedSide, DialledSide, SideRoute
from raftctl.raftnode.wire import MAX_FRAME_BYTES

ANSWER_SECONDS: Final = 60.0  # to list very many tables
IDLE_SECONDS: Final = 600.0
_ANSWER_BYTES_MAX: Final = MAX_FRAME_BYTES // 2


class Keep(msgspec.Struct, frozen=True, tag=True):
    """Store how far the primary has come. It gets no answer."""

    progress: Progress


class Failure(msgspec.Struct, frozen=True):
    """`text` quotes no data. `too_long`: the columns of a `TooLong`."""

    text: str
    code: int = 0
    is_too_much: bool = False
    too_long: tuple[str, ...] | None = None

    @classmethod
    def of(cls, error: MySQLError) -> Failure:
        too_long = error.columns if isinstance(error, TooLong) else None
        return cls(str(error), error.code, isinstance(error, TooMuch), too_long)

    @property
    def error(self) -> MySQLError:
        if self.too_long is not None:
            return TooLong(self.too_long)
        return (TooMuch if self.is_too_much else MySQLError)(self.text, code=self.code)


class Answer(msgspec.Struct, frozen=True):
    value: bytes = b""
    failure: Failure | None = None


class RemoteServer:
    """The primary's end. It blocks, and raises MySQLError."""

    def __init__(self, route: SideRoute | None) -> None:
        if route is None:
            raise MySQLError("its controller does not answer")
        try:
            self._side = DialledSide(route, timeout=ANSWER_SECONDS)
        except OSError as error:
            raise MySQLError(f"its controller does not answer: {error}") from None

    def ask[T](self, question: Question[T], /) -> T:
        try:
            self._side.send(pack(question))
            answer: Answer = unpack(self._side.receive(), Answer)
            if answer.failure is not None:
                raise answer.failure.error
            return cast(T, unpack(answer.value, question.ANSWER))
        except (OSError, msgspec.DecodeError) as error:
            raise MySQLError(f"its controller does not answer: {error}") from None

    def keep(self, progress: Progress) -> None:
        with contextlib.suppress(OSError):
            self._side.send(pack(Keep(progress)))

    def hang_up(self) -> None:
        """Make the running call fail. This one is for another thread."""
        self._side.hang_up()

    def close(self) -> None:
        self._side.close()


async def serve(
    side: AcceptedSide,
    *,
    is_allowed: Callable[[], bool],
    connect: Callable[[], Connection],
    keep: Callable[[Progress], object],
) -> None:
    """Answer one connection until it ends. `connect` and `keep` block."""
    loop, conn = asyncio.get_running_loop(), None

    def answer(question: AnyQuestion) -> Answer:
        nonlocal conn
        try:
            conn = conn or connect()
            value = pack(question.on(conn))
            if len(value) > _ANSWER_BYTES_MAX:
                raise TooMuch("the hashes of these rows do not fit into one answer")
        except MySQLError as error:
            return Answer(failure=Failure.of(error))
        return Answer(value)

    thread = ThreadPoolExecutor(1, thread_name_prefix="compared")
    try:
        with contextlib.suppress(ConnectionError, TimeoutError, msgspec.DecodeError):
            while bodies := await asyncio.wait_for(side.receive(), IDLE_SECONDS):
                for body in bodies:
                    if not is_allowed():
                        return
                    message: AnyQuestion | Keep = unpack(body, AnyQuestion | Keep)
                    if isinstance(message, Keep):
                        await loop.run_in_executor(thread, keep, message.progress)
                    else:
                        side.send(pack(await loop.run_in_executor(thread, answer, message)))
    finally:
        side.close()
        thread.submit(lambda: conn.close() if conn else None)
        thread.shutdown(wait=False)
