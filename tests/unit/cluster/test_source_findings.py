"""What the members keep about a source."""

from __future__ import annotations

from raftctl.cluster.source_findings import Compared, SourceHistory, SourceRecord, Stamp
from raftctl.cluster.state import SourceLogin
from raftctl.controller.watchers.sources.history import FILE

TABLES = ("a", "b", "c")
COPIED = SourceHistory(copied=Stamp("uuid:7", 1))


def test_a_difference_lasts_until_its_table_is_equal_or_gone() -> None:
    first = Compared().after(TABLES, equal=["a"], differing=["b"])
    assert first == Compared(1, ("b",), ("c",))
    assert first.after(TABLES, equal=["c"], differing=[]) == Compared(2, ("b",), ())
    assert first.after(TABLES, equal=["b"], differing=[]) == Compared(2, (), ("c",))
    assert first.after(["a"], equal=[], differing=[]) == Compared(2, (), ())


def test_no_report_clears_a_changed_history() -> None:
    changed = SourceHistory("lost")
    assert changed.merged(COPIED) == COPIED.merged(changed) == SourceHistory("lost", COPIED.copied)


def test_a_history_survives_in_its_file(tmp_path) -> None:
    FILE.save(tmp_path, kept := FILE.kind({"channel": COPIED}))
    assert FILE.load(tmp_path) == kept


def test_a_record_does_not_show_its_password() -> None:
    assert repr(SourceRecord(SourceLogin("old", 1, "move"), "secret", Compared(), "")) == "<SourceRecord of old>"
