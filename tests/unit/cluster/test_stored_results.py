"""The texts here are those that release 1.2.0 stores and reads."""

import pytest
from raftctl.cluster.stored_results import StoredResult, asks_for_primary, result_of

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry


@pytest.mark.parametrize(
    ("kind", "why", "detail", "result"),
    [
        (Event.HOOK, "after_promote: exit status 1", {}, StoredResult.ROLE_HOOK_FAILED),
        (Event.HOOK, "after_promote: exit status 0", {}, None),
        (Event.HOOK, "after_promote: exit status 0 (6 times so far)", {"failed": False}, None),
        (Event.HOOK, "", {"failed": True}, StoredResult.ROLE_HOOK_FAILED),
        (Event.FENCE_FROM_OUTSIDE, "not reached: timeout", {}, StoredResult.NOT_FENCED),
        (Event.FENCE_FROM_OUTSIDE, "", {"fenced": False}, StoredResult.NOT_FENCED),
        (Event.FENCE_FROM_OUTSIDE, "", {"fenced": True}, None),
        (Event.LOCKOUT, "db2 stops acknowledging, because it is", {}, StoredResult.BECOMES_PASSIVE),
        (Event.GROW_SYNC_SET, "so they are only in one zone", {}, StoredResult.ONE_ZONE),
        (Event.PROMOTE, "; no replica in another zone is left to acknowledge", {}, StoredResult.ONE_ZONE),
    ],
)
def test_the_text_counts_only_where_no_value_is_stored(kind, why, detail, result):
    assert result_of(HistoryEntry(1, 0, kind, 1, "raftctl", member="db2", why=why, detail=detail)) is result


def test_a_stored_request_for_the_primarys_data_is_understood():
    assert asks_for_primary("requested by ann, as a copy of the primary")
    assert not asks_for_primary("requested by ann")
