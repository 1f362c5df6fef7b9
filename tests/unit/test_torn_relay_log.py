"""The tears of the power-cut tests damage a relay log, and keep all that was synced."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.cluster.gtid import GTIDSet, Interval
from tests.support.builders.binlog_files import binlog, transaction
from tests.support.faults.torn_relay_log import INDEX, RelayLog, Tear

UUID = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
TRANSACTIONS = [transaction(Interval(UUID, "", n, n), rows=b"r" * 500) for n in range(1, 41)]
WRITTEN, SYNCED = binlog(GTIDSet(), TRANSACTIONS), binlog(GTIDSet(), TRANSACTIONS[:10])
HONEST = [tear for tear in Tear if tear not in (Tear.NONE, Tear.LYING_DISK)]


def after_cut(datadir: Path, on_disk: bytes) -> tuple[RelayLog, Path]:
    (datadir / INDEX).write_text("./relay-bin.000009\n")
    file = datadir / "relay-bin.000009"
    file.write_bytes(WRITTEN)
    log = RelayLog(datadir)
    file.write_bytes(on_disk)
    return log, file


@pytest.mark.parametrize("tear", [Tear.MID_EVENT, Tear.ZEROS, Tear.HOLE])
def test_a_part_of_the_unsynced_tail_arrives(tmp_path: Path, tear: Tear) -> None:
    log, file = after_cut(tmp_path, SYNCED + bytes(100))
    assert (log.lost_transactions(), log.tear(tear)) == (30, tear)
    torn = file.read_bytes()
    assert torn.startswith(SYNCED + TRANSACTIONS[10])
    assert TRANSACTIONS[26] not in torn
    assert (len(torn) == len(WRITTEN), torn.endswith(TRANSACTIONS[-1])) == (tear != Tear.MID_EVENT, tear == Tear.HOLE)


def test_what_linux_has_written_back_unasked_is_lost_too(tmp_path: Path) -> None:
    log, file = after_cut(tmp_path, SYNCED)
    earlier = RelayLog(tmp_path)
    file.write_bytes(WRITTEN)
    log.undo_writeback(earlier)
    assert (log.lost_transactions(), file.read_bytes()) == (30, SYNCED)


@pytest.mark.parametrize("tear", [Tear.EMPTY_FILE, Tear.MISSING_FILE])
def test_only_the_index_knows_the_last_file(tmp_path: Path, tear: Tear) -> None:
    log, file = after_cut(tmp_path, SYNCED)
    assert log.tear(tear) == tear
    assert (tmp_path / INDEX).read_text().split() == ["./relay-bin.000009", "./relay-bin.000010"]
    assert [new.read_bytes() for new in tmp_path.glob("*.000010")] == ([b""] if tear == Tear.EMPTY_FILE else [])
    assert file.read_bytes() == SYNCED


@pytest.mark.parametrize("tear", HONEST)
def test_a_synced_log_gets_a_torn_last_event(tmp_path: Path, tear: Tear) -> None:
    log, file = after_cut(tmp_path, WRITTEN)
    assert log.lost_transactions() == 0
    assert log.tear(tear) in (Tear.MID_EVENT, Tear.ZEROS)
    whole, _, more = file.read_bytes().partition(WRITTEN)
    assert whole == b""
    assert 0 < len(more) < 100


def test_a_loss_counts_although_the_index_is_lost_too(tmp_path: Path) -> None:
    log, _ = after_cut(tmp_path, SYNCED)
    (tmp_path / INDEX).unlink()
    assert log.lost_transactions() == 30


def test_a_lying_disk_loses_what_was_synced(tmp_path: Path) -> None:
    log, file = after_cut(tmp_path, WRITTEN)
    log.tear(Tear.LYING_DISK)
    assert WRITTEN.startswith(file.read_bytes())
    assert TRANSACTIONS[25] not in file.read_bytes()


def test_a_host_without_a_relay_log_stays_as_it_is(tmp_path: Path) -> None:
    log = RelayLog(tmp_path / "data")
    assert (log.lost_transactions(), log.tear(Tear.ZEROS)) == (0, Tear.NONE)
