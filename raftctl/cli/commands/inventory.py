"""`raftctl inventory`: show how the inventory was understood."""

from __future__ import annotations

from typing import Any

lazy import yaml

from raftctl.cli.app import Output
from raftctl.cli.confirmation import warn
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.render import Cell, Column, console, emit, table
from raftctl.errors import HostError
lazy from raftctl.client.lookup import selected_in
lazy from raftctl.host_port import join_address
lazy from raftctl.hosts.ssh.route import resolve, written_hops
lazy from raftctl.inventory.load import find_inventory, load_with_faults, written_settings
lazy from raftctl.inventory.model import ConnectionType, FaultyCluster, InventoryHost, only_one

_COLUMNS = (
    Column("MEMBER"),
    Column("ADDRESS", rank=1),
    Column("ROLE"),
    Column("ZONE", rank=3),
    Column("PRIORITY", rank=3, right=True),
    Column("SSH"),
    Column("JUMP", rank=2),
    Column("KEY", rank=4),
)


@with_options
def inventory(options: Options) -> None:
    """Show how raftctl reads the inventory.

    Lists each cluster's settings and hosts, with the SSH logins that follow from the inventory and your SSH
    configuration. Warns of variables without effect. Connects to nothing. For the settings of a running cluster, use
    `raftctl config show`.

    Example: raftctl inventory -i hosts.ini
    """
    found = load_with_faults(find_inventory(options.inventory, ignored=options.say_ignored))
    if options.cluster:
        chosen = [only_one(selected_in(found, options), options.cluster)]
    else:
        faults = {str(one.error): one for one in found.clusters.values() if isinstance(one, FaultyCluster)}
        options.say_faulty([one for one in faults.values() if not one.is_guess][1:])  # the first one is the error
        chosen = list(found.faultless().clusters.values())
    warnings = list(found.warnings)
    clusters = [
        {"name": one.name, "settings": written_settings(one), "hosts": [_host(host, warnings) for host in one.hosts]}
        for one in chosen
    ]
    if options.output is not Output.TABLE:
        emit({"clusters": clusters, "warnings": warnings}, options.output)
        return
    for number, cluster in enumerate(clusters):
        _show(cluster, wide=options.wide, is_first=number == 0)
    for warning in warnings:
        warn(warning)


def _host(host: InventoryHost, warnings: list[str]) -> dict[str, Any]:
    """Describe a host. If its SSH configuration is unusable, add a warning and show the inventory's values."""
    access = host.ssh
    ssh = {"host": access.host, "port": access.port, "user": access.user or None, "key_file": access.key_file or None}
    ssh |= {"jump": access.jump or None, "proxy_command": access.proxy_command or None}
    if host.connection is ConnectionType.SSH:
        try:
            route = resolve(access)
        except HostError as error:
            warnings.append(str(error))
        else:
            ssh = {
                "host": access.host if access.host.lower() == route.address else route.address,
                "port": route.port,
                "user": route.user,
                "key_file": access.key_file or (route.key_files[0] if route.names_keys else None),
                "jump": written_hops(route.jumps) or None,
                "proxy_command": route.proxy_command or None,
            }
    return {
        "name": host.name,
        "address": host.address,
        "role": host.role.value,
        "vote": host.vote,
        "zone": host.zone,
        "priority": host.priority,
        "connection": host.connection.value,
        "ssh": ssh,
        "mysql_port": host.mysql_port if host.has_mysql and "mysql_port" not in host.unnamed else None,
        "raft_port": host.raft_port,
        "api_port": host.api_port,
        "vip_interface": host.vip_interface or None,
    }


def _show(cluster: dict[str, Any], *, wide: bool, is_first: bool) -> None:
    screen = console(wide=wide)
    if not is_first:
        screen.print()
    screen.print(f"cluster {cluster['name']}", style="bold")
    screen.print(table(_COLUMNS, [_cells(host) for host in cluster["hosts"]], screen.width))
    screen.print()
    screen.print(yaml.safe_dump({"raftctl": cluster["settings"]}, sort_keys=False, default_flow_style=None).rstrip())


def _cells(host: dict[str, Any]) -> list[Cell]:
    ssh = host["ssh"]
    login = f"{ssh['user'] or ''}@{join_address(ssh['host'], ssh['port'])}".removeprefix("@")
    texts = (
        host["name"],
        host["address"],
        host["role"] if host["vote"] else f"{host['role']}, no vote",
        host["zone"],
        str(host["priority"]),
        login if host["connection"] == "ssh" else "local",
        ssh["jump"] or ssh["proxy_command"],
        ssh["key_file"],
    )
    return [Cell(text or "-") for text in texts]
