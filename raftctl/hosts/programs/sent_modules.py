"""For programs that need raftctl's modules on a host that has another raftctl, or none."""

import json
import sys
import types


def load_sent_modules() -> None:
    """Make the modules on standard input importable. It has a JSON object with the source for each name."""
    for name, source in json.load(sys.stdin).items():
        sys.modules[name] = types.ModuleType(name)
        exec(source, vars(sys.modules[name]))  # noqa: S102 - from the sender of this program
