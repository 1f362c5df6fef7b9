"""The rules of MySQL Group Replication."""

from raftctl.planner.group.explain import awaited_appliers, detection_seconds, explain_loss, explain_losses, successors
from raftctl.planner.group.forced import continues_by_itself, hears_mysqld, proves_all_acknowledged
from raftctl.planner.group.leader import decide, membership_rules, should_survive
from raftctl.planner.group.local import decide_local, describe, holdings, promised_epoch, proven_acks
from raftctl.planner.group.requests import (
    decide_start,
    request_failover,
    request_switchover,
    steps_of_change,
)

needs_lease = False  # the group itself stops a primary that lost the majority
checks_start = False  # its group has accepted all that mysqld logged
