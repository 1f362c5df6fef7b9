"""How InnoDB Cluster's metadata must change to match a group."""

from __future__ import annotations

import itertools
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import MemberRole
from raftctl.planner.group.router_metadata import Group, Plan, Server, group_of, plan
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.router_metadata import Changes, Instance, Metadata, Unsupported
from tests.support.builders.member_facts import cluster_state

A, B, C, D = (Server(uuid, f"192.0.2.{number}:3306") for number, uuid in enumerate("abcd", 1))


def row(number: int, server: Server, **changes: Any) -> Instance:
    return replace(Instance(id=number, server_uuid=server.server_uuid, address=server.address), **changes)


def metadata(*rows: Instance, **changes: Any) -> Metadata:
    return replace(Metadata(cluster_id="1", group_name="g", instances=rows, has_routers=True), **changes)


THREE = metadata(row(1, A), row(2, B), row(3, C))


def test_metadata_that_match_and_an_empty_schema_stay() -> None:
    assert plan(THREE, Group("g", (A, B, C))) == plan(None, Group("g", (A, B, C))) == Plan()
    assert not Plan().changes


def test_a_new_member_gets_a_row_with_the_x_port_of_its_like() -> None:
    assert plan(THREE, Group("g", (A, B, C, D))) == Plan(Changes(added=(row(0, D),)))
    with_x = metadata(row(1, A, address="192.0.2.1:3307", x_address="192.0.2.1:1"), row(2, B, x_address="b:33099"))
    assert plan(with_x, Group("g", (A, B, D))).changes.added == (row(0, D, x_address="192.0.2.4:33099"),)


def test_a_removed_member_loses_its_row_and_an_absent_one_keeps_it() -> None:
    assert plan(THREE, Group("g", (A, B))) == Plan(Changes(removed=(row(3, C),)))
    for absent in (C, Server("", C.address), Server("c", "db3:3306"), Server("new", "db3:3306", former_uuid="c")):
        assert plan(THREE, Group("g", (A, B), (absent,))) == Plan()


def test_no_row_is_removed_while_it_may_belong_to_an_absent_member() -> None:
    assert plan(THREE, Group("g", (A, B), (Server("", "db3:3306"),))) == Plan()


def test_a_rebuilt_member_keeps_its_row_and_its_host_name() -> None:
    rebuilt = Group("g", (A, Server("new", B.address)))
    assert plan(metadata(row(1, A), row(2, B)), rebuilt) == Plan(Changes(updated=(row(2, B, server_uuid="new"),)))
    named = row(2, B, address="db2.example.com:3306")
    known = Group("g", (A, Server("new", B.address, former_uuid="b")))
    assert plan(metadata(row(1, A), named), known) == Plan(Changes(updated=(replace(named, server_uuid="new"),)))


@pytest.mark.parametrize("address", ["192.0.2.99:3306", "[2001:db8::1]:3306", "db2.example.com:3307", ""])
def test_another_ip_address_or_port_is_corrected(address: str) -> None:
    found = plan(metadata(row(1, A), row(2, B, address=address, x_address="old:33060")), Group("g", (A, B)))
    assert [one.address for one in found.changes.updated] == [B.address]
    assert "old" not in found.changes.updated[0].x_address


def test_a_read_replica_stays_until_it_joins_the_group() -> None:
    replica = row(4, D, is_read_replica=True)
    assert plan(metadata(row(1, A), replica), Group("g", (A,))) == Plan()
    assert plan(metadata(row(1, A), replica), Group("g", (A, D))) == Plan(
        Changes(added=(row(0, D),), removed=(replica,))
    )


def test_a_new_name_is_left_to_a_person_once_a_router_has_registered() -> None:
    renamed = Group("new", (A, B))
    changes, trouble = plan(THREE, renamed)
    assert (changes, trouble and trouble.group_name) == (Changes(removed=(row(3, C),)), "new")
    assert plan(replace(THREE, has_routers=False), renamed) == Plan(replace(changes, group_name="new"))


def test_a_member_in_doubt_is_hidden_and_shown_again_unless_a_person_has_hidden_it() -> None:
    server = Server("uuid", "db9:3306")
    shown, by_person = row(1, server), row(1, server, is_hidden=True)
    hidden = row(1, server, is_hidden=True, is_ours_to_show=True)

    def updated(before: Instance, **gets_reads: bool) -> tuple[Instance, ...]:
        found = metadata(before)
        return plan(found, Group(found.group_name, (server,), gets_reads=gets_reads)).changes.updated

    assert (updated(shown, uuid=False), updated(hidden, uuid=True)) == ((hidden,), (shown,))
    assert updated(hidden) == updated(by_person, uuid=True) == updated(by_person, uuid=False) == ()


def test_the_primary_mode_follows() -> None:
    assert plan(THREE, Group("g", (A, B, C), is_multi_primary=True)) == Plan(Changes(is_multi_primary=True))
    back = plan(replace(THREE, is_multi_primary=True), Group("g", (A, B, C))).changes
    assert (bool(back), back.is_multi_primary) == (True, False)


def test_the_metadata_of_another_group_are_never_changed() -> None:
    changes, trouble = plan(THREE, Group("other", (D,)))
    assert (changes, trouble and trouble.group_name) == (Changes(), "other")
    assert plan(replace(THREE, has_routers=False), Group("other", (D,))) == Plan()
    assert plan(THREE, Group("other", (D,), follows_outside_metadata=True)) == Plan()
    assert plan(THREE, Group("other", (D,), first_name="g")).changes.added == (row(0, D),)


@pytest.mark.parametrize("kind", Unsupported)
def test_unsupported_metadata_are_only_reported(kind: Unsupported) -> None:
    changes, trouble = plan(kind, Group("g", (A,)))
    assert (changes, trouble and trouble.is_unsupported) == (Changes(), True)


def test_from_any_rows_one_step_leads_to_exactly_the_group() -> None:
    group = Group("g", (A, B))
    kinds = [Server(uuid, server.address) for uuid in "abc" for server in (A, B, C)]
    for servers in itertools.chain.from_iterable(itertools.product(kinds, repeat=count) for count in range(4)):
        rows = {number: row(number, server) for number, server in enumerate(servers, 1)}
        changes = plan(metadata(*rows.values()), group).changes
        rows |= {one.id: one for one in changes.updated}
        after = [*(one for one in rows.values() if one not in changes.removed), *changes.added]
        assert sorted(Server(one.server_uuid, one.address) for one in after) == [A, B], servers
        assert plan(metadata(*after), group) == Plan(), servers


def test_the_group_has_whoever_mysql_lists_and_the_other_data_members_are_absent() -> None:
    state = cluster_state(data=("db1", "db2", "db3", "db4"))
    state = replace(state, members=state.members | {"db4": replace(state.members["db4"], role=MemberRole.ASYNC)})
    inside = (
        GroupMember("a", A.address, GroupState.ONLINE, True),
        GroupMember("b", "b:1", GroupState.RECOVERING, False),
    )
    view = GroupView("a", members=inside, settings={"group_name": "g", "single_primary_mode": "ON"})
    assert group_of(state, view, {"db2": "b", "db4": "d"}, {"db2": "old"}) == Group(
        "g", (A, Server("b", "b:1", "old")), (Server("", C.address),)
    )
