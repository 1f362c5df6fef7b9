"""Fencing goes on, or says that it has failed, when a disk, a permission or a message lets it down (rule R8)."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import socket
import subprocess
from concurrent.futures import Future
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.events import Event
from raftctl.cluster.state import Engine, Phase, ServerCertificate
from raftctl.controller import fencing as escalation
from raftctl.controller.coordination import outside_fencing
from raftctl.controller.coordination.outside_fencing import OutsideFence
from raftctl.controller.fencing import Fenced, FencingEscalation
from raftctl.controller.process import clock
from raftctl.controller.watchdog import watchdog as program
from raftctl.controller.watchdog.link import WatchdogLink
from raftctl.controller.watchdog.protocol import Renewal, WatchdogFiles, encode, note
from raftctl.controller.watchdog.start import become_watchdog
from raftctl.errors import HostError, MySQLError, UsageError
from raftctl.hosts.held_process import HeldProcess, MysqldKiller, StillExiting
from raftctl.member_files import config
from raftctl.mysql import fencing, kept_settings
from raftctl.mysql.connection.errors import LockWaitTimeout, NotVerified
from raftctl.secret import Secret
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.planner_builders import a_change, a_state

FULL = OSError(errno.ENOSPC, "No space left on device")


def failing(error):
    return mock.Mock(side_effect=error)


# --- the statements ---


def test_a_step_whose_effect_does_not_show_has_failed(monkeypatch):
    conn = mock.Mock()
    conn.scalar.return_value, conn.query.return_value = 0, [{"id": 7}]
    monkeypatch.setattr(fencing, "threads", mock.Mock(applies=lambda _: True, end_channels=lambda *_, **__: False))
    for step in (fencing.set_offline, fencing.end_client_sessions, fencing.end_sources):
        with pytest.raises(NotVerified):
            step(conn, timeout=0.0)


def test_a_server_that_stays_writable_has_not_got_its_safe_settings_back(monkeypatch):
    monkeypatch.setattr(kept_settings, "set_super_read_only", lambda *_, **__: False)
    with pytest.raises(LockWaitTimeout):
        kept_settings.restore(mock.Mock(), ["super_read_only"], (), timeout=1.0)


def test_a_sources_channel_ends_before_the_replicas_are_disconnected(monkeypatch):
    """Otherwise its next commit would wait for ever, and the fence would end in a kill."""
    calls = mock.Mock()
    for name in ("connect", "applies", "end_channels", "steps"):
        monkeypatch.setattr(escalation, name, getattr(calls, name))
    monkeypatch.setattr(escalation, "MysqldKiller", mock.Mock())
    assert FencingEscalation(endpoint=mock.Mock(), services=None).run().killed is False
    order = [call[0] for call in calls.mock_calls]
    assert order.index("end_channels") < order.index("steps.set_offline")


# --- the kill ---


@pytest.fixture
def process():
    with subprocess.Popen(["sleep", "600"]) as sleeping:
        yield sleeping
        sleeping.kill()


def killer_of(process, *, main_pid, kill=None):
    services = mock.Mock(main_pid=main_pid, kill=kill or mock.Mock())
    killer = MysqldKiller(services, "/no/socket", listens=lambda: False, timeout=30.0)
    killer.hold(process.pid, os.geteuid())
    return killer


def test_a_process_that_outlives_its_kill_is_not_called_dead(process, monkeypatch):
    monkeypatch.setattr(HeldProcess, "_signal", mock.Mock())  # as on a stalled disk, the signal has no effect yet
    with pytest.raises(StillExiting):
        HeldProcess(process.pid).kill(timeout=0.01)


@pytest.mark.parametrize("is_helped", [True, False])
def test_without_the_permission_to_kill_the_service_manager_is_asked(process, monkeypatch, is_helped):
    def by_the_manager(*_, **__):
        if not is_helped:
            raise HostError("systemd does not answer")
        process.kill()
        process.wait(30)

    killer = killer_of(process, main_pid=lambda *_, **__: process.pid, kill=by_the_manager)
    monkeypatch.setattr(HeldProcess, "_signal", failing(PermissionError(errno.EPERM, "Operation not permitted")))
    with contextlib.nullcontext() if is_helped else pytest.raises(HostError):
        killer.kill()
    assert (process.poll() is not None) == is_helped


def test_a_service_manager_that_does_not_answer_does_not_save_mysqld(process):
    silent = failing(HostError("systemd does not answer"))
    killer_of(process, main_pid=silent, kill=silent).kill()
    assert process.wait(30) == -signal.SIGKILL


def test_a_listener_whose_queue_is_full_is_not_called_dead(tmp_path_factory):
    path = str(tmp_path_factory.mktemp("q") / "sock")
    with socket.socket(socket.AF_UNIX) as frozen, socket.socket(socket.AF_UNIX) as waiting:
        frozen.bind(path)
        frozen.listen(0)
        waiting.connect(path)
        killer = MysqldKiller(mock.Mock(main_pid=lambda *_, **__: None), path, listens=lambda: False, timeout=0.01)
        with pytest.raises(HostError):
            killer.kill()


# --- from another host ---

FAILOVER = replace(a_change(Phase.FAILOVER), certificates={"db1": ServerCertificate(b"certificate")})


@pytest.fixture
def mysql(monkeypatch):
    """What `OutsideFence` does to the old primary."""
    calls = mock.MagicMock()
    for name in ("connect", "expect", "applies", "end_channels", "fencing", "start_task"):
        monkeypatch.setattr(outside_fencing, name, getattr(calls, name))
    return calls


def outside(*, confirmed, later=None):
    current = mock.AsyncMock(side_effect=[confirmed])
    others = {"hooks": None, "ask": None, "history": None, "leads": lambda: True, "connected": tuple}
    return OutsideFence(me="db2", password=Secret("pw"), current=current, state=lambda: later or confirmed, **others)


@pytest.mark.parametrize(
    ("confirmed", "later"),
    [(TimeoutError(), None), (replace(FAILOVER, certificates={}), None), (FAILOVER, a_state())],
    ids=["no majority", "an unknown server", "it is the primary again after the login"],
)
async def test_in_doubt_no_member_touches_the_old_primary(mysql, confirmed, later):
    _, is_fenced = await outside(confirmed=confirmed, later=later).serve(FAILOVER.epoch)
    assert (is_fenced, mysql.fencing.mock_calls) == (False, [])


async def test_from_outside_too_a_sources_channel_ends_first(mysql):
    _, is_fenced = await outside(confirmed=replace(FAILOVER, sources={"old": None})).serve(FAILOVER.epoch)
    order = [call[0] for call in mysql.mock_calls]
    assert is_fenced
    assert order.index("end_channels") < order.index("fencing.set_offline")


def test_the_primary_of_a_mysql_group_is_left_to_the_group(mysql):
    outside(confirmed=FAILOVER).state_changed(a_state(), replace(FAILOVER, engine=Engine.GROUP))
    mysql.start_task.assert_not_called()


# --- the watchdog ---


@pytest.fixture
def files(tmp_path_factory):
    return WatchdogFiles(tmp_path_factory.mktemp("w"))  # a unix socket's path must stay short


@pytest.fixture
def watchdog(files):
    others = {name: mock.Mock() for name in ("escalation", "failsafe", "services", "password")}
    made = program.Watchdog(node="db1", files=files, **others)
    yield made
    made._socket.close()


def test_an_invalid_message_costs_no_renewal(watchdog, files):
    renewal = Renewal(pid=7, sent=clock.now(), seconds=4.0, ttl=4.0, writable=True, leaving=False)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as controller:
        for message in (b"\xff{", b'{"unknown": 1}', encode(renewal)):
            controller.sendto(message, str(files.watchdog_socket))
    watchdog._listen()
    assert (watchdog._watch.pid, watchdog._watch.ttl) == (7, 4.0)


def test_a_full_disk_ends_neither_the_watchdog_nor_its_attempts(watchdog, files, monkeypatch):
    monkeypatch.setattr(program, "FILE_RETRY_SECONDS", 0.0)
    with monkeypatch.context() as full:
        full.setattr(program, "write_durably", failing(FULL))
        full.setattr(program, "note_fencing", failing(FULL))
        watchdog._note("the lease is over", Fenced(fenced=True, killed=False, steps=()))
        watchdog._remember(4.0)
        assert watchdog._remembered == 0.0
    watchdog._remember(4.0)
    assert program.recall(files) == 4.0


def test_a_task_that_lacks_a_descriptor_is_repeated_but_a_bug_ends_the_watchdog(watchdog):
    for worker, error in (("files", OSError(errno.EMFILE, "Too many open files")), ("escalation", KeyError())):
        watchdog._busy[worker] = Future()
        watchdog._busy[worker].set_exception(error)
    assert watchdog._is_free("files")
    with pytest.raises(KeyError):
        watchdog._is_free("escalation")


def test_a_mysqld_that_is_down_does_not_end_the_watchdog_of_a_catch_up(watchdog, files, monkeypatch):
    monkeypatch.setattr(program, "connect", connect := failing(MySQLError("no mysqld listens there")))
    files.relaxed.touch()
    watchdog._resume_fsyncs()
    assert (connect.call_count, files.relaxed.exists()) == (1, True)


def test_a_witness_gets_no_watchdog(tmp_path):
    (tmp_path / "controller.yaml").write_bytes(config.dump(configuration(mysql=False)))
    with pytest.raises(UsageError):
        become_watchdog(tmp_path / "controller.yaml")


@pytest.fixture
def link(files):
    made = WatchdogLink(files=files, services=mock.Mock(), renewal=mock.Mock(), history=mock.Mock())
    yield made
    made._socket.close()


def told(link):
    return [call.args[0] for call in link.history.add.mock_calls]


def test_an_entry_that_a_full_disk_has_cut_short_costs_no_other_one(link, files):
    note(files, Event.FENCED, "before", {})
    with files.fencings.open("a") as file:
        file.write('{"kind": "fen')
    note(files, Event.MYSQLD_KILLED, "after", {})
    link._take_fencings()
    assert told(link) == [Event.FENCED, Event.MYSQLD_KILLED]


def test_an_entry_without_its_fields_does_not_end_the_controller(link, files):
    files.fencings.write_text('{"kind": "fenced"}\n{"kind": "fen')
    link._take_fencings()
    assert told(link) == []


async def test_a_watchdog_that_cannot_be_restarted_is_reported_once_and_so_is_its_return(link):
    link._is_alive(7)
    link._restarter.restart = failing(HostError("its unit is masked"))
    await link._restart_watchdog()
    await link._restart_watchdog()
    link._is_alive(7)
    assert told(link) == [Event.WATCHDOG_DOWN, Event.WATCHDOG_BACK]
