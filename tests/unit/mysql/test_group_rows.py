"""Views of a group from recorded rows, without a server."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.group.logs import with_errors
from raftctl.mysql.group.plugin import parse_view
from raftctl.reports.group_view import GroupMember, GroupState, GroupView

DB1 = "220759c2-fa14-11f1-b002-02fc00000001"
DB2 = "243f1848-fa14-11f1-bc1f-02fc00000001"
DB3 = "26751958-fa14-11f1-9756-02fc00000001"
GROUP = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"


# As MySQL 9.7.4 returns it to db1.
OWN: dict[str, Any] = {
    "server_uuid": DB1,
    "view_id": "17975099916178962:3",
    "certifier_queue": 0,
    "applier_queue": 2,
    "conflicts": 1,
    "gtid_received": f"{GROUP}:1-2",
    "now_s": 1797510000.5,
    "applying_s": 1797509999.0,
    "settings": '{"member_weight": "50"}',
    "applier_errors": None,
    "schema_change": None,
}


def row(member_uuid: str, port: int, state: str, role: str = "") -> dict[str, Any]:
    return {"member_uuid": member_uuid, "host": "127.0.0.1", "port": port, "state": state, "role": role}


OUTSIDE = OWN | {
    "view_id": None,
    "certifier_queue": None,
    "applier_queue": None,
    "conflicts": None,
    "gtid_received": None,
    "applying_s": None,
    "settings": None,
}


def test_a_healthy_group() -> None:
    view = parse_view(OWN, [row(DB2, 26801, "ONLINE", "PRIMARY"), row(DB1, 22914, "ONLINE", "SECONDARY")])
    primary = GroupMember(server_uuid=DB2, address="127.0.0.1:26801", state=GroupState.ONLINE, is_primary=True)
    assert view == GroupView(
        server_uuid=DB1,
        view_id="17975099916178962:3",
        members=(
            primary,
            GroupMember(server_uuid=DB1, address="127.0.0.1:22914", state=GroupState.ONLINE, is_primary=False),
        ),
        applier_queue=2,
        apply_lag_seconds=1.5,
        conflicts=1,
        gtid_received=GTIDSet.parse(f"{GROUP}:1-2"),
        settings={"member_weight": "50"},
    )
    assert (view.state, view.primary, view.is_primary) == (GroupState.ONLINE, primary, False)


def test_an_applier_that_has_stopped() -> None:
    """The server's own row remains, and the errors do until the next start."""
    own = OUTSIDE | {"applier_errors": "3030,1396"}
    assert parse_view(own, [row(DB1, 22914, "OFFLINE")]).applier_errors == (1396, 3030)


def test_a_server_outside_a_group() -> None:
    stopped = parse_view(OUTSIDE, [row(DB1, 22914, "OFFLINE")])
    without_plugin = parse_view(OUTSIDE, [])
    assert stopped == without_plugin == GroupView(server_uuid=DB1)
    for view in (stopped, without_plugin):
        assert (view.state, view.primary, view.has_majority) == (GroupState.OFFLINE, None, False)


@pytest.mark.parametrize(
    ("own", "others", "has_majority"),
    [
        ("ONLINE", [], True),
        ("ONLINE", ["ONLINE"], True),
        ("ONLINE", ["UNREACHABLE"], False),
        ("ONLINE", ["UNREACHABLE", "ONLINE"], True),
        ("ONLINE", ["UNREACHABLE", "UNREACHABLE"], False),
        ("RECOVERING", ["ONLINE", "RECOVERING"], True),
        ("ERROR", ["ONLINE", "ONLINE"], False),
        ("ERROR", [], False),
    ],
)
def test_majority(own: str, others: list[str], has_majority: bool) -> None:
    members = [row(uuid, 3306, state) for uuid, state in zip((DB2, DB3), others, strict=False)]
    assert parse_view(OWN, [*members, row(DB1, 3306, own, "PRIMARY")]).has_majority is has_majority


def test_an_ipv6_address_is_spelled_like_a_members() -> None:
    view = parse_view(OWN, [row(DB1, 3306, "ONLINE") | {"host": "2001:db8::1"}])
    assert view.members[0].address == "[2001:db8::1]:3306"


def test_an_appliers_error_is_shown_without_credentials() -> None:
    message = (
        "Error 'exists' on query. Default database: ''. Query: 'CREATE USER `a`\nIDENTIFIED WITH 'x' AS '$A$005$|hash''"
    )
    found = {"worker": f"12:00:01|1396|{message}", "coordinator": "12:00:02|1396|see the worker", "receiver": None}
    view = with_errors(GroupView(DB1), found)
    assert (view.failure.code, view.failure.statement, view.error) == (1396, "CREATE USER", f"applier: {view.failure}")
    assert "hash" not in repr(view)
    assert view.failed_at == "12:00:01"


def test_a_donor_that_refuses_is_no_failure_of_the_applier() -> None:
    view = with_errors(GroupView(DB1), {"worker": None, "coordinator": None, "receiver": "12:00:01|3118|locked"})
    assert (view.error, view.failed_at) == ("recovery: locked (MySQL error 3118)", "")
