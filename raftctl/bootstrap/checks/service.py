"""Check how systemd runs mysqld, and what SELinux or AppArmor would forbid it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.finding import Finding, failure, passed, warning
from raftctl.bootstrap.checks.script import run_python
from raftctl.bootstrap.install import units
from raftctl.hosts.base import Host
from raftctl.hosts.locate import UNIT_HINT
from raftctl.hosts.programs import program_source
from raftctl.hosts.services import CONTROLLER_UNIT, UNIT_DIRECTORY
from raftctl.inventory.model import InventoryHost

_ADMIN_PORT: Final = "33062"
_READ: Final = program_source("mysqld_service")


class ServiceFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The systemd unit of a running mysqld, and its confinement."""

    unit: str  # its real name, not an alias
    is_main: bool  # the process behind the socket is the unit's main process
    kind: str = "notify"
    kill_mode: str = "control-group"
    own_stop: bool = False  # it has an ExecStop that is not raftctl's
    needs: units.Needs = units.Needs()
    controller_unit: str = ""  # the text of raftctl's installed unit
    selinux_ports: str | None = None  # from `semanage port --list`; None unless SELinux confines mysqld
    local_ports: tuple[int, int] = (32768, 60999)  # SELinux lets every program listen on these
    apparmor: bool = False  # a profile is enforced


def read_service(machine: Host, host: InventoryHost, variables: Mapping[str, str], python: str) -> ServiceFacts:
    """Read the facts of a running mysqld with these `variables`. `python` is raftctl's there. Raises HostError."""
    datadir = variables.get("datadir", "")
    logs = [variables.get(name) or "" for name in ("log_bin_basename", "log_bin_index", "relay_log_basename")]
    places = [datadir, variables.get("innodb_data_home_dir") or "", *(log.rpartition("/")[0] for log in logs)]
    written = {place if place.startswith("/") else f"{datadir}/{place}" for place in places} | {host.directory}
    arguments = [host.mysql_service, host.mysql_socket, f"{UNIT_DIRECTORY}/{CONTROLLER_UNIT}", python]
    return run_python(machine, _READ, [*arguments, *sorted(written)], ServiceFacts)


def check_service(
    host: InventoryHost, service: ServiceFacts, variables: Mapping[str, str], *, is_new: bool
) -> Iterator[Finding]:
    """Check the unit and the confinement. `is_new`: the host has no controller yet."""
    yield from _unit(host, service, is_new=is_new)
    differing = set(units.file_access(service.needs).splitlines()) ^ units.file_access_of(service.controller_unit)
    if service.controller_unit and not is_new and differing:
        what = "raftctl's units were written for other paths than mysqld's, so they may hide its files"
        yield warning(host.name, "unit", what, "run `raftctl bootstrap`")
    if service.selinux_ports is not None:
        yield from _selinux(host, service, int(variables.get("admin_port") or _ADMIN_PORT))


def check_apparmor(name: str, service: ServiceFacts | None, option_file: str) -> Iterator[Finding]:
    """Check that the mysqld of the host `name` may read raftctl's `option_file`."""
    if service is not None and service.apparmor and not option_file.startswith("/etc/mysql/"):
        what = f"AppArmor confines mysqld, and the usual profile does not let it read {option_file}"
        fix = f"add `{option_file} r,` to the profile, for example in /etc/apparmor.d/local/usr.sbin.mysqld"
        yield warning(name, "confinement", what, fix)


def _unit(host: InventoryHost, service: ServiceFacts, *, is_new: bool) -> Iterator[Finding]:
    name, problem = host.mysql_service, failure if is_new else warning  # a member must stay manageable
    if not service.is_main:
        what = (
            f"the mysqld at {host.mysql_socket} is not the main process of {name}. A script such as mysqld_safe or "
            "mysql.server restarts it without raftctl's check, and a stop can confirm commits that no replica has"
        )
        yield problem(host.name, "unit", what, UNIT_HINT)
    elif service.kill_mode == "none":
        what = f"{name} has KillMode=none, so systemd cannot stop mysqld"
        yield problem(host.name, "unit", what, "remove KillMode from the unit, then run `systemctl daemon-reload`")
    else:
        yield passed(host.name, "unit", f"{name}, Type={service.kind}")
    if service.is_main and service.own_stop:
        what = f"raftctl replaces the ExecStop of {name}: mysqld must not be shut down before the switchover"
        yield warning(host.name, "unit", what, "if it does more than stop mysqld, move that to ExecStopPost")
    if service.unit != name:
        what = f"{name} is an alias of {service.unit}, so `raftctl logs` lacks mysqld's lines"
        yield warning(host.name, "unit", what, f"set raftctl_mysql_service to {service.unit}")


def _selinux(host: InventoryHost, service: ServiceFacts, port: int) -> Iterator[Finding]:
    allowed = [service.local_ports]
    for line in re.findall(r"(?m)^mysqld_port_t\s+tcp\s+(.*)", service.selinux_ports or ""):
        allowed += [(int(low), int(high or low)) for low, high in re.findall(r"(\d+)(?:-(\d+))?", line)]
    fix = f"run `semanage port --add --type mysqld_port_t --proto tcp {port}`"
    if any(low <= port <= high for low, high in allowed):
        yield passed(host.name, "confinement", f"SELinux lets mysqld listen on its administrative port {port}")
    elif service.selinux_ports:
        yield failure(host.name, "confinement", f"SELinux forbids mysqld its administrative port {port}", fix)
    else:
        what = f"SELinux may forbid mysqld its administrative port {port}; semanage is missing or gave no answer"
        yield warning(host.name, "confinement", what, fix)
