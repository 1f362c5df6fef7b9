"""A step of a replica's clock neither hides nor invents the silence of its source."""

import pytest
from msgspec.structs import replace

from raftctl.planner.local.silence import SilenceMeter
from tests.support.builders.member_facts import replica_mysqld


@pytest.mark.parametrize(
    ("marks", "told", "expected"),
    [
        ("abbb", [0.2, 0.3, 1.3, 2.3], [0.2, 0.3, 1.3, 2.3]),
        ("abbb", [0.2, 0.0, 0.0, 0.0], [0.2, 0.0, 0.9, 1.9]),
        ("abbc", [0.2, 90.3, 91.3, 0.1], [0.2, 1.1, 2.1, 0.1]),
        ("aa", [500.0, 501.0], [500.0, 501.0]),
        ("aa", [None, None], [None, None]),
    ],
    ids=["right", "set back", "set forward", "silent before the first probe", "never heard"],
)
def test_the_probes_bound_mysqls_figure(marks, told, expected):
    meter, channel, found = SilenceMeter(), replica_mysqld(name="db2").observation.channel, []
    for second, (mark, seconds) in enumerate(zip(marks, told, strict=True)):
        probed = replace(channel, heard_mark=mark, heard_seconds=seconds)
        found.append(meter.corrected(probed, asked=second, answered=second + 0.1).heard_seconds)
    assert found == pytest.approx(expected)
