"""The rules of semi-synchronous replication. Other modules use them through `engines.py`."""

from raftctl.planner.semi_sync.explain import (
    awaited_appliers,
    detection_seconds,
    explain_loss,
    explain_losses,
    successors,
)
from raftctl.planner.semi_sync.forced import continues_by_itself, hears_mysqld, proves_all_acknowledged
from raftctl.planner.semi_sync.leader import decide, membership_rules, should_survive
from raftctl.planner.semi_sync.local import decide_local, decide_start, describe, promised_epoch
from raftctl.planner.semi_sync.primary import proven_acks
from raftctl.planner.semi_sync.replica import holdings
from raftctl.planner.semi_sync.switchover import request_failover, request_switchover, steps_of_change

needs_lease = True  # a primary without a lease is fenced (rule R7)
checks_start = True  # crash recovery could commit what the primary lacks (rule R9)
