"""The flusher as a process, between sockets of the test."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.controller.flusher.flusher import CONNECTIONS_MAX
from raftctl.controller.flusher.link import FlusherLink
from raftctl.controller.flusher.protocol import PROGRAM, FlusherFiles, Orders, Question, ask, write_orders
from raftctl.mysql.replication.flusher_address import PORT, address_for
from tests.shards.tracer import LINES_VARIABLE
from tests.support.builders.flushed_log import REQUEST_FOR_TLS, SECONDS, RelayFiles, read_exactly, record
from tests.support.waiting import wait_until


class Host:
    def __init__(self, stack):
        self.stack = stack
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # short enough for a unix socket
        self.files, self.relay_log = FlusherFiles(directory), RelayFiles(directory)
        self.listener = self.another_source()
        self.order(self.listener)

    def another_source(self, host="127.0.0.1"):
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        listener = self.stack.enter_context(socket.create_server((host, 0), family=family))
        listener.settimeout(SECONDS)
        return listener

    def order(self, *listeners, **place):
        sources = tuple(one.getsockname()[:2] for one in listeners)
        write_orders(self.files, Orders(self.relay_log.place._replace(**place), sources))

    def start(self):
        argv = [sys.executable, "-P", "-m", "raftctl.controller.flusher.flusher", "db1", self.files.directory]
        self.process = self.stack.enter_context(subprocess.Popen(argv))
        self.stack.callback(self.process.kill)
        return wait_until(self.status, what="the flusher's answer", timeout=SECONDS)

    def status(self):
        return ask(self.files, Question.STATUS, timeout=SECONDS)

    def address(self, listener):
        return address_for(str(self.files.directory), *listener.getsockname()[:2]), PORT

    def call(self, listener=None):
        return self.stack.enter_context(socket.create_connection(self.address(listener or self.listener), SECONDS))

    def connect(self, listener=None):
        receiver = self.call(listener)
        source = self.stack.enter_context((listener or self.listener).accept()[0])
        source.settimeout(SECONDS)
        receiver.sendall(REQUEST_FOR_TLS + record(b"reply"))
        assert read_exactly(source, 46) == REQUEST_FOR_TLS + record(b"reply")
        return receiver, source


@pytest.fixture
def host():
    with contextlib.ExitStack() as stack:
        yield Host(stack)


def test_each_source_has_its_address_and_keeps_it(host):
    assert host.start().program == PROGRAM
    first = host.listener
    receiver, source = host.connect()
    second = host.another_source("::1")
    host.order(second)
    assert host.status().serves.sources == (first.getsockname(), second.getsockname()[:2])
    host.connect(second)
    host.connect(first)
    source.sendall(b"event")
    assert read_exactly(receiver, 5) == b"event"


def test_a_restart_needs_no_controller(host):
    host.start()
    host.connect()
    host.process.kill()
    host.process.wait(SECONDS)
    assert host.status() is None
    host.start()
    host.connect()


def test_an_address_that_is_taken_is_reported_and_tried_again(host):
    with socket.create_server(host.address(host.listener)):
        answer = host.start()
        assert not answer.is_ready_for(host.relay_log.place, host.listener.getsockname())
        assert str(PORT) in answer.error
    assert host.status().is_ready_for(host.relay_log.place, host.listener.getsockname())
    host.connect()


def test_a_failed_sync_outlasts_a_restart(host):
    host.files.failed.touch()
    assert host.start().has_failed
    assert host.call().recv(1) == b""


def test_another_users_connection_is_refused(host):
    host.order(host.listener, owner=os.getuid() + 1)
    host.start()
    assert host.call().recv(1) == b""
    assert not host.status().error  # it has not even looked at the relay log


def test_the_connections_are_limited(host):
    host.start()
    pairs = [host.connect() for _ in range(CONNECTIONS_MAX)]
    assert host.call().recv(1) == b""
    threads = Path(f"/proc/{host.process.pid}/task")
    before = len(list(threads.iterdir()))
    pairs[0][0].close()
    assert pairs[0][1].recv(1) == b""
    wait_until(lambda: len(list(threads.iterdir())) == before - 2, what="its threads to end", timeout=SECONDS)
    host.connect()


def test_a_relay_log_in_another_place_ends_the_connections(host):
    host.start()
    _, source = host.connect()
    host.order(host.listener, index_path="/elsewhere/relay-bin.index")
    assert host.status().serves.place.index_path == "/elsewhere/relay-bin.index"
    assert source.recv(1) == b""


@pytest.mark.parametrize("is_frozen", [False, True])
def test_after_a_hang_up_the_source_has_no_connection(host, is_frozen):
    host.start()
    _, source = host.connect()
    if is_frozen:
        host.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, host.process.pid, os.WSTOPPED)
    services = SimpleNamespace(kill=lambda *_, **__: (host.process.kill(), host.process.wait(SECONDS)))
    FlusherLink(host.files.directory, services).hang_up()
    assert source.recv(1) == b""


def test_its_memory_does_not_grow_with_a_transaction(host, monkeypatch):
    monkeypatch.delenv(LINES_VARIABLE, raising=False)  # a shard would load coverage.py into the process
    host.start()
    receiver, source = host.connect()
    sending = threading.Thread(target=lambda: [source.sendall(bytes(1 << 20)) for _ in range(200)])
    sending.start()
    assert sum(len(read_exactly(receiver, 1 << 20)) for _ in range(200)) == 200 << 20
    sending.join()
    peak = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{host.process.pid}/status").read_text())
    assert int(peak[1]) * 1024 <= 20e6
