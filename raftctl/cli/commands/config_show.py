"""`raftctl config show`: the settings of one cluster in full, or those of several side by side."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raftctl.cli.app import Output
from raftctl.cli.commands import config_mysqld
from raftctl.cli.commands.config_change import read_state, way_back
from raftctl.cli.fleet import advising, ask_each, emit_each, require_all
from raftctl.cli.options import Options
from raftctl.cli.views.render import Cell, Column, console, emit, line, table
from raftctl.client import wording
from raftctl.client.cluster import Cluster, open_cluster
from raftctl.client.lookup import has_inventory
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.variables import PREFIX, UNSET
from raftctl.cluster.state import ClusterState, Engine, Settings
from raftctl.inventory.differences import as_text, differing_settings
from raftctl.inventory.load import SETTINGS, as_written
from raftctl.inventory.model import ClusterInventory
from raftctl.planner.primary.switch_back import is_away, is_overruled
from raftctl.reports.facts import MemberFacts
from raftctl.waiting import ANSWER_SECONDS, Patience

MEMBER_SECONDS = 3.0  # how long to wait for a member's answer; the member may be down


class _Found:
    """One cluster's settings. `asks_mysql`: also read the values in its mysqlds. Raises RaftctlError."""

    def __init__(self, options: Options, *, asks_mysql: bool) -> None:
        cluster = open_cluster(options)
        now = cluster.status(options.timeout)
        self.state = state = read_state(cluster, now, options)
        self.now = now if all(row.raft.state for row in now.members) else cluster.patient_status(options.timeout)
        self.listed = running = as_written(state.settings, state.engine)
        if has_inventory(cluster.inventory):
            self.listed = as_written(_of_inventory(cluster.inventory, state), state.engine)
        self.running = running | dict.fromkeys(sorted(self.listed.keys() - running.keys()))
        self.listed |= dict.fromkeys(running.keys() - self.listed.keys())
        self.unapplied = differing_settings(cluster.inventory, asked_for(state))
        self.live = _group_settings(cluster, state, options) if asks_mysql else {}
        self.variables = config_mysqld.in_force(cluster, state, options) if asks_mysql else {}

    def value(self) -> dict[str, Any]:
        pending = {row.name: row.mysql.restart_pending for row in self.now.members if row.mysql}
        value = {
            "number": self.state.settings_number,
            "settings": self.running,
            "inventory": self.listed,
            "differs": [name for name in self.running if self.running[name] != self.listed[name]],
            "live": self.live,
            "variables": self.variables,
            "restart_pending": {name: one for name, one in pending.items() if one},
        }
        if self.state.settings.failover_prefer_zone:
            value["switches_back"] = not is_overruled(self.state)
        return value

    def remarks(self) -> list[str]:
        away = [way_back(self.state)] if is_away(self.state) else []
        return [*wording.pending_restarts(self.now), *away, *wording.unapplied([one.name for one in self.unapplied])]


def show_one(options: Options) -> None:
    found = _Found(options, asks_mysql=True)
    if options.output is not Output.TABLE:
        emit(found.value(), options.output)
        return
    listed, live = found.listed, found.live
    rows = [
        [
            Cell(name),
            Cell(as_text(value)),
            Cell("" if value == listed[name] else f"the inventory would give {as_text(listed[name])}", "yellow"),
        ]
        for name, value in found.running.items()
    ]
    screen = console()
    screen.print(table([Column("SETTING"), Column("VALUE"), Column("", wraps=True)], rows, screen.width))
    if live:
        names = next(iter(live.values()))
        values = {name: _on_members(name, live) for name in names}
        cells = [[Cell("" if i else name), Cell(text)] for name in names for i, text in enumerate(values[name])]
        screen.print(table([Column("GROUP_REPLICATION_..."), Column("IN MYSQLD", wraps=True)], cells, screen.width))
    if found.variables:
        config_mysqld.show_values(found.variables)
    for text in found.remarks():
        line(text)
    line(f"number of changes since the cluster was bootstrapped: {found.state.settings_number}")


def show_several(each: Sequence[Options]) -> None:
    """Show all that answer. Raises RaftctlError afterwards if one does not."""
    is_table, timeout = each[0].output is Output.TABLE, each[0].timeout
    seconds = Patience(2 * timeout if timeout else ANSWER_SECONDS)  # it takes several calls
    outcomes = ask_each(each, lambda one: _Found(one, asks_mysql=not is_table), seconds)
    answered = [(one, outcome.answer) for one, outcome in zip(each, outcomes, strict=True) if outcome.answer]
    if not is_table:
        emit_each(each, outcomes, _Found.value)
    elif answered:
        _side_by_side({str(one.cluster): found for one, found in answered})
        for one, found in answered:
            with advising(one):
                for text in found.remarks():
                    line(f"{one.cluster}: {text}")
    require_all(each, [outcome.error for outcome in outcomes], hint="their settings are not shown")


def _side_by_side(clusters: Mapping[str, _Found]) -> None:
    """Clusters with the same value share a line, and the most common value comes first."""
    names = dict.fromkeys(name for found in clusters.values() for name in found.running)
    rows = []
    for name in sorted(names, key=lambda name: name if name.startswith(PREFIX) else ""):
        holders: dict[str, list[str]] = {}
        for cluster, found in clusters.items():
            if name.startswith(PREFIX) and found.running.get(name) is None:
                holders.setdefault(UNSET, []).append(cluster)
            elif name in found.running:  # each engine has settings of its own
                holders.setdefault(as_text(found.running[name]), []).append(cluster)
        for at, (value, own) in enumerate(sorted(holders.items(), key=lambda item: -len(item[1]))):
            which = "all" if len(own) == len(clusters) else ", ".join(own)
            rows.append([Cell("" if at else name), Cell(value), Cell(which)])
    line(f"the settings of {', '.join(clusters)}")
    screen = console()
    screen.print(table([Column("SETTING"), Column("VALUE"), Column("CLUSTERS", wraps=True)], rows, screen.width))


def _of_inventory(inventory: ClusterInventory, state: ClusterState) -> Settings:
    """Return the values that the inventory names, and its defaults for what a person has set only in the cluster.

    Other values do not count as differences: the cluster began with them, or has adopted them from its MySQL group."""
    defaults = {field: getattr(inventory.settings, field) for field in SETTINGS.values() if field in state.chosen.names}
    return inventory.applied_to(replace(state.settings, **defaults))


def _group_settings(cluster: Cluster, state: ClusterState, options: Options) -> dict[str, dict[str, str]]:
    """Return each reachable member's Group Replication settings. Empty with semi-sync."""
    if state.engine is not Engine.GROUP:
        return {}
    members = {name: state.members[name] for name in state.data_members}
    answers = cluster.api.fetch_all(members, "/v1/member", options.timeout or MEMBER_SECONDS, MemberFacts)
    seen = {name: facts.report.observation for name, facts in answers.items() if isinstance(facts, MemberFacts)}
    return {name: found.group.settings for name, found in seen.items() if found and found.group}


def _on_members(setting: str, live: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Return the value of `setting`, or one line per member if the values differ."""
    values = {member: settings.get(setting, "") for member, settings in live.items()}
    if len(set(values.values())) == 1:
        return [next(iter(values.values()))]
    return [f"{member}: {value}" for member, value in values.items()]
