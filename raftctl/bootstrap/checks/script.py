"""Ask hosts that may not have raftctl yet: with a Python script, and all at once."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from raftctl.client.api import in_parallel
from raftctl.cluster.codec import from_json
from raftctl.errors import HostError, RaftctlError
from raftctl.hosts.base import Host, python_command
from raftctl.inventory.model import InventoryHost
from raftctl.waiting import COMMAND_SECONDS, Deadline


def run_python[T](
    machine: Host,
    script: str,
    arguments: Sequence[str],
    kind: type[T],
    *,
    data: bytes = b"",
    prefix: Sequence[str] = (),
    timeout: float = COMMAND_SECONDS,
) -> T:
    """Run `script` with the host's Python and decode the JSON that it prints. `data` is its standard input.

    Raises HostError. The script can only import the standard library, and must work with Python 3.6."""
    result = machine.run([*prefix, *python_command(machine.python, script, *arguments)], data=data, timeout=timeout)
    try:
        return from_json(result.stdout, kind)
    except msgspec.DecodeError as error:
        raise HostError(
            f"{machine.name}: {machine.python} did not print valid JSON",
            causes=[error],
            hint="check the login scripts on that host: they must print nothing in a non-interactive shell",
        ) from None


def ask_hosts[T](
    hosts: Iterable[InventoryHost], ask: Callable[[InventoryHost], T], timeout: float | Deadline
) -> dict[str, T | str]:
    """Call `ask` for all hosts at once. One that fails, or takes more than `timeout` seconds, gets an error text."""

    def answer(host: InventoryHost) -> T | str:
        try:
            return ask(host)
        except RaftctlError as error:
            return error_text(error, host)

    return in_parallel({host.name: host for host in hosts}, answer, timeout)


def error_text(error: RaftctlError, host: InventoryHost) -> str:
    """Remove the host's name from the error message: `Finding.host` already shows it."""
    return str(error).removeprefix(f"{host.name}: ")
