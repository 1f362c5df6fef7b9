"""Which MySQL groups bootstrap adopts, and what they keep."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.bootstrap.checks.finding import Finding, Severity
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.preflight import check_cluster
from raftctl.bootstrap.primary import (
    FirstPrimary,
    GroupRefusal,
    choose_primary,
    find_group,
    kept_priorities,
    kept_settings,
)
from raftctl.bootstrap.run import _describe_adoption
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.errors import RefusedError
from raftctl.inventory.load import parse_inventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.observe.server_facts import ServerFacts, UserTables
from raftctl.mysql.server_config import PLUGINS
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.secret import Secret
from tests.support.builders.bootstrap_builders import a_mysql_facts

NAME = "8a94f357-aab4-11f0-9a3c-02fc00000001"
CLUSTER = parse_inventory(b"""
orders:
  vars: {raftctl: {engine: group, group: {consistency: AFTER}}}
  hosts:
    db1: {ansible_host: 192.0.2.1}
    db2: {ansible_host: 192.0.2.2}
    db3: {ansible_host: 192.0.2.3, raftctl_priority: 7}
    w1: {ansible_host: 192.0.2.4, raftctl_role: witness}
    w2: {ansible_host: 192.0.2.5, raftctl_role: witness}
""").cluster()
SETTINGS = {
    "group_name": NAME,
    "communication_stack": "MYSQL",
    "member_weight": "70",
    "member_expel_timeout": "5",
    "consistency": "EVENTUAL",
}
DATA = GTIDSet.parse(f"{NAME}:1-9")


def members(*states: str, primaries: int = 1) -> tuple[GroupMember, ...]:
    return tuple(
        GroupMember(f"uuid-{i}", f"192.0.2.{i}:3306", GroupState(state), is_primary=i <= primaries)
        for i, state in enumerate(states, 1)
    )


ALL = members("ONLINE", "ONLINE", "ONLINE")


def server(number: int, view: tuple[GroupMember, ...] = ALL, *, view_id: str = "17:3", **settings: str) -> ServerFacts:
    """Return the facts about db<number>, which is in a group if `view` is not empty."""
    group = GroupView(f"uuid-{number}", view_id=view_id, members=view, settings=SETTINGS | settings) if view else None
    return a_mysql_facts(number, group=group, gtid_executed=DATA)


def servers(*found: ServerFacts) -> dict[str, ServerFacts]:
    return {f"db{i}": one for i, one in enumerate(found, 1)}


def test_a_group_keeps_its_name_and_settings() -> None:
    first = choose_primary(CLUSTER.hosts, servers(server(1), server(2), server(3)))
    assert (first.name, first.seeds, first.resets) == ("db1", (), ())
    group = first.group
    assert group is not None
    assert (group.members, group.xcom_addresses) == (("db1", "db2", "db3"), {})
    kept = kept_settings(CLUSTER, group)
    assert kept == msgspec.structs.replace(
        CLUSTER.settings, group_name=NAME, group_member_expel_timeout=5, group_consistency="AFTER"
    )
    assert [m.priority for m in kept_priorities(CLUSTER.members().values(), group)] == [20, 20, 7, 0, 0]


def test_a_setting_that_the_inventory_names_wins_even_if_it_is_the_default() -> None:
    cluster = parse_inventory(b"""
orders:
  vars: {raftctl: {engine: group, group: {member_expel_timeout: 0}}}
  hosts: {db1: {ansible_host: 192.0.2.1}, db2: {ansible_host: 192.0.2.2}, db3: {ansible_host: 192.0.2.3}}
""").cluster()
    group = find_group(cluster.hosts, servers(*(server(i, consistency="BEFORE") for i in (1, 2, 3))))
    assert group is not None
    kept = kept_settings(cluster, group)
    assert (kept.group_member_expel_timeout, kept.group_consistency) == (0, "BEFORE")


@pytest.mark.parametrize(
    ("named", "expected"),
    [
        ("{}", ("BEFORE_ON_PRIMARY_FAILOVER", "OFFLINE_MODE")),
        ("{consistency: EVENTUAL, exit_state_action: READ_ONLY}", ("EVENTUAL", "READ_ONLY")),
    ],
)
def test_a_value_that_serves_old_rows_stays_only_if_the_inventory_names_it(named: str, expected: tuple) -> None:
    text = f"orders: {{vars: {{raftctl: {{engine: group, group: {named}}}}}, hosts: {{db1: , db2: , db3: }}}}"
    cluster = parse_inventory(text.encode()).cluster()
    group = find_group(cluster.hosts, servers(*(server(i, exit_state_action="READ_ONLY") for i in (1, 2, 3))))
    assert group is not None
    kept = kept_settings(cluster, group)
    assert (kept.group_consistency, kept.group_exit_state_action) == expected
    plan = _describe_adoption(cluster, FirstPrimary("db1", "", group=group), None)
    assert any(line.startswith("group.consistency") for line in plan) == (named == "{}")


def test_a_group_with_several_primaries_keeps_them() -> None:
    view = members("ONLINE", "ONLINE", "ONLINE", primaries=3)
    group = find_group(CLUSTER.hosts, servers(*(server(i, view, single_primary_mode="OFF") for i in (1, 2, 3))))
    assert group is not None
    assert (group.primary, kept_settings(CLUSTER, group).group_single_primary_mode) == ("db1", False)


def test_with_xcom_the_members_keep_their_addresses() -> None:
    found = [server(i, communication_stack="XCOM", local_address=f"192.0.2.{i}:33061") for i in (1, 2, 3)]
    group = find_group(CLUSTER.hosts, servers(*found))
    assert group is not None
    assert group.xcom_addresses == {f"db{i}": f"192.0.2.{i}:33061" for i in (1, 2, 3)}


def test_a_server_outside_of_the_group_joins_later() -> None:
    two = members("ONLINE", "ONLINE")
    group = find_group(CLUSTER.hosts, servers(server(1, two), server(2, two), server(3, ())))
    assert group is not None
    assert group.members == ("db1", "db2")
    assert find_group(CLUSTER.hosts, servers(server(1, ()), server(2, ()))) is None


FOUR = members("ONLINE", "ONLINE", "ONLINE", "ONLINE")
FOREIGN = GroupMember("uuid-9", "192.0.2.9:3306", GroupState.ONLINE, is_primary=False)
AHEAD = msgspec.structs.replace(server(3, ()), gtid_executed=GTIDSet.parse(f"{NAME}:1-11"))
REFUSALS = {
    GroupRefusal.SEVERAL_GROUPS: servers(server(1), server(2, view_id="18:1")),
    GroupRefusal.NOT_ONLINE: servers(*(server(i, members("ONLINE", "RECOVERING")) for i in (1, 2))),
    GroupRefusal.UNKNOWN_MEMBER: servers(server(1, (*ALL, FOREIGN)), server(2, (*ALL, FOREIGN)), server(3)),
    GroupRefusal.WRONG_ROLE: servers(*(server(i, FOUR) for i in (1, 2, 3))) | {"w1": server(4, FOUR)},
    GroupRefusal.DIVERGED: servers(*(server(i, members("ONLINE", "ONLINE")) for i in (1, 2)), AHEAD),
}


@pytest.mark.parametrize(("reason", "found"), REFUSALS.items(), ids=REFUSALS)
def test_a_group_is_refused(reason: GroupRefusal, found: dict[str, ServerFacts]) -> None:
    with pytest.raises(RefusedError) as caught:
        find_group(CLUSTER.hosts, found)
    assert (caught.value.reason, bool(caught.value.hint)) == (reason.value, True)


def test_of_a_stopped_group_the_member_that_received_everything_founds_it_again() -> None:
    """It has not applied everything yet. The others may have applied more."""
    stopped = [server(i, ()) for i in (1, 2, 3)]
    stopped[1] = msgspec.structs.replace(
        stopped[1], gtid_executed=GTIDSet.parse(f"{NAME}:1-5"), group_received=GTIDSet.parse(f"{NAME}:3-10")
    )
    assert choose_primary(CLUSTER.hosts, servers(*stopped), in_group=True).name == "db2"
    assert choose_primary(CLUSTER.hosts, servers(*stopped)).name != "db2"


# --- the checks before ------------------------------------------------------------------------------


def complaints(*found: ServerFacts, engine: Engine = Engine.GROUP) -> dict[tuple[str, str], Finding]:
    cluster = msgspec.structs.replace(CLUSTER, engine=engine)
    plugins = frozenset({*PLUGINS, "group_replication"})
    facts = {
        name: HostFacts(name=name, mysql=msgspec.structs.replace(one, plugins=plugins))
        for name, one in servers(*found).items()
    } | {name: HostFacts(name=name) for name in ("w1", "w2")}
    findings = check_cluster(cluster, facts, Secrets(cluster_id="this", mysql_key=Secret("")))
    return {(found.host, found.check): found for found in findings if found.severity is not Severity.PASS}


def test_a_working_group_needs_no_other_settings() -> None:
    variables = server(1).variables | {"super_read_only": "OFF", "sync_relay_log": "10000", "skip_replica_start": "OFF"}
    assert complaints(msgspec.structs.replace(server(1), variables=variables), server(2), server(3)) == {}


def test_another_engine_cannot_adopt_it() -> None:
    assert complaints(server(1), server(2), server(3), engine=Engine.SEMI_SYNC).keys() == {
        (f"db{i}", "data") for i in (1, 2, 3)
    }


@pytest.mark.parametrize(
    ("tables", "what"),
    [
        (UserTables(9, not_innodb=("app.old",)), "tables that do not use InnoDB: app.old"),
        (UserTables(9, without_key=("app.log",)), "tables without a primary key: app.log"),
    ],
)
def test_a_group_does_not_write_to_such_tables(tables: UserTables, what: str) -> None:
    """A new group would refuse writes that worked until then. In a group that works already, they fail now too."""
    for view, severity in ((ALL, Severity.WARN), ((), Severity.FAIL)):
        odd = msgspec.structs.replace(server(1, view), tables=tables)
        found = complaints(odd, server(2, view), server(3, view))["db1", "data"]
        assert (found.severity, what in found.what) == (severity, True)
