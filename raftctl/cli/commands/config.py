"""`raftctl config`: show and change the settings of the running cluster."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Annotated, Any

import typer
lazy import yaml
lazy from msgspec.structs import replace

from raftctl.cli.app import App, Output
from raftctl.cli.confirmation import DryRun, Yes, approved, parse_settings, warn
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import Cell, Column, console, emit, line, result, table
from raftctl.errors import RaftctlError, RefusedError, UsageError
lazy from raftctl.cli.commands import config_mysqld, config_vip
lazy from raftctl.cli.commands.config_mysqld import VariableChange, show_differences
lazy from raftctl.client.cluster import Cluster, open_cluster, requester
lazy from raftctl.client.lookup import has_inventory, require_administrator
lazy from raftctl.client.waiting import wait_for_durability, wait_until_synced
lazy from raftctl.client.wording import pending_restarts
lazy from raftctl.cluster.commands import ChangeSettings, Rejection
lazy from raftctl.cluster.request_bodies import SettingsRequest
lazy from raftctl.cluster.settings.defaults import differing
lazy from raftctl.cluster.settings.durability import describe, describe_storage
lazy from raftctl.cluster.settings.timers import asked_for
lazy from raftctl.cluster.settings.variables import PREFIX, canonical
lazy from raftctl.cluster.settings.zones import is_zoned
lazy from raftctl.cluster.state import ClusterState, Engine, HistoryEntry, Settings
lazy from raftctl.cluster.versions import NEEDS_RISE, RAISE_IT
lazy from raftctl.inventory.load import SETTINGS, as_written, changeable, changed_settings
lazy from raftctl.inventory.model import ClusterInventory
lazy from raftctl.inventory.yaml_file import parse_yaml
lazy from raftctl.migrations.log import edge
lazy from raftctl.migrations.log.edge import has_risen, needs_upgrade
lazy from raftctl.planner.primary.switch_back import is_away, is_overruled, renewal, wait_seconds, why_off
lazy from raftctl.planner.settings.timers import refuse_change
lazy from raftctl.planner.settings.zone_settings import refuse_zones, turns_zone
lazy from raftctl.reports.facts import MemberFacts

app = App(help="Show and change the settings of the running cluster.\n\nExample: raftctl config show")

DECISION_SECONDS = 10.0
SYNC_SECONDS = 30.0  # for the replicas to follow `acknowledge_from: disk`
ZONE_SECONDS = 60.0  # for the right replicas to acknowledge after a change to or from `durability: zone`
MEMBER_SECONDS = 3.0  # how long to wait for a member's answer; the member may be down
_REMOVABLE = (
    "vip.address=",
    "vip.interface=",
    "failover.prefer_zone=",
    "failover.max_outage=",
    "rebuild.max_bandwidth=",
    "checksum.ignore=",
)
UNCHANGED = "nothing to do: the cluster already uses these settings"

Changes = Annotated[
    list[str],
    typer.Argument(metavar="KEY=VALUE...", help="A setting and its new value, for example failover.cooldown=30s."),
]


@app.command("show")
@with_options
def show(options: Options) -> None:
    """Show the current settings, and how they differ from the inventory.

    Example: raftctl config show"""
    cluster = open_cluster(options)
    state = _state(cluster, options)
    running = as_written(state.settings, state.engine)
    listed = running
    if has_inventory(cluster.inventory):
        listed = as_written(_of_inventory(cluster.inventory, state), state.engine)
    running |= dict.fromkeys(sorted(listed.keys() - running.keys()))
    live = _group_settings(cluster, state, options)
    variables, now = config_mysqld.in_force(cluster, state, options), cluster.patient_status(options.timeout)
    if options.output is not Output.TABLE:
        differs = [name for name in running if running[name] != listed[name]]
        number = state.settings_number
        value = {"number": number, "settings": running, "inventory": listed, "differs": differs, "live": live}
        pending = {row.name: row.mysql.restart_pending for row in now.members if row.mysql}
        value |= {"variables": variables, "restart_pending": {name: one for name, one in pending.items() if one}}
        if state.settings.failover_prefer_zone:
            value["switches_back"] = not is_overruled(state)
        emit(value, options.output)
        return
    rows = [
        [
            Cell(name),
            Cell(_text(value)),
            Cell("" if value == listed[name] else f"the inventory would give {_text(listed[name])}", "yellow"),
        ]
        for name, value in running.items()
    ]
    screen = console()
    screen.print(table([Column("SETTING"), Column("VALUE"), Column("", wraps=True)], rows, screen.width))
    if live:
        names = next(iter(live.values()))
        values = {name: _on_members(name, live) for name in names}
        cells = [[Cell("" if i else name), Cell(text)] for name in names for i, text in enumerate(values[name])]
        screen.print(table([Column("GROUP_REPLICATION_..."), Column("IN MYSQLD", wraps=True)], cells, screen.width))
    if variables:
        config_mysqld.show_values(variables)
    for text in pending_restarts(now):
        line(text)
    if is_away(state):
        line(_way_back(state))
    line(f"number of changes since the cluster was bootstrapped: {state.settings_number}")


def _of_inventory(inventory: ClusterInventory, state: ClusterState) -> Settings:
    """Return the values that the inventory names, and its defaults for what a person has set only in the cluster.

    Other values do not count as differences: the cluster began with them, or has adopted them from its MySQL group."""
    defaults = {field: getattr(inventory.settings, field) for field in SETTINGS.values() if field in state.chosen.names}
    return inventory.applied_to(replace(state.settings, **defaults))


@app.command("diff")
@with_options
def diff(options: Options) -> None:
    """Show the MySQL variables and components in which the members differ.

    Leaves out the variables that must differ: identities, addresses, paths, and what follows from a member's role.

    Example: raftctl config diff"""
    cluster = open_cluster(options)
    show_differences(cluster, _state(cluster, options), options)


@app.command("set")
@with_options
def set_(options: Options, changes: Changes, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Change settings of the running cluster.

    Possible settings: durability, durability_policy, acknowledge_from, failover.automatic, failover.cooldown,
    failover.prefer_zone, failover.max_outage, failover.fast_catch_up, failover.when_slow, switchover.grace,
    rebuild.max_bandwidth, witness.max_log, checksum.schedule, checksum.ignore, raft.election_timeout,
    raft.heartbeat_interval, vip.address, vip.interface.
    With `engine: group` also: group.single_primary_mode, group.member_expel_timeout,
    group.unreachable_majority_timeout, group.exit_state_action, group.consistency. The inventory file does not change:
    write the new values into it yourself. A value that you have set stays when an upgrade brings a new default, even if
    the setting had that value already.

    mysqld.NAME=VALUE sets a MySQL variable on all members, written as in my.cnf. One replica tries it first, and the
    primary last. If it needs a restart, run `raftctl restart --pending` afterwards.
    mysqld.NAME=unset gives each member its earlier value back.

    A change to or from durability=zone returns when it is in force. failover.prefer_zone=none removes the
    preference. Setting the same zone again brings the primary back after your own switchover out of it.

    failover.max_outage=none and rebuild.max_bandwidth=none remove these limits. witness.max_log=auto gives the
    cluster its share of the witness's disk again.

    vip.address=none removes the virtual IP. A new one is first checked on the hosts, through SSH.

    Example: raftctl config set durability=all failover.cooldown=30s
    """
    if empty := [text for text in changes if text.strip() in _REMOVABLE]:
        raise UsageError(f"{empty[0]} has no value", hint=f"to remove the setting, write {empty[0].strip()}none")
    asked = parse_settings(changes)
    _change(options, lambda _state: _parsed(asked), dry_run=dry_run, yes=yes, named=asked)


@app.command("undo")
@with_options
def undo(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Undo the last change to the settings.

    Example: raftctl config undo --dry-run
    """

    def before(state: ClusterState) -> Mapping[str, Any]:
        if state.settings_before is None:
            raise RefusedError(
                "the settings have never been changed", reason="nothing-to-do", hint="see `raftctl config show`"
            )
        return _without_variables(state) | as_written(state.settings_before, state.engine)

    _change(options, before, dry_run=dry_run, yes=yes, is_undo=True)


@app.command("edit")
@with_options
def edit(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Change the settings in an editor ($EDITOR).

    Example: raftctl config edit
    """

    def edited(state: ClusterState) -> Mapping[str, Any]:
        text = yaml.safe_dump(as_written(state.settings, state.engine), sort_keys=False)
        found = parse_yaml(_in_editor(text.encode()), name="the edited text")
        if not isinstance(found, dict):
            raise UsageError("the edited text contains no settings", hint="keep the form `name: value` on each line")
        return _without_variables(state, but=found) | found

    _change(options, edited, dry_run=dry_run, yes=yes)


def _without_variables(state: ClusterState, but: Collection[object] = ()) -> dict[str, Any]:
    """Return the changes that unset the MySQL variables."""
    return dict.fromkeys({PREFIX + name for name in state.settings.mysqld} - {canonical(str(key)) for key in but})


def _in_editor(text: bytes) -> bytes:
    """Let the user edit `text` and return the result. Raises RaftctlError."""
    editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or ("vi" if sys.stdin.isatty() else "")
    if not editor:
        raise UsageError("cannot start an editor: there is no terminal", hint="use `raftctl config set`, or set EDITOR")
    with tempfile.NamedTemporaryFile(prefix="raftctl-", suffix=".yaml") as file:
        file.write(text)
        file.flush()
        try:
            done = subprocess.run([*shlex.split(editor), file.name], check=False)
        except (OSError, ValueError) as error:
            raise RaftctlError(f"cannot run the editor {editor}", causes=[error], hint="set EDITOR") from None
        if done.returncode != 0:
            raise RaftctlError(f"{editor} ended with status {done.returncode}, so no setting was changed")
        return Path(file.name).read_bytes()  # an editor may have replaced the file


def _change(
    options: Options, wanted: Any, *, dry_run: bool, yes: bool, named: Collection[str] = (), is_undo: bool = False
) -> None:
    """`named`: the settings to put in force, also if they have these values already."""
    cluster = open_cluster(options)
    require_administrator(cluster.inventory)
    now = cluster.require_quorum(options.timeout)
    state = _state(cluster, options)
    changes = wanted(state)
    settings, notes = _new_settings(cluster, state, changes)
    chosen = _chosen(state, settings, changes, named)
    after = as_written(settings, state.engine)
    plan = _differences(as_written(state.settings, state.engine), after) + _consequences(state, settings)
    plan += notes + _about_preference(state, settings, is_named="failover.prefer_zone" in named)
    old = state.settings
    moves_vip = (old.vip_address, old.vip_interface) != (settings.vip_address, settings.vip_interface)
    if moves_vip:
        plan += config_vip.consequences(cluster.inventory, state, settings)
    is_for_log = settings != old and (bool(plan) or settings.mysqld != old.mysqld)
    variables = VariableChange(cluster, now, state, settings.mysqld, named, is_undo=is_undo)
    plan = variables.plan() + plan
    question = f"Change these settings of {cluster.name}?"
    if not approved(question, plan or [UNCHANGED], options.output, dry_run=dry_run, yes=yes or not plan):
        return
    plan += variables.try_out()
    if moves_vip and settings.vip_address:
        config_vip.tell_interfaces(cluster.inventory, state)
    if is_for_log:
        body = SettingsRequest(by=requester(), replaces=state.settings_number, settings=settings, chosen=chosen)
        with shown(lines=False) as progress, variables.on_trial(progress):
            cluster.post(now, "/v1/settings", body, options.timeout or DECISION_SECONDS)
    elif chosen and not set(chosen) <= set(state.chosen.names):  # the values stay, and now are a person's
        body = SettingsRequest(by=requester(), replaces=state.settings_number, settings=asked_for(state), chosen=chosen)
        cluster.post(now, "/v1/settings", body, options.timeout or DECISION_SECONDS)
    config_vip.renew_certificates(cluster.inventory, state, settings.vip_address)
    if "failover.prefer_zone" in named:
        prefer_again(cluster, options)
    missing = _wait_for_zones(cluster, state, settings, options, is_named="durability" in named)
    late = []
    if settings.acknowledge_from == "disk" and ("acknowledge_from" in named or old.acknowledge_from == "memory"):
        late = wait_until_synced(cluster.api, state, timeout=options.timeout or SYNC_SECONDS)
    value = {"changed": bool(plan), "settings": after, "cluster_version": state.cluster_version, "not_yet_synced": late}
    lines, fields = variables.finish(state.settings_number + (settings != old), options.timeout)
    result(plan + lines or [UNCHANGED], value | fields | ({"waits_for": missing} if missing else {}), options.output)
    if missing:
        warn(f"durability is {settings.durability}, but not yet in force: {missing}. See `raftctl status`")
    if late:
        text = f"the setting is changed, but {', '.join(late)} may still acknowledge from memory: see `raftctl status`"
        warn(text)
    if moves_vip and settings.vip_address:
        config_vip.wait_until_held(cluster, settings.vip_address, options.timeout)


def _new_settings(cluster: Cluster, state: ClusterState, changes: Mapping[str, Any]) -> tuple[Settings, list[str]]:
    """Return the settings after `changes`, and what the plan says about durability. Raises RaftctlError."""
    settings = changed_settings(cluster.inventory.path, cluster.name, state.settings, changes)
    _check_timers(state, settings)
    for refusal in refuse_zones(state, settings):
        raise RefusedError(refusal.text, reason=refusal.reason.value, hint=refusal.hint)
    if not turns_zone(state, settings.durability):
        return settings, []
    meaning = describe(replace(state, settings=settings))
    return settings, [f"{meaning} (durability_policy: {settings.durability_policy})"]


def _chosen(
    state: ClusterState, wanted: Settings, changes: Collection[str], named: Collection[str]
) -> tuple[str, ...] | None:
    """Return the fields that the person has named or changed, without those that only follow another setting.

    None until the cluster version has risen: the log cannot hold them, and the leader may refuse the key."""
    changed = differing(state.settings, wanted)
    fields = {name: field for name, field in changeable(state.engine).items() if name in changes}
    chosen = tuple(field for name, field in fields.items() if name in named or field in changed)
    return chosen if has_risen(state) else None


def _wait_for_zones(
    cluster: Cluster, state: ClusterState, wanted: Settings, options: Options, *, is_named: bool
) -> str:
    """Return what a change to or from `durability: zone` still waits for at the timeout."""
    if not turns_zone(state, wanted.durability) and not (is_named and (is_zoned(state) or state.passive)):
        return ""
    changed = replace(state, settings_number=state.settings_number + (wanted != state.settings))
    return wait_for_durability(cluster.api, changed, timeout=options.timeout or ZONE_SECONDS)


def _about_preference(state: ClusterState, wanted: Settings, *, is_named: bool) -> list[str]:
    is_new = wanted.failover_prefer_zone != state.settings.failover_prefer_zone or (is_named and renewal(state, by=""))
    after = replace(state, settings=wanted, history=())
    return [_way_back(after)] if is_new and is_away(after) else []


def _way_back(state: ClusterState) -> str:
    then = why_off(state) or f"raftctl switches over once that zone has been well for {wait_seconds(state):g} s"
    return f"the primary {state.last_primary} is outside zone {state.settings.failover_prefer_zone}: {then}"


def switches_back(cluster: Cluster, options: Options) -> bool:
    """Whether a zone is preferred, and no person has overruled that."""
    if not any(row.zone for row in cluster.status(options.timeout).members):
        return False
    state = _state(cluster, options)
    return bool(state.settings.failover_prefer_zone) and not is_overruled(state)


def prefer_again(cluster: Cluster, options: Options) -> None:
    """Let the primary return to the preferred zone. The leader takes unchanged settings as that request."""
    if renewal(state := _state(cluster, options), by=""):
        body = SettingsRequest(by=requester(), replaces=state.settings_number, settings=asked_for(state))
        cluster.post(cluster.status(options.timeout), "/v1/settings", body, options.timeout or DECISION_SECONDS)


def _consequences(state: ClusterState, wanted: Settings) -> list[str]:
    """Return what the administrator must know before the change. Raises RefusedError, also in a dry run."""
    if needs_upgrade(state, ChangeSettings(replaces=state.settings_number, settings=wanted)):
        raise RefusedError(NEEDS_RISE, reason=Rejection.NEEDS_UPGRADE, hint=RAISE_IT)
    is_new = wanted.acknowledge_from != state.settings.acknowledge_from
    return [describe_storage(wanted)] if is_new and wanted.durability != "async" else []


def _check_timers(state: ClusterState, wanted: Settings) -> None:
    """Refuse absurd Raft timers before the question, and also in a dry run. Raises UsageError."""
    for refusal in refuse_change(state, wanted):
        hint = "the defaults are 1s and 300ms. A silent primary is replaced after about one election timeout"
        raise UsageError(f"raft.{refusal.text}", hint=hint)


def _state(cluster: Cluster, options: Options) -> ClusterState:
    """Return the cluster state from the first member to answer. Raises NoQuorumError."""
    members, seconds = cluster.in_order(cluster.status(options.timeout)), options.timeout or DECISION_SECONDS
    state = cluster.api.fetch(members, "/v1/member", seconds, MemberFacts).state
    if edge.has_risen(state) or not state.settings.failover_prefer_zone:
        return state
    return edge.with_facts(state, cluster.api.fetch(members, "/v1/history", seconds, list[HistoryEntry]))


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


def _differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    names = (name for name in after if not name.startswith("mysqld.") and after[name] != before[name])
    return [f"{name}: {_text(before[name])} -> {_text(after[name])}" for name in names]


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool | None) else str(value)


def _parsed(changes: Mapping[str, str]) -> dict[str, Any]:
    """Parse the values as YAML, like the inventory does. Those of MySQL stay text."""
    return {
        name: text if name.startswith("mysqld.") else parse_yaml(text.encode(), name=f"the value of {name}")
        for name, text in changes.items()
    }
