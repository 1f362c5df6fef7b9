"""A client that proposes all the time and remembers the answers."""

from __future__ import annotations

import random
import threading
import time

from tests.support.raft.raft_cluster import RaftCluster, Unreachable


class Writer(threading.Thread):
    """Proposes w.0, w.1, ... mostly to the leader, and sometimes to any member."""

    def __init__(self, cluster: RaftCluster, name: str, rng: random.Random) -> None:
        super().__init__(name=name)
        self.acknowledged: list[str] = []
        self.denied: list[str] = []  # certainly never took effect
        self.ended = threading.Event()
        self._members = cluster.members
        self._rng = rng

    def run(self) -> None:
        number, leader = 0, ""
        while not self.ended.is_set():
            value = f"{self.name}.{number}"
            if not leader or self._rng.random() < 0.1:
                leader = self._rng.choice(list(self._members))
            try:
                answer = self._members[leader].ask("propose", data=value, timeout=1.0, wait=2.0)
            except Unreachable:
                leader = ""
                number += 1  # unknown: it may have been accepted before the process died
                continue
            if "ok" in answer:
                self.acknowledged.append(value)
                time.sleep(0.005)  # leave processor time for the members
            elif answer["error"] == "not-leader":
                leader = answer["leader"]
                time.sleep(0.002)
                continue
            elif answer["error"] == "lost":
                self.denied.append(value)
            number += 1
