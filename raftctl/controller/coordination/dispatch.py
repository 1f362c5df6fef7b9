"""Pass each message from another controller to the part that handles it."""

from __future__ import annotations

import dataclasses
import logging
from collections.abc import Callable

import msgspec

from raftctl.controller.coordination import messages
from raftctl.controller.coordination.calls import LeaderRequests, MemberQuestions
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.known_members import KnownMembers, MemberList
from raftctl.controller.coordination.reporting import Reporter
from raftctl.controller.process.tasks import in_background
from raftctl.planner.reports import awaits_last_writes
from raftctl.raftnode.raft_node import RaftNode

logger = logging.getLogger(__name__)


@dataclasses.dataclass(kw_only=True)
class Dispatcher:
    me: str
    raft: RaftNode
    log: ClusterLog
    known: KnownMembers
    reporter: Reporter
    requests: LeaderRequests
    questions: MemberQuestions
    poke: Callable[[], None]  # probes this host's mysqld now

    def received(self, peer: str, body: bytes) -> None:
        if peer in self.known.guests:
            return  # it may be a removed host
        try:
            message = messages.decode(body)
        except (msgspec.DecodeError, ValueError) as error:
            logger.warning("cannot read a message from %s: %s", peer, error)
            return
        match message:
            case messages.ReportMessage(report, member_list):
                self.reporter.heard(peer, report)
                if awaits_last_writes(self.log.state, self.me, report):
                    self.poke()  # report at once when the old primary's last writes have arrived
                newest = self.known.newest
                if member_list < newest.number:
                    newer = messages.MemberListMessage(newest.number, newest.members)
                    self.raft.send_app(peer, messages.encode(newer))
            case messages.MemberListMessage(number, members):
                status = self.raft.status()
                if status.leader not in (self.me, *status.connected):  # a leader's log would provide the members
                    self.known.use(MemberList(number, members))
            case messages.LeaseGrant():
                if peer == self.raft.status().leader:
                    self.reporter.granted(message)
            case messages.Ask() | messages.AskMember():
                in_background(self._answer(peer, message))
            case messages.LeaderAnswer():
                self.requests.answered(peer, message)
            case messages.MemberAnswer():
                self.questions.answered(peer, message.request_id, message)

    async def _answer(self, peer: str, ask: messages.Ask | messages.AskMember) -> None:
        if isinstance(ask, messages.Ask):
            answer: messages.MemberMessage = messages.LeaderAnswer(
                ask.request_id, await self.requests.serve(peer, ask.request)
            )
        else:
            answer = await self.questions.serve(peer, ask)
        self.raft.send_app(peer, messages.encode(answer))
