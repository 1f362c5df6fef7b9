"""Zones and members that do not vote, in a sandbox whose hosts are off."""

from __future__ import annotations

import pytest

from raftctl.errors import UsageError
from raftctl.inventory.load import load_inventory
from raftctl.sandbox.layout import Shape, load
from raftctl.sandbox.zones import hosts_in
from tests.support.program import run_program
from tests.support.sandboxes import planned_sandbox

SHAPE = Shape(nodes=2, witnesses=1, non_voters=1, zones=("a", "no", "3", "a"))


def test_zones_and_votes_reach_the_inventory_and_select_hosts() -> None:
    with planned_sandbox(SHAPE) as sandbox:
        sandbox.write_inventory()
        assert [(h.name, h.role, h.vote, h.zone) for h in load_inventory(sandbox.inventory).cluster().hosts] == [
            ("db1", "data", True, "a"),
            ("db2", "data", True, "no"),
            ("w1", "witness", True, "3"),
            ("r1", "async", False, "a"),
        ]
        assert load(sandbox.directory).shape == SHAPE
        assert hosts_in(sandbox, "a", "no,3") == [["db1", "r1"], ["db2", "w1"]]


@pytest.mark.parametrize(
    "shape",
    [
        Shape(zones=("a", "b")),
        Shape(zones=("a", "", "c")),
        Shape(zones=("a", "b", "c\nd")),
        Shape(non_voters=-1),
        Shape(non_voters=7),
        Shape(nodes=2, non_voters=1),
        Shape(zones=("a", "a", "b"), settings={"durability": "zone"}),
    ],
)
def test_a_wrong_shape_is_refused_before_anything_starts(shape: Shape) -> None:
    with pytest.raises(UsageError), planned_sandbox(shape):
        pass


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("kill", "either a member or a zone"),
        ("kill db1 --zone a", "either a member or a zone"),
        ("kill --zone x", "no zone 'x'"),
        ("kill --zone=", "no zone ''"),
        ("freeze --zone 3 mysqld", "w1 is a witness"),
        ("partition", "either members or zones"),
        ("partition db1 --zone a", "either members or zones"),
        ("add --witness --non-voter", "--non-voter"),
        (f"add --zone {'z' * 256}", "raftctl_zone"),
    ],
)
def test_a_wrong_command_changes_nothing(command: str, complaint: str) -> None:
    verb, *arguments = command.split()
    with planned_sandbox(SHAPE) as sandbox:
        done = run_program("sandbox", verb, str(sandbox.directory), *arguments, timeout=60)
        assert (done.returncode, complaint in done.stderr) == (2, True), done
        assert load(sandbox.directory) == sandbox.layout
