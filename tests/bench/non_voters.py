"""The leader's work with few and with many members that do not vote. It needs no MySQL and no network.

The leader's Raft, its handling of reports and its planner are the real ones. Only their CPU time counts."""

from __future__ import annotations

import contextlib
import random
import time
from collections import Counter
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import MemberRole
from raftctl.consensus.raft import Raft
from raftctl.consensus.types import Config, HardState, Role
from raftctl.controller.coordination import messages
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.reports import ReportBook, news
from raftctl.planner.prediction.fault_tolerance import predict_tolerance
from raftctl.raftnode.wire import encode_message
from tests.bench.results import Samples
from tests.support.builders.planner_builders import a_member, a_report, a_state

COUNTS: Final = (3, 30)
SECONDS: Final = 10  # simulated, for each sample
TICKS: Final = 4  # in a second; each has a heartbeat, all reports and a decision
VOTERS: Final = ("db1", "db2", "db3")
LEADER: Final = VOTERS[0]


class _Cluster:
    def __init__(self, count: int) -> None:
        self._learners = tuple(f"r{number}" for number in range(count))
        readers = [replace(a_member(name, role=MemberRole.ASYNC), vote=False) for name in self._learners]
        self._state = state = a_state(members=[*map(a_member, VOTERS), *readers])
        self._nodes = {
            name: Raft(Config(name, VOTERS, learners=self._learners), HardState(), (), random.Random(0), 0.0)
            for name in state.members
        }
        self._reports = [messages.encode(messages.ReportMessage(a_report(m, state=state), 0)) for m in state.members]
        self._book, self._now = ReportBook(0.0), 2.0
        self._spent_ns: Counter[str] = Counter()
        self._exchange()
        assert self._nodes[LEADER].role is Role.LEADER

    @contextlib.contextmanager
    def _timed(self, part: str, node: str = LEADER) -> Iterator[None]:
        began = time.thread_time_ns()
        yield
        if node == LEADER:
            self._spent_ns[part] += time.thread_time_ns() - began

    def _exchange(self) -> None:
        """Let the leader's timer fire, and deliver messages until none is left."""
        pending = [None]
        for message in pending:
            name = message.to if message else LEADER
            node = self._nodes[name]
            with self._timed("raft", name):
                if message:
                    node.step(message, self._now)
                else:
                    node.tick(self._now)
                while ready := node.ready():
                    for sent in ready.messages:
                        encode_message(sent)
                    pending.extend(ready.messages)
                    if ready.ticket:
                        node.persisted(ready.ticket, self._now)

    def _second(self) -> None:
        state = self._state
        index = self._nodes[LEADER].propose(b"an entry", self._now)
        for _ in range(TICKS):
            self._now += 1 / TICKS
            self._exchange()
            with self._timed("reports"):
                for body in self._reports:
                    report = messages.decode(body).report
                    self._book.add(report, state, self._now)
                    news(report, state.settings.deaf_seconds)
            with self._timed("decide"):
                view = self._book.view(
                    now=self._now, version_since=0, failover_since=0, hung_up={}, voters=VOTERS, learners=self._learners
                )
                verdict = rules_for(state.engine).decide(state, view)
        with self._timed("tolerance"):
            predict_tolerance(state, view)
        assert (verdict.command, verdict.reshape) == (None, None)
        assert all(node.commit_index == index for node in self._nodes.values())

    def sample(self) -> dict[str, float]:
        self._spent_ns.clear()
        for _ in range(SECONDS):
            self._second()
        return {part: ns / 1e6 / SECONDS for part, ns in {**self._spent_ns, "leader": self._spent_ns.total()}.items()}


def measure(rounds: int = 7) -> Samples:
    """Return milliseconds of CPU time per second: the sum as "leader_ms COUNT", and its parts."""
    clusters, samples = {count: _Cluster(count) for count in COUNTS}, Samples()
    for _ in range(rounds):
        for count, cluster in clusters.items():
            for part, ms in cluster.sample().items():
                samples.setdefault(f"{part}_ms {count}", []).append(ms)
    return samples
