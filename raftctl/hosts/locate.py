"""Find mysqld's unit, socket and port on a host, where the inventory does not name them.

A host that is set up has them in controller.yaml. On another host, the running mysqld shows its unit and socket. Its
port is known after the first login: from outside, it looks like the administrative port."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.errors import HostError
from raftctl.hosts.base import Host, python_command
from raftctl.hosts.programs import program_source
from raftctl.inventory.model import MYSQL_SERVICE, MYSQL_SOCKET, InventoryHost
from raftctl.waiting import COMMAND_SECONDS

UNIT_HINT: Final = 'run mysqld as the main process of a systemd unit: see "A unit for mysqld" in docs/start/install.md'

_SURVEY: Final = program_source("find_servers")


class NotLocated(HostError):
    """The host answers, but it is not clear which mysqld is meant."""


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """A process called mysqld. `unit` is "" unless a system unit for MySQL runs it; only then are `sockets` listed."""

    pid: int
    user: int
    unit: str = ""
    sockets: tuple[str, ...] = ()
    private_tmp: bool = False
    is_named: bool = False  # the inventory names this unit, or an alias of it


class _MySQL(msgspec.Struct):
    socket: str
    port: int


class _Services(msgspec.Struct):
    mysqld_unit: str = MYSQL_SERVICE


class _Configured(msgspec.Struct):
    """The part of controller.yaml that says where mysqld is. Other keys may be wrong, or of another format."""

    mysql: _MySQL
    services: _Services


def locate(machine: Host, host: InventoryHost) -> InventoryHost:
    """Return `host` with what the host itself tells. Raises NotLocated, and HostError if it does not answer."""
    if not host.unnamed:
        return host
    try:
        known = msgspec.yaml.decode(machine.read_file(f"{host.directory}/controller.yaml") or b"", type=_Configured)
    except msgspec.DecodeError:
        if host.unnamed == {"mysql_port"}:
            return host
        server = choose(host, survey(machine, host))
        return host.found(mysql_service=server.unit, mysql_socket=server.sockets[0])
    return host.found(
        mysql_service=known.services.mysqld_unit, mysql_socket=known.mysql.socket, mysql_port=known.mysql.port
    )


def survey(machine: Host, host: InventoryHost) -> list[Server]:
    """List the processes that are called mysqld. Logs in to none of them. Raises HostError."""
    unit = "" if "mysql_service" in host.unnamed else host.mysql_service
    output = machine.run(
        python_command(machine.python, _SURVEY, unit, host.mysql_socket), timeout=COMMAND_SECONDS
    ).stdout
    try:
        return msgspec.json.decode(output.strip().rpartition(b"\n")[2], type=list[Server])
    except msgspec.DecodeError as error:
        raise NotLocated(f"{host.name}: cannot read the list of mysqld processes", causes=[error]) from None


def choose(host: InventoryHost, servers: Sequence[Server]) -> Server:
    """Return the one server that fits what the inventory names. It has one socket. Raises NotLocated."""
    fitting = services = [server for server in servers if server.unit]
    if "mysql_socket" not in host.unnamed:
        fitting = [server for server in services if host.mysql_socket in server.sockets]
    elif "mysql_service" not in host.unnamed:
        fitting = [server for server in services if server.is_named]
    # An inventory that names nothing means Debian's server, also beside others.
    usual = [server for server in fitting if (server.unit, server.sockets) == (MYSQL_SERVICE, (MYSQL_SOCKET,))]
    if len(fitting) > 1 and not usual:
        what = f"{host.name}: several mysqlds run: {_listed(fitting)}"
        raise NotLocated(what, hint="name the member's unit with raftctl_mysql_service in the inventory")
    if not fitting:
        raise _none(host, services, [server for server in servers if not server.unit])
    server = (usual or fitting)[0]
    if "mysql_socket" not in host.unnamed:
        return msgspec.structs.replace(server, sockets=(host.mysql_socket,))
    if len(server.sockets) != 1:
        raise _no_socket(host, server)
    return server


def _none(host: InventoryHost, services: Sequence[Server], strays: Sequence[Server]) -> NotLocated:
    if hidden := [server for server in services if server.private_tmp and not server.sockets]:
        return _no_socket(host, hidden[0])
    if services:
        named = f"in {host.mysql_service}" if "mysql_socket" in host.unnamed else f"at {host.mysql_socket}"
        what = f"{host.name}: no mysqld runs {named}. Found: {_listed(services)}"
        return NotLocated(what, hint="start it, or correct the inventory: raftctl finds what it leaves out")
    if strays:
        which = ", ".join(f"pid {server.pid} of uid {server.user}" for server in strays[:5])
        return NotLocated(f"{host.name}: mysqld runs ({which}), but not as a MySQL service", hint=UNIT_HINT)
    return NotLocated(f"{host.name}: no mysqld runs", hint="start MySQL with systemctl")


def _no_socket(host: InventoryHost, server: Server) -> NotLocated:
    if server.private_tmp and not server.sockets:
        what = f"{host.name}: the mysqld of {server.unit} shows no socket, and PrivateTmp hides one in /tmp"
        return NotLocated(what, hint="move the socket out of /tmp, or set PrivateTmp=false; then restart mysqld")
    what = f"{host.name}: cannot find the socket of {server.unit}: mysqld is starting, or the file was deleted"
    return NotLocated(what, hint="try again, or name it with raftctl_mysql_socket in the inventory")


def _listed(servers: Sequence[Server]) -> str:
    return ", ".join(f"{server.unit} ({', '.join(server.sockets) or 'no socket'})" for server in servers)
