"""The checker of planted rows notices a missing row and a leaked mark."""

from __future__ import annotations

import base64

import pytest

from tests.chaos.planted.copies import Search
from tests.chaos.planted.ledger import BY_REBUILD, BY_REPLACING, Ledger, Origin, judge
from tests.chaos.planted.marks import Marks
from tests.chaos.planted.steps import STEPS, drawn


def planted(ledger: Ledger, origin: Origin) -> str:
    ledger.plant([marker := ledger.new_marker()], origin)
    return marker


def broken(ledger: Ledger, found, **tables) -> dict[str, set[str]]:
    return {finding.promise: set(rows) for finding, rows in judge(ledger.rows, found, tables, "db1")}


@pytest.mark.parametrize("origin", Origin)
def test_a_row_of_any_origin_must_exist(origin):
    ledger = Ledger()
    there, gone = planted(ledger, origin), planted(ledger, origin)
    assert broken(ledger, {there}, db1={there}) == {"rows-exist": {gone}}


def test_only_acknowledged_rows_must_be_on_the_primary_and_the_replicas():
    ledger = Ledger()
    rows = {origin: planted(ledger, origin) for origin in Origin}
    found, acknowledged = set(rows.values()), {rows[Origin.ACKNOWLEDGED]}
    assert broken(ledger, found, db1=acknowledged, db2=acknowledged) == {}
    assert broken(ledger, found, db1=set(), db2=acknowledged) == {"rows-served": acknowledged}
    assert broken(ledger, found, db1=acknowledged, db2=set()) == {"rows-replicated": acknowledged}


@pytest.mark.parametrize(
    ("accepted", "excused"),
    [(BY_REBUILD, {Origin.UNLOGGED, Origin.PURGED}), (BY_REPLACING, {Origin.UNLOGGED, Origin.PURGED, Origin.ERRANT})],
)
def test_a_confirmation_excuses_only_what_it_names_in_that_members_tables(accepted, excused):
    ledger = Ledger()
    rows, kept = {origin: planted(ledger, origin) for origin in Origin}, planted(ledger, Origin.UNLOGGED)
    ledger.accept("db2", rows.values(), accepted)
    ledger.close_acceptances({"db2": set()})
    assert set(ledger.rows) == {kept, *(marker for origin, marker in rows.items() if origin not in excused)}


def test_a_refused_command_excuses_no_later_loss():
    ledger = Ledger()
    row = planted(ledger, Origin.UNLOGGED)
    ledger.accept("db2", {row}, BY_REBUILD)
    ledger.close_acceptances({"db2": {row}})
    ledger.close_acceptances({"db2": set()})
    assert broken(ledger, set()) == {"rows-exist": {row}}


def test_a_marker_among_the_bytes_of_a_file_is_no_row(tmp_path):
    marker = Ledger().new_marker()
    (tmp_path / "remains.ibd").write_text(marker)
    assert Search([tmp_path]).find({marker}) == {}


@pytest.mark.parametrize(
    "quote",
    [
        lambda value: b"Duplicate entry '" + value + b"' for key",
        lambda value: b"AS 0x" + value.hex().upper().encode(),
        *(lambda value, n=n: b"BINLOG '" + base64.b64encode(bytes(n) + value + b"\x01") for n in range(3)),
    ],
)
def test_a_mark_or_a_password_is_noticed_in_each_spelling_once_for_each_outlet(quote):
    marks = Marks()
    marks.add_password("a password", "swordfish")
    marks.search("status", "error 1062 in app.planted")
    assert marks.take_findings() == []
    for value in (Ledger().new_marker().encode(), b"swordfish"):
        for outlet in ("status", "status", "history"):
            marks.search(outlet, quote(value))
        assert [one.promise for one in marks.take_findings()] == ["nothing-leaks"] * 2


def test_a_hosts_own_log_may_quote_a_row_but_no_password(tmp_path):
    marks, log = Marks(), tmp_path / "log"
    marks.add_password("a password", "swordfish")
    for text, leaks in ((Ledger().new_marker(), 0), ("swordfish", 1)):
        log.write_text(text)
        marks.search_files("logs", [log], allows_rows=True)
        assert len(marks.take_findings()) == leaks


def test_a_seed_fixes_the_steps_and_a_few_seeds_draw_every_kind():
    assert drawn(7) == drawn(7) != drawn(8)
    assert {name for seed in range(5) for name in drawn(seed)} == set(STEPS)
