"""PromQL that the rules and the dashboard share. The scrape configuration adds the labels `cluster` and `instance`."""

from __future__ import annotations

from typing import Final

JOB: Final = "raftctl"
ANY_JOB: Final = f'job=~"{JOB}(-.+)?"'


def best_informed(series: str, selector: str = "") -> str:
    """Return `series` only from the controllers of each cluster that have the highest `raftctl_status_rank`.

    Every controller reports on the whole cluster, and one that is cut off misses a quorum that others have."""
    rank = f"raftctl_status_rank{selector}"
    return f"{series} and on (cluster, instance) ({rank} == on (cluster) group_left () max by (cluster) ({rank}))"
