"""A message waits until its receiver has accepted it, and the stored mark does not pass it."""

from __future__ import annotations

import json

from raftctl.cluster.events import Severity
from raftctl.cluster.state import Bookmark, ClusterState
from raftctl.controller.notifications import receivers
from raftctl.controller.notifications.receivers import Receiver, receivers_of
from raftctl.inventory.notify_settings import Receivers
from raftctl.notifications.model import Message, trial
from tests.support.programs.hook_programs import a_program, hooks_of, lines_of

FIRST, SECOND, THIRD = (trial("orders", "db1", ms) for ms in range(3))
MARKS = [Bookmark(index=number, serial=number, at_ms=0) for number in range(2)]


class Post:
    def __init__(self, *refused, receiver=None):
        self.refused, self.got, self.errors, self.now = list(refused), [], [], 0.0
        self.box = receivers.Outbox(
            receiver=receiver or Receiver(name="chat", level=Severity.INFO, send=self._send),
            delivered=self.got.append,
            failing=self.errors.append,
            clock=lambda: self.now,
        )

    async def _send(self, message):
        return "refused" if message in self.refused else None

    async def rounds(self, count):
        for _ in range(count):
            await self.box.send_all()

    def add(self, *messages):
        for message, mark in zip(messages, MARKS, strict=False):
            self.box.add(message, mark)


async def test_messages_arrive_in_order_after_an_outage_that_is_reported_once() -> None:
    post = Post(FIRST, SECOND)
    post.add(FIRST, SECOND)
    await post.rounds(10)
    assert (post.got, post.box.mark, post.errors) == ([], MARKS[0], ["chat: refused"])
    post.refused.clear()
    await post.rounds(1)
    assert (post.got, post.box.mark) == ([FIRST, SECOND], None)


async def test_a_message_that_is_always_refused_is_overtaken_and_at_last_given_up() -> None:
    post = Post(FIRST)
    post.add(FIRST, SECOND)
    await post.rounds(receivers.FAILURES_IN_ORDER - 1)
    assert post.got == []
    await post.rounds(1)
    assert (post.got, post.box.mark) == ([SECOND], MARKS[0])
    post.now = receivers.KEEP_SECONDS
    await post.rounds(1)
    assert post.box.mark is None


async def test_a_new_leader_takes_over_all_but_the_messages_about_the_quorum() -> None:
    post = Post(THIRD)
    post.add(FIRST)
    post.box.add(THIRD)
    post.box.leave_to_the_leader()
    await post.rounds(receivers.FAILURES_IN_ORDER)
    assert (post.got, post.box.mark, post.errors) == ([], None, ["chat: refused"])


async def test_the_hook_reads_each_event_and_gets_it_again_after_a_failure(tmp_path) -> None:
    program = a_program(tmp_path, f"cat >> {tmp_path}/got; test -e {tmp_path}/ok || ! touch {tmp_path}/ok")
    (receiver,) = receivers_of(Receivers(), hooks_of("db1", tmp_path, on_event=program), ClusterState)
    post, message = Post(receiver=receiver), Message(FIRST.events + SECOND.events, FIRST.situation)
    post.add(message)
    await post.rounds(2)
    first, second = message.documents()
    assert [json.loads(line) for line in lines_of(tmp_path / "got")] == [first, first, second]
