"""Proofs: facts about mysqld that the controller's own actions have verified.

`decide_local` depends on these facts. This module has all rules for keeping and forgetting them:

- Each fact is about one mysqld process. A new connection may reach a new process, so it clears all facts.
- A failed action may be half done. So the controller forgets the facts that this action can change.
- The action AskPrimary reads the primary's GTIDs. The result is valid until the primary changes."""

from __future__ import annotations

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local import actions as do

replace = msgspec.structs.replace

# An action's result: the primary's transactions (AskPrimary), those left to apply (WaitApplied), the missing accounts
# (CheckAccounts), or the clients whose sessions and statements were ended.
Answer = GTIDSet | tuple[str, ...] | None


class Proofs(msgspec.Struct, frozen=True):
    """What the controller's own actions have verified about mysqld. None means unknown.

    An epoch is a number that grows with each change of primary."""

    session: int = 0  # identifies the connection to mysqld. All these facts are valid only for that connection
    stopped_epoch: int = 0  # the epoch in which StopReceiver, StopWriting or LeaveGroup last succeeded
    receiver_epoch: int = 0  # the epoch in which the receiver thread was started, 0 if not since the last AskPrimary
    locked: tuple[str, ...] | None = None  # the members whose replication accounts are locked on this server
    source_acks: int | None = None  # how many acknowledgements a commit waits for
    accounts: int | None = None  # the replication accounts match this version of the member list
    asked_epoch: int = 0  # the epoch in which AskPrimary last succeeded
    primary_executed: GTIDSet | None = None  # the GTIDs that AskPrimary returned; None after joining a MySQL group
    relay_log_replaced: bool = False  # the relay log has only what this mysqld process has received
    start_failed: bool = False  # START REPLICA or the sync before it has failed, and the applier has not run since

    def in_session(self, session: int) -> Proofs:
        """Return `self` if `session` is the same connection to mysqld, else empty proofs."""
        return self if session == self.session else Proofs(session=session)

    def in_epoch(self, epoch: int) -> Proofs:
        """Forget the primary's GTIDs if they are from before `epoch`, the latest change of primary."""
        return self if epoch == self.asked_epoch else replace(self, asked_epoch=epoch, primary_executed=None)

    def done(self, action: do.Action, epoch: int, answer: Answer = None) -> Proofs:
        """Return what is known about mysqld after `action` has succeeded.

        `epoch` must be the epoch in which the action was planned, even if a newer one has begun."""
        match action:
            case do.StopReceiver():  # it may have received more than the primary had when it last answered
                return replace(self, stopped_epoch=epoch, primary_executed=None)
            case do.StopWriting() | do.LeaveGroup(kill=False):
                return replace(self, stopped_epoch=epoch)
            case do.StartReceiver():
                return replace(self, receiver_epoch=epoch)
            case do.StartApplier() | do.SetAcknowledging(on=True):
                return replace(self, start_failed=False)
            case do.FoundGroup() | do.JoinGroup():
                return replace(self, stopped_epoch=0, primary_executed=None)
            case do.AskPrimary():
                assert isinstance(answer, GTIDSet)
                return replace(self, asked_epoch=epoch, primary_executed=answer, receiver_epoch=0)
            case do.RecordCopy():  # the primary may have refused the receiver for these GTIDs, so begin anew
                return replace(self, receiver_epoch=0, primary_executed=None)
            case do.DiscardRelayLog():
                return replace(self, relay_log_replaced=True, start_failed=False)
            case do.LockAccounts(members):
                return replace(self, locked=members)
            case do.KeepAccounts(member_list):
                return replace(self, accounts=member_list, locked=None)  # verify again that the new accounts are locked
            case do.RepairAccounts():
                return replace(self, locked=None)
            case do.CheckAccounts() if answer:
                return replace(self, accounts=None)  # accounts are missing: KeepAccounts creates them again
            case do.BecomeSource(acks):
                return replace(self, source_acks=acks)
            case _:
                return self

    def failed(self, action: do.Action) -> Proofs:
        """Return a copy that omits the facts that are uncertain after `action` has failed."""
        match action:
            case do.LockAccounts() | do.KeepAccounts() | do.UnlockAccounts() | do.RepairAccounts():
                return replace(self, locked=None)
            case do.BecomeSource():
                return replace(self, source_acks=None)
            case do.FoundGroup() | do.JoinGroup():  # mysqld may still be joining
                return replace(self, stopped_epoch=0, primary_executed=None)
            case do.StartReceiver():  # the receiver may have started anyway, which makes `primary_executed` outdated
                return replace(self, primary_executed=None, start_failed=True)
            case do.StartApplier() | do.SetAcknowledging(on=True):
                return replace(self, start_failed=True)
            case do.DiscardRelayLog():  # the next START REPLICA may succeed without it
                return replace(self, start_failed=False)
            case _:
                return self
