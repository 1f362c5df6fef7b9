"""While one operator runs a long operation, another one can only look, and change the primary."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from raftctl.inventory.load import load_inventory
from raftctl.runner.steps import operation
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import Shape
from raftctl.sandbox.up import bring_up
from tests.support.program import run_program
from tests.support.sandboxes import CALM_SETTINGS, planned_sandbox

pytestmark = pytest.mark.mysql

LONG = ("bootstrap", "restart", "member add db3", "rotate passwords", "rotate certificates")


def test_a_second_operator_is_refused(distribution: MySQLDistribution, tmp_path: Path) -> None:
    with planned_sandbox(Shape(settings=CALM_SETTINGS)) as planned:
        cluster = load_inventory(bring_up(planned.directory, planned.layout.shape).inventory).cluster()
        shutil.copytree(cluster.credentials.parent, tmp_path / ".raftctl")
        copy = shutil.copy(cluster.path, tmp_path)

        def expect(status: int, command: str) -> None:
            done = run_program("-i", str(copy), *command.split(), "--yes", timeout=120)
            assert (done.returncode, "(locked)" in done.stderr) == (status, status == 1), done.stderr

        with operation(cluster, "restart"):
            for command in LONG:
                expect(1, command)
            for command in ("bootstrap --dry-run", "restart --dry-run", "switchover"):
                expect(0, command)
        expect(0, "rotate certificates")
