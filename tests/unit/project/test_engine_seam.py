"""Code asks an engine's traits, rules or profile. Only migrations and the listed files may name an engine."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftctl.cluster.state import Engine
from raftctl.mysql.profile import profile_for
from raftctl.planner.engines import rules_for

PACKAGE = Path(__file__).resolve().parents[3] / "raftctl"
NAMED = re.compile(r"\bEngine\.(GROUP|SEMI_SYNC)\b")
ROW_OF_ONE_ENGINE = re.compile(r"\bengine=Engine\.\w+")

SEAM = {"cluster/state.py", "cluster/apply.py", "planner/engines.py", "mysql/profile.py"}
ABOUT_GROUP_REPLICATION = {
    # its settings
    "inventory/group_settings.py",
    "inventory/load.py",
    "inventory/relations.py",
    "cli/commands/config_show.py",
    # adopting a group
    "bootstrap/checks/preflight.py",
    "bootstrap/cluster_plan.py",
    # observing, leaving and ending a group
    "controller/mysqld/group_actions.py",
    "controller/mysqld/reconciler.py",
    "controller/mysqld_unit/pre_stop.py",
    "controller/vip/in_controller.py",
    "controller/watchers/health/progress.py",
    "operations/force_members.py",
    "cli/commands/force_members.py",
    # showing a group
    "status/build.py",
    "cli/views/status.py",
}


def names_an_engine(path: Path) -> bool:
    text = path.read_text()
    return bool(NAMED.search(ROW_OF_ONE_ENGINE.sub("", text) if path.parent.name == "requirements" else text))


def test_only_the_listed_files_name_an_engine() -> None:
    found = {str(path.relative_to(PACKAGE)) for path in PACKAGE.rglob("*.py") if names_an_engine(path)}
    assert {name for name in found if not name.startswith("migrations/")} == SEAM | ABOUT_GROUP_REPLICATION


@pytest.mark.parametrize("engine", Engine)
def test_a_primary_is_either_elected_by_mysql_or_holds_a_lease(engine: Engine) -> None:
    assert engine.traits.elects_primary != rules_for(engine).needs_lease


@pytest.mark.parametrize(("engine", "options"), [(Engine.SEMI_SYNC, {}), (Engine.GROUP, {"report_host": "db1"})])
def test_only_the_members_of_a_group_report_their_address(engine: Engine, options: dict[str, str]) -> None:
    assert {one.name: one.value for one in profile_for(engine).address_options("db1")} == options
