"""`GET /v1/member`: what this controller knows about itself and the cluster."""

from __future__ import annotations

import math

import msgspec

import raftctl
from raftctl.cluster.facts import MemberFacts, MemberReport, RaftFacts
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.controller.certificates import Certificates
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.mysqld.reconciler import MysqldReconciler
from raftctl.controller.watchdog.link import WatchdogLink
from raftctl.raftnode.raft_node import RaftNode


def member_facts(
    report: MemberReport,
    state: ClusterState,
    *,
    raft: RaftNode,
    leader: Leader,
    certificates: Certificates,
    secrets: str,
    reconciler: MysqldReconciler | None,
    watchdog: WatchdogLink | None,
) -> MemberFacts:
    status = raft.status()
    contact_age = status.quorum_contact_age
    return MemberFacts(
        node=report.member,
        version=raftctl.__version__,
        raft=RaftFacts(
            state=status.role.value,
            term=status.term,
            leader=status.leader,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            log_index=status.last_index,
            voters=status.voters,
            learners=status.learners,
        ),
        report=report,
        state=msgspec.structs.replace(state, history=()),
        connected=status.connected,
        quorum_contact_seconds=contact_age if contact_age is not None and math.isfinite(contact_age) else None,
        secrets=secrets,
        watchdog_secrets=watchdog.secrets if watchdog is not None else "",
        certificate=certificates.facts,
        password_in_use=reconciler is None or reconciler.password_in_use,
        held_back=tuple(refusal.text for refusal in leader.refusals),
        primary_held=_primary_held(leader, state),
    )


def _primary_held(leader: Leader, state: ClusterState) -> GTIDSet:
    report = leader.book.latest(state.primary or state.previous_primary)
    seen = report.mysql.observation if report and report.mysql else None
    return seen.holds if seen else GTIDSet()
