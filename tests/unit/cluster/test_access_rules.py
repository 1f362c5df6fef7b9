"""What the log makes of grants and revocations."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl import tls
from raftctl.cluster.commands import GrantAccess, Rejection
from raftctl.cluster.names import is_valid
from raftctl.cluster.rules.access import CREDENTIALS_MAX, validity, what_is_wrong
from raftctl.cluster.state import AccessRole, Credential
from tests.support.builders.apply_builders import STEADY, a_forced_membership, rejection
from tests.support.builders.planner_builders import applied

ALICE = Credential("alice", "a" * 32, AccessRole.OPERATOR, expires_ms=1000, authority="0A")
GRANTED = applied(STEADY, GrantAccess(credential=ALICE))


@pytest.mark.parametrize(
    "wrong",
    [
        *({"name": name} for name in ("", "raftctl", "DB1", tls.ADMINISTRATOR, "a\n", "-a", "$(a)", "a...", "a" * 49)),
        {"uid": ""},
        {"authority": ""},
        {"expires_ms": 1 << 62},
    ],
    ids=str,
)
def test_an_invalid_credential_is_rejected(wrong: dict[str, Any]) -> None:
    assert rejection(STEADY, GrantAccess(credential=replace(ALICE, **wrong))) is Rejection.INVALID_CREDENTIAL


@pytest.mark.parametrize("name", ["a", "operator", "alice@example.com", "a" * 48])
def test_a_credentials_subject_is_nobody_elses(name: str) -> None:
    subject = tls.Subject.of_credential(name, ALICE.uid)
    assert not what_is_wrong(name, ())
    assert tls.common_name(subject.name) == subject.name != tls.ADMINISTRATOR
    assert not is_valid(subject.name)


def test_a_name_has_one_credential() -> None:
    second = replace(ALICE, uid="b" * 32)
    assert rejection(GRANTED, GrantAccess(credential=second)) is Rejection.ALREADY_GRANTED
    assert applied(GRANTED, GrantAccess(credential=second, replaces=ALICE.uid)).credentials["alice"].uid == second.uid


def test_only_expired_credentials_make_room() -> None:
    many = [replace(ALICE, name=f"job{n}", uid=f"{n:032x}", expires_ms=10 + n) for n in range(CREDENTIALS_MAX)]
    full = replace(STEADY, credentials={one.name: one for one in many})
    assert rejection(full, GrantAccess(credential=ALICE, at_ms=9)) is Rejection.TOO_MANY_CREDENTIALS
    after = applied(full, GrantAccess(credential=ALICE, at_ms=10))
    assert after.credentials.keys() ^ full.credentials.keys() == {"alice", "job0"}


def test_force_members_keeps_all_but_the_revoked() -> None:
    assert applied(GRANTED, a_forced_membership(revoked=("b" * 32,))).credentials == GRANTED.credentials
    assert applied(GRANTED, a_forced_membership(revoked=(ALICE.uid,))).credentials == {}


def test_a_credential_ends_with_its_time_or_its_authority() -> None:
    found = [validity(ALICE, now_ms=at, authorities=[ca]) for at, ca in ((999, "0A"), (1000, "0A"), (999, "0B"))]
    assert found == ["valid", "expired", "void"]
