"""The choice of the log that continues after `raftctl force-members`."""

from __future__ import annotations

import pytest

from raftctl.errors import HostError
from raftctl.member_files.forced_log import LogEnd
from raftctl.operations.force_members import choose_log_donor

DONORS: dict[str, tuple[dict[str, LogEnd], tuple[str, int]]] = {
    "the longest log": ({"db1": LogEnd(1, 3, 9), "db2": LogEnd(1, 3, 10)}, ("db2", 2)),
    "the latest term": ({"db1": LogEnd(1, 4, 9), "db2": LogEnd(1, 3, 10)}, ("db1", 2)),
    "the target among equals": ({"db1": LogEnd(1, 3, 9), "db2": LogEnd(1, 3, 9)}, ("db2", 2)),
    "the log of an interrupted attempt": ({"db1": LogEnd(2, 4, 11), "db2": LogEnd(1, 3, 9)}, ("db1", 2)),
    "an empty log of a later incarnation": ({"db1": LogEnd(2, 0, 0), "db2": LogEnd(1, 3, 9)}, ("db2", 3)),
}


@pytest.mark.parametrize(("ends", "donor"), DONORS.values(), ids=DONORS)
def test_the_log_donor(ends: dict[str, LogEnd], donor: tuple[str, int]) -> None:
    assert choose_log_donor(ends, target="db2", incarnation=2) == donor


def test_empty_logs_are_refused() -> None:
    with pytest.raises(HostError, match="are empty"):
        choose_log_donor({"db1": LogEnd(2, 0, 0), "db2": LogEnd(2, 0, 0)}, target="db2", incarnation=2)
