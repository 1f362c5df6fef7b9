"""Write a cluster's settings as the inventory would have them under `raftctl:`."""

from __future__ import annotations

from typing import Any

from raftctl.inventory.load import as_written
from raftctl.inventory.model import ClusterInventory
from raftctl.inventory.notify_settings import masked


def written_settings(cluster: ClusterInventory) -> dict[str, Any]:
    """Return all settings, with their defaults. Under `mysql`, a value that differs between hosts is left out."""
    settings = cluster.settings
    servers = [host for host in cluster.hosts if host.has_mysql]
    mysql = {key: {getattr(host, f"mysql_{key}") for host in servers} for key in ("port", "socket", "service")}
    flat = {
        "engine": cluster.engine.value,
        **{name: value for name, value in as_written(settings, cluster.engine).items() if value is not None},
        **({"acknowledge_from": cluster.acknowledge_from} if cluster.acknowledge_from else {}),
        **({"group.group_name": settings.group_name} if settings.group_name else {}),
        "raft.log_batch_size": cluster.log_batch_size,
        "monitoring.enabled": cluster.monitoring,
        **{f"mysql.{key}": values.pop() for key, values in mysql.items() if len(values) == 1},
        "mysql.admin_user": cluster.admin.user,
        **({"mysql.admin_password_file": cluster.admin.password_file} if cluster.admin.password_file else {}),
        **{f"hooks.{name}": program for name, program in cluster.hooks.items()},
        **({"notify.urls": [masked(url) for url in cluster.notify.urls]} if cluster.notify.urls else {}),
        **({"notify.urls_file": cluster.notify.urls_file} if cluster.notify.urls_file else {}),
        "notify.level": cluster.notify.level.value,
    }
    nested: dict[str, Any] = {}
    for name, value in flat.items():
        section, _, key = name.rpartition(".")
        (nested.setdefault(section, {}) if section else nested)[key] = value
    return nested
