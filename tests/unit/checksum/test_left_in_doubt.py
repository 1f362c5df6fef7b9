"""A round proves nothing about a replica whose table it could not compare."""

from __future__ import annotations

import pytest

from raftctl.checksum.report import Gap, Reason
from raftctl.checksum.results import left_in_doubt


@pytest.mark.parametrize(
    ("gaps", "replicas"),
    [
        ([], set()),
        ([Gap(Reason.CHANGING, "", "db2")], {"db2"}),
        ([Gap(Reason.TOO_SLOW, "", "db2")], {"db2", "db3"}),
        ([Gap(Reason.FAILED, "", "db1")], {"db2", "db3"}),
        ([Gap(Reason.TIMEOUT, "")], {"db2", "db3"}),
    ],
)
def test_who_is_left_in_doubt(gaps, replicas):
    assert left_in_doubt(gaps, "db1", ("db1", "db2", "db3")) == replicas
