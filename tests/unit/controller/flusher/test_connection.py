"""Nothing of the receiver reaches the source before the relay log is on disk (rule R13)."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.controller.flusher.connection import Connection, NotTLSError, whole_records
from raftctl.controller.flusher.relay_tail import RelayTail
from tests.support.builders.flushed_log import REQUEST_FOR_TLS, SECONDS, RelayFiles, read_exactly, record
from tests.support.syncs import recorded_syncs


class Link:
    """A connection between two sockets of the test, after its first TLS record."""

    def __init__(self, files, stack):
        self.losses = []
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(SECONDS)
        self.receiver = stack.enter_context(socket.create_connection(listener.getsockname(), SECONDS))
        tail = RelayTail(files.place, lambda: self.losses.append(True))
        self.connection = Connection(listener.accept()[0], listener.getsockname(), tail)
        self.ended = stack.enter_context(ThreadPoolExecutor(1)).submit(self.connection.run)
        stack.callback(self.connection.hang_up)
        self.source = stack.enter_context(listener.accept()[0])
        self.source.settimeout(SECONDS)
        self.passes(REQUEST_FOR_TLS + record(b"hello"))

    def passes(self, data):
        self.receiver.sendall(data)
        assert read_exactly(self.source, len(data)) == data

    def has_nothing_for_source(self):
        """An event goes the other way first, so the flusher has had its turn."""
        self.source.sendall(b"event")
        assert read_exactly(self.receiver, 5) == b"event"
        self.source.setblocking(False)
        try:
            return not self.source.recv(1)
        except BlockingIOError:
            return True
        finally:
            self.source.settimeout(SECONDS)


@pytest.fixture
def files(tmp_path):
    return RelayFiles(tmp_path)


@pytest.fixture
def link(files):
    with contextlib.ExitStack() as stack:
        yield Link(files, stack)


@contextlib.contextmanager
def held_syncs(monkeypatch):
    """Yield two semaphores: one counts the syncs that have begun, and each waits for the other."""
    begun, allowed, sync = threading.Semaphore(0), threading.Semaphore(0), os.fdatasync

    def held(descriptor):
        begun.release()
        assert allowed.acquire(timeout=SECONDS)
        sync(descriptor)

    monkeypatch.setattr(os, "fdatasync", held)
    try:
        yield begun, allowed
    finally:
        allowed.release(10)


def durable(syncs):
    return {one.path.name: one.content for one in syncs}


def test_a_reply_waits_for_a_sync_that_began_after_it(link, files, monkeypatch):
    with held_syncs(monkeypatch) as (begun, allowed):
        files.append(b"first")
        link.receiver.sendall(record(b"1"))
        assert begun.acquire(timeout=SECONDS)
        files.append(b"second")
        link.receiver.sendall(record(b"2") + record(b"3"))
        assert link.has_nothing_for_source()

        allowed.release()
        assert read_exactly(link.source, 6) == record(b"1")
        assert begun.acquire(timeout=SECONDS)
        assert link.has_nothing_for_source()

        allowed.release()  # one sync for both
        assert read_exactly(link.source, 12) == record(b"2") + record(b"3")


def test_a_relay_log_that_has_not_grown_is_not_synced_again(link, files):
    with recorded_syncs() as syncs:
        files.append(b"event")
        link.passes(record(b"1"))
        link.passes(record(b"2"))
    assert [one.content for one in syncs] == [b"event"]


def test_after_rotations_every_file_the_index_and_the_directory_are_synced(link, files):
    with recorded_syncs() as syncs:
        for event in (b"one", b"two"):
            files.append(event)
            files.rotate()
        files.append(b"three")
        link.passes(record(b"1"))
        assert durable(syncs) == files.contents() | {files.directory.name: set(files.contents())}

        files.append(b"four")
        link.passes(record(b"2"))
    assert syncs[-1].content == b"threefour"


def test_a_rotation_is_synced_without_a_reply(files):
    """That takes the sync out of a failover's first write, and lets go of the old file."""
    tail = RelayTail(files.place, list)
    tail.sync()
    files.rotate()
    with recorded_syncs() as syncs:
        tail.follow()
        assert "relay-bin.000002" in durable(syncs)
        syncs.clear()
        files.append(b"event")
        tail.follow()
    tail.close()
    assert syncs == []


def test_an_index_of_the_same_size_is_noticed(link, files):
    with recorded_syncs() as syncs:
        files.rotate()
        files.purge()
        files.append(b"event")
        link.passes(record(b"1"))
    assert durable(syncs)["relay-bin.000002"] == b"event"


def test_a_connection_begins_with_what_a_killed_mysqld_has_left(files):
    files.append(b"unsynced")
    files.rotate()
    with recorded_syncs() as syncs, contextlib.ExitStack() as stack:
        Link(files, stack)
    assert durable(syncs)["relay-bin.000001"] == b"unsynced"


def test_half_a_reply_is_held_back(link):
    reply = record(b"position")
    link.receiver.sendall(record(b"1") + reply[:7])
    assert read_exactly(link.source, 6) == record(b"1")
    assert link.has_nothing_for_source()
    link.receiver.sendall(reply[7:])
    assert read_exactly(link.source, len(reply)) == reply


@pytest.mark.parametrize(("size", "whole"), [(0, 0), (4, 0), (5, 0), (7, 7), (11, 7), (12, 12), (316, 12), (317, 317)])
def test_whole_records(size, whole):
    assert whole_records((record(b"ab") + record(b"") + record(bytes(300)))[:size]) == whole


def test_without_tls_nothing_passes(link):
    link.receiver.sendall(b"\x09\x00\x00\x00\xefposition")
    assert isinstance(link.ended.exception(SECONDS), NotTLSError)
    assert link.source.recv(1) == b""


@pytest.mark.parametrize("rotates", [False, True])
def test_after_a_failed_sync_nothing_passes(link, files, monkeypatch, rotates):
    """Linux reports the error once to each descriptor that was open, so the old file's must be asked."""
    failing, sync = files.last.stat().st_ino, os.fdatasync

    def fail(descriptor):
        if os.fstat(descriptor).st_ino == failing:
            raise OSError(errno.EIO, "Input/output error")
        sync(descriptor)

    monkeypatch.setattr(os, "fdatasync", fail)
    files.append(b"event")
    if rotates:
        files.rotate()
    link.receiver.sendall(record(b"1"))
    assert link.ended.exception(SECONDS).errno == errno.EIO
    assert (link.source.recv(1), link.losses) == (b"", [True])


def test_a_missing_file_passes_nothing_and_is_no_failed_sync(link, files):
    files.last.unlink()
    files.rotate()
    link.receiver.sendall(record(b"1"))
    assert isinstance(link.ended.exception(SECONDS), FileNotFoundError)
    assert (link.source.recv(1), link.losses) == (b"", [])


def test_a_missing_older_file_is_found_before_the_source_is_contacted(files):
    files.last.unlink()
    files.rotate()
    with contextlib.closing(RelayTail(files.place, list)) as tail, pytest.raises(FileNotFoundError):
        tail.open()


def test_the_first_sync_asks_the_descriptor_that_was_opened_first(files, monkeypatch):
    """The controller may take the error before a later descriptor is opened."""
    losses = []

    def fail(_):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, "fdatasync", fail)
    tail = RelayTail(files.place, lambda: losses.append(True))
    with contextlib.closing(tail), pytest.raises(OSError, match="Input/output"):
        tail.sync()
    assert losses == [True]


def test_a_link_in_place_of_the_relay_log_is_not_followed(files, tmp_path):
    (tmp_path / "other").touch()
    files.last.unlink()
    files.last.symlink_to(tmp_path / "other")
    with pytest.raises(OSError, match="symbolic link"):
        RelayTail(files.place, list).sync()


def test_the_receiver_gets_the_last_events_of_a_source_that_has_closed(link):
    link.source.sendall(b"last")
    link.source.close()
    assert (read_exactly(link.receiver, 4), link.receiver.recv(1)) == (b"last", b"")
    link.receiver.close()
    assert link.ended.result(SECONDS) is None


def test_a_hang_up_does_not_wait_for_the_disk(link, files, monkeypatch):
    with held_syncs(monkeypatch) as (begun, _):
        files.append(b"event")
        link.receiver.sendall(record(b"1"))
        assert begun.acquire(timeout=SECONDS)
        link.connection.hang_up()
        assert link.source.recv(1) == b""
