"""Find what restarts mysqld in an automatic update, and warn where writes would stop for that."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.finding import Finding, warning
from raftctl.bootstrap.checks.script import run_python
from raftctl.cluster.state import ClusterState
from raftctl.hosts.base import Host
from raftctl.hosts.programs import program_source
from raftctl.inventory.model import ClusterInventory
from raftctl.planner.engines import rules_for

_READ: Final = program_source("automatic_updates")
_CONTROLLERS_STAY: Final = 3  # voters enough for a majority: an update of MySQL stops no controller
_NEEDRESTART_FILE: Final = "/etc/needrestart/conf.d/mysql.conf"


class AutomaticUpdates(msgspec.Struct, frozen=True, kw_only=True):
    """What restarts a host's mysqld without a person."""

    by_apt: tuple[str, ...] = ()  # the server's packages that unattended-upgrades may replace
    by_dnf: tuple[str, ...] = ()  # the same for dnf-automatic
    by_needrestart: str = ""  # mysqld's unit, if the update of a library restarts it


def read_updates(machine: Host, unit: str) -> AutomaticUpdates:
    """Raises HostError."""
    return run_python(machine, _READ, [f"{unit.removesuffix('.service')}.service"], AutomaticUpdates)


def check_updates(cluster: ClusterInventory, updates: Mapping[str, AutomaticUpdates]) -> Iterator[Finding]:
    """Warn of the members without which writes cannot go on. `updates` is by host."""
    layout = ClusterState(cluster.name, cluster.engine, members=cluster.members(), settings=cluster.settings)
    for name in layout.data_members:
        if name in updates and not rules_for(cluster.engine).should_survive(layout, name, voters=_CONTROLLERS_STAY):
            for what, fix in _restarts(updates[name]):
                yield warning(name, "updates", f"{what}, and writes stop meanwhile", fix)


def _restarts(updates: AutomaticUpdates) -> Iterator[tuple[str, str]]:
    """Yield each cause of a restart, and how to end it."""
    later = "and update at a time of your choice"
    if updates.by_apt:
        hold = shlex.join(["apt-mark", "hold", *updates.by_apt])
        yield "unattended-upgrades can update and restart its MySQL", f"run `{hold}`, {later}"
    if updates.by_dnf:
        line = f"excludepkgs = {' '.join(updates.by_dnf)}"
        fix = f"add `{line}` to [base] in /etc/dnf/automatic.conf, {later}"
        yield "dnf-automatic can update and restart its MySQL", fix
    if updates.by_needrestart:
        pattern = re.sub(r"\W", r"\\\g<0>", updates.by_needrestart)  # Perl would expand the @ of an instance
        line = shlex.quote(f"$nrconf{{override_rc}}{{qr(^{pattern}$)}} = 0;")
        fix = f"run `printf '%s\\n' {line} >> {_NEEDRESTART_FILE}`, and restart MySQL at a time of your choice"
        yield "needrestart restarts its MySQL when unattended-upgrades replaces a library", fix
