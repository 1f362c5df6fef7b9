"""Which filters have touched a member's data, and which tables a CLONE would leave empty."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftctl.cluster.state import Engine
from raftctl.mysql.observe.running_facts import IDEMPOTENT
from raftctl.mysql.other_engines.tables import FileFinder
from raftctl.mysql.requirements.data_record import DataRecord, FilterTracker
from raftctl.mysql.requirements.table import NOTICED, UNFIT, requirements
from raftctl.reports.observation import ReplicationOptions
from tests.support.builders.planner_builders import a_channel, a_replica, a_source

FILTER = "replicate_ignore_db = app"
FILTERED = ReplicationOptions(filters=(FILTER,))


def after(*probes: Any) -> DataRecord:
    tracker, record = FilterTracker(), DataRecord()
    for seen in probes:
        record = tracker.note(record, seen, is_primary=seen.writable)
    return record


def test_a_filter_counts_once_something_is_applied_near_it() -> None:
    assert after(a_replica(), a_replica(by_hand=FILTERED), a_replica()).applied_under == ()
    assert after(a_replica(), a_replica(by_hand=FILTERED), a_replica(executed="A:1-101")).applied_under == (FILTER,)
    assert after(a_replica(by_hand=FILTERED)).applied_under == (FILTER,)  # nobody knows since when it is set


def test_a_primary_applies_nothing_but_may_have_rows_of_its_own() -> None:
    record = after(a_source(by_hand=FILTERED), a_source(executed="A:1-200", by_hand=FILTERED))
    assert (record.applied_under, record.wrote_filtered) == ((), True)


def test_idempotent_is_excused_only_as_the_last_resort() -> None:
    skipping = a_replica(executed="A:1-101", by_hand=ReplicationOptions(filters=(IDEMPOTENT,)))
    assert after(a_replica(), skipping).applied_under == (IDEMPOTENT,)
    stuck = a_replica(channel=a_channel(receiver="CONNECTING", applier_running=False, applier_error_code=1032))
    assert after(stuck, skipping, skipping).applied_under == ()
    failed = a_replica(channel=a_channel(applier_running=False, applier_error_code=1032))
    assert after(failed, skipping).applied_under == (IDEMPOTENT,)
    alone = a_replica(executed="A:1-101", by_hand=skipping.by_hand, channel=a_channel(receiver="CONNECTING"))
    assert after(failed, alone, skipping).applied_under == ()


def test_skipped_errors_are_excused_on_a_former_primary_until_its_restart() -> None:
    skips = ReplicationOptions(filters=("replica_skip_errors = 1062",))
    replica, later = (a_replica(executed=executed, by_hand=skips) for executed in ("A:1-101", "A:1-102"))
    assert after(a_replica(), replica).applied_under == skips.filters
    assert after(a_source(by_hand=skips), replica).applied_under == ()
    assert after(a_source(by_hand=skips), a_replica(), later).applied_under == skips.filters


def test_a_filter_is_common_until_a_data_member_is_known_to_lack_it() -> None:
    assert DataRecord(peers={"db1": (FILTER,), "db2": (FILTER,)}).uncommon([FILTER]) == []
    assert DataRecord(peers={"db1": (), "db2": (FILTER,)}).uncommon([FILTER]) == [FILTER]


def test_removing_a_common_filter_everywhere_makes_nobody_unfit() -> None:
    record = DataRecord(applied_under=(FILTER, IDEMPOTENT), peers={"db1": (FILTER,)}).excusing_common()
    assert (record.applied_under, record.applied_under_common) == ((IDEMPOTENT,), (FILTER,))


def test_only_a_later_clone_clears_the_record() -> None:
    first = DataRecord(applied_under=(FILTER,)).cloned("monday", ())
    assert (first.applied_under, first.cloned("friday", ()).applied_under) == ((FILTER,), ())


def test_the_controller_watches_rows_that_exist() -> None:
    assert (UNFIT | NOTICED) - {row.name for row in requirements(Engine.SEMI_SYNC)} == set()


def test_tables_of_other_engines_are_found_by_their_files(tmp_path: Path) -> None:
    files = {"app/new.ibd": 9, "app/old_7.sdi": 9, "app/old.MYD": 0, "app/cache_8.sdi": 9, "mysql/slow_log.CSV": 9}
    for name, size in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(bytes(size))
    finder = FileFinder()
    assert finder.sizes(str(tmp_path)) == {"app.cache": 0, "app.old": 0}
    (tmp_path / "app/old.MYD").write_bytes(b"row")
    assert finder.sizes(str(tmp_path))["app.old"] == 3
