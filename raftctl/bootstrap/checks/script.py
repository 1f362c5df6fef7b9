"""Run a Python script on a host that may not have raftctl yet."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeVar

import msgspec

from raftctl.cluster.codec import from_json
from raftctl.errors import HostError
from raftctl.hosts.base import Host, python_command

T = TypeVar("T")
SCRIPT_SECONDS: Final = 10.0


def run_python(machine: Host, script: str, arguments: Sequence[str], kind: type[T]) -> T:
    """Run `script` with the host's Python and decode the JSON that it prints.

    Raises HostError. The script can only import the standard library, and must work with Python 3.6."""
    result = machine.run(python_command(machine.python, script, *arguments), timeout=SCRIPT_SECONDS)
    try:
        return from_json(result.stdout, kind)
    except msgspec.DecodeError as error:
        raise HostError(
            f"{machine.name}: {machine.python} did not print valid JSON",
            causes=[error],
            hint="check the login scripts on that host: they must print nothing in a non-interactive shell",
        ) from None
