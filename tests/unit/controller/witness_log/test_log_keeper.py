"""The witness acknowledges only what is on its disk and in its reports, and nothing once it is fenced (rule R26)."""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
import sys
import threading

import pytest
from msgspec.structs import replace

from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import StandIn
from raftctl.controller.witness_log import disk_thread, keeper, log_file, room
from raftctl.controller.witness_log.log_file import stored_bytes
from raftctl.controller.witness_log.messages import Fetch, FromWitness, More, Opened, Records, Refused, Synced
from raftctl.controller.witness_log.store import DIRECTORY, MARK, load_mark
from raftctl.raftnode import wire
from raftctl.raftnode.side_connection import AcceptedSide
from tests.support.builders.kept_logs import (
    FAILING_OVER,
    NEXT_LOG,
    NO_LOG,
    STANDING_IN,
    START,
    WITNESS,
    Witness,
    an_open,
    description,
    flip,
    piece,
    up_to,
    whole,
)
from tests.support.waiting import until

FIRST = [description(), whole(11), whole(12)]


class Caller:
    """The other end of a side connection, in place of its socket."""

    def __init__(self, witness, peer, *messages):
        self.answers, self.is_closed = [], False
        self._side = AcceptedSide(peer, self)
        witness.keeper.accepted(self._side)
        self.send(*messages)

    def queue(self, message):
        if not self.is_closed:
            self.answers.append(unpack(wire.unpack(wire.pack([message]))[0].body, FromWitness))

    def close(self, _reason):
        self.is_closed = True

    def send(self, *messages):
        self._side.arrived([wire.AppMessage(one if isinstance(one, bytes) else pack(one)) for one in messages])

    async def ask(self, *messages):
        self.send(*messages)
        await until(lambda: self.answers)
        return self.answers.pop(0)

    async def refusal(self, *messages):
        """Return the reason, after making sure that nothing else was said."""
        self.send(*messages)
        await until(lambda: self.is_closed)
        (answer,) = self.answers
        assert isinstance(answer, Refused)
        return answer.why


class Disk:
    """Holds up the log's syncs, or makes them fail."""

    def __init__(self):
        self.error, self.syncs = 0, 0
        self.answers, self._sync = threading.Event(), os.fdatasync
        self.answers.set()

    def sync(self, descriptor):
        self.syncs += 1
        self.answers.wait(60)
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        self._sync(descriptor)

    async def hold(self, stream, *records):
        self.answers.clear()
        before = self.syncs
        stream.send(*records)
        await until(lambda: self.syncs > before)


@pytest.fixture
async def start(tmp_path, monkeypatch):
    for name in ("TEND_SECONDS", "IDLE_SECONDS", "SCRUB_STEP_SECONDS"):
        monkeypatch.setattr(keeper, name, 0.02)
    monkeypatch.setattr(disk_thread, "HANG_SECONDS", 60)
    monkeypatch.setattr(room, "measure", lambda *_, **__: room.Room(1 << 30, 1))
    started = []

    def begin(state, **more):
        started.append(Witness(tmp_path, state, **more))
        return started[-1]

    yield begin
    for one in started:
        await one.stop()


@pytest.fixture
async def witness(start):
    witness = await start(NO_LOG).ready()
    witness.become(STANDING_IN)
    return witness


@pytest.fixture
async def stream(witness):
    """A stream that has shipped FIRST."""
    stream = Caller(witness, "db1")
    assert await stream.ask(an_open()) == Opened(START, GTIDSet())
    assert await stream.ask(*FIRST) == Synced(3)
    return stream


@pytest.fixture
def path(stream, tmp_path):
    (path,) = (tmp_path / DIRECTORY).iterdir()
    return path


@pytest.fixture
def disk(stream, monkeypatch):
    disk = Disk()
    monkeypatch.setattr(os, "fdatasync", disk.sync)
    yield disk
    disk.answers.set()


def names_in(directory):
    return [path.name for path in directory.iterdir()]


def limited(size):
    return replace(STANDING_IN, settings=replace(STANDING_IN.settings, witness_max_log=size))


def test_a_witness_loads_no_cipher():
    code = "import sys, raftctl.controller.witness_log.keeper; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"cryptography", "raftctl.controller.witness_log.keys"} & set(modules)


async def test_nothing_happens_before_the_state_is_confirmed(start, tmp_path):
    witness = start(FAILING_OVER, confirmed=False)
    await asyncio.sleep(0)
    assert "not caught up" in await Caller(witness, "db1").refusal(an_open())
    assert (witness.report, witness.keeper.fenced_epoch, names_in(tmp_path)) == (None, 0, [])
    witness.confirmed = True
    witness.keeper.poke()
    await until(lambda: witness.shown)
    assert [(report.log, report.forgot, epoch) for report, epoch in witness.shown] == [(11, True, 2)]
    assert load_mark(tmp_path).mark.forgot


async def test_an_idle_witness_has_a_mark_and_reports_its_room(start, tmp_path):
    witness = await start(NO_LOG).ready()
    assert (witness.report.log, witness.report.room_bytes, names_in(tmp_path)) == (0, 1 << 29, [MARK.name])


async def test_a_batch_is_acknowledged_after_its_one_sync(witness, stream, disk):
    await disk.hold(stream, whole(13))
    stream.send(whole(14))
    stream.send(whole(15), piece())
    assert (stream.answers, witness.report.logged) == ([], up_to(12))
    disk.answers.set()
    assert [await stream.ask(), await stream.ask(), disk.syncs] == [Synced(4), Synced(7), 2]
    report = witness.report
    assert (report.log, report.start, report.logged, report.is_receiving) == (11, START, up_to(15), True)
    assert report.size_bytes == (1 << 29) - report.room_bytes == stored_bytes([*FIRST, *[whole(13)] * 3, piece()])
    assert witness.shown[-1][0].is_receiving


async def test_a_commit_does_not_wait_for_a_checkpoint(stream, monkeypatch, tmp_path):
    checkpoints = Disk()
    monkeypatch.setattr(os, "fsync", checkpoints.sync)
    await checkpoints.hold(stream, whole(13))
    assert [await stream.ask(), await stream.ask(whole(14))] == [Synced(4), Synced(5)]
    checkpoints.answers.set()
    await until(lambda: load_mark(tmp_path).extent.logged == up_to(14))


async def test_the_fence_waits_for_a_write_in_flight_which_is_never_acknowledged(witness, stream, disk):
    await disk.hold(stream, whole(13))
    witness.become(FAILING_OVER)
    assert (stream.is_closed, witness.keeper.fenced_epoch) == (True, 0)
    disk.answers.set()
    await until(lambda: witness.shown[-1][1])
    assert {(report.logged, epoch) for report, epoch in witness.shown if epoch} == {(up_to(13), 2)}
    assert "does not take" in await stream.refusal()
    assert "does not take" in await Caller(witness, "db1").refusal(an_open())


async def test_records_that_wait_at_the_fence_are_not_written(witness, stream, path):
    stream.send(whole(13))
    witness.become(FAILING_OVER)
    assert (witness.keeper.fenced_epoch, witness.shown[-1][1], witness.report.is_receiving) == (2, 2, False)
    await witness.stop()
    assert path.stat().st_size == stored_bytes(FIRST)


@pytest.mark.parametrize(
    "state", [NO_LOG, NEXT_LOG, replace(STANDING_IN, stand_in=StandIn(WITNESS, 11, is_ending=True))]
)
async def test_the_stream_ends_with_its_permission(witness, stream, state):
    witness.become(state)
    assert stream.is_closed
    assert witness.report.logged == (up_to(12) if witness.report.log == 11 else GTIDSet())


@pytest.mark.parametrize(
    ("peer", "message"),
    [
        ("db2", an_open()),
        ("db1", an_open(log=10)),
        ("db1", an_open(version=99)),
        ("db1", whole(13)),
        ("db2", More()),
        ("db2", Fetch(11, GTIDSet())),
        ("db2", b"\xc1"),
        ("db2", pack(["Fetch", 11, "no set"])),
    ],
)
async def test_nonsense_ends_only_its_own_connection(witness, stream, peer, message):
    assert await Caller(witness, peer).refusal(message)
    assert await stream.ask(whole(13)) == Synced(4)


@pytest.mark.parametrize("message", [b"", an_open(), whole(11)])
async def test_nonsense_in_a_stream_is_not_written(witness, stream, message):
    assert "cannot use" in await stream.refusal(message)
    assert (witness.report.size_bytes, witness.report.trouble) == (stored_bytes(FIRST), "")


async def test_a_silent_caller_is_dropped_but_not_a_silent_stream(witness, stream, monkeypatch):
    monkeypatch.setattr(keeper, "REQUEST_SECONDS", 0.05)
    caller = Caller(witness, "db2")
    await until(lambda: caller.is_closed)
    assert await stream.ask(whole(13)) == Synced(4)


async def test_an_open_may_arrive_before_its_state(witness, path, tmp_path):
    caller = Caller(witness, "db2", an_open(log=13, version=13, start=START | up_to(12)))
    await asyncio.sleep(0)
    witness.become(NEXT_LOG)
    assert await caller.ask() == Opened(START | up_to(12), GTIDSet())
    assert load_mark(tmp_path).mark.name.number == 13
    await until(lambda: path.name not in names_in(path.parent))
    assert await caller.ask(description()) == Synced(1)


async def test_a_later_stream_replaces_the_earlier_one_and_learns_of_its_last_write(witness, stream, disk):
    await disk.hold(stream, whole(13), piece())
    later = Caller(witness, "db1", an_open())
    assert "replaced" in await stream.refusal()
    disk.answers.set()
    assert await later.ask() == Opened(START, up_to(13))
    assert await later.ask(whole(14)) == Synced(1)


async def test_a_primary_that_has_lost_transactions_is_refused(witness, stream):
    assert "db1 lacks" in await Caller(witness, "db1").refusal(an_open(has=11))
    assert (witness.report.logged, witness.report.forgot) == (up_to(12), False)


@pytest.mark.parametrize("error", [errno.EIO, errno.ENOSPC])
async def test_a_failed_sync_is_trouble_until_the_disk_works_again(witness, stream, disk, error):
    disk.error = error
    assert os.strerror(error) in await stream.refusal(whole(13))
    assert os.strerror(error) in await Caller(witness, "db1").refusal(an_open())
    report = witness.shown[-1][0]
    assert (report.logged, report.forgot, report.is_full) == (up_to(12), False, error == errno.ENOSPC)
    disk.error = 0
    await until(lambda: not witness.shown[-1][0].trouble)
    assert await Caller(witness, "db1").ask(an_open()) == Opened(START, up_to(12))


async def test_a_sync_that_hangs_is_trouble(start, monkeypatch):
    monkeypatch.setattr(disk_thread, "HANG_SECONDS", 2)
    witness, disk = await start(STANDING_IN).ready(), Disk()
    monkeypatch.setattr(os, "fdatasync", disk.sync)
    stream = Caller(witness, "db1")
    await stream.ask(an_open())
    await disk.hold(stream, *FIRST)
    assert await stream.refusal() == witness.report.trouble != ""
    disk.answers.set()
    await until(lambda: not witness.shown[-1][0].trouble)


async def test_a_restarted_witness_reports_all_that_it_has_acknowledged(witness, stream, start):
    await witness.stop()
    restarted = await start(FAILING_OVER).ready()
    assert [(r.start, r.logged, r.forgot, epoch) for r, epoch in restarted.shown] == [(START, up_to(12), False, 2)]


def replace_file(path):
    path.with_suffix(".new").write_bytes(b"x" * 500)
    path.with_suffix(".new").replace(path)


@pytest.mark.parametrize(
    ("harm", "left"),
    [
        (os.unlink, 10),
        (replace_file, 10),
        (lambda path: os.truncate(path, stored_bytes(FIRST) - 1), 11),
        (lambda path: flip(path, stored_bytes(FIRST) - 1), 11),
    ],
    ids=["deleted", "replaced", "truncated", "one bit"],
)
async def test_a_harmed_log_is_noticed_and_filled_again(witness, monkeypatch, tmp_path, harm, left):
    monkeypatch.setattr(keeper, "SCRUB_REST_SECONDS", 0.02)
    stream = Caller(witness, "db1")
    assert [await stream.ask(an_open()), await stream.ask(*FIRST)] == [Opened(START, GTIDSet()), Synced(3)]
    harm(next((tmp_path / DIRECTORY).iterdir()))
    assert "damaged" in await stream.refusal()
    await until(lambda: not witness.report.trouble)
    assert (witness.report.forgot, load_mark(tmp_path).mark.forgot) == (True, True)
    stream = Caller(witness, "db1")
    assert await stream.ask(an_open(has=12)) == Opened(START, up_to(left))
    assert witness.report.forgot
    assert await stream.ask(description(), whole(12)) == Synced(2)
    assert not witness.shown[-1][0].forgot
    await until(lambda: not load_mark(tmp_path).mark.forgot)


async def test_a_mark_that_is_deleted_meanwhile_is_written_again(witness, stream, tmp_path):
    await until(lambda: load_mark(tmp_path).extent.logged)
    (tmp_path / MARK.name).unlink()
    await until(lambda: load_mark(tmp_path))
    assert (load_mark(tmp_path).mark.start, witness.report.forgot) == (START, False)


async def test_a_full_log_refuses_until_the_batch_would_fit(witness, stream, path):
    needed = stored_bytes([*FIRST, whole(13, 1000)])
    witness.become(limited(needed - 2))
    assert "witness.max_log" in await stream.refusal(whole(13, 1000))
    assert (witness.shown[-1][0].is_full, path.stat().st_size) == (True, stored_bytes(FIRST))
    witness.become(limited(needed - 1))
    assert "witness.max_log" in await Caller(witness, "db1").refusal(an_open())
    witness.become(limited(needed))
    assert (witness.shown[-1][0].is_full, witness.shown[-1][0].trouble) == (False, "")
    stream = Caller(witness, "db1")
    assert [await stream.ask(an_open()), await stream.ask(whole(13, 1000))] == [Opened(START, up_to(12)), Synced(1)]


async def test_no_limit_takes_the_reserve(witness, stream, monkeypatch):
    witness.become(limited(1 << 40))
    monkeypatch.setattr(room, "measure", lambda *_, **__: room.Room(0, 1))
    await until(lambda: not witness.report.room_bytes)
    assert "disk is full" in await stream.refusal(whole(13))
    monkeypatch.setattr(room, "measure", lambda *_, **__: room.Room(1 << 20, 1))
    await until(lambda: not witness.shown[-1][0].is_full)


async def test_members_fetch_at_the_same_time_until_the_failover_ends(witness, stream, monkeypatch):
    monkeypatch.setattr(log_file, "PAGE_BYTES", 1)
    assert await stream.ask(piece()) == Synced(4)
    witness.become(FAILING_OVER)
    one, other = Caller(witness, "db1"), Caller(witness, "db2")
    assert await one.ask(Fetch(11, START)) == Records((description(),))
    assert await other.ask(Fetch(11, START | up_to(11))) == Records((description(), whole(12)))
    assert await other.ask(More()) == Records(())
    assert await one.ask(More()) == Records((whole(11),))
    witness.become(NEXT_LOG)
    assert "only during a failover" in await one.refusal()


@pytest.mark.parametrize(("peer", "log"), [("w2", 11), ("db2", 10)])
async def test_only_a_data_member_gets_the_log_that_the_state_names(witness, stream, peer, log):
    witness.become(FAILING_OVER)
    assert await Caller(witness, peer).refusal(Fetch(log, START))


async def test_damage_that_a_fetch_meets_is_reported(witness, path, monkeypatch):
    monkeypatch.setattr(keeper, "verify", lambda _path, _at, end, _size: end)
    witness.become(FAILING_OVER)
    flip(path, stored_bytes(FIRST) - 1)
    assert "damaged" in await Caller(witness, "db2").refusal(Fetch(11, START))
    assert witness.report.forgot
    await until(lambda: witness.keeper.fenced_epoch)
    assert (witness.report.forgot, witness.report.logged) == (True, up_to(11))


async def test_an_open_that_the_fence_overtakes_begins_no_stream(witness, stream, disk):
    assert await stream.ask(piece()) == Synced(4)
    later = Caller(witness, "db1")
    await disk.hold(later, an_open())
    witness.become(FAILING_OVER)
    assert witness.keeper.fenced_epoch == 0
    disk.answers.set()
    await until(lambda: witness.keeper.fenced_epoch and not witness.keeper._sides)
    assert "does not take" in await later.refusal()
    assert not any(report.is_receiving for report, epoch in witness.shown if epoch)
