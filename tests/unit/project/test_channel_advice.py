"""Rule R22: without a channel's name, START REPLICA also starts what a former primary has left of a source."""

from __future__ import annotations

import ast
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# A mention ends with a backtick right after the two words. A statement goes on to its channel.
FOR_ALL = re.compile(r"START REPLICA(?!`|[^;`\n]* FOR CHANNEL )")


def texts():
    for path in (*ROOT.glob("docs/**/*.md"), *ROOT.glob("playbooks/**/*.yml")):
        yield path, path.read_text()
    for path in (ROOT / "raftctl").rglob("*.py"):
        if "START REPLICA" in (code := path.read_text()):
            nodes = list(ast.walk(ast.parse(code)))
            prose = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
            yield from (
                (path, str(one.value)) for one in nodes if isinstance(one, ast.Constant) and id(one) not in prose
            )


def test_each_start_of_replication_names_its_channel():
    assert [str(path) for path, text in texts() if FOR_ALL.search(text)] == []
