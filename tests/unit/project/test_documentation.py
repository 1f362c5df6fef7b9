"""The documentation says what the code does."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import typer

from docs.reference.generate import DO_NOT_EDIT, HERE, PAGES, ROOT
from raftctl.cli.main import app
from raftctl.monitoring.prometheus import alert_of
from raftctl.status.catalogue import IssueCode
from tests.support.programs import recovery_page

# What a DBA searches for, under the guide that answers it.
SEARCH_TERMS = {
    "index.md": ("high availability",),
    "start/move-a-cluster.md": ("migration", "Orchestrator", "MHA", "InnoDB Cluster"),
    "start/move-from-rds.md": ("migration", "RDS", "cutover"),
    "operate/applications.md": (
        "service discovery",
        "virtual IP",
        "DNS",
        "Consul",
        "load balancer",
        "read/write splitting",
        "connection pool",
        "ProxySQL",
        "MySQL Router",
    ),
    "operate/backups.md": ("point-in-time recovery", "PITR", "ransomware"),
    "operate/fleet.md": ("fleet", "shared witness"),
    "operate/monitoring.md": ("replication lag", "Prometheus", "Nagios"),
    "operate/notifications.md": ("webhook", "STONITH"),
    "operate/operations.md": ("rolling restart", "maintenance mode", "configuration drift"),
    "operate/recovery.md": ("disaster recovery", "quorum"),
    "operate/replication.md": (
        "errant GTID",
        "errant transaction",
        "data drift",
        "pt-table-checksum",
        "delayed replica",
        "multi-source replication",
        "change data capture",
        "event scheduler",
    ),
    "operate/schema-changes.md": ("online schema change", "gh-ost", "pt-online-schema-change", "throttle"),
    "operate/security.md": ("TLS", "access control", "firewall"),
    "operate/upgrade-mysql.md": ("rolling upgrade",),
    "operate/upgrade.md": ("downgrade", "roll back"),
    "operate/zones.md": ("read replica", "availability zone", "cross-region", "fails back"),
    "understand/failures.md": ("RPO", "RTO", "split brain", "fencing", "durability"),
    "understand/group-replication.md": ("Group Replication", "MGR", "multi-primary"),
}


@pytest.mark.parametrize("name", PAGES)
def test_a_reference_page_is_what_the_code_says(name: str) -> None:
    """After a change of the code: `make reference`."""
    assert (HERE / name).read_text() == DO_NOT_EDIT + PAGES[name]()


def test_each_option_of_a_command_is_in_its_section_or_a_common_one() -> None:
    sections = dict(re.findall(r"(?ms)^#+ (raftctl[^\n]*)\n(.*?)(?=^#|\Z)", (HERE / "commands.md").read_text()))
    common = sections["raftctl"].partition("Common options:")[2]
    waiting, missing = [("raftctl", typer.main.get_command(app))], []
    for path, command in waiting:
        waiting += [(f"{path} {name}", one) for name, one in getattr(command, "commands", {}).items() if not one.hidden]
        shown = re.findall(r"--[a-z-]+", sections[path] + common)
        options = [name for one in command.params if not one.hidden for name in one.opts if name.startswith("--")]
        missing += [(path, name) for name in options if name not in shown]
    assert {path for path, _ in waiting} == set(sections)
    assert missing == []


def test_each_alert_is_named_after_its_code_as_the_page_says() -> None:
    assert alert_of(IssueCode.ACKS_SHORT)["alert"] == "RaftctlAcksShort"
    named = {code: "Raftctl" + "".join(word.capitalize() for word in code.split("-")) for code in IssueCode}
    assert {code: alert_of(code)["alert"] for code in IssueCode} == named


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


def prose_of(page: Path) -> str:
    """Return the text in one line, without code blocks and the targets of links."""
    text = re.sub(r"(?ms)^ *```.*?^ *```|\]\([^)]*\)", " ", page.read_text())
    return " ".join(text.split())


@pytest.mark.parametrize("guide", SEARCH_TERMS)
def test_a_search_for_a_term_of_the_field_finds_its_guide(guide: str) -> None:
    prose = prose_of(ROOT / "docs" / guide)
    assert [term for term in SEARCH_TERMS[guide] if not re.search(rf"(?i)\b{re.escape(term)}s?\b", prose)] == []
