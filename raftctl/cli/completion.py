"""Complete the names of clusters and members in the shell, without asking any host."""

from __future__ import annotations

import contextlib
from typing import Any

import typer

from raftctl.client.selection import Selection
from raftctl.errors import RaftctlError


def clusters(ctx: typer.Context) -> list[str]:
    return list(_names(ctx))


def members(ctx: typer.Context) -> list[str]:
    """Return the selected cluster's member names. If no cluster is selected, return all names."""
    known, chosen = _names(ctx), _given(ctx, "cluster")
    return known.get(chosen) or [name for names in known.values() for name in names]


def _names(ctx: typer.Context) -> dict[str, list[str]]:
    """Return each cluster's member names. Ignore errors: shell completion must not print them."""
    from raftctl.client.lookup import known_clusters

    with contextlib.suppress(RaftctlError, OSError):
        found = known_clusters(Selection(inventory=_given(ctx, "inventory")))
        return {cluster.name: [host.name for host in cluster.hosts] for cluster in found}
    return {}


def _given(ctx: Any, name: str) -> Any:
    """Return the value of option `name`, given before or after the command's name."""
    while ctx is not None:
        if value := ctx.params.get(name):
            return value
        ctx = ctx.parent
    return None
