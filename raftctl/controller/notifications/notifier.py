"""Watch the cluster, and put what is to be told into the receivers' outboxes.

The leader tells everything but a lost quorum. It stores in the log what has been delivered, so the next leader
repeats the rest. Nothing else in the controller waits for this task, and an error in it ends nothing else."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Sequence
from functools import partial
from typing import Final

from raftctl.cluster.commands import NoteDeliveries
from raftctl.cluster.events import Event
from raftctl.cluster.rules import bookmarks
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.node import Node
from raftctl.controller.notifications.receivers import Outbox, Receiver, receivers_of
from raftctl.controller.process import clock
from raftctl.controller.process.tasks import ROUND_SECONDS, rest, wait_for
from raftctl.inventory.notify_settings import Receivers
from raftctl.notifications import model, occurrences
from raftctl.notifications.model import Message
from raftctl.notifications.occurrences import BRIEF_SECONDS
from raftctl.notifications.scheduler import Look, QuorumScheduler, Scheduler
from raftctl.planner.evidence.reports import ReportBook, news
from raftctl.reports.facts import STALLED_SECONDS, FaultTolerance, MemberFacts, MySQLState
from raftctl.status.build import build_status
from raftctl.status.evidence import Answer

logger = logging.getLogger(__name__)

ASK_SECONDS: Final = 0.5
ASK_SILENT_SECONDS: Final = 0.1  # for a member that has sent no report for SILENT_SECONDS
SILENT_SECONDS: Final = 1.5
LOOK_SECONDS: Final = 5.0  # without news; this finds what the members do not report at once, such as lag
LEADERLESS_SECONDS: Final = 2.0  # between two looks, once there has been no leader for a while
CHANGE_SECONDS: Final = 1.5  # a change of primary is not disturbed by questions for this long
START_SECONDS: Final = 15.0  # hosts that start together have this long to find each other
GATHER_SECONDS: Final = 2.0  # one entry of the log stands for the deliveries that end within this time
RETRY_SECONDS: Final = 10.0
_CALM: Final = (Phase.STEADY, Phase.PREPARING)
EPOCHS_MAX: Final = 20  # for which the outage is remembered


async def notify(node: Node, wanted: Receivers) -> None:
    """Run until cancelled."""
    receivers = receivers_of(wanted, Hooks.of(node.config), lambda: node.state)
    logger.info("notifications go to %s", ", ".join(receiver.name for receiver in receivers))
    notifier = Notifier(node, receivers)
    while True:
        try:
            await notifier.run()
        except Exception:
            logger.exception("notifications have failed because of a bug in raftctl; please report this traceback")
        await asyncio.sleep(RETRY_SECONDS)


class Notifier:
    def __init__(self, node: Node, receivers: Sequence[Receiver]) -> None:
        self._node = node
        self._outboxes = {
            receiver.name: Outbox(
                receiver=receiver,
                delivered=partial(self._delivered, receiver.name),
                failing=partial(node.history.add, Event.NOTIFY_FAILED),
                clock=clock.now,
            )
            for receiver in receivers
        }
        self._started_at = self._calm_at = clock.now()
        self._led_at = self._counted_at = -math.inf  # when there last was a leader; when the voters were last counted
        self._outages = Outages(node.leader.book)
        self._quorum = QuorumScheduler()
        self._schedulers: dict[str, Scheduler] = {}
        self._term = 0  # in which this controller made the schedulers
        self._looked: tuple[object, float] = (None, -math.inf)  # the news at the last look, and its time
        self._unstored: dict[str, Message] = {}  # each receiver's last message that the stored marks lack
        self._store = asyncio.Event()
        node.log.listen(self._state_changed)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for outbox in self._outboxes.values():
                tasks.create_task(outbox.run())
            tasks.create_task(self._keep_marks())
            while True:
                await rest(ROUND_SECONDS)
                if self._node.started and not self._node.raft.is_copy:
                    await self._round()

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        self._outages.state_changed(before, after, clock.now(), leads=self._node.leader.is_current)

    async def _round(self) -> None:
        node, now, raft = self._node, clock.now(), self._node.raft.status()
        self._outages.watch(node.state.primary, now)
        if node.state.phase in _CALM:
            self._calm_at = now
        if raft.leader:
            self._led_at = now
            self._quorum.has_quorum()
        if self._schedulers and raft.leader and raft.term != self._term:
            self._schedulers, self._unstored = {}, {}
            for outbox in self._outboxes.values():
                outbox.leave_to_the_leader()
        # A host with an empty log is still being set up.
        may_miss = self._led_at > -math.inf or (raft.last_index > 0 and now - self._started_at >= START_SECONDS)
        if self._quorum.problem or (may_miss and not raft.leader):
            await self._tell_of_the_quorum(now)
        is_changing = node.state.epoch <= 1 or now - self._calm_at < CHANGE_SECONDS  # the first epoch is bootstrap's
        if node.leader.is_current and (node.state.phase in _CALM or not is_changing):
            await self._tell_as_the_leader()

    async def _tell_of_the_quorum(self, now: float) -> None:
        if now - self._led_at > START_SECONDS and now - self._counted_at < LEADERLESS_SECONDS:
            return
        self._counted_at = now
        if message := self._quorum.step(await self._look()):
            for outbox in self._outboxes.values():
                outbox.add(message)

    async def _tell_as_the_leader(self) -> None:
        node, now = self._node, clock.now()
        if not node.log.wall.is_settled():
            return
        if not self._schedulers:
            stored = occurrences.stored_marks(
                node.state.notified, node.state.history, self._outboxes, node.log.now_ms()
            )
            self._schedulers = {
                name: Scheduler(mark, self._outboxes[name].receiver.level) for name, mark in stored.items()
            }
            self._term, self._looked = node.raft.status().term, (None, -math.inf)
        latest = self._news(now)
        due_at = min(self._looked[1] + LOOK_SECONDS, *(scheduler.due_at for scheduler in self._schedulers.values()))
        if latest == self._looked[0] and now < due_at:
            return
        stage = node.state.epoch, node.state.phase
        look = await self._look()
        if not look.status.quorum.ok or not node.leader.is_current:
            return
        if (node.state.epoch, node.state.phase) != stage:  # the answers are from before that
            return
        self._looked = latest, now
        for name, scheduler in self._schedulers.items():
            before = scheduler.mark
            if message := scheduler.step(look):
                self._outboxes[name].add(message, before)
        if not node.state.notified:
            self._store.set()

    def _news(self, now: float) -> object:
        """Return a value that changes when the status may have a new urgent issue. It asks nobody."""
        state, book = self._node.state, self._node.leader.book
        reports = [report for name in state.members if (report := book.latest(name))]
        return (
            self._node.log.applied_index,
            [news(report, state.settings.deaf_seconds) for report in reports],
            [(report.vip, report.mysql.disk_full, report.mysql.disk_stalled) for report in reports if report.mysql],
            [int(min(report.mysql.commits_wait_seconds, STALLED_SECONDS)) for report in reports if report.mysql],
            [seconds >= self._patience for seconds in self._silent(now).values()],
        )

    @property
    def _patience(self) -> float:
        return max(BRIEF_SECONDS, self._node.state.settings.silence_deadline)

    def _silent(self, now: float) -> dict[str, float]:
        return {name: min(self._node.leader.book.age(name, now), now - self._started_at) for name in self._node.members}

    async def _look(self) -> Look:
        node, members = self._node, self._node.members
        peers = [name for name in members if name != node.name]
        quiet = {name for name, seconds in self._silent(clock.now()).items() if seconds >= SILENT_SECONDS}
        limits = {name: ASK_SILENT_SECONDS if name in quiet else ASK_SECONDS for name in peers}
        found = await asyncio.gather(*(node.questions.facts_of(name, limits[name]) for name in peers))
        own, now = node.facts(), clock.now()
        silent = self._silent(now)
        answers: dict[str, Answer] = {node.name: own}
        for name, answer in zip(peers, found, strict=True):
            answers[name] = f"{node.name} gets no answer from it" if isinstance(answer, str) else answer
        tolerances = (one.outlook for one in answers.values() if isinstance(one, MemberFacts) and one.outlook)
        tolerance = next(tolerances, FaultTolerance())  # the leader has worked it out already
        status = build_status(
            members=members, answers=answers, foresee=lambda *_: tolerance, cluster=node.config.cluster
        )
        return Look(
            me=node.name,
            now=now,
            at_ms=node.log.now_ms(),
            status=status,
            history=node.state.history,
            silent=silent,
            patience=self._patience,
            noticed=self._outages.noticed,
        )

    # --- the marks in the cluster state ----------------------------------------------------------------

    def _delivered(self, receiver: str, message: Message) -> None:
        self._unstored[receiver] = message
        self._store.set()

    async def _keep_marks(self) -> None:
        while True:
            await wait_for(self._store, RETRY_SECONDS if self._unstored else None)
            until = clock.now() + GATHER_SECONDS
            while clock.now() < until and any(box.is_trying for box in self._outboxes.values()):  # noqa: ASYNC110
                await asyncio.sleep(ROUND_SECONDS / 5)
            self._store.clear()
            is_needed = self._unstored or not self._node.state.notified
            if is_needed and self._schedulers and self._node.leader.is_current:
                await self._store_marks()
                await asyncio.sleep(RETRY_SECONDS)  # a receiver that catches up must not fill the history

    async def _store_marks(self) -> None:
        node, sent = self._node, dict(self._unstored)
        told = {name: self._outboxes[name].mark or scheduler.mark for name, scheduler in self._schedulers.items()}
        why = f"notifications go to {', '.join(told)}"
        if sent:
            why = f"sent to {', '.join(sent)}: {model.title(max(sent.values(), key=lambda one: len(one.events)))}"
        if (await node.commit(NoteDeliveries(member=node.name, marks=bookmarks.bounded(told), why=why))).applied:
            self._unstored = {name: one for name, one in self._unstored.items() if sent.get(name) is not one}


class Outages:
    """Measures how long the primary had failed before its failover began. The history has only the time after that.

    `noticed` has these seconds by the epoch that then began, for the changes that this controller has led."""

    def __init__(self, book: ReportBook) -> None:
        self.noticed: dict[int, float] = {}
        self._book = book
        self._worked: tuple[str, float] | None = None  # the primary, and when it last worked
        self._works = False

    def watch(self, primary: str, now: float) -> None:
        """Call this regularly."""
        if (report := self._book.latest(primary)) is None or report.mysql is None:
            return
        mysql, worked = report.mysql, self._works
        self._works = mysql.state is MySQLState.PRIMARY
        if self._works or worked:
            waits = max(report.unanswered_seconds, mysql.disk_waits_seconds, mysql.commits_wait_seconds)
            self._worked = primary, now - self._book.age(primary, now) - waits

    def state_changed(self, before: ClusterState, after: ClusterState, now: float, *, leads: bool) -> None:
        if after.epoch == before.epoch:
            return
        self.watch(before.primary, now)
        if leads and self._worked is not None and self._worked[0] == before.primary:
            self.noticed = dict([*self.noticed.items(), (after.epoch, now - self._worked[1])][-EPOCHS_MAX:])
        self._worked, self._works = None, False
