"""`doctor --upgrade-to`: check all servers for a later series of MySQL, before the first one is stopped."""

from __future__ import annotations

import re
from collections.abc import Iterator

from raftctl import presence
from raftctl.bootstrap.checks.finding import Finding, Severity, failure, passed, warning
from raftctl.bootstrap.checks.startup import Startup, read_startup
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in, own_endpoint
from raftctl.client.waiting import on_all
from raftctl.errors import HostError, MySQLError, UsageError
from raftctl.hosts.reach import located, reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.config import load_secrets
from raftctl.mysql import upgrades
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.option_files import Option
from raftctl.mysql.replication.existing_setup import read_state


def examine_upgrade(cluster: ClusterInventory, version: str) -> list[Finding]:
    """Changes nothing. Raises UsageError."""
    if not (numbers := re.fullmatch(r"([0-9]{1,3})\.([0-9]{1,3})(\.[0-9]+)?", version)):
        raise UsageError(f"--upgrade-to: {version!r} is not a version of MySQL", hint="write it like 8.4")
    target = ServerVersion(int(numbers[1]), int(numbers[2]), 0)
    hosts = [host for host in cluster.hosts if host.has_mysql]
    found: dict[str, list[Finding]] = {}

    def check(host: InventoryHost) -> None:
        try:
            findings = list(_examine(cluster, located(host), target))
        except (HostError, MySQLError) as error:
            what = "host" if isinstance(error, HostError) else "mysql"
            findings = [failure(host.name, what, str(error), error.hint or "the check needs a running mysqld")]
        found[host.name] = findings or [passed(host.name, "upgrade", f"options and accounts suit MySQL {version}")]

    on_all(check, hosts)
    return [finding for host in hosts for finding in found[host.name]]


def _examine(cluster: ClusterInventory, host: InventoryHost, target: ServerVersion) -> Iterator[Finding]:
    try:
        with log_in(admin_endpoint(host, cluster.admin, admin_secret(cluster.admin))) as conn:
            state, native = read_state(conn), upgrades.native_accounts(conn)
    except AccessDenied as error:
        if not presence.exists(secrets := cluster.credentials / "secrets.json"):
            raise
        with log_in(own_endpoint(host, load_secrets(secrets))) as conn:
            state, native = read_state(conn), []
        fix = "set the DBA's password in RAFTCTL_MYSQL_PASSWORD or mysql.admin_password_file"
        yield warning(host.name, "upgrade", f"cannot look for accounts with {upgrades.NATIVE}: {error}", fix)
    startup = read_startup(reach(host), host.mysql_socket, state.variables)
    options = startup.options(target)
    for one in upgrades.obstacles(target, state, options, [o for o in options if _is_loose(startup, o)], native):
        yield Finding(host.name, "upgrade", Severity.FAIL, one.what, one.fix, requirement=one.name)


def _is_loose(startup: Startup, option: Option) -> bool:
    if not option.path:
        return any(word.replace("-", "_").startswith(f"__loose_{option.name}") for word in startup.arguments)
    return startup.files[option.path].split(b"\n")[option.line - 1].lstrip().startswith(b"loose")
