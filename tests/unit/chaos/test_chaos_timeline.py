"""The story of a failed run shows what happened around the first violation."""

from __future__ import annotations

from pathlib import Path

from tests.chaos import timeline
from tests.chaos.journal import Happened


def test_many_violations_do_not_push_the_story_out(tmp_path: Path) -> None:
    (logs := tmp_path / "logs").mkdir()
    excerpt = timeline.write(
        tmp_path / "timeline.txt",
        began=100.0,
        wall_ahead=0.0,
        deeds=[Happened(at=101.0, what="filter", by="DBA"), Happened(at=109.0, what="heal")],
        history=[],
        operations=[],
        logs=logs,
        violations=[f"lost @102.{n:03}" for n in range(500)],
    )
    assert [line.split()[1] for line in excerpt] == ["DBA", *["VIOLATION"] * timeline.VIOLATIONS_IN_STORY, "NEMESIS"]
    assert excerpt[1].endswith("lost +2.000")
