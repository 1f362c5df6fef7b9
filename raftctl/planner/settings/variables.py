"""The leader's decisions about the shared MySQL variables."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import ChangeSettings
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.variables import COUNT_MAX, PREFIX, why_refused
from raftctl.cluster.state import ClusterState, Phase, Settings
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView


def refuse_variables(state: ClusterState, wanted: Settings) -> list[Refusal]:
    """This is no rule of `apply`, so that a later release can change the list without a new cluster version."""
    new = sorted(wanted.mysqld.items() - state.settings.mysqld.items())
    texts = [f"{PREFIX}{name} {why}" for name, value in new if (why := why_refused(name, value))]
    if len(wanted.mysqld) > COUNT_MAX:
        texts.append(f"a cluster can share at most {COUNT_MAX} variables")
    return [Refusal(Reason.INVALID_SETTINGS, text) for text in texts]


def take_back(state: ClusterState, view: ClusterView) -> ChangeSettings | None:
    """Replace the values with which a mysqld did not start by those with which the primary runs.

    A value stays if another member runs with it: then the fault is that host's, and `status` names it."""
    if state.phase is not Phase.STEADY:
        return None
    told = {name: report.variables for name in state.members if (report := view.report(state, name))}
    current = {name: report for name, report in told.items() if report and report.number == state.settings_number}
    fatal = {name for report in current.values() for name in report.fatal}
    names = [name for name in sorted(fatal) if all(name in report.pending for report in current.values())]
    if not names or state.primary not in current:
        return None
    values = state.settings.mysqld | {name: current[state.primary].pending[name] for name in names}
    settings = replace(asked_for(state), mysqld={name: value for name, value in values.items() if value is not None})
    command = ChangeSettings(replaces=state.settings_number, settings=settings, takes_back=True)
    return command if apply(state, command, 0)[1].applied else None
