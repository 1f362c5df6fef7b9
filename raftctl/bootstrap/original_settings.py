"""Record the DBA's values at bootstrap, and give them back when raftctl is uninstalled."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

import msgspec

from raftctl.bootstrap.checks.startup import read_startup, replace_file
from raftctl.bootstrap.install.mysqld_options import OWN_PART, is_own, same, without_include
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.client.mysql_login import log_in
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import UsageError
from raftctl.formats import from_stored, to_stored
from raftctl.hosts.local import LocalHost
from raftctl.hosts.reach import reach
from raftctl.member_files.config import load, load_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.option_files import current_name
from raftctl.mysql.replication import existing_setup
from raftctl.mysql.server_config import When

_SOURCE: Final = "rpl_semi_sync_source_"
_ENABLED: Final = f"{_SOURCE}enabled"
_ROLE: Final = ("read_only", "super_read_only", "offline_mode", _ENABLED)  # any member may be the primary by then


class EarlierValues(msgspec.Struct, frozen=True, kw_only=True):
    """What a server had before bootstrap. `of_primary`: the semi-sync values of the server that was the primary."""

    variables: dict[str, str]
    persisted: dict[str, str]
    of_primary: dict[str, str]
    primary_persisted: bool = False  # its semi-sync was switched on with SET PERSIST


def record(plan: ServerPlan, primary: existing_setup.RunState | None) -> None:
    """Store the values on the server's host, unless an interrupted bootstrap has stored them. Raises HostError."""
    host, state = plan.server.host, plan.server.state
    machine, layout = reach(host), HostLayout(host.directory)
    if plan.server.options(own=True) and machine.read_file(layout.earlier_values) is not None:
        return
    lasting = {setting.variable for setting in plan.settings if setting.outlives}
    changed = [change for change in reversed(plan.changes) if change.when is When.ONLINE and change.name not in lasting]
    values = EarlierValues(
        variables={change.name: change.old for change in changed}
        | {"sync_relay_log": state.variables["sync_relay_log"]}
        | _of_source(state),
        persisted={name: state.persisted[name] for name in plan.unpersist if name not in lasting},
        of_primary=_of_source(primary) if primary else {},
        primary_persisted=primary is not None and _ENABLED in map(current_name, primary.persisted),
    )
    machine.make_dir(layout.directory, mode=0o700)
    machine.write_file(layout.earlier_values, to_stored(values), mode=0o600)


def _of_source(state: existing_setup.RunState) -> dict[str, str]:
    return {name: value for name, value in state.variables.items() if name.startswith(_SOURCE)}


def give_back(config_path: Path, *, is_primary: bool) -> None:
    """Restore the DBA's values on this host, whose controller has stopped. Raises RaftctlError.

    The option file keeps what replication needs, and keeps a replica read-only. Can be repeated."""
    config, machine = load(config_path), LocalHost("this host", python=sys.executable)
    if config.mysql is None:
        return
    path = HostLayout(str(config_path.parent)).earlier_values
    earlier = EarlierValues(variables={}, persisted={}, of_primary={})
    if (stored := machine.read_file(path)) is not None:
        try:
            earlier = from_stored(stored, EarlierValues, name=path)
        except msgspec.DecodeError as error:
            raise UsageError(f"{path} is damaged", causes=[error], hint="delete it to uninstall without it") from None
    password = load_secrets(config.secrets_file).password(ADMIN_USER)
    with log_in(
        Endpoint(user=ADMIN_USER, password=password, unix_socket=config.mysql.socket, unit=config.services.mysqld_unit)
    ) as conn:
        variables = existing_setup.read_state(conn).variables
        wanted = earlier.variables | (earlier.of_primary if is_primary else {})
        waits = is_primary and earlier.of_primary.get(_ENABLED) == "ON"
        existing_setup.set_variables(conn, wanted | {_ENABLED: "ON" if waits else "OFF"})
        existing_setup.persist(
            conn, {name: v for name, v in earlier.persisted.items() if current_name(name) not in _ROLE}
        )
        if waits and earlier.primary_persisted:
            existing_setup.persist(conn, {_ENABLED: "ON"})
    startup = read_startup(machine, config.mysql.socket, variables)
    options = startup.options(ServerVersion.parse(variables["version"]))
    theirs = {option.name: option.value for option in options if not is_own(option)}
    for own in {option.path for option in options if is_own(option)}:
        kept = startup.files[own].partition(OWN_PART)[0].partition(b"[mysqld]\n")[2]
        if not is_primary and not same(theirs.get("super_read_only", theirs.get("read_only", "OFF")), "ON"):
            kept += b"super_read_only = ON\n"
        if kept.strip():
            replace_file(machine, own, b"# Left by raftctl: replication needs these settings.\n[mysqld]\n" + kept)
            continue
        for place in startup.places:
            if (text := without_include(startup.files.get(place, b""), own)) != startup.files.get(place, b""):
                replace_file(machine, place, text)
        replace_file(machine, own, None)
