"""Any host name or IP address can name a member."""

from __future__ import annotations

import datetime as dt
import ssl
from pathlib import Path

import msgspec
import pytest

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import create_authority, is_current, issue_node
from raftctl.cluster import names
from raftctl.cluster.request_bodies import AddRequest
from raftctl.cluster.rules.membership import what_is_wrong
from raftctl.errors import UsageError
from raftctl.inventory.load import parse_inventory
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import RequestPlan, plan_request
from tests.support.builders.planner_builders import a_member, a_report, a_state, a_view

LONGEST = ".".join(["a" * 63] * 3 + ["b" * 61])
NAMES = ["db1.prod.example.com", "DB1.Example.COM", "192.0.2.11", "2001:db8::11", "a" * 60 + ".com", LONGEST]


@pytest.mark.parametrize("name", NAMES)
def test_the_inventory_and_the_log_accept_the_name(name: str) -> None:
    cluster = parse_inventory(f"o: {{vars: {{raftctl: }}, hosts: {{'{name}': }}}}".encode()).cluster()
    assert what_is_wrong(cluster.members()[name]) == ""


@pytest.mark.parametrize("name", ["", LONGEST + "b", "a" * 64, "a..b", "a~b", "a/b", "a:b", "fe80::1%a/b", "db1\n"])
def test_other_names_are_invalid(name: str) -> None:
    assert not names.is_valid(name)


@pytest.mark.parametrize("name", NAMES)
def test_a_certificate_proves_the_whole_name(name: str, tmp_path: Path) -> None:
    now = dt.datetime.now(dt.UTC)
    authority = create_authority("orders", now=now)
    pair = issue_node(authority, name, "other.example.com", now=now, uid="f00d")
    assert is_current(pair, authority.certificate, now=now, member=name, address="other.example.com", uid="f00d")
    files = [tmp_path / file for file in ("node.crt", "node.key", "ca.crt")]
    for file, data in zip(files, (pair.certificate, pair.key, authority.certificate), strict=True):
        file.write_bytes(data)
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        tls.client_context(files[2], *files[:2]).wrap_bio(down, up, server_hostname=name),
        tls.server_context(*files, mutual=True).wrap_bio(up, down, server_side=True),
    )
    assert [tls._shook_hands(end) for end in ends * 3][-2:] == [True, True]
    assert [tls.peer_subject(end) for end in ends] == [tls.Subject(name, "f00d")] * 2


@pytest.mark.parametrize("name", ["x" * 19, "x" * 20, "2001:db8::4"])
def test_a_long_name_joins_while_a_member_is_silent(name: str) -> None:
    state, member = a_state(), msgspec.structs.replace(a_member("db4"), name=name, uid="f00d")
    assert isinstance(plan_request(state, a_view(state, missing=["db3"]), AddRequest(member=member)), RequestPlan)


def test_two_members_never_share_an_account(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "_DIGEST_LENGTH", 0)  # as if two digests were equal
    first, second = "x" * 20 + "1", "x" * 20 + "2"
    with pytest.raises(UsageError, match="same MySQL account"):
        parse_inventory(f"o: {{vars: {{raftctl: }}, hosts: {{{first}: , {second}: }}}}".encode())
    state = a_state(members=[a_member("db1"), msgspec.structs.replace(a_member("db2"), name=first)])
    view = a_view(state, reports=[a_report(name, state=state) for name in state.members])
    member = msgspec.structs.replace(a_member("db4"), name=second, uid="f00d")
    assert [refusal.reason for refusal in plan_request(state, view, AddRequest(member=member))] == [
        Reason.INVALID_MEMBER
    ]


def test_a_short_name_stands_for_the_only_member_that_it_fits() -> None:
    known = ["DB1.a.example", "db10.a.example", "db2.a.example", "db2.b.example", "db3", "db3.a.example", "192.0.2.1"]
    meant = {"db1": "DB1.a.example", "db2.b": "db2.b.example", "db3": "db3", "db": "db", "192": "192", "": ""}
    assert {typed: names.full_name(typed, known) for typed in meant} == meant
    with pytest.raises(UsageError, match=r"db2\.a\.example or db2\.b\.example"):
        names.full_name("db2", known)
