"""What tells a wait that is worthwhile from a failure: other hosts' ports, and the work of a starting mysqld."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl import waiting
from raftctl.cluster.state import Member, MemberRole
from raftctl.controller.mysqld_unit import recovery_note
from raftctl.controller.mysqld_unit.isolation_check import IsolationCheck
from raftctl.controller.mysqld_unit.recovery_note import RecoveryNote
from raftctl.member_files.config import ServicesConfig
from raftctl.operations import force_members
from tests.support.builders.member_facts import healthy


@pytest.mark.parametrize(
    ("listens", "is_cut_off"),
    [
        ({"db2": "", "db3": ""}, True),  # a firewall rejects everything
        ({"db2": "mysql", "db3": ""}, False),
        ({"db2": "", "w1": "raft"}, False),
        ({"db2": "", "w1": ""}, True),
        ({"w1": "", "w2": ""}, False),  # nobody could have taken over
        ({"db2": "raft", "db3": "", "db4": "", "db5": ""}, True),
    ],
)
def test_who_is_cut_off(tmp_path, listens, is_cut_off):
    with contextlib.ExitStack() as stack:

        def address(name: str, part: str) -> str:
            port = stack.enter_context(socket.socket())
            port.bind(("127.0.0.1", 0))
            if listens[name] == part:
                port.listen()
            return f"127.0.0.1:{port.getsockname()[1]}"

        peers = {}
        for name in listens:
            role, mysql = (MemberRole.WITNESS, None) if name[0] == "w" else (MemberRole.DATA, address(name, "mysql"))
            peers[name] = Member(name=name, role=role, raft=address(name, "raft"), api="", mysql=mysql)
        services = ServicesConfig(kind="supervisor", socket=str(tmp_path / "none"))
        config = SimpleNamespace(node="db1", peers=peers, directory=tmp_path, services=services)
        assert bool(IsolationCheck(config).why_to_wait(has_answered=True)) == is_cut_off


@pytest.fixture
def clock(monkeypatch):
    """Each pause takes a second."""
    made = SimpleNamespace(now=0)
    own = threading.current_thread()

    def sleep(seconds):
        if threading.current_thread() is own:
            made.now += 1
        else:  # an earlier test may have left a thread that polls
            time.sleep(seconds)

    monkeypatch.setattr(waiting, "time", SimpleNamespace(monotonic=lambda: made.now, sleep=sleep))
    return made


def test_the_cpu_time_of_a_process_is_read():
    assert recovery_note.cpu_seconds(os.getpid()) == pytest.approx(time.process_time(), abs=1.5)


def test_force_members_waits_for_progress_but_not_for_a_circle(clock):
    facts, movement = healthy()["db2"], force_members._Movement(force_members.SURVIVOR_SECONDS, lambda _: None)
    for _ in movement.deadline.tries():
        movement.note(replace(facts, report=replace(facts.report, note=str(clock.now % 501))))
    assert clock.now == 590


async def test_a_recovering_mysqld_has_a_note_until_it_listens():
    shown, is_down = [], True
    services = SimpleNamespace(main_pid=lambda *_, **__: os.getpid())
    note = RecoveryNote(services, is_down=lambda: is_down, show=shown.append)
    await note.check()
    await note.check()
    is_down = False
    await note.check()
    assert ([*map(bool, shown)], note.pause_seconds) == ([False, True, False], None)
