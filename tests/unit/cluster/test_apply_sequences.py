"""The invariants hold after random sequences of commands."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from raftctl.cluster import commands as c
from raftctl.cluster.apply import Outcome, apply, assert_invariants
from raftctl.cluster.comparisons import Occasion, TableResult, Unlike
from raftctl.cluster.settings.timers import with_times
from raftctl.cluster.source_findings import SourceFindings
from raftctl.cluster.state import (
    CLUSTER_VERSION,
    AccessRole,
    Bookmark,
    ClusterState,
    Credential,
    Engine,
    MemberRole,
    OutsideSource,
    ServerCertificate,
    SourceLogin,
    SourceTLS,
)
from tests.support.builders.apply_builders import a_forced_membership
from tests.support.builders.planner_builders import a_member, an_init, applied, gtids
from tests.support.builders.settings import some_settings

TABLES = st.sampled_from(("shop.a", "shop.b"))
NAMES = st.sampled_from(("db1", "db2", "db3", "db4", "w1", "db9"))
NAME_SETS = st.lists(NAMES, unique=True, max_size=5).map(tuple)
SETS = st.sampled_from(("", "A:1-50", "A:1-60", "A:1-100", "A:1-100,B:1-5", "B:1-5")).map(gtids)
MEMBERS = (*(a_member(f"db{i}") for i in range(1, 5)), a_member("w1", role=MemberRole.WITNESS))


DURABILITIES = st.sampled_from(("majority", "all", "async", "1", "2", "9", "both"))
POLICIES = st.sampled_from(("strict", "available"))


@st.composite
def command_on(draw: st.DrawFn, version: int) -> c.AnyCommand:
    """Draw any command, mostly based on the current version."""
    based_on = draw(st.sampled_from((version, version, version, version - 1)))
    name = draw(NAMES)
    kind = draw(st.sampled_from(c.AnyCommand.__args__))
    match kind:
        case c.InitCluster:
            return an_init(
                members=MEMBERS, primary=name, sync_set=draw(NAME_SETS), required_acks=draw(st.integers(0, 3))
            )
        case c.BeginFailover:
            target, accepts_loss = draw(st.sampled_from(("", name))), draw(st.booleans())
            return c.BeginFailover(based_on=based_on, cause=c.Cause.REQUESTED, target=target, accepts_loss=accepts_loss)
        case c.AcceptLoss:
            return c.AcceptLoss(epoch=draw(st.integers(1, 4)))
        case c.AcceptRebuild | c.CancelRebuild:
            return kind(member=name)
        case c.AnnounceStop:
            return c.AnnounceStop(member=name, is_restart=draw(st.booleans()))
        case c.EndStop:
            return c.EndStop(member=name, announcement=draw(st.integers(0, 5)))
        case c.PreferZone:
            return c.PreferZone()
        case c.PinSource:
            pinned = OutsideSource(draw(NAMES), "0123abcd", SourceLogin(name, 3306, "move")).channel
            return c.PinSource(member=name, channel=pinned, tls=SourceTLS.VERIFY_CA, authorities="an authority")
        case c.LearnFindings:
            channel = OutsideSource(draw(NAMES), "0123abcd", SourceLogin(name, 3306, "move")).channel
            return c.LearnFindings(member=name, channel=channel, found=SourceFindings(changed="it was reset"))
        case c.CompareSoon:
            return c.CompareSoon(member=name, tables=(draw(TABLES),), occasion=draw(st.sampled_from(Occasion)))
        case c.RecordComparison:
            result = TableResult(draw(TABLES), draw(NAME_SETS), {name: draw(st.sampled_from(Unlike))}, serial=1)
            uuids = dict.fromkeys((name, *draw(NAME_SETS)), draw(st.sampled_from("uv")))
            return c.RecordComparison(epoch=draw(st.integers(1, 3)), server_uuids=uuids, tables=(result,))
        case c.NoteDeliveries:
            return c.NoteDeliveries(
                member=name, marks={"hook": Bookmark(index=0, serial=draw(st.integers(0, 2)), at_ms=0)}
            )
        case c.Promote:
            return c.Promote(
                based_on=based_on,
                target=name,
                target_gtids=draw(SETS),
                sync_set=draw(NAME_SETS),
                required_acks=draw(st.integers(-1, 3)),
                locked=draw(NAME_SETS),
                proof=draw(st.sampled_from(c.Proof)),
                reporters=draw(NAME_SETS),
            )
        case c.BeginSwitchover:
            return c.BeginSwitchover(
                based_on=based_on, target=name, early=draw(st.sampled_from(((), ("db2",), ("db3",))))
            )
        case c.StopWrites:
            return c.StopWrites(based_on=based_on)
        case c.AbortSwitchover:
            return c.AbortSwitchover(based_on=based_on, why="")
        case c.CompletePromotion:
            return c.CompletePromotion(based_on=based_on)
        case c.Lockout:
            return c.Lockout(based_on=based_on, member=name, why="")
        case c.PauseFailover:
            return c.PauseFailover(reason="", seconds=draw(st.sampled_from((0, 60))))
        case c.Undrain:
            return c.Undrain(member=name)
        case c.ResumeFailover:
            return c.ResumeFailover()
        case c.ShrinkSyncSet:
            return c.ShrinkSyncSet(based_on=based_on, members=draw(NAME_SETS), required_acks=draw(st.integers(-1, 3)))
        case c.ChangeAcks:
            return c.ChangeAcks(
                based_on=based_on, required_acks=draw(st.integers(-1, 3)), source_acks=draw(st.integers(-1, 3))
            )
        case c.FollowGroup:
            return c.FollowGroup(based_on=based_on, primary=name)
        case c.AddMember:
            return c.AddMember(based_on=based_on, member=a_member(name))
        case c.SetMember:
            role = draw(st.sampled_from((None, *MemberRole)))
            return c.SetMember(based_on=based_on, member=name, role=role, priority=draw(st.integers(0, 1)))
        case c.BeginRebuild:
            return c.BeginRebuild(
                based_on=based_on,
                member=name,
                server_uuid="u",
                is_accepted=draw(st.booleans()),
                from_primary=draw(st.booleans()),
            )
        case c.LearnCertificate:
            return c.LearnCertificate(member=name, certificate=ServerCertificate(draw(st.binary(max_size=1))))
        case c.GrantAccess:
            return c.GrantAccess(
                credential=Credential(name, name[-1] * 32, draw(st.sampled_from(AccessRole)), 10, "01")
            )
        case c.RevokeAccess:
            return c.RevokeAccess(name=name)
        case c.SetSource:
            return c.SetSource(source=OutsideSource(name, "0123abcd", SourceLogin(name, 3306, "move")))
        case c.RemoveSource:
            return c.RemoveSource(name=name)
        case c.RaiseVersion:
            return c.RaiseVersion(version=draw(st.integers(1, CLUSTER_VERSION + 1)), program="9.0.0")
        case c.AdvanceTimers:
            return c.AdvanceTimers(serial=draw(st.integers(0, 3)))
        case c.Record:
            return c.Record(kind="note", member=name, epoch=1)
        case c.ChangeSettings:
            changed = some_settings(durability=draw(DURABILITIES), durability_policy=draw(POLICIES))
            changed = with_times(changed, draw(st.sampled_from((1.0, 1.0, 0.5, 3.0))), 0.3)
            return c.ChangeSettings(replaces=draw(st.integers(0, 2)), settings=changed)
        case c.ForceMembers:
            return a_forced_membership(
                incarnation=draw(st.integers(1, 4)), survivors=draw(NAME_SETS), target=name, target_gtids=draw(SETS)
            )
        case _:
            return kind(based_on=based_on, member=name)


@settings(max_examples=150)
@given(st.data(), st.integers(0, 2), st.sampled_from(("strict", "available")), st.sampled_from(Engine))
def test_random_commands_keep_the_invariants(data: st.DataObject, acks: int, policy: str, engine: Engine) -> None:
    """`apply` never raises, is deterministic, and keeps all invariants."""
    init = an_init(
        engine=engine,
        members=MEMBERS,
        sync_set=("db1", "db2", "db3"),
        required_acks=acks,
        settings=some_settings(durability_policy=policy),
    )
    state = applied(ClusterState(), init)
    for index in range(data.draw(st.integers(1, 40))):
        command = data.draw(command_on(state.version))
        after, outcome = apply(state, command, index)
        assert (after, outcome) == apply(state, command, index)
        assert_invariants(after, before=state)
        assert after.incarnation > state.incarnation or state.required_gtids <= after.required_gtids
        assert outcome.applied or after is state
        assert after.version - state.version == int(
            outcome == Outcome() and isinstance(command, (c.Decision, c.InitCluster, c.ForceMembers, c.ChangeSettings))
        )
        state = after
