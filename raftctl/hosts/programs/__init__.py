"""Programs that raftctl sends to a host and runs there with `python -c`, usually as root.

The host may have no raftctl, so they use only Python 3.6 and its standard library. They are ASCII, because that Python
decodes its arguments by the locale."""

import re
from pathlib import Path

_PACKAGE = Path(__file__).parents[2]


def program_source(name: str) -> str:
    """Return the text of a program. Each unindented `from raftctl.x import y` is replaced by the source of x."""
    own_import = r"(?m)^from raftctl\.([\w.]+) import [\w, ]+$"
    return re.sub(own_import, lambda found: _read(found[1]), _read(f"hosts.programs.{name}"))


def _read(module: str) -> str:
    return (_PACKAGE / f"{module.replace('.', '/')}.py").read_text(encoding="ascii")
