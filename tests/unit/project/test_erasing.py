"""Rule R15: all that erases a server's data goes through `mysql/erasing.py`."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from raftctl.mysql.erasing import OnlyCopy, clear
from tests.support.builders.planner_builders import gtids

PACKAGE = Path(__file__).resolve().parents[3] / "raftctl"
ERASING = re.compile(
    r"\s*(CLONE INSTANCE FROM|RESET (REPLICA|SLAVE|MASTER|BINARY)|CHANGE (REPLICATION SOURCE|MASTER) TO|XA ROLLBACK"
    r"|PURGE (BINARY|MASTER)|DROP (TABLE|DATABASE|SCHEMA)|TRUNCATE |DELETE FROM)"
)
REMOVING = re.compile(r"\b(unlink|rmtree|truncate|ftruncate)$")
NO_DATA = {
    ("mysql/connection/version.py", "RESET"),  # only names the statement for `reset_binary_logs`
    ("mysql/group/plugin.py", "CHANGE"),  # the account of the recovery channel
    ("mysql/group/router_metadata.py", "DELETE"),  # the row that names a former member to MySQL Router; it is logged
    ("mysql/replication/existing_setup.py", "DELETE"),  # the row of a plugin that raftctl has just installed
    ("mysql/replication/clone.py", "CLONE"),  # `check_clone`, into a directory that cannot exist
    ("mysql/copies.py", "TRUNCATE"),  # the member's replication channels, on a backup's copy
    ("mysql/copies.py", "CHANGE"),  # a new channel, on a restored copy
    ("mysql/sources/survey.py", "CHANGE"),  # only printed, as the way back
    ("bootstrap/server_change.py", "CHANGE"),  # only printed, for a replica that the undo has not reached
    ("mysql/other_engines/stage.py", "os.ftruncate"),  # both: copies of the donor's files
    ("mysql/other_engines/stage.py", "shutil.rmtree"),
    ("mysql/binlog/reader.py", "os.ftruncate"),  # for `erasing.cut`
    ("mysql/binlog/unacknowledged.py", "(datadir / 'auto.cnf').unlink"),
}


def around_the_gate(name, source):
    tree = ast.parse(source)
    calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call)]
    prose = [node for node in ast.walk(tree) if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)]
    gated = [call for call in calls if ast.unparse(call.func) in ("erase", "erasing.erase")]
    exempt = {id(part) for node in (*gated, *prose) for part in ast.walk(node)}
    for node in ast.walk(tree):
        is_text = isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in exempt
        if is_text and ERASING.match(node.value):
            yield name, node.value.split()[0]
    for called in (ast.unparse(call.func) for call in calls):
        if called.endswith("Clearance") or (name.startswith("mysql/") and REMOVING.search(called)):
            yield name, called


def test_nothing_goes_around_the_gate():
    files = {str(path.relative_to(PACKAGE)): path for path in PACKAGE.rglob("*.py")}
    # The sandbox erases only what it has made.
    checked = {name: path for name, path in files.items() if not name.startswith(("sandbox/", "mysql/erasing.py"))}
    assert {found for name, path in checked.items() for found in around_the_gate(name, path.read_text())} == NO_DATA


@pytest.mark.parametrize("code", ["conn.execute('RESET REPLICA')", "binlog.truncate(4)", "Clearance(gtids)"])
def test_a_new_way_around_it_is_found(code):
    assert list(around_the_gate("mysql/new.py", code))


def test_the_only_copy_is_erased_only_if_a_person_accepts_that():
    assert clear(gtids("A:1-5"), elsewhere=gtids("A:1-9")).gtids == gtids("A:1-5")
    assert clear(gtids("A:1-5"), accepted=True).gtids == gtids("A:1-5")
    with pytest.raises(OnlyCopy):
        clear(gtids("A:1-5"), elsewhere=gtids("A:1-4"))
