"""Tell when a replica has really begun to follow a new source, for the history's entry `rejoined`.

CHANGE REPLICATION SOURCE and START REPLICA also succeed if the source refuses the login, or lacks the binary logs. The
receiver even shows ON until the source has refused its request. Only a heartbeat or a transaction proves the result."""

from __future__ import annotations

from typing import NamedTuple

from raftctl.cluster.state import ClusterState
from raftctl.reports.observation import MySQLObservation


class Pointed(NamedTuple):
    """The channel was pointed to the member `source` when a monotonic clock showed `at`."""

    source: str
    at: float

    def has_rejoined(self, state: ClusterState, seen: MySQLObservation | None, now: float) -> bool:
        """Whether the replica is connected to that source, and has heard from it since."""
        member, channel = state.members.get(self.source), seen.channel if seen else None
        if member is None or channel is None:
            return False
        return channel.source == member.mysql and channel.hears(now - self.at)
