"""Write the .pyc files for these parts of a bundle. The locked Python runs this file.

Python does not compare them with their sources (PEP 552), so they stay valid whatever a copy does to the files' times.
Their docstrings are blank, which saves a controller more memory than the bundle's larger OpenSSL costs. `-OO` would
also remove the asserts."""

from __future__ import annotations

import ast
import importlib.util
import marshal
import re
import sys
from pathlib import Path
from typing import Final

_UNCHECKED: Final = (1).to_bytes(4, "little")
_NEVER_IMPORTED: Final = re.compile(r"lib/pygments/(lexers|styles)/(?!__init__|_mapping)")
_HAS_HELP: Final = "lib/raftctl/cli/"
_DOCUMENTED: Final = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


def _blank_docstrings(node: ast.AST) -> None:
    if isinstance(node, _DOCUMENTED):
        match node.body:
            case [ast.Expr(ast.Constant(str()) as docstring), *_]:
                docstring.value = " "  # a dataclass would replace an empty one
        for statement in node.body:
            _blank_docstrings(statement)


def _compile(path: Path, name: str) -> None:
    source = path.read_bytes()
    tree = ast.parse(source, name)
    if not name.startswith(_HAS_HELP):
        _blank_docstrings(tree)
    code = compile(tree, name, "exec", dont_inherit=True)  # an import corrects the name
    cache = Path(importlib.util.cache_from_source(str(path)))
    cache.parent.mkdir(exist_ok=True)
    cache.write_bytes(
        importlib.util.MAGIC_NUMBER + _UNCHECKED + importlib.util.source_hash(source) + marshal.dumps(code)
    )


def main(bundle: Path, parts: list[str]) -> None:
    for top in (bundle / part for part in parts):
        for path in sorted(top.rglob("*.py")) if top.is_dir() else [top]:
            if not _NEVER_IMPORTED.match(name := str(path.relative_to(bundle))):
                _compile(path, name)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
