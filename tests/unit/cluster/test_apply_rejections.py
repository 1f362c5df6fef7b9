"""Every reason to reject a command."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.rules.access import CREDENTIALS_MAX
from raftctl.cluster.rules.sources import SOURCES_BYTES_MAX
from raftctl.cluster.state import (
    AccessRole,
    ClusterState,
    Credential,
    MemberRole,
    OutsideSource,
    Phase,
    ServerCertificate,
    SourceLogin,
)
from tests.support.builders.apply_builders import (
    FAILOVER,
    PROMOTING,
    STEADY,
    SWITCHOVER,
    a_forced_membership,
    a_shrink,
    rejection,
)
from tests.support.builders.planner_builders import a_change, a_member, a_promote, a_state, an_init, applied, gtids
from tests.support.builders.settings import some_settings

WITNESSED = a_state(members=[a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)])
LOCKED = a_state(locked=("db3",))
BIG = a_change(Phase.FAILOVER, data=5)
FIVE = ("db1", "db2", "db3", "db4", "db5")

OTHER = some_settings(failover_cooldown=1.0)
VIEWERS = [Credential(f"v{i}", f"{i:032x}", AccessRole.VIEWER, 2 * 10**12, "01") for i in range(CREDENTIALS_MAX + 1)]
FULL = msgspec.structs.replace(STEADY, credentials={one.name: one for one in VIEWERS[1:]})
REJECTIONS = {
    "a source whose authorities would not fit into a snapshot": (
        Rejection.SOURCES_TOO_LARGE,
        STEADY,
        c.SetSource(
            source=OutsideSource(
                "old", "0123abcd", SourceLogin("old", 3306, "move", authorities="a" * SOURCES_BYTES_MAX)
            )
        ),
    ),
    "a source whose name is a path": (
        Rejection.INVALID_SOURCE,
        STEADY,
        c.SetSource(source=OutsideSource("../x", "0123abcd", SourceLogin("old", 3306, "move"))),
    ),
    "a credential too many": (Rejection.TOO_MANY_CREDENTIALS, FULL, c.GrantAccess(credential=VIEWERS[0])),
    "a second credential with one name": (
        Rejection.ALREADY_GRANTED,
        FULL,
        c.GrantAccess(credential=msgspec.structs.replace(VIEWERS[0], name="v1")),
    ),
    "a credential without a name": (
        Rejection.INVALID_CREDENTIAL,
        FULL,
        c.GrantAccess(credential=msgspec.structs.replace(VIEWERS[0], name="")),
    ),
    "settings that do not replace the current ones": (
        Rejection.STALE,
        STEADY,
        c.ChangeSettings(replaces=1, settings=OTHER),
    ),
    "settings during a failover": (
        Rejection.WRONG_PHASE,
        FAILOVER,
        c.ChangeSettings(replaces=0, settings=OTHER),
    ),
    "the same settings": (
        Rejection.NOTHING_TO_DO,
        STEADY,
        c.ChangeSettings(replaces=0, settings=STEADY.settings),
    ),
    "more acknowledgements than replicas": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(durability="3")),
    ),
    "an unknown word for durability": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(durability="both")),
    ),
    "a number for durability that is too long": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(durability="1" * 5000)),
    ),
    "a long text as a setting of the group": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(group_consistency="x" * 5000)),
    ),
    "an unknown policy": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(durability_policy="Strict")),
    ),
    "a negative cooldown": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(failover_cooldown=-1.0)),
    ),
    "an infinite cooldown": (
        Rejection.INVALID_SETTINGS,
        STEADY,
        c.ChangeSettings(replaces=0, settings=some_settings(failover_cooldown=float("inf"))),
    ),
    "an incarnation that is not newer": (
        Rejection.STALE,
        a_state(incarnation=2),
        a_forced_membership(),
    ),
    "a forced primary that is lost": (
        Rejection.NOT_ELIGIBLE,
        STEADY,
        a_forced_membership(target="db1"),
    ),
    "a survivor that is no member": (
        Rejection.UNKNOWN_MEMBER,
        STEADY,
        a_forced_membership(survivors=("db2", "db9")),
    ),
    "decided on an earlier version": (Rejection.STALE, STEADY, c.Lockout(based_on=9, member="db3", why="")),
    "decided on a later version": (Rejection.STALE, STEADY, c.Lockout(based_on=11, member="db3", why="")),
    "initialised twice": (Rejection.ALREADY_INITIALIZED, STEADY, an_init()),
    "not initialised yet": (Rejection.NOT_INITIALIZED, ClusterState(), c.ResumeFailover()),
    "init: the primary is outside S": (Rejection.INVALID_SET, ClusterState(), an_init(sync_set=("db2", "db3"))),
    "init: the primary is unknown": (Rejection.INVALID_SET, ClusterState(), an_init(primary="db9")),
    "init: S has an unknown member": (Rejection.INVALID_SET, ClusterState(), an_init(sync_set=("db1", "db9"))),
    "init: an unknown word for durability": (
        Rejection.INVALID_SETTINGS,
        ClusterState(),
        an_init(settings=some_settings(durability="both")),
    ),
    "init: more acknowledgements than replicas": (
        Rejection.INVALID_SETTINGS,
        ClusterState(),
        an_init(settings=some_settings(durability="3")),
    ),
    "init: an unknown policy": (
        Rejection.INVALID_SETTINGS,
        ClusterState(),
        an_init(settings=some_settings(durability_policy="")),
    ),
    "init: an election timeout of 0": (
        Rejection.INVALID_SETTINGS,
        ClusterState(),
        an_init(settings=some_settings(election_timeout=0.0)),
    ),
    "init: heartbeats slower than elections": (
        Rejection.INVALID_SETTINGS,
        ClusterState(),
        an_init(settings=some_settings(heartbeat_interval=2.0)),
    ),
    "init: a time that is not a number": (
        Rejection.INVALID_SETTINGS,
        ClusterState(),
        an_init(settings=some_settings(election_timeout=float("nan"))),
    ),
    "init: a member without an address": (
        Rejection.INVALID_MEMBER,
        ClusterState(),
        an_init(members=(a_member("db1"), a_member("db2"), msgspec.structs.replace(a_member("db3"), raft=""))),
    ),
    "init: two members with the same name": (
        Rejection.ADDRESS_IN_USE,
        ClusterState(),
        an_init(
            members=(
                a_member("db1"),
                a_member("db2"),
                a_member("db3"),
                msgspec.structs.replace(a_member("db4"), name="db3"),
            )
        ),
    ),
    "init: two members with the same address": (
        Rejection.ADDRESS_IN_USE,
        ClusterState(),
        an_init(members=(a_member("db1"), a_member("db2"), msgspec.structs.replace(a_member("db3"), raft="db2:8007"))),
    ),
    "failover in a failover": (Rejection.WRONG_PHASE, FAILOVER, c.BeginFailover(based_on=10, cause=c.Cause.REQUESTED)),
    "failover to a member outside S": (
        Rejection.NOT_ELIGIBLE,
        a_state(sync_set=("db1", "db2")),
        c.BeginFailover(based_on=10, cause=c.Cause.REQUESTED, target="db3"),
    ),
    "switchover during a failover": (Rejection.WRONG_PHASE, FAILOVER, c.BeginSwitchover(based_on=10, target="db2")),
    "switchover to the primary": (Rejection.NOT_ELIGIBLE, STEADY, c.BeginSwitchover(based_on=10, target="db1")),
    "switchover to a locked member": (Rejection.NOT_ELIGIBLE, LOCKED, c.BeginSwitchover(based_on=10, target="db3")),
    "switchover to an unknown member": (Rejection.NOT_ELIGIBLE, STEADY, c.BeginSwitchover(based_on=10, target="db9")),
    "a command of the other engine": (Rejection.WRONG_ENGINE, STEADY, c.FollowGroup(based_on=10, primary="db2")),
    "promote without a failover": (Rejection.WRONG_PHASE, STEADY, a_promote(STEADY)),
    "promote a member outside S": (
        Rejection.NOT_ELIGIBLE,
        a_change(Phase.FAILOVER, sync_set=("db1", "db3")),
        a_promote(FAILOVER),
    ),
    "promote below the required GTIDs": (
        Rejection.LACKS_REQUIRED,
        FAILOVER,
        a_promote(FAILOVER, target_gtids=gtids("A:1-49")),
    ),
    "promote into a larger S": (
        Rejection.INVALID_SET,
        a_change(Phase.FAILOVER, sync_set=("db1", "db2", "db3"), data=4),
        a_promote(FAILOVER, sync_set=("db2", "db4")),
    ),
    "promote a locked-out member": (
        Rejection.INVALID_SET,
        FAILOVER,
        a_promote(FAILOVER, locked=("db1", "db2")),
    ),
    "promote: an unknown member is locked": (Rejection.INVALID_SET, FAILOVER, a_promote(FAILOVER, locked=("db9",))),
    "promote: the target did not report": (
        Rejection.NO_PROOF,
        FAILOVER,
        a_promote(FAILOVER, reporters=("db1", "db3")),
    ),
    "promote: one reporter too few": (Rejection.NO_PROOF, FAILOVER, a_promote(FAILOVER, reporters=("db2",))),
    "promote: the previous primary is not a fenced replica": (
        Rejection.NO_PROOF,
        FAILOVER,
        a_promote(FAILOVER, reporters=("db1", "db2")),
    ),
    "promote: a report from outside S does not count": (
        Rejection.NO_PROOF,
        a_change(Phase.FAILOVER, sync_set=("db1", "db2", "db4"), data=4, required_acks=1),
        a_promote(FAILOVER, sync_set=("db2",)),
    ),
    "promote: two of five reporters are too few": (
        Rejection.NO_PROOF,
        BIG,
        a_promote(BIG, locked=("db1", "db4", "db5")),
    ),
    "promote: fenced replicas are no proof in a switchover": (Rejection.NO_PROOF, SWITCHOVER, a_promote(SWITCHOVER)),
    "promote: the previous primary did not report": (
        Rejection.NO_PROOF,
        SWITCHOVER,
        a_promote(SWITCHOVER, proof=c.Proof.PRIMARY_FENCED),
    ),
    "promote: a majority proves nothing with k = 1": (
        Rejection.NO_PROOF,
        FAILOVER,
        a_promote(FAILOVER, proof=c.Proof.ASYNC_MAJORITY),
    ),
    "promote: nobody is known to hold everything": (
        Rejection.NO_PROOF,
        a_change(Phase.FAILOVER, sync_set=("db1",)),
        a_promote(FAILOVER, target="db1", sync_set=("db1",), locked=(), reporters=("db1",)),
    ),
    "abort a failover": (Rejection.WRONG_PHASE, FAILOVER, c.AbortSwitchover(based_on=10, why="")),
    "complete a promotion that is already complete": (Rejection.WRONG_PHASE, STEADY, c.CompletePromotion(based_on=10)),
    "lock out during a promotion": (
        Rejection.WRONG_PHASE,
        PROMOTING,
        c.Lockout(based_on=PROMOTING.version, member="db3", why=""),
    ),
    "lock out the primary": (Rejection.INVALID_SET, STEADY, c.Lockout(based_on=10, member="db1", why="")),
    "lock out twice": (Rejection.INVALID_SET, LOCKED, c.Lockout(based_on=10, member="db3", why="")),
    "lock out a member outside S": (
        Rejection.INVALID_SET,
        a_state(sync_set=("db1", "db2")),
        c.Lockout(based_on=10, member="db3", why=""),
    ),
    "shrink during a failover": (
        Rejection.WRONG_PHASE,
        FAILOVER,
        a_shrink(),
    ),
    "shrink: the member is not locked": (
        Rejection.NOT_LOCKED,
        STEADY,
        a_shrink(),
    ),
    "shrink: the member is not in S": (
        Rejection.NOT_LOCKED,
        a_state(sync_set=("db1", "db2"), locked=("db3",)),
        a_shrink(),
    ),
    "shrink below k + 1": (
        Rejection.INVALID_SET,
        a_state(sync_set=("db1", "db3"), locked=("db3",)),
        a_shrink(),
    ),
    "shrink and lower k under the strict policy": (
        Rejection.INVALID_ACKS,
        LOCKED,
        c.ShrinkSyncSet(based_on=10, members=("db3",), required_acks=0),
    ),
    "shrink and raise k": (
        Rejection.INVALID_ACKS,
        LOCKED,
        c.ShrinkSyncSet(based_on=10, members=("db3",), required_acks=2),
    ),
    "shrink without members": (Rejection.NOT_LOCKED, LOCKED, c.ShrinkSyncSet(based_on=10, members=(), required_acks=1)),
    "init: more acknowledgements than `available` allows": (
        Rejection.INVALID_ACKS,
        ClusterState(),
        an_init(required_acks=3, settings=some_settings(durability_policy="available")),
    ),
    "promote with more acknowledgements than `available` allows": (
        Rejection.INVALID_ACKS,
        a_change(Phase.FAILOVER, settings=some_settings(durability_policy="available")),
        a_promote(FAILOVER, required_acks=2),
    ),
    "k grows before the primary waits for more": (
        Rejection.INVALID_ACKS,
        STEADY,
        c.ChangeAcks(based_on=10, required_acks=2, source_acks=2),
    ),
    "the primary waits for fewer than k": (
        Rejection.INVALID_ACKS,
        STEADY,
        c.ChangeAcks(based_on=10, required_acks=1, source_acks=0),
    ),
    "the primary waits for more acknowledgements than possible": (
        Rejection.INVALID_ACKS,
        STEADY,
        c.ChangeAcks(based_on=10, required_acks=1, source_acks=3),
    ),
    "change acks during a failover": (
        Rejection.WRONG_PHASE,
        FAILOVER,
        c.ChangeAcks(based_on=10, required_acks=0, source_acks=0),
    ),
    "change acks to the current numbers": (
        Rejection.NOTHING_TO_DO,
        STEADY,
        c.ChangeAcks(based_on=10, required_acks=1, source_acks=1),
    ),
    "promote by majority although only the policy lowered k": (
        Rejection.NO_PROOF,
        a_change(Phase.FAILOVER, required_acks=0, settings=some_settings(durability_policy="available")),
        a_promote(FAILOVER, required_acks=0, proof=c.Proof.ASYNC_MAJORITY),
    ),
    "admit without a primary": (
        Rejection.WRONG_PHASE,
        a_change(Phase.FAILOVER, locked=("db3",)),
        c.Admit(based_on=10, member="db3"),
    ),
    "admit a member that is not locked": (Rejection.NOT_LOCKED, STEADY, c.Admit(based_on=10, member="db3")),
    "grow during a promotion": (
        Rejection.WRONG_PHASE,
        PROMOTING,
        c.GrowSyncSet(based_on=PROMOTING.version, member="db1"),
    ),
    "grow by a member already in S": (Rejection.INVALID_SET, STEADY, c.GrowSyncSet(based_on=10, member="db3")),
    "grow by a locked member": (
        Rejection.INVALID_SET,
        a_state(sync_set=("db1", "db2"), locked=("db3",)),
        c.GrowSyncSet(based_on=10, member="db3"),
    ),
    "grow by a witness": (Rejection.INVALID_SET, WITNESSED, c.GrowSyncSet(based_on=10, member="w1")),
    "pause twice": (
        Rejection.NOTHING_TO_DO,
        applied(STEADY, c.PauseFailover(reason="a")),
        c.PauseFailover(reason="b"),
    ),
    "resume without a pause": (Rejection.NOTHING_TO_DO, STEADY, c.ResumeFailover()),
    "add an existing member": (
        Rejection.ALREADY_A_MEMBER,
        STEADY,
        c.AddMember(based_on=10, member=a_member("db2")),
    ),
    "add a member at another's address": (
        Rejection.ADDRESS_IN_USE,
        STEADY,
        c.AddMember(based_on=10, member=msgspec.structs.replace(a_member("db4"), raft="db2:8007")),
    ),
    "add during a failover": (Rejection.WRONG_PHASE, FAILOVER, c.AddMember(based_on=10, member=a_member("db4"))),
    "remove an unknown member": (Rejection.UNKNOWN_MEMBER, STEADY, c.BeginRemoval(based_on=10, member="db9")),
    "remove the only member": (Rejection.STILL_NEEDED, a_state(data=1), c.BeginRemoval(based_on=10, member="db1")),
    "remove another member during a removal": (
        Rejection.CHANGE_UNDER_WAY,
        a_state(leaving="db2"),
        c.BeginRemoval(based_on=10, member="db3"),
    ),
    "finish a removal that never began": (Rejection.NOTHING_TO_DO, STEADY, c.RemoveMember(based_on=10, member="db3")),
    "remove a member of S": (
        Rejection.STILL_NEEDED,
        a_state(leaving="db3"),
        c.RemoveMember(based_on=10, member="db3"),
    ),
    "turn a data member into a witness": (
        Rejection.INVALID_ROLE,
        STEADY,
        c.SetMember(based_on=10, member="db3", role=MemberRole.WITNESS),
    ),
    "make the primary async": (
        Rejection.STILL_NEEDED,
        STEADY,
        c.SetMember(based_on=10, member="db1", role=MemberRole.ASYNC),
    ),
    "set a member to its current values": (
        Rejection.NOTHING_TO_DO,
        STEADY,
        c.SetMember(based_on=10, member="db3", role=MemberRole.DATA, priority=0),
    ),
    "make a member of S async": (
        Rejection.STILL_NEEDED,
        a_state(retiring=("db3",)),
        c.CompleteRetirement(based_on=10, member="db3"),
    ),
    "rebuild the primary": (
        Rejection.STILL_NEEDED,
        STEADY,
        c.BeginRebuild(based_on=10, member="db1", server_uuid="u"),
    ),
    "learn the certificate of a witness": (
        Rejection.UNKNOWN_MEMBER,
        a_state(members=[a_member("db1"), a_member("w1", role=MemberRole.WITNESS)]),
        c.LearnCertificate(member="w1", certificate=ServerCertificate(b"c")),
    ),
    "learn a known certificate": (
        Rejection.NOTHING_TO_DO,
        a_state(certificates={"db1": ServerCertificate(b"c")}),
        c.LearnCertificate(member="db1", certificate=ServerCertificate(b"c")),
    ),
    "learn a huge certificate": (
        Rejection.INVALID_CERTIFICATE,
        STEADY,
        c.LearnCertificate(member="db1", certificate=ServerCertificate(b"c", b"a" * 100_000)),
    ),
    "record an unknown member": (Rejection.UNKNOWN_MEMBER, STEADY, c.Record(kind="x", member="db9", epoch=1)),
}


@pytest.mark.parametrize(("expected", "state", "command"), REJECTIONS.values(), ids=REJECTIONS)
def test_rejection(expected: Rejection, state: ClusterState, command: c.AnyCommand) -> None:
    assert rejection(state, command) is expected


def test_every_rejection_is_tested() -> None:
    before_the_log = {Rejection.NEEDS_UPGRADE}  # `apply` never sees such a command: tests/unit/migrations
    assert {case[0] for case in REJECTIONS.values()} == set(Rejection) - before_the_log
