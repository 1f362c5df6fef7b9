"""Run raftctl's code on a host, to work on the files and processes there."""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Sequence
from typing import Final

import raftctl
from raftctl import advice, errors, socket_owner, waiting
from raftctl.bootstrap.install.system import recent_python
from raftctl.hosts import base, held_process, pidfds, services
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import installed, located, own_place, reach
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection import admin_port
from raftctl.waiting import COMMAND_SECONDS

# Each of these imports only the standard library and those before it.
_KILL_MODULES: Final = (
    raftctl,
    advice,
    errors,
    waiting,
    socket_owner,
    base,
    services,
    pidfds,
    held_process,
    admin_port,
)
_KILL: Final = program_source("kill_mysqld")


def run_on_host(
    host: InventoryHost,
    command: str,
    *arguments: str,
    data: bytes = b"",
    prefix: Sequence[str] = (),
    timeout: float = COMMAND_SECONDS,
) -> bytes:
    """Run `raftctl controller COMMAND` on the host, after the words of `prefix`, and return its output.

    `data` is the command's standard input. Raises HostError."""
    program = [sys.executable, "-P", "-m", "raftctl"] if host.services else [installed(host).program]
    argv = [*prefix, *program, "controller", command, "--config", HostLayout(host.directory).config, *arguments]
    return reach(host).run(argv, data=data, timeout=timeout).stdout


def kill_mysqld(host: InventoryHost, *, timeout: float) -> None:
    """Run `MysqldKiller.kill` on the host. Raises HostError unless its mysqld has ended.

    This sends the code along, because the host may have another raftctl, or none."""
    own_place(host)
    machine, host = reach(host), located(host)
    try:
        python = sys.executable if host.services else recent_python(machine, host)
    except errors.HostError as error:
        what = f"{host.name}: cannot kill mysqld"
        raise errors.HostError(what, causes=[error], hint=error.hint or "power the host off") from None
    place = [host.services, host.mysql_service, host.mysql_socket, HostLayout(host.directory).state]
    argv = [python, "-I", "-S", "-c", _KILL, *place, str(host.mysql_port), str(timeout)]
    sources = json.dumps({module.__name__: inspect.getsource(module) for module in _KILL_MODULES}).encode()
    result = machine.run(argv, data=sources, timeout=3 * timeout + COMMAND_SECONDS, check=False)  # up to three steps
    if result.status != 0:
        hint = "end it with `kill -9`, start it with `systemctl`, and run the same command again"
        raise errors.HostError(f"{host.name}: cannot kill mysqld", causes=[result.last_error], hint=hint)
