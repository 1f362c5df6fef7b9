"""A CLONE is complete when mysqld has started with sound data. A futile one is ended."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.controller.mysqld.clone_watch import STALL_SECONDS, STALL_SECONDS_LOCAL, ClonedData, CloneWatch
from raftctl.controller.mysqld.rebuild_pauses import RETRY_SECONDS, RETRY_SECONDS_MAX
from raftctl.errors import MySQLError
from raftctl.member_files import clone_mark
from raftctl.mysql.replication.clone import CloneProgress, is_donor_busy

EARLIER, THIS = "2026-01-01 00:00:00.000", "2026-01-02 00:00:00.000"


def progress(
    *, state: str = "In Progress", stage: str = "FILE COPY", done: int = 0, began: str = THIS
) -> CloneProgress:
    return CloneProgress(state=state, stage=stage, bytes_done=done, bytes_estimated=100, began=began)


COMPLETED = progress(state="Completed")


def begun(directory: Path) -> CloneWatch:
    rebuilding = CloneWatch(directory)
    rebuilding.begin(donor="db1", why="test", now=0.0)
    rebuilding.sending(EARLIER)
    return rebuilding


def pause_of(watch, *, writes_wait=False):
    """Return the first whole second at which another attempt is due."""
    return next(now for now in range(1000) if watch.pauses.is_due(now, writes_wait=writes_wait))


def test_the_mark_stays_until_mysqld_has_started_with_sound_data(tmp_path: Path) -> None:
    begun(tmp_path)
    clone_mark.count_start(tmp_path)
    after_restart = CloneWatch(tmp_path)
    assert after_restart.is_marked
    for seen in (None, progress(), progress(state="Failed")):
        assert after_restart.state(seen, sound=True) is ClonedData.INCOMPLETE
    assert after_restart.state(COMPLETED, sound=None) is ClonedData.UNVERIFIED
    assert after_restart.state(COMPLETED, sound=True) is ClonedData.COMPLETE
    after_restart.completed()
    assert after_restart.state(COMPLETED, sound=None) is ClonedData.NONE


def test_a_clone_goes_on_when_the_controller_restarts(tmp_path: Path) -> None:
    begun(tmp_path)
    after_restart = CloneWatch(tmp_path)
    for seen, running in ((progress(), True), (progress(done=50), True), (progress(state="Failed"), False)):
        after_restart.adopt(seen, 10.0)
        assert after_restart.running == running
    after_restart.adopt(progress(), 20.0)
    assert after_restart.is_futile("db1", progress(), 20.0) == ""
    assert "no progress" in after_restart.is_futile("db1", progress(), 20.0 + STALL_SECONDS)
    assert after_restart.is_futile("db3", progress(), 20.0) == "db3 is the primary now"


def test_nothing_is_complete_while_the_statement_runs(tmp_path: Path) -> None:
    assert begun(tmp_path).state(COMPLETED, sound=True) is ClonedData.INCOMPLETE


def test_the_result_of_an_earlier_clone_does_not_count(tmp_path: Path) -> None:
    begun(tmp_path)
    after_restart = CloneWatch(tmp_path)
    assert after_restart.state(progress(state="Completed", began=EARLIER), sound=True) is ClonedData.INCOMPLETE


def test_a_clone_that_was_not_sent_is_repeated(tmp_path: Path) -> None:
    """Unless the data are intact, because no earlier one is incomplete."""
    earlier = progress(state="Completed", began=EARLIER)
    for before, copy in (
        (None, ClonedData.NONE),
        (clone_mark.CloneMark("db1", before="", starts=1), ClonedData.INCOMPLETE),
    ):
        if before:
            clone_mark.save(tmp_path, before)
        CloneWatch(tmp_path).begin(donor="db1", why="test", now=0.0)
        assert CloneWatch(tmp_path).state(earlier, sound=True) is copy


def test_a_clone_is_repeated_if_the_first_start_fails(tmp_path: Path) -> None:
    begun(tmp_path)
    after_restart = CloneWatch(tmp_path)
    clone_mark.count_start(tmp_path)
    clone_mark.count_start(tmp_path)
    assert after_restart.state(COMPLETED, sound=True) is ClonedData.INCOMPLETE
    after_restart.begin(donor="db1", why="again", now=10.0)
    after_restart.sending(THIS)
    after_restart.running = False
    clone_mark.count_start(tmp_path)
    assert after_restart.state(progress(state="Completed", began="later"), sound=True) is ClonedData.COMPLETE


def test_only_starts_after_the_clone_count(tmp_path: Path) -> None:
    """mysqld may restart while transactions are being saved before the CLONE."""
    rebuilding = CloneWatch(tmp_path)
    rebuilding.begin(donor="db1", why="test", now=0.0)
    clone_mark.count_start(tmp_path)
    rebuilding.sending(EARLIER)
    clone_mark.count_start(tmp_path)
    assert CloneWatch(tmp_path).state(COMPLETED, sound=True) is ClonedData.COMPLETE


def test_damaged_data_are_copied_again_with_growing_delays(tmp_path: Path) -> None:
    rebuilding = begun(tmp_path)
    rebuilding.running = False
    assert rebuilding.state(COMPLETED, sound=False) is ClonedData.INCOMPLETE
    first = pause_of(rebuilding)
    rebuilding.begin(donor="db1", why="again", now=first)
    rebuilding.sending(THIS)
    assert pause_of(rebuilding) - first > first


def test_a_clone_is_still_repeated_after_days_of_failures(tmp_path: Path) -> None:
    rebuilding = CloneWatch(tmp_path)
    for _ in range(2000):
        rebuilding.begin(donor="db1", why="again", now=0.0)
        rebuilding.failed(0.0)
    assert pause_of(rebuilding) == RETRY_SECONDS_MAX


def test_a_damaged_mark_means_an_incomplete_copy(tmp_path: Path) -> None:
    (tmp_path / clone_mark.FILE).write_text("db1")
    assert CloneWatch(tmp_path).state(COMPLETED, sound=True) is ClonedData.INCOMPLETE


def test_starts_are_counted_only_with_a_mark(tmp_path: Path) -> None:
    assert not clone_mark.count_start(tmp_path)
    assert clone_mark.load(tmp_path) is None


def test_a_clone_from_a_former_primary_is_futile(tmp_path: Path) -> None:
    rebuilding = begun(tmp_path)
    assert not rebuilding.is_futile("db1", progress(), 1.0)
    assert not rebuilding.is_futile("", progress(), 1.0)  # there is no primary now
    assert rebuilding.is_futile("db2", progress(), 1.0)


def test_a_clone_without_progress_is_futile(tmp_path: Path) -> None:
    rebuilding = begun(tmp_path)
    assert not rebuilding.is_futile("db1", progress(done=1), 10.0)
    assert not rebuilding.is_futile("db1", progress(done=1), 10.0 + STALL_SECONDS - 1)
    assert not rebuilding.is_futile("db1", progress(done=2), 10.0 + STALL_SECONDS)
    assert rebuilding.is_futile("db1", progress(done=2), 10.0 + 2 * STALL_SECONDS)


@pytest.mark.parametrize("stage", ["DROP DATA", "FILE SYNC"])
def test_local_stages_have_a_longer_limit(stage: str, tmp_path: Path) -> None:
    rebuilding = begun(tmp_path)
    assert not rebuilding.is_futile("db1", progress(stage=stage), 1.0)
    assert not rebuilding.is_futile("db1", progress(stage=stage), 10 * STALL_SECONDS)
    assert rebuilding.is_futile("db1", progress(stage=stage), 1.0 + STALL_SECONDS_LOCAL)


def test_saving_transactions_before_the_clone_has_no_limit(tmp_path: Path) -> None:
    rebuilding = CloneWatch(tmp_path)
    rebuilding.begin(donor="db1", why="test", now=0.0)
    for earlier in (None, COMPLETED):
        assert not rebuilding.is_futile("db1", earlier, 1.0)
        assert not rebuilding.is_futile("db1", earlier, 1.0 + STALL_SECONDS_LOCAL)


def test_an_unreadable_mark_keeps_its_last_state(tmp_path: Path) -> None:
    """There may be no free file descriptor for a moment."""
    unmarked, marked = CloneWatch(tmp_path), begun(tmp_path)
    (tmp_path / clone_mark.FILE).unlink()
    (tmp_path / clone_mark.FILE).mkdir()
    assert marked.is_marked
    assert marked.state(COMPLETED, sound=None) is ClonedData.INCOMPLETE
    assert unmarked.state(COMPLETED, sound=None) is ClonedData.NONE


@pytest.mark.parametrize("shown", [None, progress(state="Completed", began=EARLIER)], ids=["first", "later"])
def test_a_clone_that_never_begins_is_futile(tmp_path: Path, shown: CloneProgress | None) -> None:
    rebuilding = CloneWatch(tmp_path)
    rebuilding.begin(donor="db1", why="test", now=0.0)
    assert not rebuilding.is_futile("db1", shown, 1000.0), "saving transactions may take long"
    assert not rebuilding.may_be_blocked(1000.0)
    rebuilding.sending(EARLIER)
    assert not rebuilding.is_futile("db1", shown, 1000.0 + STALL_SECONDS - 1)
    assert rebuilding.is_futile("db1", shown, 1000.0 + STALL_SECONDS)


def test_a_late_answer_is_no_progress(tmp_path: Path) -> None:
    rebuilding = begun(tmp_path)
    assert not rebuilding.is_futile("db1", progress(), 1.0)
    assert not rebuilding.is_futile("db1", None, 30.0)
    assert rebuilding.is_futile("db1", progress(), 1.0 + STALL_SECONDS)


@pytest.mark.parametrize(("stage", "blocked"), [("DROP DATA", True), ("FILE COPY", False)])
def test_only_the_first_stage_waits_for_locks(tmp_path: Path, stage: str, blocked: bool) -> None:
    rebuilding = begun(tmp_path)
    rebuilding.is_futile("db1", progress(stage=stage), 1.0)
    assert (rebuilding.may_be_blocked(1.1), rebuilding.may_be_blocked(5.0)) == (False, blocked)


def test_a_clone_that_has_begun_outlives_its_statement(tmp_path: Path) -> None:
    rebuilding = begun(tmp_path)
    assert not rebuilding.outlives_its_session()
    assert not rebuilding.is_futile("db1", progress(), 1.0)
    assert rebuilding.outlives_its_session()
    for seen, running in ((progress(done=50), True), (None, False)):
        rebuilding.adopt(seen, 2.0)
        assert rebuilding.running == running


@pytest.mark.parametrize(
    ("writes_wait", "has_copied", "pause"), [(True, False, 5), (True, True, 40), (False, False, 40)]
)
def test_a_donor_that_is_not_ready_is_asked_again_soon_while_writes_wait(tmp_path, writes_wait, has_copied, pause):
    watch = CloneWatch(tmp_path)
    for _ in range(4):
        watch.begin(donor="db1", why="", now=0)
        if has_copied:
            watch.sending("")
        watch.failed(0, writes_wait=writes_wait)
    assert pause_of(watch, writes_wait=writes_wait) == pause
    assert pause_of(watch) == pause, "also if writes stop waiting"


def after_refusals(directory):
    """Return a watch whose attempt has just begun, after its donor has refused many."""
    watch = CloneWatch(directory)
    for _ in range(10):
        watch.begin(donor="db1", why="", now=0)
        watch.failed(0)
    watch.begin(donor="db1", why="", now=0)
    return watch


def test_a_long_pause_after_refusals_ends_when_writes_begin_to_wait(tmp_path):
    watch = after_refusals(tmp_path)
    watch.failed(0)
    assert (pause_of(watch), pause_of(watch, writes_wait=True)) == (RETRY_SECONDS_MAX, RETRY_SECONDS)


@pytest.mark.parametrize("writes_wait", [False, True])
def test_a_donors_refusals_do_not_delay_the_clone_after_the_data_were_kept(tmp_path, writes_wait):
    watch = after_refusals(tmp_path)
    watch.pauses.killed(0)
    assert pause_of(watch, writes_wait=writes_wait) == 0
    watch.begin(donor="db1", why="", now=0)
    watch.pauses.killed(0)
    assert pause_of(watch, writes_wait=writes_wait) == 2 * RETRY_SECONDS, "each of these attempts kills mysqld"


def test_a_donors_refusals_do_not_lengthen_the_pause_after_a_failed_copy(tmp_path):
    watch = after_refusals(tmp_path)
    watch.sending("")
    watch.failed(0)
    assert pause_of(watch) == RETRY_SECONDS


def test_an_attempt_whose_end_is_never_reported_is_not_repeated_at_once(tmp_path):
    assert pause_of(after_refusals(tmp_path), writes_wait=True) == RETRY_SECONDS


@pytest.mark.parametrize(
    ("said", "pause"),
    [
        ("Clone Donor Error: 3634 : Too many concurrent clone operations. Maximum allowed - 1..", RETRY_SECONDS),
        ("Clone Donor Error: 1016 : Can't open file: './shop/t3634.ibd'.", RETRY_SECONDS_MAX),
    ],
)
@pytest.mark.parametrize("is_sent", [False, True], ids=["in the check", "in the CLONE"])
def test_waiting_for_another_members_clone_does_not_lengthen_the_pause(tmp_path, said, pause, is_sent):
    watch = CloneWatch(tmp_path)
    for _ in range(10):
        watch.begin(donor="db1", why="", now=0)
        if is_sent:
            watch.sending("")
        watch.failed(0, is_queued=is_donor_busy(MySQLError(said, code=3862)))
    assert pause_of(watch) == pause
