"""Rule R25: whoever chooses a primary, a member for readers, a donor or a maker of backups asks `trust.py`."""

from __future__ import annotations

import ast
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[3] / "raftctl"
TRUST = "planner/evidence/trust.py"
ONLY_FOR_TRUST = {"missing_rows", "emptied", "only_filtered"}
FINDINGS = {*ONLY_FOR_TRUST, "unfit", "unfit_as_data", "errant", "errant_writes", "damage", "incomplete", "lost"}
CHOOSERS = (
    "controller/api/role.py",
    "controller/api/routes.py",
    "controller/watchers/applications/router_metadata.py",
    "planner/backup_duties.py",
    "planner/group/leader.py",
    "planner/group/requests.py",
    "planner/members/donors.py",
    "planner/semi_sync/failover.py",
    "planner/semi_sync/last_writes.py",
    "planner/semi_sync/switchover.py",
)
OTHER_QUESTIONS = {
    ("planner/evidence/reports.py", "news"),  # when to send a report
    ("planner/group/leader.py", "_choose_founder"),  # which transactions the founder must have
    ("planner/semi_sync/failover.py", "eligibility"),  # the same
    ("planner/semi_sync/failover.py", "_has_gone_backwards"),  # whether the old primary proves anything
    ("planner/semi_sync/failover.py", "_with_way_out"),  # the advice
    ("planner/semi_sync/failover.py", "_could_go_on"),  # who may acknowledge
    ("planner/semi_sync/failover.py", "_may_join"),  # the same
    ("planner/semi_sync/failover.py", "promotion"),  # the same
}


def readers(source: str, names: set[str]) -> set[str]:
    """Return the functions that read one of these attributes."""
    functions = (
        node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    return {
        function.name
        for function in functions
        if any(isinstance(node, ast.Attribute) and node.attr in names for node in ast.walk(function))
    }


def test_nobody_else_judges_a_members_rows() -> None:
    watched = {str(path.relative_to(PACKAGE)): ONLY_FOR_TRUST for path in (PACKAGE / "planner").rglob("*.py")}
    watched |= dict.fromkeys(CHOOSERS, FINDINGS)
    found = {
        (name, function)
        for name, attributes in watched.items()
        if name != TRUST
        for function in readers((PACKAGE / name).read_text(), attributes)
    }
    assert found == OTHER_QUESTIONS


def test_the_search_finds_such_a_judgement() -> None:
    assert readers("def choose(report):\n    return not report.fitness.emptied", FINDINGS) == {"choose"}
