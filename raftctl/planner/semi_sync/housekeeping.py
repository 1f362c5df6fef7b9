"""Steps that the plans of several roles share: settings, accounts, a blocked applier, and comparing GTIDs."""

from __future__ import annotations

from raftctl.cluster.state import ClusterState
from raftctl.planner.local import actions as do
from raftctl.planner.plans import LocalContext, LocalPlan
from raftctl.reports.observation import MySQLObservation


def keep_settings(seen: MySQLObservation, more: str = "") -> tuple[do.Action, ...]:
    """Return the action that restores MySQL settings which somebody has changed.

    `more` is extra text for the entry in `raftctl history`. It does not change what the action restores."""
    found = (*seen.changed_settings, *([more] if more else []))
    changed = tuple(setting.partition(" ")[0] for setting in seen.changed_settings)
    return (do.KeepSettings(found, changed=changed),) if found else ()


def keep_next_start(seen: MySQLObservation) -> tuple[do.Action, ...]:
    """Plan to remove SET PERSIST values that would be wrong after mysqld restarts.

    Put this action last in a plan, so that its failure does not block other actions.
    It fails if raftctl's admin account lacks the needed privilege."""
    if not seen.persisted_settings:
        return ()
    found = tuple(f"{name} was persisted" for name in seen.persisted_settings)
    return (do.KeepSettings(found, persisted=seen.persisted_settings),)


def keep_accounts(state: ClusterState, context: LocalContext) -> tuple[do.Action, ...]:
    if context.proofs.accounts == state.accounts:
        return ()
    return (do.KeepAccounts(state.accounts, with_accounts(state), state.locked),)


def check_accounts(state: ClusterState, context: LocalContext) -> tuple[do.Action, ...]:
    if not context.due.accounts_check or context.proofs.accounts != state.accounts:
        return ()
    return (do.CheckAccounts(with_accounts(state)),)


def with_accounts(state: ClusterState) -> tuple[tuple[str, str], ...]:
    return tuple((m.name, m.uid) for m in state.members.values() if m.mysql)


def free_applier(context: LocalContext) -> tuple[do.Action, ...]:
    """End client sessions that block the applier, if it makes no progress.

    One client loses its lock or its long query. That is better than letting all writes wait for the applier."""
    return (do.FreeApplier(),) if context.held_up else ()


def compare_with(primary: str) -> LocalPlan:
    return LocalPlan((do.AskPrimary(primary),), note=f"compares its transactions with {primary}")
