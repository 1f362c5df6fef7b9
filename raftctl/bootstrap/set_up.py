"""Set up one host: installation, MySQL account, controller's files and services."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftctl.bootstrap.checks.finding import Finding, failures
from raftctl.bootstrap.host_plan import HostPlan, write_files
from raftctl.bootstrap.install import system
from raftctl.client.mysql_login import CALL_SECONDS, admin_endpoint, despite_brief_locks
from raftctl.cluster.names import ADMIN_USER
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.errors import RefusedError
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files import clone_mark
from raftctl.member_files.config import Secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.accounts import create_admin
from raftctl.mysql.profile import profile_for
from raftctl.secret import Secret

STOP_SECONDS: Final = 15.0
RESTART_SECONDS: Final = 90.0  # more than the units may take to stop and to start
FILES_SECONDS: Final = 30.0


class PreflightError(RefusedError):
    """A host failed the checks, so raftctl did not set up any host."""

    def __init__(self, findings: list[Finding]) -> None:
        failed = failures(findings)
        more = f" (the first of {len(failed)} problems)" if len(failed) > 1 else ""
        what = f"{failed[0].host} failed the checks, so no host was set up"
        super().__init__(what, reason="preflight", causes=[f"{failed[0].what}{more}"], hint=failed[0].fix)
        self.findings = findings


def install(
    plan: HostPlan,
    cluster: ClusterInventory,
    secrets: Secrets,
    admin_password: Secret,
    *,
    progress: Callable[[str], None],
) -> None:
    """Install the program and its units, and create raftctl's MySQL account. Can be repeated. Raises RaftctlError.

    `progress` gets a line before each step."""

    def step(what: str) -> None:
        progress(f"{plan.host.name}: {what}")

    if plan.restart:
        reach(plan.host).write_file(HostLayout(plan.host.directory).restart_pending, b"", mode=0o600)
    system.apply(plan.host, plan.system, progress=step)
    if plan.admin_account:
        step("creating raftctl's MySQL account")
        password, privileges = secrets.password(ADMIN_USER), profile_for(cluster.engine).admin_privileges
        login = admin_endpoint(plan.host, cluster.admin, admin_password)
        despite_brief_locks(login, lambda conn: create_admin(conn, password, privileges))


def start(plan: HostPlan, *, progress: Callable[[str], None]) -> None:
    """Write the controller's files, and start it unless it runs. Can be repeated. Raises RaftctlError."""
    progress(f"{plan.host.name}: writing the controller's files")
    write_files(plan)
    if plan.start:
        progress(f"{plan.host.name}: starting the controller")
        start_units(plan.host)


def uninstall(plan: HostPlan) -> None:
    """Undo `install` and `start` on a host that belongs to no working cluster. Raises HostError."""
    layout = HostLayout(plan.host.directory)
    remove_old_controller(plan.host, runs=False)
    files = [layout.secrets, layout.notify, layout.key, layout.authority]
    reach(plan.host).run(["rm", "-f", *files], timeout=FILES_SECONDS)
    system.remove(plan.host, plan.system)


def units_of(host: InventoryHost) -> tuple[Unit, ...]:
    """Return raftctl's units on the host, in the order in which to start them."""
    return (Unit.WATCHDOG, Unit.CONTROLLER) if host.has_mysql else (Unit.CONTROLLER,)


def start_units(host: InventoryHost, *, again: bool = False) -> None:
    """Start the watchdog and the controller. Raises HostError.

    `again`: restart them, one after the other, so that they are never both stopped."""
    services = services_of(host)
    for unit in units_of(host):
        (services.restart if again else services.start)(unit, timeout=RESTART_SECONDS)
    reach(host).run(["rm", "-f", HostLayout(host.directory).restart_pending], timeout=CALL_SECONDS)


def stop_units(host: InventoryHost) -> None:
    """Stop the controller and the watchdog; mysqld keeps running. Raises HostError."""
    services = services_of(host)
    for unit in reversed(units_of(host)):
        services.stop(unit, timeout=STOP_SECONDS)


def remove_old_controller(host: InventoryHost, *, runs: bool) -> None:
    """Stop the controller of an earlier member on this host and delete its state.

    Otherwise the new member could vote with the old member's Raft log, or bring back the old cluster."""
    layout = HostLayout(host.directory)
    machine = reach(host)
    machine.run(["rm", "-f", layout.config, layout.certificate], timeout=FILES_SECONDS)
    services = services_of(host)
    # an interrupted removal can leave units running without a configuration
    if runs or any(services.is_active(unit, timeout=CALL_SECONDS) for unit in units_of(host)):
        stop_units(host)
    for directory in (layout.directory, layout.state):
        machine.make_dir(directory, mode=0o700)
    # Keep the saved transactions, because somebody may still need them. Also keep the mark of an incomplete CLONE.
    kept = ["!", "-name", pre_start_protocol.SAVED, "!", "-name", clone_mark.FILE]
    everything_else = ["-mindepth", "1", "-maxdepth", "1", *kept]
    machine.run(["find", layout.state, *everything_else, "-exec", "rm", "-rf", "{}", "+"], timeout=FILES_SECONDS)
    # No controller saw whether that CLONE succeeded. An empty mark makes the new controller repeat the CLONE.
    the_mark = ["-maxdepth", "1", "-name", clone_mark.FILE]
    machine.run(["find", layout.state, *the_mark, "-exec", "truncate", "-s", "0", "{}", "+"], timeout=FILES_SECONDS)
    services.unmask(Unit.CONTROLLER, timeout=CALL_SECONDS)  # `force-members` may have left the unit masked
