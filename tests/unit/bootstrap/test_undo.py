"""Putting servers back when a step of the undo itself fails. The servers are simulated."""

from __future__ import annotations

import contextlib
import itertools
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftctl.bootstrap import server_change, undo
from raftctl.bootstrap.install.mysqld_options import include_lines
from raftctl.bootstrap.server_change import ServerChange
from raftctl.bootstrap.server_plan import FileChange
from raftctl.mysql.connection.errors import LockWaitTimeout, ServerGone, StatementTimeout
from raftctl.mysql.replication import existing_setup
from tests.support.builders.planner_builders import UUIDS, gtids

OLD, NEW = frozenset(existing_setup.FORMER_PLUGINS), frozenset(existing_setup.CURRENT_NAMES.values())
SWITCH = existing_setup.SOURCE_SWITCH


class Server(ServerChange):
    """A server whose plugins bootstrap has replaced. It is its own connection."""

    def __init__(self, name, *, is_replica=True, plugins=OLD, executed="A:1-9"):
        closed = "ON" if is_replica else "OFF"
        values = {"read_only": closed, "super_read_only": closed, "offline_mode": "OFF", "sync_relay_log": "1"}
        before = SimpleNamespace(
            has_source=is_replica,
            plugins=plugins,
            variables=values,
            is_on=lambda name: values[name] == "ON",
            semi_sync={SWITCH: "OFF" if is_replica else "ON"},
            semi_sync_clients=0 if is_replica else 2,
            acknowledges=is_replica,
        )
        server = SimpleNamespace(host=SimpleNamespace(name=name), state=before)
        plan = SimpleNamespace(server=server, replaces_plugins=plugins == OLD, plugins=NEW, changes=(), unpersist=())
        plan.option_file = "own"
        super().__init__(plan, None, print)
        self._is_touched, self.is_switched = True, not is_replica
        self.values, self.receives, self.executed = {"read_only": "ON"}, is_replica, gtids(executed)

    def connect(self):
        return contextlib.nullcontext(self)


def failing(error):
    return MagicMock(side_effect=error("no luck"))


def observed(server):
    own = {"holds": server.executed, "gtid_executed": server.executed, "gtid_owned": gtids("")}
    return SimpleNamespace(channel=object(), accepts_writes=False, server_uuid=UUIDS["B"], **own)


@pytest.fixture(autouse=True)
def simulated(monkeypatch):
    monkeypatch.setattr(existing_setup, "set_variables", lambda server, values: server.values.update(values))
    monkeypatch.setattr(existing_setup, "pause_receiver", lambda server: setattr(server, "receives", False))
    monkeypatch.setattr(
        existing_setup, "resume_replication", lambda one, before: setattr(one, "receives", before.has_source)
    )
    monkeypatch.setattr(existing_setup, "read_state", lambda server: server.before)
    monkeypatch.setattr(existing_setup, "loaded_plugins", lambda _: NEW)
    monkeypatch.setattr(existing_setup, "set_plugins", failing(LockWaitTimeout))
    monkeypatch.setattr(server_change, "observe", observed)
    monkeypatch.setattr(server_change, "refuse_writes", lambda server, *_, **__: server.values.update(read_only="ON"))
    for name in ("reach", "services_of", "MysqldActivity"):
        monkeypatch.setattr(server_change, name, MagicMock())
    monkeypatch.setattr(server_change, "write_gate", lambda server: contextlib.nullcontext(("gate", server)))
    monkeypatch.setattr(ServerChange, "tidy_up", lambda _: None)
    monkeypatch.setattr(undo, "release_waiting_commits", lambda server, **_: server.values.update(released="ON"))
    monkeypatch.setattr(undo, "_state", lambda server: server.host.name)


def test_the_primary_stays_closed_beside_a_replica_with_unproven_transactions(monkeypatch):
    monkeypatch.setattr(server_change, "without_row_changes", failing(StatementTimeout))
    primary = Server("db1", is_replica=False, plugins=NEW)
    lines = undo.put_back([], primary, [Server("db2", plugins=NEW, executed="A:1-9,B:1")], may_be_formed=False)
    assert (primary.values["read_only"], "db2" in lines[0]) == ("ON", True)


def test_a_replica_that_is_down_does_not_keep_the_primary_closed(monkeypatch):
    monkeypatch.setattr(undo, "ANSWER_SECONDS", 0.0)
    primary, replica = Server("db1", is_replica=False, plugins=NEW), Server("db2", plugins=NEW)
    replica.connect = failing(ServerGone)
    undo.put_back([], primary, [replica], may_be_formed=False)
    assert primary.values["read_only"] == "OFF"


def away(replica, attempts):
    errors = [ServerGone("no luck")] * attempts
    replica.connect = MagicMock(side_effect=itertools.chain(errors, itertools.repeat(replica.connect())))
    replica.receives = False
    return replica


def test_a_waiting_commit_does_not_wait_for_a_replica_that_is_down(monkeypatch):
    primary, replica = Server("db1", is_replica=False, plugins=NEW), away(Server("db2", plugins=NEW), 2)
    seen = []
    replica.wait_for_return = lambda _: seen.append(primary.values.get("released"))
    undo.put_back([], primary, [replica], may_be_formed=False)
    assert seen == ["ON"]


@pytest.mark.parametrize(("executed", "read_only"), [("A:1-9", "OFF"), ("A:1-9,B:1", "ON")])
def test_a_replica_that_returns_writable_closes_the_primary_only_with_own_writes(monkeypatch, executed, read_only):
    monkeypatch.setattr(server_change, "without_row_changes", lambda *_: gtids(""))
    monkeypatch.setattr(
        server_change, "observe", lambda one: SimpleNamespace(**vars(observed(one)) | {"accepts_writes": True})
    )
    primary = Server("db1", is_replica=False, plugins=NEW)
    replica = away(Server("db2", plugins=NEW, executed=executed), 2)
    undo.put_back([], primary, [replica], may_be_formed=False)
    assert (primary.values["read_only"], replica.receives) == (read_only, read_only == "OFF")


@pytest.mark.parametrize("reading", [lambda *_: gtids(""), failing(StatementTimeout)], ids=["errant", "unreadable"])
def test_a_replica_that_returns_read_only_never_closes_the_primary(monkeypatch, reading):
    monkeypatch.setattr(server_change, "without_row_changes", lambda _, extra: reading() if extra else extra)
    primary = Server("db1", is_replica=False, plugins=NEW)
    diverged, other = away(Server("db2", plugins=NEW, executed="A:1-9,B:1"), 2), away(Server("db3", plugins=NEW), 2)
    lines = undo.put_back([], primary, [diverged, other], may_be_formed=False)
    assert (primary.values["read_only"], diverged.receives, other.receives) == ("OFF", False, True)
    assert "db2" in lines[0]


def test_the_steps_by_hand_quote_values_and_name_the_file_that_is_left():
    replica = Server("db2")
    replica._is_configured, replica.plan.option_file = True, "/etc/own.cnf"
    replica.plan.unpersist = replica.before.persisted = {"read_only": "ON", "sync_binlog": "0", "init_replica": "a'b"}
    steps = replica.steps_by_hand("db1")
    assert [step.partition(" = ")[2] for step in steps[:3]] == ["'ON'", "0", "'a''b'"]
    assert "/etc/own.cnf" in steps[3]


def test_the_undo_waits_while_a_crash_recovery_advances(monkeypatch):
    monkeypatch.setattr(undo, "ANSWER_SECONDS", 0.5)
    server_change.MysqldActivity().look = lambda deadline: deadline.renew()
    replica = away(Server("db2", plugins=NEW), 15)
    undo.put_back([], Server("db1", is_replica=False, plugins=NEW), [replica], may_be_formed=False)
    assert replica.receives


@pytest.mark.parametrize("include", [b"", include_lines("own")], ids=["includedir", "include"])
def test_a_replica_that_stays_down_will_start_read_only_with_its_own_plugins(monkeypatch, include):
    files, replica = {}, Server("db2")
    monkeypatch.setattr(undo, "ANSWER_SECONDS", 0.0)
    monkeypatch.setattr(server_change, "replace_file", lambda _, path, data: files.update({path: data}))
    replica.connect, replica.before.persisted = failing(ServerGone), {"super_read_only": "ON"}
    replica.plan.unpersist = ("super_read_only",)
    replica._written = [
        FileChange(path="own", old=None, new=b"ours"),
        FileChange(path="my", old=b"old", new=b"new" + include),
    ]
    undo.put_back([], Server("db1", is_replica=False, plugins=NEW), [replica], may_be_formed=False)
    assert (files["my"], files["own"].splitlines()[1:]) == (b"old" + include, [b"[mysqld]", b"super_read_only = ON"])
    assert list(files) == ["my", "own"]  # an undo that is cut short leaves no !include of a missing file


def test_semi_sync_works_again_if_the_old_plugins_cannot_be_put_back():
    primary, replicas = Server("db1", is_replica=False), [Server("db2"), Server("db3", plugins=NEW)]
    lines = undo.put_back([], primary, replicas, may_be_formed=False)
    assert "no luck" in lines[0]
    assert (primary.values["read_only"], primary.values[SWITCH]) == ("OFF", "ON")
    assert [one.receives for one in replicas] == [True, True]


def test_a_replica_replaces_its_plugins_with_sessions_from_before_the_pause(monkeypatch):
    monkeypatch.setattr(existing_setup, "set_plugins", set_plugins := MagicMock())
    primary, replica = Server("db1", is_replica=False), Server("db2")
    with server_change.connected([primary, replica]):
        primary.replace_plugins(primary)
        replica.replace_plugins(replica)
    replica.replace_plugins(replica)
    assert [call.kwargs["gate"] for call in set_plugins.call_args_list] == [None, ("gate", replica), None]


def test_a_replica_connects_directly_before_its_host_loses_the_flusher(monkeypatch):
    steps = []
    monkeypatch.setattr(undo, "stop_units", lambda *_, **__: steps.append("stop"))
    monkeypatch.setattr(server_change.replica, "leave_flusher", lambda *_, **__: steps.append("leave"))
    monkeypatch.setattr(undo, "uninstall", lambda *_, **__: steps.append("uninstall"))
    monkeypatch.setattr(undo, "remove_runtime", lambda *_: None)
    primary, replica = Server("db1", is_replica=False, plugins=NEW), Server("db2", plugins=NEW)
    undo.put_back([SimpleNamespace(host=replica.host, system=None)], primary, [replica], may_be_formed=True)
    assert (steps, primary.values["read_only"]) == (["stop", "leave", "uninstall"], "OFF")
