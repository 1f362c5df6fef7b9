"""The members' answers, and what follows from them directly: the newest state, the leader and the quorum."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping

import msgspec

from raftctl.cluster.state import ClusterState, Member
from raftctl.reports.facts import MemberFacts, MySQLFacts, MySQLState
from raftctl.reports.observation import MySQLObservation
from raftctl.status.model import Quorum


class DirectAnswer(msgspec.Struct, frozen=True):
    """What a mysqld says whose controller did not answer, or one line that says why it gave no answer either.

    `error` is the controller's error, None if that was not asked. `mysql` is None if mysqld was not asked.
    `clock_ahead_seconds` is 0 unless the controller has hung up, and its clock is far off this machine's."""

    mysql: MySQLFacts | str | None
    error: str | None
    awaits_restore: bool = False
    clock_ahead_seconds: float = 0.0


RESTORING = "restoring"  # the reason with which a controller refuses all requests during a restore
Answer = MemberFacts | DirectAnswer | str  # str: one line that says why the controller did not answer

# In these states the last observation is no longer valid.
_UNSEEN = frozenset({MySQLState.DOWN, MySQLState.UNRESPONSIVE, MySQLState.UNKNOWN})


@dataclasses.dataclass(frozen=True)
class Evidence:
    """One round of answers. A member that was not asked is not in `answers`."""

    members: Mapping[str, Member]
    answers: Mapping[str, Answer]
    facts: Mapping[str, MemberFacts]
    peers: Mapping[str, MemberFacts]  # those of `facts` that `force-members` has not excluded
    newest: MemberFacts | None
    leader: str | None
    term: int | None
    quorum: Quorum

    @property
    def state(self) -> ClusterState | None:
        return self.newest.state if self.newest else None

    def observation(self, name: str) -> MySQLObservation | None:
        """Return the last observation of a mysqld that still answers, else None."""
        mysql = self.mysql(name)
        return mysql.observation if mysql is not None and mysql.state not in _UNSEEN else None

    def mysql(self, name: str) -> MySQLFacts | None:
        answer = self.answers.get(name)
        if isinstance(answer, MemberFacts):
            return answer.report.mysql
        return answer.mysql if isinstance(answer, DirectAnswer) and isinstance(answer.mysql, MySQLFacts) else None

    def why_not_rebuilt(self, name: str) -> str:
        """Return the sentence to add to an issue that raftctl would end by a rebuild, "" if nothing prevents that."""
        obstacle = mysql.rebuild_obstacle if (mysql := self.mysql(name)) else None
        return f". raftctl cannot rebuild it: {obstacle}" if obstacle else ""

    def controller_error(self, name: str) -> str | None:
        """Return why the controller gave no answer. None if it did, or was not asked."""
        answer = self.answers.get(name)
        if isinstance(answer, MemberFacts):
            return None
        return answer.error if isinstance(answer, DirectAnswer) else answer

    @property
    def heard(self) -> frozenset[str]:
        """The leader and the members that are in contact with it, in either direction."""
        leader = self.facts.get(self.leader or "")
        followers = {name for name, facts in self.facts.items() if _hears_leader(facts)}
        connected = leader.connected if leader is not None and self.quorum.ok else ()
        return frozenset(followers | {*connected, self.leader or ""})


def gather_evidence(members: Mapping[str, Member], answers: Mapping[str, Answer]) -> Evidence:
    """Find the newest cluster state, the leader and the quorum in the members' answers."""
    facts = {name: answer for name, answer in answers.items() if isinstance(answer, MemberFacts)}
    newest = max(facts.values(), key=lambda f: (f.state.incarnation, f.raft.term, f.raft.applied_index), default=None)
    state = newest.state if newest else None
    everyone = {**members, **(state.members if state else {})}
    configured = newest.raft.voters if newest else ()
    known = state.members if state and state.members else members
    voters = frozenset(configured or (name for name, member in known.items() if member.vote))
    # Members of an earlier incarnation or another branch do not count: `force-members` excluded them.
    peers = {n: f for n, f in facts.items() if newest and _line(f.state) == _line(newest.state)}
    leader, live = _find_leader(peers, voters)
    heard = set(facts) & voters
    if leader is not None and live:
        heard |= {leader, *(peers[leader].connected if leader in peers else ())} & voters
    required = len(voters) // 2 + 1
    return Evidence(
        members=everyone,
        answers=answers,
        facts=facts,
        peers=peers,
        newest=newest,
        leader=leader,
        term=max((f.raft.term for f in peers.values()), default=None),
        quorum=Quorum(
            voters=len(voters),
            required=required,
            reachable=len(heard),
            ok=live and len(heard) >= required,
        ),
    )


def _find_leader(peers: Mapping[str, MemberFacts], voters: frozenset[str]) -> tuple[str | None, bool]:
    """Return the leader of the highest term, and whether it has contact with a majority.

    Use the leader's own answer. If the leader did not answer, count the followers that name it as their leader."""
    term = max((f.raft.term for f in peers.values()), default=0)
    current = {name: f for name, f in peers.items() if f.raft.term == term}
    for name, facts in current.items():
        if facts.raft.state == "leader":
            age = facts.quorum_contact_seconds
            return name, age is not None and age < 2 * facts.state.settings.election_timeout
    named = {f.raft.leader for f in current.values() if f.raft.leader}
    if len(named) != 1:
        return None, False
    (leader,) = named
    followers = {name for name, f in current.items() if _hears_leader(f)} & voters
    return leader, len({leader, *followers} & voters) >= len(voters) // 2 + 1


def _hears_leader(facts: MemberFacts) -> bool:
    """Whether the member is a Raft follower that is in contact with a leader.

    It is enough that the follower names a leader. Without contact, it would forget the leader after a timeout."""
    return facts.raft.state == "follower" and bool(facts.raft.leader)


def _line(state: ClusterState) -> tuple[int, str]:
    return state.incarnation, state.branch
