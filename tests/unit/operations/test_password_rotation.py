"""Old passwords are dropped only when controller, watchdog and replica of every host use the new ones."""

from __future__ import annotations

import contextlib
from unittest import mock

import msgspec
import pytest

from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout, ReadOnly, StatementTimeout
from raftctl.operations import password_rotation
from raftctl.operations.password_rotation import patiently, uses_old_secrets
from raftctl.reports.facts import MemberFacts
from raftctl.reports.observation import ReceiverState
from tests.support.builders.member_facts import healthy

NEW = "new"


def using(name: str, **changes: object) -> MemberFacts:
    """Return a member that uses the new secrets, except for `changes`."""
    return msgspec.structs.replace(healthy()[name], **{"secrets": NEW, "watchdog_secrets": NEW, **changes})


def with_receiver(facts: MemberFacts, state: ReceiverState, error: str = "") -> MemberFacts:
    mysql = facts.report.mysql
    assert mysql is not None
    assert mysql.observation is not None
    assert mysql.observation.channel is not None
    channel = msgspec.structs.replace(mysql.observation.channel, receiver=state, receiver_error=error)
    mysql = msgspec.structs.replace(mysql, observation=msgspec.structs.replace(mysql.observation, channel=channel))
    return msgspec.structs.replace(facts, report=msgspec.structs.replace(facts.report, mysql=mysql))


@pytest.mark.parametrize("name", ["db1", "db2"])
def test_a_member_uses_the_new_secrets(name: str) -> None:
    assert uses_old_secrets(using(name), NEW) == ""


@pytest.mark.parametrize(
    ("facts", "what"),
    [
        (using("db1", secrets=""), "its controller"),
        (using("db1", secrets="old"), "its controller"),
        (using("db1", watchdog_secrets=""), "its watchdog"),
        (using("db1", watchdog_secrets="old"), "its watchdog"),
        (using("db2", password_in_use=False), "an old password"),
        (with_receiver(using("db2"), ReceiverState.OFF, "Access denied"), "Access denied"),
        (with_receiver(using("db2"), ReceiverState.CONNECTING, "Access denied"), "Access denied"),
    ],
)
def test_a_member_still_uses_old_secrets(facts: MemberFacts, what: str) -> None:
    assert what in uses_old_secrets(facts, NEW)


def test_only_a_collision_with_another_change_of_accounts_is_repeated() -> None:
    errors = [ReadOnly("closed again"), LockWaitTimeout("a backup lock"), AccessDenied("no"), ReadOnly("closed again")]

    def change() -> None:
        raise errors.pop(0)

    with pytest.raises(AccessDenied):
        patiently(change, seconds=60)
    with pytest.raises(ReadOnly) as collided:
        patiently(change, seconds=0)
    assert "--timeout" in collided.value.hint
    assert not errors


@pytest.mark.parametrize(("step", "is_repeated"), [("_add", False), ("_drop", True)])
def test_only_dropping_is_repeated_after_a_statement_that_may_still_run(step, is_repeated, monkeypatch) -> None:
    for name in ("api_of", "own_files", "load_secrets"):
        monkeypatch.setattr(password_rotation, name, mock.Mock())
    cluster = mock.MagicMock(hosts=[mock.Mock()])
    rotation = password_rotation._PasswordRotation(cluster, print, 60, healthy()["db1"].state)
    rotation._require_reports, rotation._distribute = lambda: None, lambda _: ()
    rotation._add, rotation._drop = mock.Mock(), mock.Mock()
    getattr(rotation, step).side_effect = [StatementTimeout("no answer"), None]

    with contextlib.nullcontext() if is_repeated else pytest.raises(StatementTimeout):
        for one in rotation.steps():
            one.do()
    assert getattr(rotation, step).call_count == 1 + is_repeated
