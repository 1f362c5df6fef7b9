"""The documentation says what the code does."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from docs.reference.generate import DO_NOT_EDIT, HERE, PAGES, ROOT
from raftctl.status.model import IssueCode


@pytest.mark.parametrize("name", PAGES)
def test_a_reference_page_is_what_the_code_says(name: str) -> None:
    """After a change of the code: `make reference`."""
    assert (HERE / name).read_text() == DO_NOT_EDIT + PAGES[name]()


def test_every_problem_that_status_reports_has_an_answer() -> None:
    answered = re.findall(r"^\| `([a-z-]+)` \|", (ROOT / "docs/problems.md").read_text(), re.MULTILINE)
    assert sorted(answered) == sorted(IssueCode)


def test_every_fault_of_the_page_about_mysql_groups_is_tried() -> None:
    page = (ROOT / "docs/group-replication.md").read_text().partition("## Try each fault")[2].partition("\n## ")[0]
    tests = "".join(path.read_text() for path in (ROOT / "tests/e2e").glob("test_group*.py"))
    tried = re.findall(r'"([A-Z][^"\n]+)"', tests)
    claims = re.findall(r"^# (.+)$", page, re.MULTILINE)
    assert len(claims) > 8
    assert [claim for claim in claims if not claim.startswith(tuple(tried))] == []


def commands_in(page: Path) -> list[str]:
    """Return the lines of all code blocks, without comments."""
    blocks = re.findall(r"^```[a-z]*\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)
    lines = [line.partition(" #")[0].strip() for block in blocks for line in block.splitlines()]
    return [line for line in lines if line and not line.startswith("#")]


@pytest.mark.parametrize("page", ["README.md", "docs/quick-start.md", "docs/quick-start-hosts.md"])
def test_the_chinese_page_has_the_same_commands(page: str) -> None:
    english = ROOT / page
    chinese = english.with_name(f"{english.stem}.zh-CN.md")
    assert commands_in(chinese) == commands_in(english)
