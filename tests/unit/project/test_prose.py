"""Logic reads values, so a reason, a note or a hint can be reworded without changing what raftctl does."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import raftctl

ROOT = Path(raftctl.__file__).parent
PROSE = re.compile(r"(.*\.)?(why|hint|needs_rebuild|unfit)|.*\.(note|error|failure)|str\(error\)")
SEARCHES = {"startswith", "endswith", "find", "index", "partition", "rpartition"}
ALLOWED = {
    "hosts/ssh/host.py": "avoids naming the host twice in a message",
    "member_files/config.py": "the text is msgspec's",
    "migrations/log/phrases.py": "earlier releases kept some facts in the words of an entry",
    "migrations/log/seeding.py": "it turns these facts into fields",
    "mysql/replication/clone.py": "the text is MySQL's",
    "mysql/replication/dump_request.py": "the text is MySQL's, and another one only costs a second request",
    "mysql/shared_variables.py": "MySQL quotes the value that it refuses",
}


def is_wording(node: ast.expr) -> bool:
    match node:
        case ast.Constant(value=str(text)):
            return bool(text)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name.isupper()
    return isinstance(node, ast.JoinedStr)


def reads_prose(node: ast.AST) -> bool:
    match node:
        case ast.Call(func=ast.Attribute(value=text, attr=method)) if method in SEARCHES:
            return bool(PROSE.fullmatch(ast.unparse(text)))
        case ast.Compare(left=left, comparators=[right]):
            return any(is_wording(a) and PROSE.fullmatch(ast.unparse(b)) for a, b in ((left, right), (right, left)))
    return False


def test_no_logic_searches_a_text_for_people() -> None:
    readers = [path for path in ROOT.rglob("*.py") if any(map(reads_prose, ast.walk(ast.parse(path.read_text()))))]
    assert {str(path.relative_to(ROOT)) for path in readers} == set(ALLOWED)
