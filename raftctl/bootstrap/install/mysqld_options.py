"""Build the option file that raftctl installs for mysqld. No I/O."""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping
from typing import Final

from raftctl.bootstrap.checks.own_address import is_loopback_only
from raftctl.errors import HostError
from raftctl.inventory.model import InventoryHost
from raftctl.mysql.server_config import Setting, member_settings, render
from raftctl.mysql.version import ServerVersion

FILE_NAME: Final = "zz-raftctl.cnf"  # mysqld reads the files of a directory in alphabetical order; the last value wins
_ALL: Final = ("*", "0.0.0.0", "::")  # noqa: S104
_HEADER: Final = "# `raftctl bootstrap` writes this file and overwrites changes. mysqld reads it last.\n"


def option_file(
    host: InventoryHost,
    cluster_id: str,
    *,
    version: str,
    variables: Mapping[str, str],
    addresses: Collection[str] = (),
    engine_options: Collection[Setting] = (),
) -> bytes:
    """Build mysqld's option file from the running server's `version` and `variables`.

    If the server listens only on loopback, the file adds `addresses` to bind_address. The result is stable: it does not
    change after mysqld has restarted with this file."""
    settings = member_settings(
        version=ServerVersion.parse(version),
        server_id=server_id(cluster_id, host.name),
        report_host=host.address,
        report_port=host.mysql_port,
        admin_port=int(variables.get("admin_port", "33062")),
        engine_options=engine_options,
    )
    return (_HEADER + render(settings, _kept(host, variables, addresses))).encode()


def bound_address(file: bytes) -> str:
    """Return the option file's bind_address. "" if it is unset, a wildcard or only loopback."""
    lines = [line.partition("=") for line in file.decode(errors="replace").splitlines()]
    bound = "".join(value.strip() for name, _, value in lines if name.strip() == "bind_address")
    return "" if bound in ("", *_ALL) or is_loopback_only(bound) else bound


def server_id(cluster_id: str, member: str) -> int:
    """Derive the member's server_id from the cluster's id and the member's name."""
    return zlib.crc32(f"{cluster_id}/{member}".encode()) or 1


def _kept(host: InventoryHost, variables: Mapping[str, str], addresses: Collection[str]) -> dict[str, str]:
    """Return the server's current settings that raftctl's option file must preserve.

    These include the names of the binary and relay logs. With new names, mysqld would not find the old logs."""
    kept = {"port": str(host.mysql_port), "socket": host.mysql_socket}
    if binlog := variables.get("log_bin_basename", ""):
        kept["log_bin"] = binlog
    if relay_log := variables.get("relay_log_basename", ""):
        kept["relay_log"] = relay_log
    bound = variables.get("bind_address", "*")
    kept["bind_address"] = ",".join([bound, *addresses]) if is_loopback_only(bound) else bound
    for name, value in kept.items():
        if not value.isprintable():  # a line break could add any option, and root's clients read this file, too
            raise HostError(f"{host.name}: mysqld's {name} is {value!r}, which cannot be written to an option file")
    return kept
