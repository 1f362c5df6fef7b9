"""The virtual IP on a host, seen from the operator's machine. Calls raise HostError."""

from __future__ import annotations

import inspect
import json
import socket
import struct
import sys
from pathlib import Path
from typing import Final

import msgspec

import raftctl
from raftctl import hosts
from raftctl.bootstrap.install.system import HostFile, recent_python
from raftctl.bootstrap.on_host import run_on_host
from raftctl.cluster.codec import from_json
from raftctl.cluster.settings import vip as rules
from raftctl.cluster.state import Settings
from raftctl.controller.vip.files import INTERFACE_FILE, NOTE_FILE, parse_note
from raftctl.errors import HostError
from raftctl.hosts import addresses, neighbours, netlink, tcp_sockets, vip_survey
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.layout import HostLayout
from raftctl.waiting import COMMAND_SECONDS

# Each of these imports only the standard library and those before it.
_MODULES: Final = (raftctl, rules, hosts, netlink, addresses, neighbours, tcp_sockets, vip_survey)
_SURVEY: Final = program_source("survey_vip")
_PEER: Final = struct.Struct("3i")  # ucred: process, user, group


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """What a host knows about a VIP.

    `obstacles`: by the kinds of `hosts.vip_survey`. `interface`: where the address would go.
    `present`: where the host has it, in the words of `ip address`. `expires`: it has a lifetime there.
    `is_own`: the member's name resolves to it. `hardware`: the addresses of the host's interfaces.
    `answers`: the hardware addresses that have answered for the VIP."""

    obstacles: dict[str, str] = {}
    interface: str = ""
    present: tuple[str, ...] = ()
    expires: bool = True
    is_own: bool = False
    hardware: tuple[str, ...] = ()
    answers: tuple[str, ...] = ()
    keepalived_runs: bool = False
    keepalived_has_it: bool = False


def survey(host: InventoryHost, settings: Settings, *, probes: bool) -> Survey:
    """This sends the code along, because the host may have no raftctl. `probes`: ask who has the address."""
    machine = reach(host)
    python = sys.executable if host.services else recent_python(machine, host)
    interface = host.vip_interface or settings.vip_interface
    arguments = [settings.vip_address, interface, str(host.mysql_port), host.address, "yes" if probes else ""]
    sources = json.dumps({module.__name__: inspect.getsource(module) for module in _MODULES}).encode()
    argv = [*in_its_network(host), python, "-I", "-S", "-c", _SURVEY, *arguments]
    try:
        return from_json(machine.run(argv, data=sources, timeout=COMMAND_SECONDS).stdout, Survey)
    except msgspec.DecodeError as error:
        raise HostError(f"{host.name}: {python} did not print valid JSON", causes=[error]) from None


def noted_address(host: InventoryHost) -> tuple[str, str] | None:
    """Return the VIP and the interface that the host's controller uses, None if it knows of none."""
    note = parse_note(reach(host).read_file(f"{HostLayout(host.directory).state}/{NOTE_FILE}") or b"")
    return (str(note.vip.address), note.vip.interface) if note else None


def interface_files(host: InventoryHost) -> list[HostFile]:
    """Return the file that tells the controller of `raftctl_vip_interface`. None if the host never had that."""
    path = f"{HostLayout(host.directory).state}/{INTERFACE_FILE}"
    is_needed = host.has_mysql and (host.vip_interface or reach(host).read_file(path))
    return [HostFile(path, host.vip_interface.encode(), 0o600)] if is_needed else []


def leave_for_good(host: InventoryHost) -> None:
    """Let the host keep the VIP after its controller has stopped, or get it back."""
    run_on_host(host, "leave-vip", "--take", prefix=in_its_network(host), timeout=COMMAND_SECONDS)


def in_its_network(host: InventoryHost, *, may_share: bool = False) -> list[str]:
    """Return what must precede a command for a sandbox's host, which has its supervisor's network namespace.

    `may_share`: it is no error if that is the network of this machine."""
    if not host.services:
        return []
    try:
        with socket.socket(socket.AF_UNIX) as supervisor:
            supervisor.settimeout(COMMAND_SECONDS)
            supervisor.connect(host.services)
            pid = _PEER.unpack(supervisor.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size))[0]
        space = Path(f"/proc/{pid}/ns/net")
        if space.readlink() == Path("/proc/self/ns/net").readlink():
            if may_share:
                return []
            raise HostError(f"{host.name} has no network of its own", hint="create a sandbox with --network netns")
    except OSError as error:
        raise HostError(f"{host.name}: its supervisor does not answer: {error.strerror or error}") from None
    return ["nsenter", f"--net={space}"]
