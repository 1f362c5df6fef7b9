"""What can be restored, what may expire, and which history a cluster continues (rule R19)."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from raftctl.backup.storage.catalog import Catalog, ForeignRepository
from raftctl.backup.storage.expiry import clearance
from raftctl.backup.storage.stored import BackupHistory, Copy, Segment
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.errors import LaterFormatError
from raftctl.mysql.connection.version import ServerVersion
from raftctl.reports.backups import Lineage, Order, Schedule
from tests.support.builders.backup_life import DAY, OURS, Life
from tests.support.builders.member_facts import UUIDS, gtids


def order(last, *, epoch=1, **lineage):
    return Order(lineage=replace(OURS, **lineage), epoch=epoch, executed=gtids(last), kept=gtids(last))


@pytest.fixture
def life():
    made = Life()
    made.back_up()
    made.write(10)
    return made


@pytest.mark.parametrize("seed", range(25))
def test_every_promised_state_is_restored_exactly_through_restores_and_retention(life, seed):
    draw, keep = random.Random(seed), 12 * 3600.0
    for _ in range(80):
        promised = [state for state in life.states if state[0] >= life.now - keep]
        match draw.choices(["write", "base", "restore", "expire"], [10, 2, 1, 2])[0]:
            case "write":
                life.write(draw.randrange(4), overlap=draw.choice([0, 0, 3]), grows=draw.random() < 0.5)
            case "base":
                life.back_up()
            case "restore":
                life.restore(*draw.choice(promised)[1:])
            case "expire":
                expired = life.catalog.expired(life.name, now=life.now, keep_seconds=keep)
                clearance(life.catalog, expired, life.now - keep)
                life.forget(*expired)
                for at, history, rows in promised:
                    assert life.replayed(history, len(rows)) == rows
                    assert any(one.first <= at <= one.last for one in life.catalog.windows(history))
    assert life.catalog.current().history == life.name
    assert life.replayed(life.name, len(life.rows)) == life.rows


def test_what_no_promise_needs_expires(life):
    for _ in range(20):
        life.back_up()
        for hour in range(24):
            life.write(grows=hour % 6 > 0)
    life.forget(*life.catalog.expired(life.name, now=life.now, keep_seconds=14 * DAY))
    assert len(life.catalog.bases()) == 14
    assert len(life.catalog.stored) < 100
    assert life.catalog.summary(life.name).reaches_back == life.now - 14 * DAY


def test_clock_that_jumps_ahead_expires_nothing(life):
    life.back_up()
    life.write()
    assert life.catalog.expired(life.name, now=life.now + 365 * DAY, keep_seconds=DAY) == []


def test_missing_segment_is_a_gap_and_stops_retention(life):
    life.back_up()
    missing = life.write()
    life.write(seconds=30 * DAY)
    life.forget(missing)
    assert life.catalog.summary(life.name).has_gap
    assert life.replayed(life.name, 12) is None
    assert life.catalog.expired(life.name, now=life.now, keep_seconds=DAY) == []


def test_copy_counts_only_with_its_record(life):
    unclaimed = life.put(Copy(at=life.now))
    assert (len(life.catalog.bases()), life.catalog.expired(life.name, now=life.now, keep_seconds=DAY)) == (1, [])
    life.write(seconds=10 * DAY)
    assert life.catalog.expired(life.name, now=life.now, keep_seconds=DAY) == [unclaimed]


@pytest.mark.parametrize("same", [order(12, epoch=2), order(8), order(10, founded=0)])
def test_history_goes_on_after_a_failover_and_with_an_old_report(life, same):
    assert life.catalog.history_for(same, life.now) == life.history


def test_primary_that_lacks_archived_transactions_begins_a_history_without_them(life):
    new = life.put(life.catalog.history_for(order(8, epoch=2), life.now))
    assert (new.parent, life.catalog.current()) == (life.name, new)
    assert (life.replayed(new.history, 8), life.replayed(new.history, 10)) == (life.rows[:8], None)


@pytest.mark.parametrize("loss", [{"branch": "forced"}, {"loss_epoch": 2}])
def test_after_an_accepted_loss_equal_gtids_prove_nothing(life, loss):
    new = life.put(life.catalog.history_for(order(12, epoch=2, **loss), life.now))
    assert (new.parent, life.catalog.summary(new.history).needs_base) == ("", True)


def test_after_an_accepted_loss_what_survived_is_inherited(life):
    forced = replace(order(12, epoch=2, branch="forced"), survived={1: gtids(2), 2: gtids(8)})
    new = life.put(life.catalog.history_for(forced, life.now))
    assert (life.replayed(new.history, 8), life.replayed(new.history, 9)) == (life.rows[:8], None)


def test_tail_that_an_old_primary_uploads_late_is_left_behind(life):
    life.put(Segment(history=life.name, name="new", before=gtids(10), epoch=2, to=life.now))
    life.write(2)
    assert life.catalog.history_for(order(10, epoch=2), life.now).gtids == gtids(10)


def test_drill_on_spare_hosts_does_not_hide_what_the_cluster_wrote_later(life):
    drill = life.put(BackupHistory.new(Lineage(cluster_id="spare"), 0, gtids(10), began=life.now + 1, parent=life.name))
    life.put(Segment(history=drill.history, name="drill", to=life.now + 60))
    assert life.catalog.current() == drill
    life.write()
    assert life.catalog.current() == life.history


def test_history_that_two_members_began_has_no_gap(life):
    life.put(replace(life.history, gtids=gtids(5)))
    assert not life.catalog.summary(life.name).has_gap


def test_nothing_expires_while_a_snapshot_is_unreadable(life):
    life.back_up()
    life.write(seconds=30 * DAY)
    catalogs = (Catalog(life.catalog.stored, is_whole=is_whole) for is_whole in (True, False))
    assert [len(one.expired(life.name, now=life.now, keep_seconds=DAY)) for one in catalogs] == [2, 0]


@pytest.mark.parametrize("other", [{"cluster_id": "two"}, {"founded": 2}])
def test_new_cluster_leaves_the_backups_of_an_earlier_one_alone_unless_it_has_its_data(life, other):
    with pytest.raises(ForeignRepository):
        life.catalog.history_for(order(11, **other), life.now)
    assert life.catalog.history_for(replace(order(11, **other), required=gtids(10)), life.now).history != life.name


def test_tags_keep_any_text(life):
    odd = ("a,b.c d", "100%=\n\u00e4")
    base = replace(
        life.back_up(), emptied=odd, needs_keys=True, gtids=gtids(5) | gtids(7, server="db2"), at=1.8e9 + 0.25
    )
    for stored in (*life.catalog.stored, base):
        tags = list(tags_of(replace(stored, snapshot="")))
        assert not any(set(tag) & set(", \n") for tag in tags)
        assert from_tags(stored.snapshot, [*tags, "somebody's"]) == stored


def test_tags_of_format_1_stay_readable_and_a_later_format_is_refused():
    tags = f"kind=binlog history=h name=n serial=2 before={gtids(3)} gtids={UUIDS['db1']}:4 to=5.5 bytes=9".split()
    expected = Segment(history="h", name="n", serial=2, before=gtids(3), gtids=gtids(4) - gtids(3), to=5.5, bytes=9)
    assert from_tags("", ["format=1", *tags]) == expected
    with pytest.raises(LaterFormatError):
        from_tags("", ["format=2", *tags])


def test_schedule_does_not_drift():
    assert [Schedule().next_after(time) for time in (0, 7200, 9000)] == [7200, DAY + 7200, DAY + 7200]


@pytest.mark.parametrize(
    ("writer", "reader", "opens"),
    [
        *[("8.0.33", "8.4.2", True), ("8.4.2", "9.7.4", True), ("8.4.5", "8.4.2", True), ("9.1.0", "9.7.4", True)],
        *[("8.0.33", "9.7.4", False), ("8.4.2", "8.0.40", False), ("8.0.33", "8.0.30", False)],
    ],
)
def test_versions_that_open_a_backup(writer, reader, opens):
    assert ServerVersion.parse(reader).can_open(ServerVersion.parse(writer)) is opens
