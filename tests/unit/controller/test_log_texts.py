"""The controller's log has words, and no Python objects."""

from __future__ import annotations

import string

from raftctl.cluster.commands import RevokeAccess, ShrinkSyncSet
from raftctl.consensus.types import EventKind, RaftEvent
from raftctl.controller import log_texts
from raftctl.planner.local import actions as do
from raftctl.raftnode.events import NodeEventKind


def test_each_text_names_only_fields_that_exist():
    for kind, text in (log_texts.DECISIONS | log_texts.ACTIONS).items():
        assert {name for _, name, _, _ in string.Formatter().parse(text) if name} <= set(kind.__struct_fields__), kind


def test_each_action_and_each_event_of_raft_has_a_text():
    actions = {*do.Action.__subclasses__(), *do.GroupAction.__subclasses__()} - {do.GroupAction}
    assert (set(log_texts.ACTIONS), set(log_texts.RAFT_EVENTS)) == (actions, {*EventKind, *NodeEventKind})


def test_values_are_words_and_a_reason_stays_as_it_is():
    shrink = ShrinkSyncSet(based_on=7, members=("db2", "db3"), required_acks=1, why="{silent}")
    assert log_texts.of_decision(shrink) == "remove db2, db3 from the sync set (required acks: 1): {silent}"
    assert log_texts.of_decision(RevokeAccess(name="eve")) == "revoke access"
    assert log_texts.of_action(do.LockAccounts(())).endswith("(locked: none)")
    assert log_texts.of_action(do.ChangeGroupSettings((("consistency", "AFTER"),))).endswith(": consistency=AFTER")
    following = RaftEvent(EventKind.FOLLOWING, {"leader": "db2", "term": 5})
    assert log_texts.of_raft_event(following) == "follows db2 in term 5 (following)"
