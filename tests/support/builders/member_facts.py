"""Build the answers of a cluster's members.

answers = healthy()                                            # db1 is primary, db2 leads, k = 1
answers["db3"] = with_mysql_state(answers["db3"], MySQLState.DOWN)"""

from __future__ import annotations

from functools import partial
from typing import Any

import msgspec

from raftctl import __version__
from raftctl.advice import commands_of
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Member, MemberRole, Phase
from raftctl.planner.prediction.fault_tolerance import tolerance_of_answers
from raftctl.reports.facts import MemberFacts, MemberReport, MySQLFacts, MySQLState, RaftFacts
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import ReceiverState, SemiSync
from raftctl.reports.witness_log import WitnessLog
from raftctl.status.build import build_status
from tests.support.builders.planner_builders import a_channel, a_replica, a_semi_sync, a_source
from tests.support.builders.settings import some_settings

replace = msgspec.structs.replace
status_of = partial(build_status, foresee=tolerance_of_answers)


def commands_in(text: str) -> set[str]:
    """Return the words after `raftctl` of each command that the advice has as a value."""
    return {command.words for command in commands_of(text)}


def as_sent(facts: MemberFacts) -> MemberFacts:
    """Return the answer as it arrives from its controller."""
    return from_json(to_json(facts.with_advised()), MemberFacts)


UUIDS = {
    name: f"{number}" * 8 + "-0000-0000-0000-000000000000"
    for number, name in enumerate(("db1", "db2", "db3", "db4", "db5"), 1)
}


def gtids(last: int, *, server: str = "db1") -> GTIDSet:
    """Return transactions 1 to `last` of a member's mysqld; 0 gives the empty set."""
    return GTIDSet.parse(f"{UUIDS[server]}:1-{last}" if last else "")


def member(name: str, *, role: MemberRole = MemberRole.DATA, api: str = "") -> Member:
    number = int(name.lstrip("dbwa")) + (100 if role is MemberRole.WITNESS else 0)
    host = f"192.0.2.{number}"
    mysql = None if role is MemberRole.WITNESS else f"{host}:3306"
    return Member(name=name, role=role, raft=f"{host}:8007", api=api or f"{host}:8008", mysql=mysql)


def cluster_state(
    *,
    data: tuple[str, ...] = ("db1", "db2", "db3"),
    witnesses: tuple[str, ...] = (),
    primary: str = "db1",
    required_acks: int = 1,
    policy: str = "strict",
    **changes: Any,
) -> ClusterState:
    members = {name: member(name) for name in data}
    members |= {name: member(name, role=MemberRole.WITNESS) for name in witnesses}
    state = ClusterState(
        cluster="orders",
        version=7,
        phase=Phase.STEADY,
        epoch=4,
        primary=primary,
        sync_set=data,
        required_acks=required_acks,
        source_acks=required_acks,
        members=members,
        settings=some_settings(durability=_durability(required_acks, len(data)), durability_policy=policy),
    )
    return replace(state, **changes)


def _durability(acks: int, members: int) -> str:
    return "majority" if acks == members // 2 else str(acks or "async")


def primary_mysqld(
    *, name: str = "db1", executed: int = 100, required_acks: int = 1, clients: int = 2, waiting: int = 0
) -> MySQLFacts:
    own = _own(name, executed=executed, received=0)
    seen = a_source(acks=required_acks, clients=clients, waiting=waiting, **own)
    return MySQLFacts(state=MySQLState.PRIMARY, observation=seen)


def replica_mysqld(
    *,
    name: str,
    source: str = "db1",
    executed: int = 100,
    received: int | None = None,
    lag: float | None = 0.0,
    receiver: ReceiverState = ReceiverState.ON,
    receiver_error: str = "",
    applier_running: bool = True,
    applier_error: str = "",
    acknowledges: bool = True,
    writable: bool = False,
) -> MySQLFacts:
    host, port = (member(source).mysql or "").rsplit(":", 1)
    channel = a_channel(
        source=host,
        source_port=int(port),
        source_uuid=UUIDS[source],
        receiver=receiver,
        receiver_error_code=2003 if receiver_error else 0,
        receiver_error=receiver_error,
        applier_running=applier_running and not applier_error,
        applier_error_code=1062 if applier_error else 0,
        applier_error=applier_error,
        apply_lag_seconds=lag,
    )
    seen = a_replica(
        channel=channel,
        semi_sync=a_semi_sync(replica_enabled=acknowledges, replica_status=acknowledges),
        read_only=not writable,
        super_read_only=not writable,
        **_own(name, executed=executed, received=executed if received is None else received),
    )
    return MySQLFacts(state=MySQLState.REPLICA, observation=seen)


def _own(name: str, *, executed: int, received: int) -> dict[str, Any]:
    """What only this member's mysqld says of itself."""
    return {
        "server_uuid": UUIDS[name],
        "server_id": int(name[2:]),
        "version": "9.7.4",
        "gtid_executed": gtids(executed),
        "gtid_received": gtids(received),
    }


def healthy(*, state: ClusterState | None = None, leader: str = "db2", term: int = 5) -> dict[str, MemberFacts]:
    """Return the answers of a healthy cluster."""
    state = state or cluster_state()
    replicas = len(state.data_members) - 1
    found = {}
    for name, described in state.members.items():
        mysql = None
        if described.role is MemberRole.DATA and name == state.primary:
            mysql = primary_mysqld(name=name, required_acks=state.required_acks, clients=replicas)
        elif described.role is MemberRole.DATA:
            mysql = replica_mysqld(name=name, source=state.primary or "db1", acknowledges=state.required_acks > 0)
        found[name] = facts(name=name, state=state, leader=leader, term=term, mysql=mysql)
    return found


def healthy_group(*, primaries: tuple[str, ...] = ("db1",)) -> dict[str, MemberFacts]:
    """Return the answers of a healthy cluster with the engine `group`."""
    answers = healthy(state=cluster_state(engine=Engine.GROUP, source_acks=0))
    members = tuple(
        GroupMember(server_uuid=UUIDS[name], address="", state=GroupState.ONLINE, is_primary=name in primaries)
        for name in answers
    )
    idle = SemiSync(False, False, 0, 0, 0, False, False)
    for name, answer in answers.items():
        mysql, is_primary = answer.report.mysql, name in primaries
        assert mysql is not None
        assert mysql.observation is not None
        group = GroupView(UUIDS[name], view_id="17:3", members=members, applier_queue=0 if is_primary else 2)
        seen = replace(mysql.observation, channel=None, semi_sync=idle, group=group)
        seen = replace(seen, read_only=not is_primary, super_read_only=not is_primary)
        answers[name] = with_mysql(answer, replace(mysql, observation=seen))
    return answers


def facts(
    *, name: str, state: ClusterState, leader: str, term: int = 5, mysql: MySQLFacts | None = None
) -> MemberFacts:
    leads = name == leader
    is_witness = name in state.members and state.members[name].role is MemberRole.WITNESS
    return MemberFacts(
        node=name,
        version=__version__,
        raft=RaftFacts(
            state="leader" if leads else "follower",
            term=term,
            leader=leader,
            commit_index=42,
            applied_index=42,
            log_index=43 if leads else 42,
        ),
        report=MemberReport(
            member=name,
            seq=9,
            version=state.version,
            epoch=state.epoch,
            lease_seconds=3.8 if name == state.primary else None,
            mysql=mysql,
            witness_log=WitnessLog(room_bytes=100 << 30) if is_witness else None,
        ),
        state=state,
        connected=tuple(sorted(set(state.members) - {name})) if leads else (leader,),
        quorum_contact_seconds=0.05 if leads else None,
    )


def with_mysql(answer: MemberFacts, mysql: MySQLFacts | None, **report: Any) -> MemberFacts:
    return replace(answer, report=replace(answer.report, mysql=mysql, **report))


def with_mysql_state(answer: MemberFacts, state: MySQLState, *, error: str = "") -> MemberFacts:
    """Change the state of the member's mysqld, but not its last observation."""
    assert answer.report.mysql is not None
    return with_mysql(answer, replace(answer.report.mysql, state=state, error=error))


def cut_off(answers: dict[str, MemberFacts], name: str) -> dict[str, MemberFacts]:
    """Cut the connections between `name` and the other members. It still answers."""
    alone = replace(answers[name], connected=())
    if alone.raft.state == "follower":
        alone = replace(alone, raft=replace(alone.raft, state="pre-candidate", leader=""))
    others = {
        other: replace(answer, connected=tuple(peer for peer in answer.connected if peer != name))
        for other, answer in answers.items()
    }
    return {**others, name: alone}


def leaderless(answers: dict[str, MemberFacts]) -> dict[str, MemberFacts]:
    """Return the answers during an election."""
    return {
        name: replace(
            answer,
            raft=replace(answer.raft, state="candidate", leader=""),
            connected=(),
            quorum_contact_seconds=None,
        )
        for name, answer in answers.items()
    }


def with_state(answers: dict[str, MemberFacts], **changes: Any) -> dict[str, MemberFacts]:
    """Change the cluster state of all members."""
    return {name: replace(answer, state=replace(answer.state, **changes)) for name, answer in answers.items()}
