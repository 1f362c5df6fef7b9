"""Work that advances may outlast its limit, and work that stands still may not. The clock is simulated."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from types import SimpleNamespace

import pytest

from raftctl import waiting
from raftctl.backup.programs import Child
from raftctl.bootstrap import formation, server_change
from raftctl.cluster.request_bodies import SwitchoverRequest, UndrainRequest
from raftctl.cluster.state import Phase
from raftctl.errors import HostError, RaftctlError
from raftctl.hosts.base import CommandResult
from raftctl.operations import restart
from raftctl.operations.requests import MemberRequest, PrimaryChange
from raftctl.reports.facts import MySQLState
from raftctl.waiting import Deadline, Patience
from tests.support.builders import member_facts as f

LIMIT, END = Patience(60), 300


@pytest.fixture
def clock(monkeypatch):
    def sleep(_):
        made.now += 3
        time.sleep(0.001)  # lets other threads run

    made = SimpleNamespace(now=0, monotonic=lambda: made.now, sleep=sleep)
    monkeypatch.setattr(waiting, "time", made)
    return made


@contextlib.contextmanager
def expecting(clock, finishes):
    with contextlib.nullcontext() if finishes else pytest.raises(RaftctlError, match="60 s"):
        yield
    assert clock.now >= END if finishes else LIMIT <= clock.now < 2 * LIMIT


def cluster_of(answers):
    members = f.cluster_state().members
    return SimpleNamespace(
        name="orders",
        api=SimpleNamespace(fetch_all=lambda asked, *_: {name: answers()[name] for name in asked}),
        ask=lambda member, _: answers()[member.name],
        status=lambda *_: f.status_of(members=members, answers=answers()),
        in_order=lambda _: members,
        post=lambda *_: {},
    )


def behind(*, executed, written=1000, still=0.0, state=MySQLState.REPLICA):
    answers = f.healthy()
    answers["db1"] = f.with_mysql(answers["db1"], f.primary_mysqld(executed=written))
    answers["db3"] = f.with_mysql(answers["db3"], f.replica_mysqld(name="db3", executed=written))
    mysql = f.replace(f.replica_mysqld(name="db2", executed=executed, received=written, lag=100.0), state=state)
    return answers | {"db2": f.replace(f.with_mysql(answers["db2"], mysql), still_seconds=still)}


WORK = {
    "shrinking backlog": (lambda now: behind(executed=1 + now), True),
    "large transaction": (lambda now: behind(executed=1, written=1000 + now), True),
    "copy": (lambda _: behind(executed=1, state=MySQLState.REBUILDING), True),
    "stuck applier": (lambda now: behind(executed=1, still=now), False),
    "stuck copy": (lambda now: behind(executed=1, still=now, state=MySQLState.REBUILDING), False),
    "growing backlog": (lambda now: behind(executed=1 + now, written=1000 + 2 * now), False),
}


@pytest.mark.parametrize("work", WORK)
def test_the_wait_for_a_healthy_cluster(clock, work):
    at, finishes = WORK[work]
    api = cluster_of(lambda: at(clock.now) if clock.now < END else f.healthy()).api
    with expecting(clock, finishes):
        formation.wait_until_healthy(api, f.cluster_state().members, timeout=LIMIT, progress=print)


@pytest.mark.parametrize(("answer_seconds", "pause"), [(0.01, 0.1), (0.25, 1.0), (2.0, 2.0)])
def test_the_wait_for_a_healthy_cluster_asks_a_slow_host_less_often(clock, answer_seconds, pause):
    def fetch_all(*_):
        clock.now += answer_seconds
        return f.healthy() if pauses else behind(executed=1)

    pauses = []
    clock.sleep = pauses.append
    api = SimpleNamespace(fetch_all=fetch_all)
    formation.wait_until_healthy(api, f.cluster_state().members, timeout=LIMIT, progress=print)
    assert pauses == [pause]


@pytest.mark.parametrize("timeout", [None, 60.0])
@pytest.mark.parametrize("work", ["shrinking backlog", "copy", "stuck copy"])
def test_a_change_of_a_member(clock, work, timeout):
    at, finishes = WORK[work]
    cluster = cluster_of(lambda: at(clock.now))
    request = MemberRequest(cluster, cluster.status(), "rebuild", UndrainRequest(name="db2"), timeout)
    with expecting(clock, finishes and not timeout):
        request.wait(lambda _: clock.now >= END, lambda _: True, LIMIT, print)


@pytest.mark.parametrize("timeout", [None, 60.0])
@pytest.mark.parametrize("work", ["shrinking backlog", "large transaction", "stuck applier"])
def test_a_change_of_primary(clock, work, timeout):
    at, finishes = WORK[work]
    done, lines = f.healthy(state=f.cluster_state(primary="db2")), []
    cluster = cluster_of(
        lambda: f.with_state(at(clock.now), primary="db2", phase=Phase.PROMOTING) if clock.now < END else done
    )
    change = PrimaryChange(cluster, cluster_of(f.healthy).status(), "switchover", SwitchoverRequest(), timeout)
    with expecting(clock, finishes and not timeout):
        change.carry_out(lines.append)
    assert "db2" in lines[0]


@pytest.mark.parametrize(
    ("counter", "rate", "crashes", "finishes"),
    [
        ("rchar", 10**6, False, True),
        ("write_bytes", 10**6, False, True),
        ("wchar", 1000, False, False),
        ("rchar", 10**6, True, False),
    ],
)
def test_a_restart_by_systemd(clock, monkeypatch, counter, rate, crashes, finishes):
    restarted = threading.Event()

    def main_pid(*_, **__):
        if clock.now >= END:
            restarted.set()
        return 1 + clock.now // 12 if crashes else 1 + restarted.is_set()

    services = SimpleNamespace(main_pid=main_pid, restart=lambda *_, **__: restarted.wait(60))
    machine = SimpleNamespace(run=lambda *_, **__: CommandResult(0, f"{counter}: {rate * clock.now}".encode(), b""))
    monkeypatch.setattr(server_change, "services_of", lambda _: services)
    monkeypatch.setattr(server_change, "reach", lambda _: machine)
    with expecting(clock, finishes):
        assert (
            next(server_change.while_restarting(SimpleNamespace(name="db2", services=""), Deadline(LIMIT), print)) == 2
        )
    restarted.set()


@pytest.mark.parametrize(
    ("state", "rate", "finishes"),
    [(MySQLState.UNRESPONSIVE, 0, False), (MySQLState.UNRESPONSIVE, 10**6, True), (MySQLState.DOWN, 0, True)],
)
def test_a_restart_gives_up_soon_only_on_an_idle_mysqld_that_shuts_its_controller_out(
    clock, monkeypatch, state, rate, finishes
):
    pids, well = itertools.chain([1], itertools.repeat(2)), f.healthy()["db2"]
    unwell = f.with_mysql(well, f.replace(well.report.mysql, state=state, error="no socket"))
    services = SimpleNamespace(main_pid=lambda *_, **__: next(pids), restart=lambda *_, **__: None)
    machine = SimpleNamespace(run=lambda *_, **__: CommandResult(0, f"rchar: {rate * clock.now}".encode(), b""))
    for module in (server_change, restart):
        monkeypatch.setattr(module, "services_of", lambda _: services)
        monkeypatch.setattr(module, "reach", lambda _: machine)
    monkeypatch.setattr(restart, "located", lambda host: host)
    monkeypatch.setattr(restart, "read_logs", lambda *_, **__: [])
    mysqld = restart.Mysqld(SimpleNamespace(name="db2", services="sandbox"))
    with contextlib.nullcontext() if finishes else pytest.raises(RaftctlError):
        mysqld.restart(facts=lambda: well if clock.now >= END else unwell, timeout=3600, progress=lambda _: None)
    assert clock.now >= END if finishes else LIMIT <= clock.now < 2 * LIMIT


def test_a_program_may_idle_while_the_one_that_feeds_it_works():
    with Child(["sleep", "1.5"]) as child:
        assert child.wait(time.monotonic, stall_seconds=0.5) == 0
    with Child(["sleep", "60"]) as child, pytest.raises(HostError, match="no progress"):
        child.wait(lambda: 1, stall_seconds=0.5)
