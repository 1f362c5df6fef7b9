"""Decisions about a MySQL group that the model of the group does not reach."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster.commands import BeginFailover, Cause, CompletePromotion, FollowGroup, Promote
from raftctl.cluster.state import ClusterState, Engine, Pause, Phase, ServerCertificate
from raftctl.planner.group import decide, decide_local, describe, promised_epoch
from raftctl.planner.group.settings import missing_certificates, online_settings
from raftctl.planner.local import actions as do
from raftctl.planner.local.actions import Fence
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.plans import Authority, Closure, Data, Due, GroupContext, LocalContext, Relief
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MySQLState, Stall
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.server_certificates import generated
from tests.support.builders.settings import some_settings

LOST = a_change(Phase.FAILOVER, engine=Engine.GROUP)
OUTSIDE = a_replica(channel=None)
OFFLINE = a_replica(channel=None, offline_mode=True)  # as a controller leaves a member without a majority
STATE: ClusterState = a_state(engine=Engine.GROUP)
COMPARED = LocalContext(
    authority=Authority.CONFIRMED, proofs=Proofs(asked_epoch=STATE.epoch, primary_executed=OUTSIDE.holds)
)
HALF_COPIED = LocalContext(authority=Authority.CONFIRMED, proofs=Proofs(stopped_epoch=LOST.epoch), data=Data.INCOMPLETE)


def test_a_member_with_an_unfinished_clone_reports_but_never_founds() -> None:
    assert promised_epoch(LOST, "db3", OUTSIDE, HALF_COPIED) == LOST.epoch
    reports = [a_report(m, state=LOST, seen=OUTSIDE, fenced=LOST.epoch, holds=OUTSIDE.holds) for m in ("db1", "db2")]
    half = a_report("db3", state=LOST, seen=OUTSIDE, fenced=LOST.epoch)
    half = msgspec.structs.replace(half, holds=gtids(""), mysql=msgspec.structs.replace(half.mysql, incomplete=True))
    founder = decide(LOST, a_view(LOST, reports=[*reports, half])).command
    assert founder is not None
    assert founder.target in ("db1", "db2")


def test_no_group_is_founded_without_the_data_of_a_member_that_was_installed_anew() -> None:
    """It may have been the last primary. The others have acknowledged writes of that time perhaps never received."""
    reports = [a_report(m, state=LOST, seen=OUTSIDE, fenced=LOST.epoch, holds=OUTSIDE.holds) for m in ("db2", "db3")]
    emptied = a_report("db1", state=LOST, seen=OUTSIDE, fenced=LOST.epoch, holds=gtids("E:1-3"))
    verdict = decide(LOST, a_view(LOST, reports=[*reports, emptied]))
    assert verdict.command is None
    assert [refusal.reason for refusal in verdict.refusals] == [Reason.MISSING_TRANSACTIONS]


@pytest.mark.parametrize(
    ("joining", "last_primary", "executed", "founder"),
    [
        (("db2",), "db1", "", "db1"),
        (("db2",), "db1", "E:1-3", "db1"),
        (("db2",), "db2", "", None),
        ((), "db1", "", None),
    ],
    ids=["new", "new, with its own transactions", "it became the primary", "installed anew"],
)
def test_a_new_member_that_has_received_nothing_yet_does_not_prevent_a_founding(
    joining: tuple[str, ...], last_primary: str, executed: str, founder: str | None
) -> None:
    state = msgspec.structs.replace(LOST, joining=joining, sync_set=("db1", "db2"), previous_primary=last_primary)
    held = {"db1": OUTSIDE.holds, "db2": gtids(executed)}
    reports = [a_report(m, state=state, seen=OUTSIDE, fenced=state.epoch, holds=held[m]) for m in held]
    command = decide(state, a_view(state, reports=reports)).command
    assert (command.target if isinstance(command, Promote) else None) == founder


@pytest.mark.parametrize(("epoch", "seconds", "gives_up"), [(1, 60.0, False), (1, 91.0, True), (2, 31.0, True)])
def test_the_first_founder_of_a_cluster_gets_more_time(epoch: int, seconds: float, gives_up: bool) -> None:
    state = msgspec.structs.replace(STATE, phase=Phase.PROMOTING, epoch=epoch, sync_set=("db1",), locked=("db2", "db3"))
    reports = [a_report(m, state=state, seen=OUTSIDE) for m in state.data_members]
    view = a_view(state, reports=reports, version_seconds=seconds)
    assert isinstance(decide(state, view).command, BeginFailover) == gives_up


@pytest.mark.parametrize(("cause", "founder"), [(Cause.GROUP_LOST, "db1"), (Cause.PROMOTION_STUCK, "db2")])
def test_another_member_founds_the_group_if_the_first_one_could_not(cause: Cause, founder: str) -> None:
    state = msgspec.structs.replace(LOST, failover_cause=cause.value)
    reports = [a_report(m, state=state, seen=OUTSIDE, fenced=state.epoch) for m in state.data_members]
    command = decide(state, a_view(state, reports=reports)).command
    assert isinstance(command, Promote)
    assert command.target == founder


@pytest.mark.parametrize(("behind", "founder"), [((), "db1"), (("db1",), "db2"), (("db1", "db2", "db3"), "db1")])
def test_a_member_that_has_applied_everything_founds_the_group(behind: tuple[str, ...], founder: str) -> None:
    """MySQL accepts no writes before the founder has applied what it received. That may take hours."""
    reports = [
        a_report(m, state=LOST, seen=a_replica(channel=None, received="A:101"), fenced=LOST.epoch)
        if m in behind
        else a_report(m, state=LOST, seen=a_replica(channel=None, executed="A:1-101"), fenced=LOST.epoch)
        for m in LOST.data_members
    ]
    command = decide(LOST, a_view(LOST, reports=reports)).command
    assert isinstance(command, Promote)
    assert command.target == founder


def test_a_client_does_not_keep_a_founder_from_applying_what_it_received() -> None:
    state = a_change(Phase.PROMOTING, engine=Engine.GROUP, primary="db1", locked=("db2", "db3"))
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.RECOVERING, is_primary=False)
    seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
    proofs = Proofs(accounts=state.accounts, locked=state.locked)
    for held_up in (False, True):
        context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, held_up=held_up)
        assert decide_local(state, "db1", seen, context).actions == ((do.FreeApplier(),) if held_up else ())


@pytest.mark.parametrize(
    ("own", "expected"),
    [(GroupState.RECOVERING, None), (GroupState.ONLINE, CompletePromotion), (GroupState.ERROR, BeginFailover)],
)
def test_all_members_count_until_the_founder_has_applied_everything(own: GroupState, expected: type | None) -> None:
    """That may take hours. If it fails, another member founds the group."""
    state = a_change(Phase.PROMOTING, engine=Engine.GROUP, primary="db1", locked=("db2", "db3"))
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", own, is_primary=True)
    seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
    reports = [a_report("db1", state=state, seen=seen), *(a_report(m, state=state, seen=OUTSIDE) for m in state.locked)]
    command = decide(state, a_view(state, reports=reports)).command
    assert (type(command) if command else None) is expected


@pytest.mark.parametrize(
    ("lost", "reason", "command"),
    [("db1", Reason.NOT_REPORTING, "`raftctl force-members db2 db3`"), ("db3", Reason.CHANGE_UNDER_WAY, "")],
)
def test_the_leader_names_the_command_that_continues_without_a_lost_founder(
    lost: str, reason: Reason, command: str
) -> None:
    """While the founder works, nobody has to wait for another member."""
    state = a_change(Phase.PROMOTING, engine=Engine.GROUP, primary="db1", locked=("db2", "db3"))
    reports = [a_report(m, state=state, seen=OUTSIDE) for m in state.data_members]
    verdict = decide(state, a_view(state, reports=reports, missing=[lost], version_seconds=5.0))
    (refusal,) = verdict.refusals
    assert (verdict.command, refusal.reason) == (None, reason)
    assert command in refusal.text


@pytest.mark.parametrize(("others", "goes_on"), [(("db3",), True), ((), False)])
def test_the_last_of_two_members_goes_on_alone_only_if_no_third_one_may_join(
    others: tuple[str, ...], goes_on: bool
) -> None:
    """db3 is outside. While the log lets it join, the lost db1 may have let it in."""
    state = msgspec.structs.replace(
        STATE, locked=others, sync_set=tuple(m for m in STATE.sync_set if m not in others), required_acks=1
    )
    lost = GroupMember("other", "db1:3306", GroupState.UNREACHABLE, is_primary=True)
    group = GroupView("own", members=(lost, GroupMember("own", "db2:3306", GroupState.ONLINE, is_primary=False)))
    seen = msgspec.structs.replace(OUTSIDE, server_uuid="own", group=group)
    reports = [a_report("db2", state=state, seen=seen), a_report("db3", state=state, seen=OUTSIDE)]
    command = decide(state, a_view(state, reports=reports)).command
    assert isinstance(command, BeginFailover) == goes_on


@pytest.mark.parametrize("mysql", [MySQLState.UNRESPONSIVE, MySQLState.REBUILDING])
@pytest.mark.parametrize(
    ("others", "age", "listening", "begins"),
    [
        (("db2", "db3"), 30.0, 30.0, True),
        (("db2", "db3"), 29.9, 60.0, False),
        (("db2", "db3"), 60.0, 29.9, False),
        (("db2",), 60.0, 60.0, False),
        ((), 60.0, 60.0, False),
    ],
    ids=["lost", "slow", "a new leader", "another one is silent", "all others are silent"],
)
def test_a_lost_group_does_not_wait_for_a_mysqld_that_hangs_or_is_rebuilt(
    mysql: MySQLState, others: tuple[str, ...], age: float, listening: float, begins: bool
) -> None:
    """The others are outside. So the group may work, and only be slow. A CLONE may wait for the lost group itself."""
    away = a_report("db1", state=STATE, mysql=mysql)
    reports = [away, *(a_report(m, state=STATE, seen=OUTSIDE) for m in others)]
    missing = [m for m in ("db2", "db3") if m not in others]
    view = a_view(STATE, reports=reports, missing=missing, receiving_ages={"db1": age}, listening=listening)
    assert isinstance(decide(STATE, view).command, BeginFailover) == begins


@pytest.mark.parametrize(("age", "begins"), [(9.9, False), (10.0, True)])
def test_a_member_that_has_lost_its_group_proves_that_the_others_hang(age: float, begins: bool) -> None:
    lost = [GroupMember(m, f"{m}:3306", GroupState.UNREACHABLE, is_primary=m == "db1") for m in ("db1", "db2")]
    group = GroupView("own", members=(*lost, GroupMember("own", "db3:3306", GroupState.ONLINE, is_primary=False)))
    seen = msgspec.structs.replace(OUTSIDE, server_uuid="own", group=group)
    reports = [a_report(m, state=STATE, mysql=MySQLState.UNRESPONSIVE) for m in ("db1", "db2")]
    reports.append(a_report("db3", state=STATE, seen=seen))
    view = a_view(STATE, reports=reports, receiving_ages=dict.fromkeys(STATE.data_members, age))
    assert isinstance(decide(STATE, view).command, BeginFailover) == begins


@pytest.mark.parametrize(
    ("mysql", "elected", "follows"),
    [
        (MySQLState.UNRESPONSIVE, ("db2",), True),
        (MySQLState.UNRESPONSIVE, ("db2", "db3"), False),
        (MySQLState.REPLICA, ("db2",), False),
    ],
    ids=["it hangs", "another primary accepts writes", "it applies what it received"],
)
def test_the_log_follows_an_elected_member_that_hangs(
    mysql: MySQLState, elected: tuple[str, ...], follows: bool
) -> None:
    """MySQL does not notice that. Its controller kills only the log's primary, which db1 was."""
    inside = tuple(GroupMember(m, f"{m}:3306", GroupState.ONLINE, is_primary=m in elected) for m in ("db2", "db3"))
    replicas = {m: a_replica(server_uuid=m, channel=None, group=GroupView(m, members=inside)) for m in ("db2", "db3")}
    reports = [
        a_report("db1", state=STATE, seen=OUTSIDE),
        a_report("db2", state=STATE, seen=replicas["db2"], mysql=mysql),
    ]
    view = a_view(STATE, reports=[*reports, a_report("db3", state=STATE, seen=replicas["db3"])])
    command = decide(STATE, view).command
    assert (command.primary if isinstance(command, FollowGroup) else None) == ("db2" if follows else None)


@pytest.mark.parametrize(
    ("heard_seconds", "own", "goes_on"),
    [(1.9, GroupState.ONLINE, False), (2.0, GroupState.ONLINE, True), (2.0, GroupState.RECOVERING, False)],
)
def test_nobody_goes_on_alone_who_has_just_returned(heard_seconds: float, own: GroupState, goes_on: bool) -> None:
    """After an outage of the network, others return as well. And a member that still recovers lacks writes."""
    state = a_state(data=2, engine=Engine.GROUP, required_acks=0)
    lost = GroupMember("other", "db1:3306", GroupState.UNREACHABLE, is_primary=True)
    group = GroupView("own", members=(lost, GroupMember("own", "db2:3306", own, is_primary=False)))
    seen = msgspec.structs.replace(OUTSIDE, server_uuid="own", group=group)
    view = a_view(state, reports=[a_report("db2", state=state, seen=seen)], missing=["db1"])
    returned = msgspec.structs.replace(view.members["db2"], heard_seconds=heard_seconds)
    command = decide(state, msgspec.structs.replace(view, members={"db2": returned})).command
    assert isinstance(command, BeginFailover) == goes_on


def test_after_an_interrupted_clone_a_member_first_becomes_read_only() -> None:
    """CLONE needs super_read_only OFF. While one runs, the controller carries out no plan."""
    interrupted = msgspec.structs.replace(OUTSIDE, super_read_only=False)
    assert decide_local(STATE, "db3", interrupted, HALF_COPIED).actions == (Fence("it is in no group"),)


def test_a_member_that_joined_with_an_unfinished_clone_leaves_to_be_rebuilt() -> None:
    """After an outage nobody could rely on its data. The primary stays."""
    for name, leaves in (("db3", True), ("db1", False)):
        me = GroupMember(OUTSIDE.server_uuid, f"{name}:3306", GroupState.ONLINE, is_primary=name == "db1")
        seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
        assert (do.LeaveGroup() in decide_local(STATE, name, seen, HALF_COPIED).actions) == leaves


@pytest.mark.parametrize(
    ("required", "executed", "action"),
    [("", "A:1-2", do.JoinGroup), ("", "A:1-5000", do.Rebuild), ("A:1", "A:1-2", do.Rebuild)],
    ids=["a new group", "it has grown", "it began with data"],
)
def test_an_empty_member_copies_the_data_unless_the_group_is_new(required: str, executed: str, action: type) -> None:
    state = a_state(engine=Engine.GROUP, required_gtids=gtids(required))
    proofs = Proofs(accounts=state.accounts, locked=(), primary_executed=gtids(executed))
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs)
    empty = a_replica(executed="", channel=None, offline_mode=True)
    (found,) = decide_local(state, "db3", empty, context).actions
    assert isinstance(found, action)


GOOD, EXPIRED = ServerCertificate(b"c", b"a"), ServerCertificate(b"c")


def actions(
    *,
    settings: dict[str, str],
    weight: int = 0,
    password_in_use: bool = True,
    is_primary: bool = True,
    disk_stalled: bool = False,
) -> tuple[do.Action, ...]:
    """Return what db1, a member of a working group, does. Its mysqld has these settings."""
    state = a_state(engine=Engine.GROUP, settings=some_settings(group_member_expel_timeout=5))
    members = {name: msgspec.structs.replace(m, priority=weight) for name, m in state.members.items()}
    state = msgspec.structs.replace(state, members=members)
    group = GroupView(
        "u", members=(GroupMember("u", "db1:3306", GroupState.ONLINE, is_primary=is_primary),), settings=settings
    )
    proofs = Proofs(accounts=state.accounts, locked=())
    context = LocalContext(
        authority=Authority.CONFIRMED, password_in_use=password_in_use, proofs=proofs, disk_stalled=disk_stalled
    )
    return decide_local(state, "db1", msgspec.structs.replace(OUTSIDE, server_uuid="u", group=group), context).actions


def test_a_members_settings_follow_the_log() -> None:
    right = {"member_expel_timeout": "5", "member_weight": "50", "start_on_boot": "OFF"}
    assert actions(settings=right) == ()
    assert actions(settings=right | {"member_expel_timeout": "0"}) == (
        do.ChangeGroupSettings((("member_expel_timeout", "5"),)),
    )
    assert actions(settings=right, weight=90) == (do.ChangeGroupSettings((("member_weight", "100"),)),)


def test_a_member_whose_disk_is_full_is_not_to_be_elected() -> None:
    """It could not apply what it has received. A primary is replaced in another way."""
    usual, last = {"member_weight": "50"}, {"member_weight": "1"}
    lowered, restored = (do.ChangeGroupSettings((("member_weight", weight),)) for weight in ("1", "50"))
    assert actions(settings=usual, is_primary=False, disk_stalled=True) == (lowered,)
    assert actions(settings=last, is_primary=False, disk_stalled=True) == ()
    assert actions(settings=last, is_primary=False) == (restored,)
    assert actions(settings=usual, disk_stalled=True) == ()


@pytest.mark.parametrize(
    ("certificates", "mode"),
    [
        ({"db1": GOOD, "db2": GOOD}, None),
        ({"db1": GOOD, "db2": GOOD, "db3": GOOD}, "VERIFY_CA"),
        ({"db1": GOOD, "db2": EXPIRED, "db3": GOOD}, "REQUIRED"),
        ({"db1": generated(), "db2": generated(), "db3": generated()}, "REQUIRED"),
        ({"db1": generated(), "db2": generated()}, "REQUIRED"),
    ],
    ids=["one is unknown", "good", "one has expired", "each has generated its own", "two such are known"],
)
def test_members_verify_each_other_while_that_is_possible(
    certificates: dict[str, ServerCertificate], mode: str | None
) -> None:
    """A certificate that expires must not keep its member out of the group."""
    state = a_state(engine=Engine.GROUP, certificates=certificates)
    found = online_settings(state, "db1")
    assert found.get("ssl_mode") == mode
    assert bool(found.get("recovery_ssl_ca")) is (mode == "VERIFY_CA")


def test_only_a_new_cluster_waits_for_certificates() -> None:
    def awaited(**changes: object) -> list[str]:
        return missing_certificates(a_state(engine=Engine.GROUP, certificates={"db1": GOOD}, **changes))

    assert awaited(epoch=1, phase=Phase.PROMOTING) == ["db2", "db3"]
    assert awaited(epoch=1, phase=Phase.STEADY) == awaited(epoch=2, phase=Phase.PROMOTING) == []


def test_the_primary_changes_the_mode_of_its_group() -> None:
    assert actions(settings={"single_primary_mode": "ON"}) == ()
    assert actions(settings={"single_primary_mode": "OFF"}) == (do.ChangeGroupMode(single_primary=True),)


def test_what_acknowledged_writes_depend_on_is_restored() -> None:
    me = GroupMember(OUTSIDE.server_uuid, "db2:3306", GroupState.ONLINE, is_primary=False)
    seen = msgspec.structs.replace(
        OUTSIDE,
        group=GroupView(OUTSIDE.server_uuid, members=(me,)),
        changed_settings=("sync_binlog = 0",),
        persisted_settings=("super_read_only",),
    )
    proofs = Proofs(accounts=STATE.accounts, locked=())
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, due=Due(accounts_check=True))
    members = tuple((name, STATE.members[name].uid) for name in STATE.members)
    assert decide_local(STATE, "db2", seen, context).actions == (
        do.KeepSettings(("sync_binlog = 0",), changed=("sync_binlog",)),
        do.CheckAccounts(members),
        do.UnlockAccounts(STATE.data_members),
        do.UseGroupAccount(),  # the others are to join
        do.KeepSettings(("super_read_only was persisted",), persisted=("super_read_only",)),
    )


def test_clients_that_block_an_elected_primary_are_ended() -> None:
    """It accepts writes only when it has applied what it received. A client's table lock can prevent that for hours."""
    for is_primary, ended in ((True, (do.FreeApplier(),)), (False, ())):
        me = GroupMember(OUTSIDE.server_uuid, "db2:3306", GroupState.ONLINE, is_primary=is_primary)
        seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
        proofs = Proofs(accounts=STATE.accounts, locked=())
        context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, held_up=True)
        assert decide_local(STATE, "db2", seen, context).actions == ended


TRIED = GroupContext(relief=Relief.TRIED)  # ending the sessions has not helped


def test_a_member_whose_group_hangs_is_restarted_unless_failover_is_off() -> None:
    """Afterwards, it founds the group again, which is a failover."""
    paused = msgspec.structs.replace(STATE, paused=Pause("test", "dba", 0))
    by_hand = msgspec.structs.replace(STATE, settings=some_settings(failover_automatic=False))
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.ONLINE, is_primary=True)
    seen = msgspec.structs.replace(OUTSIDE, read_only=False, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
    proofs = Proofs(accounts=STATE.accounts, locked=())
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, stall=Stall("commit", 60.0, ""), group=TRIED)
    for state, ended in ((STATE, (do.LeaveGroup(kill=True),)), (paused, ()), (by_hand, ())):
        assert decide_local(state, "db1", seen, context).actions == ended


@pytest.mark.parametrize(("size", "gives_way"), [(2, False), (3, True)])
def test_an_elected_primary_that_cannot_apply_gives_way_if_a_majority_is_left(size, gives_way) -> None:
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.ONLINE, is_primary=True)
    others = [GroupMember(f"u{n}", f"db{n}:3306", GroupState.ONLINE, is_primary=False) for n in range(2, size + 1)]
    seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me, *others)))
    proofs = Proofs(accounts=STATE.accounts, locked=())
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, stall=Stall("innodb", 20.0, ""), group=TRIED)
    assert (do.LeaveGroup(kill=True) in decide_local(STATE, "db1", seen, context).actions) == gives_way


@pytest.mark.parametrize("is_due", [True, False])
def test_a_primary_finds_out_whether_its_group_works(is_due: bool) -> None:
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.ONLINE, is_primary=True)
    seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
    proofs = Proofs(accounts=STATE.accounts, locked=())
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, due=Due(commit_test=is_due))
    assert decide_local(STATE, "db1", seen, context).actions == ((do.FlushPendingAcks(),) if is_due else ())


@pytest.mark.parametrize("needs_purged", [True, False])
def test_a_member_that_needs_purged_binary_logs_is_rebuilt_by_raftctl_and_not_by_mysql(needs_purged: bool) -> None:
    proofs = Proofs(accounts=STATE.accounts, locked=(), primary_executed=OUTSIDE.holds)
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, group=GroupContext(needs_purged=needs_purged))
    (action,) = decide_local(STATE, "db2", OFFLINE, context).actions
    assert isinstance(action, do.Rebuild) == needs_purged


@pytest.mark.parametrize("elected", [False, True], ids=["before the election", "it is becoming read-only"])
def test_clients_that_lock_tables_on_the_old_primary_are_ended(elected: bool) -> None:
    state = a_change(Phase.SWITCHOVER, engine=Engine.GROUP, epoch=1, target="db2")
    if elected:
        state = a_state(engine=Engine.GROUP, primary="db2")
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.ONLINE, is_primary=not elected)
    group = GroupView(OUTSIDE.server_uuid, members=(me,))
    seen = msgspec.structs.replace(OUTSIDE, group=group, read_only=False, super_read_only=elected)
    context = LocalContext(authority=Authority.CONFIRMED, proofs=Proofs(), due=Due(accounts_check=True))
    assert decide_local(state, "db1", seen, context).actions == (do.FreeWriters(),), "MySQL refuses all others"


def test_a_backup_does_not_keep_the_last_of_two_members_from_going_on() -> None:
    """It must lock the lost member's account first, and a backup prevents that."""
    two = a_state(data=2, engine=Engine.GROUP, required_acks=0)
    alone = applied(two, BeginFailover(based_on=two.version, cause=Cause.LAST_OF_TWO, target="db2"))
    members = tuple(
        GroupMember(uuid, f"{name}:3306", state, is_primary=name == "db1")
        for uuid, name, state in (("u1", "db1", GroupState.UNREACHABLE), ("u2", "db2", GroupState.ONLINE))
    )
    seen = msgspec.structs.replace(OFFLINE, server_uuid="u2", group=GroupView("u2", members=members))
    context = LocalContext(authority=Authority.CONFIRMED, proofs=Proofs(accounts=alone.accounts, locked=()))
    assert decide_local(alone, "db2", seen, context).actions == (do.FreeAccounts(), do.LockAccounts(("db1",)))


def test_a_lost_primary_that_returns_is_not_followed_once_it_is_locked_out() -> None:
    """db2 has just been chosen to go on alone. The log would reject db1 again and again."""
    two = a_state(data=2, engine=Engine.GROUP, required_acks=0)
    alone = applied(two, BeginFailover(based_on=two.version, cause=Cause.LAST_OF_TWO, target="db2"))
    members = tuple(
        GroupMember(uuid, f"{name}:3306", GroupState.ONLINE, is_primary=name == "db1")
        for uuid, name in (("u1", "db1"), ("u2", "db2"))
    )
    servers = {
        "db1": a_source(server_uuid="u1", group=GroupView("u1", members=members)),
        "db2": a_replica(server_uuid="u2", channel=None, group=GroupView("u2", members=members)),
    }
    reports = [a_report(name, state=alone, seen=seen) for name, seen in servers.items()]
    assert decide(alone, a_view(alone, reports=reports)).command is None


@pytest.mark.parametrize("read_only", [True, False], ids=["to administrators", "to everybody"])
@pytest.mark.parametrize(
    ("name", "role", "was_on", "closes"),
    [("db2", "", False, True), ("db2", "", True, False), ("db2", "primary", False, False), ("db1", "", False, False)],
    ids=["opened", "just opened", "elected", "the old primary"],
)
def test_a_secondary_that_was_opened_refuses_writes_again(
    name: str, role: str, was_on: bool, closes: bool, read_only: bool
) -> None:
    """Somebody opened it, or the controller died while it changed accounts. In an election, MySQL does this itself."""
    me = GroupMember(OUTSIDE.server_uuid, f"{name}:3306", GroupState.ONLINE, is_primary=role == "primary")
    group = GroupView(OUTSIDE.server_uuid, members=(me,))
    seen = msgspec.structs.replace(OUTSIDE, group=group, read_only=read_only, super_read_only=False)
    proofs = Proofs(accounts=STATE.accounts, locked=())
    context = LocalContext(authority=Authority.CONFIRMED, proofs=proofs, was_super_read_only=was_on)
    on = do.KeepSettings(("super_read_only = 0",), changed=("super_read_only",))
    assert decide_local(STATE, name, seen, context).actions == ((on,) if closes else ())
    change = a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db3")
    assert on not in decide_local(change, name, seen, context).actions


@pytest.mark.parametrize("cause", [Cause.LAST_PRIMARY, Cause.LAST_OF_TWO])
@pytest.mark.parametrize(
    ("mysql", "returned", "seconds", "begins"),
    [
        (MySQLState.UNRESPONSIVE, True, 31.0, True),
        (MySQLState.UNRESPONSIVE, True, 30.0, False),
        (MySQLState.UNRESPONSIVE, False, 31.0, False),
        (MySQLState.DOWN, True, 31.0, False),
    ],
    ids=["it hangs", "a slow one", "the other one is away", "it starts"],
)
def test_a_lost_member_that_returns_counts_if_the_other_one_does_not_go_on(
    cause: Cause, mysql: MySQLState, returned: bool, seconds: float, begins: bool
) -> None:
    """Then db1 may be killed, and the group is founded again: both together have every write."""
    two = a_state(data=2, engine=Engine.GROUP, required_acks=0)
    alone = applied(two, BeginFailover(based_on=two.version, cause=cause, target="db1"))
    reports = [
        a_report("db1", state=alone, mysql=mysql),
        a_report("db2", state=alone, seen=OUTSIDE, fenced=alone.epoch, holds=OUTSIDE.holds),
    ]
    view = a_view(alone, reports=reports, missing=[] if returned else ["db2"], version_seconds=seconds)
    command = decide(alone, view).command
    assert (isinstance(command, BeginFailover) and command.cause is Cause.GROUP_LOST) == begins


def test_a_primary_that_stays_read_only_is_opened() -> None:
    """Somebody has closed it, or MySQL failed to open it after an election. In a switchover it must stay closed."""
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.ONLINE, is_primary=True)
    seen = msgspec.structs.replace(OUTSIDE, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
    proofs = Proofs(accounts=STATE.accounts, locked=())
    context = LocalContext(
        authority=Authority.CONFIRMED, proofs=proofs, group=GroupContext(closure=Closure.UNEXPLAINED)
    )
    assert decide_local(STATE, "db1", seen, context).actions == (do.EnableWrites(0),)
    paused = msgspec.structs.replace(STATE, paused=Pause("a person has closed it", "dba", 0))
    assert decide_local(paused, "db1", seen, context).actions == ()
    for previous in ("db1", "db2"):
        change = a_change(Phase.SWITCHOVER, engine=Engine.GROUP, epoch=1, previous_primary=previous)
        assert do.EnableWrites(0) not in decide_local(change, "db1", seen, context).actions


@pytest.mark.parametrize("closed", [False, True])
def test_clients_that_lock_tables_do_not_keep_an_expelled_primary_out(closed: bool) -> None:
    """MySQL waits for them before it lets this server leave its group."""
    me = GroupMember(OUTSIDE.server_uuid, "db1:3306", GroupState.ERROR, is_primary=False)
    seen = msgspec.structs.replace(OFFLINE, read_only=closed, group=GroupView(OUTSIDE.server_uuid, members=(me,)))
    actions = decide_local(STATE, "db1", seen, COMPARED).actions
    assert actions == ((do.LeaveGroup(),) if closed else (do.FreeWriters(), do.LeaveGroup()))


def test_a_member_uses_its_new_password() -> None:
    assert actions(settings={}, password_in_use=False) == (do.UseGroupAccount(),)


def test_a_member_whose_data_do_not_fit_is_rebuilt() -> None:
    """Its applier has stopped with "user exists already", and would do so after each join."""
    for errors, action in (((1396, 3030), do.Rebuild), ((1205,), do.KeepAccounts), ((), do.KeepAccounts)):
        seen = msgspec.structs.replace(OFFLINE, group=GroupView(OUTSIDE.server_uuid, applier_errors=errors))
        assert isinstance(decide_local(STATE, "db3", seen, COMPARED).actions[0], action), errors


def test_a_member_that_was_async_ends_that_replication_before_it_joins() -> None:
    stopped = a_replica(channel=a_channel(receiver="OFF"), offline_mode=True)
    assert decide_local(STATE, "db3", stopped, COMPARED).actions == (do.ForgetSource(),)
    failed = a_replica(channel=a_channel(receiver="OFF", applier_error_code=1062), offline_mode=True)
    assert isinstance(decide_local(STATE, "db3", failed, COMPARED).actions[0], do.Rebuild)


def test_what_a_replica_received_after_the_comparison_is_not_errant() -> None:
    earlier = Proofs(asked_epoch=STATE.epoch, primary_executed=gtids("A:1"), receiver_epoch=STATE.epoch)
    context = LocalContext(authority=Authority.CONFIRMED, proofs=earlier)
    assert decide_local(STATE, "db3", a_replica(offline_mode=True), context).actions == (do.StopReceiver(),)
    stopped = a_replica(channel=a_channel(receiver="OFF"), offline_mode=True)
    assert decide_local(STATE, "db3", stopped, context).actions == (do.AskPrimary("db1"),)


def test_a_member_that_recovers_leaves_if_its_data_do_not_fit() -> None:
    me = GroupMember(OUTSIDE.server_uuid, "db3:3306", GroupState.RECOVERING, is_primary=False)
    group = GroupView(OUTSIDE.server_uuid, members=(me,), applier_errors=(1062,))
    plan = decide_local(STATE, "db3", msgspec.structs.replace(OUTSIDE, group=group), HALF_COPIED)
    assert plan.actions == (do.LeaveGroup(),)


def test_a_member_outside_is_joining_while_there_is_a_primary() -> None:
    assert describe(STATE, "db3", OUTSIDE) is MySQLState.JOINING
    assert describe(LOST, "db3", OUTSIDE) is MySQLState.FENCED


@pytest.mark.parametrize(("backlog_seconds", "gives_up"), [(900.0, False), (None, True), (0.0, True)])
def test_a_founder_gets_as_long_as_its_backlog_shrinks(backlog_seconds: float | None, gives_up: bool) -> None:
    replace = msgspec.structs.replace
    state = replace(LOST, phase=Phase.PROMOTING, primary="db1")
    reports = [a_report(m, state=state, seen=OUTSIDE) for m in state.data_members]
    reports[0] = replace(reports[0], mysql=replace(reports[0].mysql, backlog_seconds=backlog_seconds))
    assert (decide(state, a_view(state, reports=reports)).command is not None) == gives_up


@pytest.mark.parametrize(("seconds", "reasons"), [(0.1, []), (60.0, [Reason.NOT_REPORTING])])
def test_a_working_group_is_not_called_lost_until_its_members_have_had_time_to_report(seconds, reasons) -> None:
    before = a_state(engine=Engine.GROUP)
    inside = tuple(
        GroupMember(name, f"{name}:3306", GroupState.ONLINE, is_primary=name == "db1") for name in before.members
    )
    views = {name: GroupView(name, view_id="100:3", members=inside, was_whole=True) for name in before.members}
    reports = [a_report(name, state=before, seen=a_replica(channel=None, group=one)) for name, one in views.items()]
    state = msgspec.structs.replace(before, version=before.version + 1)
    verdict = decide(state, a_view(state, reports=reports, version_seconds=seconds))
    assert (verdict.command, [one.reason for one in verdict.refusals]) == (None, reasons)
