"""docs/understand/testing.md names tests that exist, and where they are."""

from __future__ import annotations

import re
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
MATRIX = TESTS.parent / "docs" / "understand" / "testing.md"
QUOTED = re.compile(r"`(?:([\w/]+\.py)(?:: )?)?(test_\w+\*?)?`")
# What the page says about tests without a file. Others follow a test of the same file.
DEFAULT = ("e2e/test_failures.py", "e2e/group/test_group_engine.py", "e2e/group/test_group_of_two.py")


def test_every_test_that_the_matrix_names_is_there() -> None:
    named, missing = 0, []
    for row in MATRIX.read_text().splitlines():
        files = DEFAULT
        for file, name in QUOTED.findall(row):
            files = (*DEFAULT, file) if file else files
            places = [TESTS / file] if file else [TESTS / known for known in files]
            pattern = rf"def {name.removesuffix('*')}" + ("" if name.endswith("*") or not name else r"\b")
            named += bool(file or name)
            if not any(place.exists() and (not name or re.search(pattern, place.read_text())) for place in places):
                missing.append(f"{file}: {name}")
    assert named > 100
    assert missing == []
