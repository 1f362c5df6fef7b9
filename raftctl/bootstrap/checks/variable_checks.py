"""Checks of the shared MySQL variables, and of what each candidate could give the applications."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.bootstrap.checks.finding import Finding, Severity, failure, warning
from raftctl.inventory.model import ClusterInventory
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.status.model import ClusterStatus, IssueCode


def check_names(cluster: ClusterInventory, servers: Mapping[str, ServerFacts]) -> list[Finding]:
    """For a new cluster. The plugins that raftctl loads may bring their variables only later."""
    names = [name for name in cluster.settings.mysqld if not name.startswith(("clone_", "group_replication_"))]
    return [
        failure(host, "settings", f"MySQL {facts.version} has no variable {name}", "correct `mysqld` in the inventory")
        for host, facts in servers.items()
        for name in names
        if name not in facts.variables
    ]


def check_members(status: ClusterStatus) -> list[Finding]:
    """For a running cluster: only its controllers know what the applications have used."""
    found = (one for one in status.issues if one.code in (IssueCode.CANNOT_SERVE, IssueCode.SETTING_DIFFERS))
    lacks = (one for one in status.issues if one.code is IssueCode.OBJECT_MISSING)
    return [
        *(warning(one.member or "", "settings", one.text, "see `raftctl config diff`") for one in found),
        *(Finding(one.member or "", "plugins", Severity.WARN, one.text, one.detail, "same-objects") for one in lacks),
    ]
