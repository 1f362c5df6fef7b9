"""The documentation says what the code does."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from docs.reference.generate import DO_NOT_EDIT, HERE, PAGES, ROOT
from tests.support.programs import recovery_page


@pytest.mark.parametrize("name", PAGES)
def test_a_reference_page_is_what_the_code_says(name: str) -> None:
    """After a change of the code: `make reference`."""
    assert (HERE / name).read_text() == DO_NOT_EDIT + PAGES[name]()


def test_a_test_runs_every_code_block_of_the_page_about_recovery() -> None:
    files = [path for kind in ("e2e", "integration", "journeys") for path in (ROOT / "tests" / kind).rglob("test_*.py")]
    asked = [words for path in files for words in re.findall(r'\brecipe\(\s*"([^"]+)"', path.read_text())]
    assert asked
    assert set(map(recovery_page.recipe, asked)) == set(recovery_page.blocks())


def commands_in(page: Path) -> list[str]:
    """Return the lines of all code blocks, without comments."""
    blocks = re.findall(r"^```[a-z]*\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)
    lines = [line.partition(" #")[0].strip() for block in blocks for line in block.splitlines()]
    return [line for line in lines if line and not line.startswith("#")]


@pytest.mark.parametrize("page", ["README.md", "docs/start/quick-start.md"])
def test_the_chinese_page_has_the_same_commands(page: str) -> None:
    english = ROOT / page
    chinese = english.with_name(f"{english.stem}.zh-CN.md")
    assert commands_in(chinese) == commands_in(english)


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "docs/understand/safety.md"])
def test_the_source_files_that_a_page_names_exist(page: str) -> None:
    missing = []
    for file, name in re.findall(r"`(\w+/[\w/]+\.py)(?:: (\w+))?`", (ROOT / page).read_text()):
        if not any(path.exists() and name in path.read_text() for path in (ROOT / file, ROOT / "raftctl" / file)):
            missing.append((file, name))
    assert missing == []
