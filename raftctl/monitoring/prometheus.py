"""Write Prometheus' scrape configuration for the clusters of an inventory."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from raftctl.inventory.model import ClusterInventory

HEADER: Final = """\
# Written by `raftctl generate prometheus`. Write it again when clusters or members are added or removed.
"""

JOB: Final = "raftctl"
ANY_JOB: Final = f'job=~"{JOB}(-.+)?"'


def configuration(clusters: Sequence[tuple[ClusterInventory, Path]], rules: Path | None = None) -> dict[str, Any]:
    """Return a configuration that runs alone. Each cluster comes with its CA certificate on Prometheus' machine.

    Without `rules` it has only `scrape_configs`, so that `scrape_config_files` can include it."""
    jobs = {"scrape_configs": [_job(cluster, authority) for cluster, authority in clusters]}
    return jobs if rules is None else {"rule_files": [str(rules)], **jobs}


def _job(cluster: ClusterInventory, authority: Path) -> dict[str, Any]:
    """A job has one CA file, so each cluster needs a job of its own."""
    return {
        "job_name": f"{JOB}-{cluster.name}",
        "scrape_interval": "5s",
        "scrape_timeout": "4s",  # a controller waits a second for a member that hangs
        "scheme": "https",
        "tls_config": {"ca_file": str(authority)},
        "static_configs": [
            {"targets": [host.member.api], "labels": {"cluster": cluster.name, "instance": host.name}}
            for host in cluster.hosts
        ],
    }


def best_informed(series: str, selector: str = "") -> str:
    """Return `series` only from the controllers of each cluster that have the highest `raftctl_status_rank`.

    Every controller reports on the whole cluster, and one that is cut off misses a quorum that others have."""
    rank = f"raftctl_status_rank{selector}"
    return f"{series} and on (cluster, instance) ({rank} == on (cluster) group_left () max by (cluster) ({rank}))"
