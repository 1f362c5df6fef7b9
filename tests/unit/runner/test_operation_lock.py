"""One long operation at a time, with real processes."""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import stat
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from raftctl.client.cluster import requester
from raftctl.errors import HostError, RefusedError
from raftctl.hosts.local import LocalHost
from raftctl.runner import lock
from raftctl.runner.steps import operation
from tests.support.operators import operator, refusal
from tests.support.waiting import wait_until

HOLDER = """import pathlib, sys
from raftctl.errors import RefusedError
from raftctl.inventory.load import load_inventory
from raftctl.runner import lock, steps
lock.SILENCE_SECONDS, lock.HEARTBEAT_SECONDS = float(sys.argv[2]), 0.05
with steps.operation(load_inventory(pathlib.Path(sys.argv[1])).cluster(), "restart") as runner:
    try:
        runner.run([steps.Step(lambda: input("first\\n"), undo=print), steps.Step(lambda: print("second"))], print)
    except RefusedError as error:
        print(error.reason)
"""


@pytest.fixture
def ann(tmp_path):
    return operator(tmp_path, "ann")


@pytest.fixture
def bob(tmp_path):
    return operator(tmp_path, "bob")


def holder(cluster, silence):
    command = [sys.executable, "-uc", HOLDER, str(cluster.path), str(silence)]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout.readline() == b"first\n"
    return process


def test_the_second_is_told_who_runs_what_and_no_file_stays(ann, bob, tmp_path):
    with operation(ann, "member add db4"):
        for error in (refusal(ann), refusal(bob), refusal(replace(bob, hosts=bob.hosts[2:]))):
            assert (error.reason, error.exit_code) == ("locked", 1)
            assert all(part in error.causes[0] for part in (requester(), "member add db4", str(os.getpid())))
        assert refusal(bob, dry_run=True) is None
        assert {stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*.lock")} == {0o600}
    assert refusal(bob) is None
    wait_until(lambda: not list(tmp_path.rglob("*.lock")), what="the files are gone")
    assert stat.S_IMODE(ann.credentials.stat().st_mode) == 0o700


def test_two_that_begin_together_never_both_run(ann, bob):
    decided = threading.Barrier(2, timeout=60)

    def runs(cluster):
        try:
            with operation(cluster, "restart"):
                decided.wait()
        except RefusedError:
            decided.wait()
            return False
        return True

    with ThreadPoolExecutor(2) as pool:
        assert sum(pool.map(runs, (ann, bob))) <= 1


def test_a_killed_holder_frees_it_at_once(ann):
    with holder(ann, 600) as process:
        process.kill()
    assert refusal(ann) is None


def test_a_frozen_holder_loses_it_and_then_neither_goes_on_nor_undoes(ann, tmp_path):
    with holder(ann, 2) as process:
        process.send_signal(signal.SIGSTOP)
        try:
            wait_until(lambda: refusal(ann) is None, what="another command runs")
        finally:
            process.send_signal(signal.SIGCONT)
        assert process.communicate(b"\n", timeout=60)[0] == b"lock-lost\n"


def test_nobody_waits_for_a_minority_that_hangs(ann, bob, monkeypatch):
    ended, dial = threading.Event(), LocalHost.dial_script

    def hang(host, *arguments, **options):
        if host.name == "db1":
            ended.wait()
            raise HostError("no answer")
        return dial(host, *arguments, **options)

    monkeypatch.setattr(LocalHost, "dial_script", hang)
    monkeypatch.setattr(lock, "FIRST_ANSWER_SECONDS", 3600)
    with lock.lock_hosts(ann, "restart") as held:
        held.require()
        assert refusal(bob).reason == "locked"
    ended.set()


def is_free(path):
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def test_a_frozen_holder_goes_on_if_nobody_has_done_a_step(ann, bob, tmp_path):
    with holder(ann, 2) as process:
        process.send_signal(signal.SIGSTOP)
        try:
            wait_until(lambda: all(map(is_free, tmp_path.rglob("*.lock"))), what="the lock ends")
            with operation(bob, "restart"):
                pass  # refused, or not confirmed
        finally:
            process.send_signal(signal.SIGCONT)
        assert process.communicate(b"\n", timeout=60)[0] == b"second\n"


def test_a_loss_of_the_network_stops_neither_a_step_nor_an_undo(ann, bob, monkeypatch):
    scripts, is_down, dial = [], threading.Event(), LocalHost.dial_script

    def dial_unless_down(host, *arguments, **options):
        if is_down.is_set():
            raise HostError("no route")
        scripts.append(script := dial(host, *arguments, **options))
        return script

    monkeypatch.setattr(LocalHost, "dial_script", dial_unless_down)
    monkeypatch.setattr(lock, "HEARTBEAT_SECONDS", 0.05)
    with lock.lock_hosts(ann, "restart") as held:
        wait_until(lambda: held._known()[lock._Hold.OURS] == 3, what="all are locked")
        is_down.set()
        for script in scripts:
            script.shutdown(socket.SHUT_RDWR)
        wait_until(lambda: held._known()[lock._Hold.UNREACHABLE] == 3, what="the loss is noticed")
        assert not held.is_lost()
        is_down.clear()
        wait_until(lambda: held._known()[lock._Hold.OURS] == 3, what="all are locked again")
        assert refusal(bob).reason == "locked"


def test_a_reboot_of_one_host_does_not_stop_the_holder(ann, tmp_path, monkeypatch):
    monkeypatch.setattr(lock, "HEARTBEAT_SECONDS", 0.05)
    with lock.lock_hosts(ann, "restart") as held:
        wait_until(lambda: held._known()[lock._Hold.OURS] == 3, what="all are locked")
        (tmp_path / "db1" / "operation.lock").unlink()
        rebooted = time.time()
        wait_until(lambda: held._confirmed["db1"].wall > rebooted + 0.5, what="it is locked again")
        assert not held.is_lost()


def test_force_members_waits_for_no_operation_but_none_begins_beside_it(ann):
    with operation(ann, "restart"):
        forcing = lock.lock_this_machine(ann, "force-members", file=lock.FORCE_FILE)
    with forcing:
        assert refusal(ann).reason == "locked"
    assert refusal(ann) is None


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_it_writes_through_no_link(ann, tmp_path, link):
    (other := tmp_path / "other").write_text("kept")
    link(other, tmp_path / "db1" / "operation.lock")
    assert (refusal(ann), other.read_text()) == (None, "kept")


def test_hosts_without_a_vote_that_hang_do_not_hold_up_the_lock(ann, bob, monkeypatch):
    over, dial = threading.Event(), LocalHost.dial_script

    def dial_or_hang(host, *arguments, **options):
        if host.name in ("db2", "db3"):
            over.wait(120)
            raise HostError("no route")
        return dial(host, *arguments, **options)

    monkeypatch.setattr(LocalHost, "dial_script", dial_or_hang)
    cluster = replace(ann, hosts=tuple(replace(host, vote=host.name == "db1") for host in ann.hosts))
    try:
        with lock.lock_hosts(cluster, "restart") as held:
            assert (held._is_decided(), held.is_lost(), refusal(bob).reason) == (True, False, "locked")
    finally:
        over.set()
