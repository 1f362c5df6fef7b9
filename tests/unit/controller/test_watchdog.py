"""When the watchdog restarts its controller, and when it fences mysqld."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.controller.fencing import Fenced, FencingStep
from raftctl.controller.watchdog.protocol import Renewal, WatchdogFiles, decode, encode, note_fencing, take_fencings
from raftctl.controller.watchdog.watchdog import (
    OWN_ESCALATION_SECONDS,
    RETRY_SECONDS,
    SPEAKS_SECONDS,
    USUAL_LEASE_SECONDS,
    Watch,
    recall,
)

TTL = 4.0


def renewal(
    *, sent: float, seconds: float = TTL, ttl: float = TTL, writable: bool = True, leaving: bool = False, pid: int = 7
) -> Renewal:
    return Renewal(pid=pid, sent=sent, seconds=seconds, ttl=ttl, writable=writable, leaving=leaving)


def watch_after(*renewals: Renewal, remembered_ttl: float = 0.0, started: float = 0.0) -> Watch:
    watch = Watch(remembered_ttl=remembered_ttl, now=started)
    for one in renewals:
        watch.heard(one, one.sent)
    return watch


def test_without_a_cluster_nothing_is_due() -> None:
    watch = watch_after(renewal(sent=1.0, ttl=0.0))
    assert not watch.fencing_is_due(1000.0)
    assert not watch.restart_is_due(1000.0)


def test_a_new_watchdog_waits_for_a_whole_lease() -> None:
    watch = watch_after(remembered_ttl=TTL, started=10.0)
    assert not watch.fencing_is_due(13.9)
    assert watch.fencing_is_due(14.0)


def test_a_silent_controller_is_restarted_before_its_lease_ends() -> None:
    watch = watch_after(renewal(sent=10.0))
    assert not watch.restart_is_due(11.3)
    assert watch.restart_is_due(11.4)
    assert not watch.fencing_is_due(13.9)
    assert watch.fencing_is_due(14.0)


def test_a_restart_is_tried_once_per_lease() -> None:
    watch = watch_after(renewal(sent=10.0))
    watch.restart_tried(12.0)
    assert not watch.restart_is_due(15.9)
    assert watch.restart_is_due(16.0)


def test_a_stopped_controller_is_not_restarted_but_mysqld_is_fenced() -> None:
    watch = watch_after(renewal(sent=10.0, leaving=True))
    assert not watch.restart_is_due(100.0)
    assert watch.fencing_is_due(14.0)


def test_a_slow_controller_with_a_short_lease_is_not_restarted() -> None:
    watch = watch_after(renewal(sent=10.0, seconds=0.4, ttl=0.4))
    assert not watch.restart_is_due(10.9)
    assert watch.restart_is_due(11.0)


def test_a_working_controller_gets_time_to_fence() -> None:
    watch = watch_after(renewal(sent=10.0))
    late = 14.0 + OWN_ESCALATION_SECONDS
    for second in range(11, 18):
        watch.heard(renewal(sent=float(second), seconds=0.0), float(second))
    assert not watch.fencing_is_due(late - 0.1)
    assert watch.fencing_is_due(late)
    assert watch_after(renewal(sent=10.0)).fencing_is_due(14.0), "a silent controller gets no such time"


def test_a_restarted_controller_does_not_extend_the_old_lease() -> None:
    watch = watch_after(renewal(sent=10.0), renewal(sent=12.0, seconds=0.0, pid=8))
    assert watch.fencing_is_due(14.0 + SPEAKS_SECONDS)
    assert watch.pid == 8


def test_a_renewal_counts_from_when_it_was_sent() -> None:
    """After a freeze, the watchdog receives old renewals."""
    watch = Watch(remembered_ttl=TTL, now=0.0)
    watch.heard(renewal(sent=1.0), 30.0)
    assert watch.fencing_is_due(30.0)
    assert watch.restart_is_due(30.0)


def test_a_renewal_from_the_future_counts_from_now() -> None:
    watch = Watch(remembered_ttl=TTL, now=0.0)
    watch.heard(renewal(sent=1000.0, seconds=1000.0), 1.0)
    assert watch.fencing_is_due(5.0)


def test_an_older_renewal_does_not_shorten_the_lease() -> None:
    watch = watch_after(renewal(sent=10.0), renewal(sent=9.0, seconds=1.0))
    assert not watch.fencing_is_due(13.9)


def test_fencing_is_repeated_until_there_is_a_new_lease() -> None:
    watch = watch_after(renewal(sent=10.0))
    watch.fencing_tried(14.0)
    assert not watch.fencing_is_due(14.0 + RETRY_SECONDS / 2)
    assert watch.fencing_is_due(14.0 + RETRY_SECONDS)
    watch.heard(renewal(sent=15.0), 15.0)
    assert not watch.fencing_is_due(16.0)


def test_a_fenced_mysqld_is_read_only_until_the_next_renewal() -> None:
    watch = watch_after(renewal(sent=10.0))
    watch.fenced(14.0)
    assert not watch.writable
    watch.heard(renewal(sent=15.0), 15.0)
    assert watch.writable
    watch.fenced(14.5)
    assert watch.writable, "the controller may have enabled writes since"


def paused_beside_a_closed_primary(*, leaving: bool = False) -> Watch:
    """The watchdog wakes at 20.0, and reads what its queue could hold."""
    watch = watch_after(renewal(sent=10.0, seconds=0.0, writable=False, leaving=leaving))
    watch.was_away(20.0)
    watch.heard(renewal(sent=12.0, seconds=0.0, writable=False, leaving=leaving), 20.0)
    return watch


def test_a_silent_mysqld_counts_as_writable_once_a_lease_whose_renewal_was_dropped_would_have_ended() -> None:
    watch = paused_beside_a_closed_primary()
    assert [watch.may_be_writable(now) for now in (23.9, 24.0)] == [False, True]
    watch.fenced(24.0)
    assert not watch.may_be_writable(30.0), "the next mysqld starts read-only"


def test_the_failsafe_looks_before_such_a_mysqld_is_fenced() -> None:
    assert paused_beside_a_closed_primary().look_is_due(20.0)


def test_it_stays_read_only_if_the_controller_says_so_after_the_pause() -> None:
    watch = paused_beside_a_closed_primary()
    watch.heard(renewal(sent=20.1, seconds=0.0, writable=False), 20.1)
    assert not watch.may_be_writable(100.0)


def test_nothing_was_dropped_if_the_controller_was_paused_too() -> None:
    watch = watch_after(renewal(sent=10.0, writable=False))
    watch.was_away(20.0)
    assert not watch.may_be_writable(100.0)


def test_nothing_was_dropped_after_the_last_word_of_a_controller() -> None:
    assert not paused_beside_a_closed_primary(leaving=True).may_be_writable(100.0)


def test_a_renewal_is_encoded_and_decoded() -> None:
    said = renewal(sent=1.5, seconds=0.25, leaving=True)
    assert decode(encode(said), Renewal) == said


@pytest.mark.parametrize("datagram", [b"", b"\xff", b"[]", b"{}", b'{"pid": 1}', b"7"])
def test_an_invalid_renewal_is_refused(datagram: bytes) -> None:
    with pytest.raises(ValueError, match="not a Renewal"):
        decode(datagram, Renewal)


def test_each_fencing_is_taken_once(tmp_path: Path) -> None:
    files = WatchdogFiles(tmp_path)
    assert take_fencings(files) == []
    fenced = Fenced(
        fenced=True, killed=True, steps=(FencingStep("connect", ok=False, milliseconds=500, error="no answer"),)
    )
    note_fencing(files, by="watchdog", why="silence", fenced=fenced)
    note_fencing(files, by="watchdog", why="still", fenced=fenced._replace(fenced=False))
    noted = take_fencings(files)
    assert [n["kind"] for n in noted] == ["fenced", "fencing-failed"]
    assert [n["why"] for n in noted] == ["silence (by the watchdog)", "still (by the watchdog)"]
    assert noted[0]["detail"] == {"connect": "no answer (500 ms)", "killed": True, "program": "watchdog"}
    assert take_fencings(files) == []


def test_a_watchdog_that_did_not_run_listens_before_a_restart() -> None:
    """The whole host may have been frozen. The lease has expired all the same."""
    watch = Watch(remembered_ttl=4.0, now=0.0)
    watch.heard(renewal(sent=10.0), 10.0)
    watch.was_away(60.0)
    assert watch.fencing_is_due(60.0)
    assert not watch.restart_is_due(60.9)
    assert watch.restart_is_due(61.0)


def test_there_is_no_saved_lease_without_a_cluster(tmp_path: Path) -> None:
    assert recall(WatchdogFiles(tmp_path)) == 0.0


@pytest.mark.parametrize("content", [b"", b"{", b"{}", b"[]", b'{"ttl": null}', b"\x00\xff"])
def test_a_damaged_file_counts_as_a_usual_lease(tmp_path: Path, content: bytes) -> None:
    files = WatchdogFiles(tmp_path)
    files.memory.write_bytes(content)
    assert recall(files) == USUAL_LEASE_SECONDS


def test_an_unreadable_file_counts_as_a_usual_lease(tmp_path: Path) -> None:
    files = WatchdogFiles(tmp_path)
    files.memory.mkdir()
    assert recall(files) == USUAL_LEASE_SECONDS


def test_the_length_of_a_lease_is_saved(tmp_path: Path) -> None:
    files = WatchdogFiles(tmp_path)
    files.memory.write_text('{"ttl": 2.5}')
    assert recall(files) == 2.5


def test_the_watchdog_loads_only_what_fencing_needs() -> None:
    """Its memory is locked, on every database host."""
    code = "import sys, raftctl.controller.watchdog.watchdog; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60)
    assert not {"msgspec", "asyncio", "raftctl.mysql.accounts", "raftctl.cluster.gtid"} & set(loaded.stdout.split())


def test_the_failsafe_puts_fencing_off_but_never_brings_it_forward() -> None:
    watch = watch_after(renewal(sent=10.0))
    assert [watch.look_is_due(now) for now in (11.9, 12.0)] == [False, True]
    watch.failsafe_until = 13.0
    assert [watch.fencing_is_due(now) for now in (13.9, 14.0)] == [False, True]
    watch.failsafe_until = 20.0
    assert [watch.fencing_is_due(now) for now in (19.9, 20.0)] == [False, True]
    assert [watch.is_failsafe(now) for now in (13.9, 14.0, 20.0)] == [False, True, False]


def test_a_read_only_server_needs_no_failsafe() -> None:
    assert not watch_after(renewal(sent=10.0, writable=False)).look_is_due(20.0)
