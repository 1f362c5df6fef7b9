"""A witness's log on disk: what has been synced survives, and each loss shows as `forgot` (rule R26)."""

from __future__ import annotations

import errno
import os
import random
import shutil

import pytest
from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.witness_log import log_file
from raftctl.controller.witness_log import store as store_module
from raftctl.controller.witness_log.log_file import BadRecords, Excerpt, LogReader, stored_bytes
from raftctl.controller.witness_log.messages import Kind, Opened, Record
from raftctl.controller.witness_log.store import DIRECTORY, MARK, LogStore, load_mark, shrink
from tests.support.builders.kept_logs import (
    NEXT_LOG,
    NO_LOG,
    STANDING_IN,
    START,
    WITNESS,
    an_open,
    description,
    flip,
    piece,
    up_to,
    whole,
)
from tests.support.builders.planner_builders import gtids
from tests.support.syncs import recorded_syncs

RECORDS = [description(), whole(11), piece(), whole(12), description(b"rotated"), whole(13)]
ENDS = [stored_bytes(RECORDS[:count]) for count in range(len(RECORDS) + 1)]


@pytest.fixture
def start(tmp_path):
    """Start a store, as a new process would."""
    stores = []

    def started(state=STANDING_IN):
        while stores:
            stores.pop().close()
        stores.append(LogStore(tmp_path, WITNESS))
        stores[0].follow(state)
        return stores[0]

    yield started
    stores[0].close()


@pytest.fixture
def store(start):
    """A store with an open, empty log."""
    store = start(NO_LOG)
    assert store.begin(STANDING_IN, an_open()) == Opened(START, GTIDSet())
    return store


@pytest.fixture
def path(store):
    return store.path_of(store.kept.mark.name)


@pytest.fixture
def no_syncs(monkeypatch):
    """For the tests that restart hundreds of times."""
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda _descriptor: None)


def failing(number):
    def fail(*_arguments):
        raise OSError(number, os.strerror(number))

    return fail


def prefix(size):
    """Return the end of the last boundary in the first `size` bytes of RECORDS, and the transactions up to there."""
    count = max(n for n, end in enumerate(ENDS) if end <= size and (not n or RECORDS[n - 1].kind is not Kind.PIECE))
    return ENDS[count], up_to(10 + sum(one.kind is Kind.WHOLE for one in RECORDS[:count]))


def fetched(store, has):
    excerpt = Excerpt(store.path_of(store.kept.mark.name), store.kept.extent, has)
    return [record for page in iter(excerpt.next_page, ()) for record in page]


@pytest.mark.parametrize("checkpoint", [True, False])
def test_a_restart_finds_all_that_was_synced(store, start, path, checkpoint):
    store.append(RECORDS[:2])
    if checkpoint:
        store.save()
    store.append(RECORDS[2:])
    with recorded_syncs() as synced:
        restarted = start()
    assert restarted.kept == store.kept
    assert (restarted.kept.mark.start, restarted.kept.extent.logged) == (START, up_to(13))
    assert synced[0].path == path
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.usefixtures("no_syncs")
@pytest.mark.parametrize("padding", [b"", bytes(600)], ids=["short", "zeros"])
@pytest.mark.parametrize("checkpoint", [0, 2, 6])
def test_a_torn_tail_is_cut_and_only_a_loss_before_the_checkpoint_is_damage(
    store, start, path, tmp_path, checkpoint, padding
):
    store.append(RECORDS[:checkpoint])
    store.save()
    store.append(RECORDS[checkpoint:])
    content, mark = path.read_bytes(), (tmp_path / MARK.name).read_bytes()
    for size in range(len(content) + 1):
        path.write_bytes(content[:size] + padding)
        (tmp_path / MARK.name).write_bytes(mark)
        kept, (end, logged) = start().kept, prefix(size)
        assert (kept.extent.logged, kept.mark.forgot) == (logged, size < ENDS[checkpoint]), size
        assert path.read_bytes() == content[:end]
        assert start().kept == kept


@pytest.mark.usefixtures("no_syncs")
def test_any_changed_bit_is_found_and_the_prefix_stays(store, start, path, tmp_path):
    store.append(RECORDS)
    store.save()
    content, mark = path.read_bytes(), (tmp_path / MARK.name).read_bytes()
    for at in range(len(content)):
        path.write_bytes(content)
        (tmp_path / MARK.name).write_bytes(mark)
        store = start()
        flip(path, at)
        with pytest.raises(log_file.Damage) as damage:
            log_file.verify(path, 0, len(content), 1 << 20)
        store.doubt(store.generation, damage.value.at)
        store.mend()
        assert (store.size, store.kept.extent.logged, store.kept.mark.forgot) == (*prefix(at), True)


def test_damage_is_stored_before_the_file_is_cut(store, path, tmp_path, monkeypatch):
    store.append(RECORDS)
    flip(path, ENDS[2])
    store.doubt(store.generation, ENDS[2])
    with monkeypatch.context() as patch:
        patch.setattr(store_module.StateFile, "save", failing(errno.ENOSPC))
        with pytest.raises(OSError, match="No space"):
            store.mend()
    assert (path.stat().st_size, store.is_in_doubt) == (ENDS[-1], True)
    store.mend()
    assert (path.stat().st_size, load_mark(tmp_path).mark.forgot) == (ENDS[2], True)


def test_a_false_alarm_loses_nothing(store):
    store.append(RECORDS)
    before = store.kept
    store.doubt(store.generation, 0)
    store.mend()
    assert (store.kept, store.is_in_doubt) == (before, False)


def test_a_tail_that_cannot_be_read_is_no_torn_tail(store, start, monkeypatch):
    store.append(RECORDS)
    monkeypatch.setattr(log_file, "_crc", failing(errno.EIO))
    assert start().kept.mark.forgot


def test_a_log_deleted_before_its_first_checkpoint_shows_until_it_is_filled_again(store, start, tmp_path):
    store.append(RECORDS)
    shutil.rmtree(tmp_path / DIRECTORY)
    store = start()
    assert store.begin(STANDING_IN, an_open(has=13)) == Opened(START, GTIDSet())
    store.append(RECORDS[:4])
    assert start().kept.mark.forgot
    store = start()
    store.append(RECORDS[4:])
    assert not store.kept.mark.forgot
    assert not start().kept.mark.forgot


@pytest.mark.parametrize("harm", [os.unlink, lambda path: os.truncate(path, 30)], ids=["deleted", "truncated"])
def test_nothing_is_added_to_a_file_that_somebody_has_changed(store, path, harm):
    store.append(RECORDS)
    harm(path)
    with pytest.raises(OSError, match="has been changed"):
        store.append([whole(14)])
    assert store.is_in_doubt
    store.mend()
    assert (store.kept.mark.forgot, store.kept.extent.logged) == (True, GTIDSet())


@pytest.mark.parametrize("harm", ["deleted", "garbage", "another number", "an earlier one"])
def test_a_log_without_its_mark_begins_again_and_the_old_file_stays_until_it_ends(start, tmp_path, harm):
    mark = tmp_path / MARK.name
    store = start(NO_LOG)
    earlier = mark.read_bytes()
    store.begin(STANDING_IN, an_open())
    store.append(RECORDS)
    content = store.path_of(store.kept.mark.name).read_bytes()
    other = mark.read_bytes().replace(b'"number":11', b'"number":10')
    mark.unlink()
    if harm != "deleted":
        mark.write_bytes({"garbage": b"\xff", "another number": other, "an earlier one": earlier}[harm])
    store = start()
    assert (store.kept.mark.forgot, store.kept.extent.logged, store.leftovers()) == (True, GTIDSet(), [])
    (aside,) = (tmp_path / DIRECTORY).iterdir()
    assert store.begin(STANDING_IN, an_open()) == Opened(START, GTIDSet())
    assert aside.read_bytes() == content
    assert aside in start(NO_LOG).leftovers()


def test_a_log_is_left_over_only_once_the_next_mark_is_on_disk(store, path):
    store.append(RECORDS)
    store.follow(NEXT_LOG)
    assert store.leftovers() == []
    store.begin(NEXT_LOG, an_open(log=13))
    assert store.leftovers() == [path]


def test_a_new_stream_continues_after_the_last_whole_transaction(store, path):
    store.append([*RECORDS, piece(), piece()])
    with recorded_syncs() as synced:
        assert store.begin(STANDING_IN, an_open()) == Opened(START, up_to(13))
    assert [(one.path, len(one.content)) for one in synced] == [(path, ENDS[-1])]
    store.append([whole(14)])
    assert fetched(store, GTIDSet()) == [*RECORDS, whole(14)]


def test_a_primary_that_has_lost_transactions_changes_nothing(store, path):
    store.append(RECORDS)
    before = (store.kept, path.read_bytes())
    assert store.begin(STANDING_IN, an_open(has=12)) is None
    assert (store.kept, path.read_bytes()) == before


def test_what_the_primary_has_purged_is_in_the_stored_start(store, tmp_path):
    store.append(RECORDS)
    assert store.begin(STANDING_IN, an_open(purged=gtids("A:1-15"))) == Opened(gtids("A:1-10:14-15"), up_to(13))
    assert load_mark(tmp_path).mark.start == gtids("A:1-10:14-15")


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("call", ["write", "fdatasync"])
def test_a_failed_batch_leaves_no_trace(store, path, monkeypatch, call, number):
    store.append(RECORDS[:2])
    before, write = (store.kept, path.read_bytes()), os.write

    def write_half(descriptor, data):
        write(descriptor, data[:40])
        failing(number)()

    with monkeypatch.context() as patch:
        patch.setattr(os, call, write_half if call == "write" else failing(number))
        for attempt in (lambda: store.append(RECORDS[2:]), store.mend):
            with pytest.raises(OSError, match=os.strerror(number)):
                attempt()
            assert (store.kept, path.read_bytes(), store.failure.errno) == (*before, number)
    with pytest.raises(OSError, match="checked first"):
        store.append(RECORDS[2:])
    store.mend()
    store.append(RECORDS[2:])
    assert fetched(store, GTIDSet()) == RECORDS


@pytest.mark.parametrize(
    "records",
    [
        [whole(11)],
        [description(), piece(), description()],
        [description(), Record(Kind.WHOLE, "nonsense", b"")],
    ],
)
def test_records_that_make_no_log_are_not_written(store, path, records):
    with pytest.raises(BadRecords):
        store.append(records)
    assert path.read_bytes() == b""


def test_the_logged_set_never_shrinks(store):
    store.append(RECORDS)
    with pytest.raises(BadRecords):
        store.append([whole(12)])
    assert store.kept.extent.logged == up_to(13)


@pytest.mark.usefixtures("no_syncs")
@pytest.mark.parametrize("seed", range(4))
def test_an_excerpt_is_what_a_plain_walk_gives(store, start, monkeypatch, seed):
    for name, value in (("PAGE_BYTES", 300), ("LANDMARK_BYTES", 200), ("LANDMARKS_MAX", 8)):
        monkeypatch.setattr(log_file, name, value)
    rng, records = random.Random(seed), [description()]
    for number in range(11, 100):
        records += [description(b"%d" % number)] * (rng.random() < 0.1)
        records += [piece(rng.randrange(200))] * rng.choice((0, 0, 0, 1, 4)) + [whole(number)]
    for record in [*records, description(b"unused"), piece()]:
        store.append([record])
        if rng.random() < 0.05:
            store.save()
    store = start()
    assert 4 <= len(store.kept.extent.landmarks) <= 8
    assert fetched(store, up_to(99)) == []
    for number in range(10, 99):
        at = records.index(whole(number)) + 1 if number > 10 else 0
        in_force = [one for one in records[:at] if one.kind is Kind.DESCRIPTION][-1:]
        expected = records[at:] if records[at].kind is Kind.DESCRIPTION else in_force + records[at:]
        assert fetched(store, START | up_to(number) | gtids("B:1")) == expected


def test_a_restart_and_an_excerpt_read_only_the_end_of_a_long_log(store, start, monkeypatch):
    monkeypatch.setattr(log_file, "LANDMARK_BYTES", 4096)
    store.append([description(), *(whole(number) for number in range(11, 9000))])
    store.save()
    read, records = [], LogReader.records
    monkeypatch.setattr(LogReader, "records", lambda *a, **k: (read.append(one) or one for one in records(*a, **k)))
    assert fetched(start(), up_to(8997)) == [description(), whole(8998), whole(8999)]
    assert len(read) < 100


def test_an_ended_log_goes_in_steps(store, path, monkeypatch):
    monkeypatch.setattr(store_module, "SHRINK_BYTES", 100)
    store.append(RECORDS)
    store.follow(replace(NO_LOG, version=12))
    sizes = []
    while not shrink(path):
        sizes.append(path.stat().st_size)
    assert sizes == list(range(ENDS[-1] - 100, 0, -100))
    assert list(path.parent.iterdir()) == []
