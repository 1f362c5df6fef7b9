"""Who is woken by changes of the cluster state."""

from __future__ import annotations

from raftctl.cluster import commands as c
from raftctl.cluster.versions import wrap
from raftctl.consensus.types import Entry, EntryKind
from raftctl.controller.coordination.cluster_log import ClusterLog
from tests.support.builders.planner_builders import a_state


def test_a_history_entry_wakes_nobody() -> None:
    log = ClusterLog()
    log.state = a_state()
    changed = log.watch()

    def commit(command: c.AnyCommand) -> None:
        log.apply(Entry(index=log.applied_index + 1, term=1, kind=EntryKind.COMMAND, data=wrap(command)))

    commit(c.Record(kind="opened", member="db1", epoch=1))
    assert [entry.kind for entry in log.state.history] == ["opened"]
    assert not changed.is_set()
    commit(c.PauseFailover(reason="upgrade", by="ann"))
    assert changed.is_set()
