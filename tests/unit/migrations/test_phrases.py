"""What earlier releases said only in the text of a history entry. The texts are those that release 1.2.0 stores."""

import pytest

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import HistoryEntry
from raftctl.migrations.log.phrases import marked
from raftctl.status.history import is_failed_role_hook, severities, was_out_of_reach


def entry(kind, why, **detail):
    return HistoryEntry(1, 0, kind, 1, "raftctl", member="db2", why=why, detail=detail)


@pytest.mark.parametrize(
    ("stored", "question", "answer"),
    [
        (entry(Event.HOOK, "after_promote: exit status 1"), is_failed_role_hook, True),
        (entry(Event.HOOK, "after_promote: exit status 0"), is_failed_role_hook, False),
        (entry(Event.HOOK, "after_promote: exit status 0 (6 times so far)", failed=False), is_failed_role_hook, False),
        (entry(Event.HOOK, "", failed=True), is_failed_role_hook, True),
        (entry(Event.FENCE_FROM_OUTSIDE, "not reached: timeout"), was_out_of_reach, True),
        (entry(Event.FENCE_FROM_OUTSIDE, "", fenced=False), was_out_of_reach, True),
        (entry(Event.FENCE_FROM_OUTSIDE, "", fenced=True), was_out_of_reach, False),
    ],
)
def test_the_text_counts_only_where_no_value_is_stored(stored, question, answer):
    assert question(marked(stored)) is answer


@pytest.mark.parametrize(
    ("kind", "why", "severity"),
    [
        (Event.LOCKOUT, "db2 stops acknowledging, because it is", Severity.INFO),
        (Event.LOCKOUT, "db2 is silent", Event.LOCKOUT.severity),
        (Event.GROW_SYNC_SET, "so they are only in one zone", Severity.WARNING),
        (Event.GROW_SYNC_SET, "it has caught up", Event.GROW_SYNC_SET.severity),
        (Event.PROMOTE, "; no replica in another zone is left to acknowledge", Severity.WARNING),
    ],
)
def test_a_decision_keeps_the_severity_that_its_text_gave_it(kind, why, severity):
    assert severities([marked(entry(kind, why))]) == [severity]
