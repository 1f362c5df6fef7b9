"""The playbooks, the docs and the example inventory, which the package has in `raftctl/share`.

In the source tree, that directory has links to them. `bootstrap` does not copy it to hosts."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from raftctl import presence

SHARE: Final = Path(__file__).parents[1] / "share"
_NAME: Final = re.compile(r"(?<![\w/.-])(?:docs/[\w/-]+\.md|playbooks/\w+\.yml|inventory\.example\.yaml)")


def with_paths(text: str) -> str:
    """Replace the name of each of these files with its path on this machine."""
    return _NAME.sub(lambda name: str(path.resolve()) if presence.is_file(path := SHARE / name[0]) else name[0], text)


def locations(text: str) -> list[str]:
    """Return a sentence for each of these files that `text` names: where it is on this machine."""
    names = dict.fromkeys(_NAME.findall(text))
    return [f"{name} is {(SHARE / name).resolve()}" for name in names if presence.is_file(SHARE / name)]
