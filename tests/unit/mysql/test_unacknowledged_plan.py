"""Planning, saving and cutting the transactions that the new primary lacks."""

from __future__ import annotations

import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.errors import HostError
from raftctl.mysql.binlog import unacknowledged
from raftctl.mysql.binlog.unacknowledged import Cut, NotCut, NotCutReason
from raftctl.mysql.observe.files import ServerFiles
from tests.support.builders import binlog_files as made

A = "aaaaaaaa-0000-0000-0000-000000000001"
B = "bbbbbbbb-0000-0000-0000-000000000002"
PREVIOUS = GTIDSet.parse(f"{A}:1-5")
NUMBERS = (6, 7, 8, 9)


def one(source: str, number: int) -> Interval:
    return Interval(source, "", number, number)


def crashed(path: Path, *, numbers: tuple[int, ...] = NUMBERS, in_use: bool = True) -> ServerFiles:
    """A crashed server that had A:1-5 at its last rotation, and then `numbers`."""
    contents = made.binlog(PREVIOUS, [made.transaction(one(A, n)) for n in numbers], in_use=in_use)
    return made.data_directory(path / "data", contents)


def cut(files: ServerFiles, keep: GTIDSet, *, save_to: Path | None = None) -> Cut:
    with unacknowledged.last_binlog(files) as binlog:
        plan = unacknowledged.plan_cut(binlog, keep)
        with tempfile.TemporaryDirectory() as aside:
            unacknowledged.apply(binlog, plan, files, unacknowledged.save(binlog, plan, save_to or Path(aside)))
        return plan


def reason_of(files: ServerFiles, keep: GTIDSet) -> NotCutReason:
    with pytest.raises(NotCut) as caught, unacknowledged.last_binlog(files) as binlog:
        unacknowledged.plan_cut(binlog, keep)
    return caught.value.reason


GTIDS = st.tuples(st.sampled_from((A, B)), st.integers(1, 6)).map(lambda pair: one(*pair))


@given(st.lists(GTIDS, max_size=4), st.lists(GTIDS, unique=True, max_size=8), st.lists(GTIDS, max_size=12))
def test_exactly_the_transactions_that_the_primary_lacks_are_cut(
    earlier: list[Interval], written: list[Interval], primary: list[Interval]
) -> None:
    previous, keep = GTIDSet(earlier), GTIDSet(primary)
    with tempfile.TemporaryDirectory() as directory:
        contents = made.binlog(previous, [made.transaction(gtid) for gtid in written])
        files = made.data_directory(Path(directory) / "data", contents)
        before = made.held(files)
        lacking = [gtid for gtid in written if not GTIDSet([gtid]) <= keep]
        is_suffix = bool(lacking) and written[-len(lacking) :] == lacking
        if previous <= keep and is_suffix:
            plan = cut(files, keep)
            assert plan.gtids == GTIDSet(lacking)
            assert not plan.gtids & keep
            assert made.held(files) <= keep
            assert made.held(files) | plan.gtids == before
        else:
            assert (reason_of(files, keep) is NotCutReason.NOTHING_LACKS) == (before <= keep)
            assert made.held(files) == before


def test_what_the_new_primary_has_fetched_from_a_source_again_does_not_prevent_the_cut(tmp_path: Path) -> None:
    with unacknowledged.last_binlog(crashed(tmp_path)) as binlog:
        plan = unacknowledged.plan_cut(binlog, GTIDSet.parse(f"{A}:1-7:9"), GTIDSet.parse(f"{A}:7:9"))
    assert plan.gtids == GTIDSet.parse(f"{A}:8-9")


def test_the_reasons_for_not_cutting(tmp_path: Path) -> None:
    files = crashed(tmp_path)
    assert reason_of(files, GTIDSet.parse(f"{A}:1-9")) is NotCutReason.NOTHING_LACKS
    assert reason_of(files, GTIDSet.parse(f"{A}:1-4:6-7")) is NotCutReason.OLDER_FILE
    assert reason_of(files, GTIDSet.parse(f"{A}:1-7:9")) is NotCutReason.INTERLEAVED
    closed = crashed(tmp_path / "closed", in_use=False)
    assert reason_of(closed, PREVIOUS) is NotCutReason.CLEAN_SHUTDOWN


@pytest.mark.parametrize(
    ("contents", "reason"),
    [
        (b"\xfdbin" + bytes(600), NotCutReason.ENCRYPTED),
        (b"", NotCutReason.UNREADABLE),
        (made.binlog(PREVIOUS, [made.ddl(one(A, 6), atomic=False)]), NotCutReason.NOT_TRANSACTIONAL),
        (
            made.binlog(PREVIOUS, [made.transaction(one(A, 6)), made.ddl(one(A, 7), atomic=False)]),
            NotCutReason.NOT_TRANSACTIONAL,
        ),
        (made.binlog(PREVIOUS, [made.transaction(one(A, 6)).replace(b"rows", b"ROWS")]), NotCutReason.UNREADABLE),
    ],
)
def test_unsuitable_files_are_not_cut(tmp_path: Path, contents: bytes, reason: NotCutReason) -> None:
    files = made.data_directory(tmp_path / "data", contents)
    assert reason_of(files, PREVIOUS) is reason
    assert unacknowledged.last_file(files).read_bytes() == contents


def test_atomic_ddl_is_cut(tmp_path: Path) -> None:
    files = made.data_directory(tmp_path / "data", made.binlog(PREVIOUS, [made.ddl(one(A, 6), atomic=True)]))
    assert cut(files, PREVIOUS).gtids == GTIDSet.parse(f"{A}:6")


def test_an_index_that_names_nothing(tmp_path: Path) -> None:
    files = crashed(tmp_path)
    Path(files.binlog_index).write_text("\n")
    assert reason_of(files, PREVIOUS) is NotCutReason.UNREADABLE
    Path(files.binlog_index).unlink()
    assert reason_of(files, PREVIOUS) is NotCutReason.UNREADABLE


def test_the_saved_file_is_a_complete_binary_log(tmp_path: Path) -> None:
    files = crashed(tmp_path)
    cut(files, GTIDSet.parse(f"{A}:1-7"), save_to=tmp_path / "state" / "saved")
    (path,) = (tmp_path / "state" / "saved").iterdir()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert path.read_bytes() == made.MAGIC + made.description(in_use=False) + b"".join(
        made.transaction(one(A, n)) for n in (8, 9)
    )


def test_a_crash_after_any_step_is_harmless(tmp_path: Path) -> None:
    """Repeat everything after each step.

    Transactions are never removed before they are saved, and the UUID changes first."""
    files = crashed(tmp_path)
    keep = GTIDSet.parse(f"{A}:1-7")
    directory = tmp_path / "saved"
    with unacknowledged.last_binlog(files) as binlog:
        plan = unacknowledged.plan_cut(binlog, keep)
        saved = unacknowledged.save(binlog, plan, directory)
        assert unacknowledged.save(binlog, plan, directory) == saved
    assert list(directory.iterdir()) == [saved]
    unacknowledged.renew_uuid(files)
    assert made.held(files) == GTIDSet.parse(f"{A}:1-9")
    cut(files, keep)
    assert made.held(files) == keep
    assert not (Path(files.datadir) / "auto.cnf").exists()
    assert reason_of(files, keep) is NotCutReason.NOTHING_LACKS


def test_the_files_of_a_running_server_are_not_cut(tmp_path: Path) -> None:
    files = crashed(tmp_path)
    lock = (
        "import fcntl, sys\n"
        "file = open(sys.argv[1], 'r+b')\n"
        "fcntl.lockf(file, fcntl.LOCK_EX)\n"
        "print('locked', flush=True)\n"
        "sys.stdin.read()\n"
    )
    server = subprocess.Popen(
        [sys.executable, "-c", lock, files.system_tablespace], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with server:
        assert server.stdout
        assert server.stdout.readline() == "locked\n"
        with pytest.raises(HostError, match="a running mysqld uses"), unacknowledged.held_down(files):
            pass
        server.communicate("")
    with unacknowledged.held_down(files):
        pass
