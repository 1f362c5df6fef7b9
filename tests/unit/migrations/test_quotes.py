"""A row that 1.5.0 has quoted reaches nobody through today's release."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.client import api
from raftctl.cluster.codec import pack, to_json
from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.cluster.versions import wrap
from raftctl.controller.coordination import messages
from raftctl.migrations.log import edge, phrases
from raftctl.migrations.log.quotes import without_quotes
from raftctl.migrations.log.version5 import commands as old
from raftctl.reports.hook_facts import HookFailure
from tests.support.builders.planner_builders import a_channel, a_replica, a_report, a_state

MARK = "ann@example.com"
GTID = "3e11fa47-71ca-11e1-9e33-c80aa9429562:23"
WORKER = f"Worker 1 failed executing transaction '{GTID}' at source log binlog.000002, end_log_pos 812; "
OF_ROWS = f"Could not execute Write_rows event on table shop.users; Duplicate entry '{MARK}', Error_code: 1062; more"
TEXTS = [
    WORKER + OF_ROWS,
    OF_ROWS,
    f"Error 'Duplicate entry '{MARK}' for key 'k'' on query. Default database: ''. Query: 'ALTER TABLE t'",
    f"MY-011825: Corrupt index, TUPLE (info_bits=0, 2 fields): {{[15]{MARK}(0x61)}}",
]
OLD = a_state(cluster_version=5)


@pytest.mark.parametrize("text", TEXTS)
def test_neither_an_entry_nor_a_snapshot_brings_it_into_the_history(text):
    why = f"db2 cannot apply: {text}"
    after, _ = edge.apply_entry(OLD, wrap(old.Record(kind=Event.FENCED, member="db2", epoch=1, why=why), 5), 9)
    stored = edge.write_snapshot(replace(after, history=(replace(after.history[-1], why=why),)))
    assert MARK.encode() in stored
    for state in (after, edge.read_snapshot(stored)):
        assert (state.history[-1].why.startswith("db2 cannot apply: "), MARK.encode() in pack(state)) == (True, False)


@pytest.mark.parametrize("text", TEXTS)
def test_neither_a_report_nor_an_answer_passes_it_on(text):
    seen = a_replica(channel=a_channel(applier_error_code=1062, applier_error=text))
    sent = messages.ReportMessage(a_report("db2", state=OLD, seen=seen, note=text), 1)
    received = messages.decode(messages.encode(sent))
    assert (MARK.encode() in pack(received), received.report.transactions) == (False, sent.report.transactions)
    entries = [HistoryEntry(index=1, at_ms=1, kind="fenced", epoch=1, by="", why=text)]
    assert MARK not in repr(api.decode(to_json(entries), list[HistoryEntry]))


def test_the_number_the_table_the_gtid_and_a_deciding_phrase_stay():
    text = WORKER + OF_ROWS + phrases.FROM_PRIMARY
    told = without_quotes(text, text.encode())
    assert [part in told for part in ("1062", "shop.users", GTID)] == [True] * 3
    assert told.endswith(phrases.FROM_PRIMARY)


@pytest.mark.parametrize(
    ("kind", "ended"),
    [
        (Event.HOOK, "after_promote: exit status 1"),
        (Event.HOOK, "before_switchover: killed after 2.5 s"),
        (Event.HOOK, "after_promote: ended, because this member is no longer the primary"),
        (Event.FENCE_FROM_OUTSIDE, "not reached: exit status -9"),
    ],
)
def test_the_output_of_a_hook_leaves_the_history_and_the_reports(kind, ended):
    why = f"{ended}: token {MARK}: exit status 0"
    after, _ = edge.apply_entry(OLD, wrap(old.Record(kind=kind, member="db2", epoch=1, why=why), 5), 9)
    quoting = replace(after.history[-1], why=why)
    stored = edge.read_snapshot(edge.write_snapshot(replace(after, history=(quoting,))))
    told = api.decode(to_json([quoting]), list[HistoryEntry])
    assert [history[-1].why for history in (after.history, stored.history, told)] == [ended] * 3
    assert api.decode(to_json(HookFailure("after_promote", why, 1)), HookFailure).text == ended
    assert api.decode(to_json({"refusal": why}), dict[str, str]) == {"refusal": why}
