"""`raftctl config`: show and change the settings of the running cluster."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import typer
lazy import yaml

from raftctl.cli.app import App
from raftctl.cli.confirmation import DryRun, Yes, approved, parse_settings, warn
from raftctl.cli.fleet import several
from raftctl.cli.fleet_changes import Change, Plan, change_in_turn
from raftctl.cli.options import Options, with_options
from raftctl.errors import RaftctlError, RefusedError, UsageError
lazy from raftctl.cli.commands.config_change import UNCHANGED, Choice, SettingsChange, Wanted, read_state
lazy from raftctl.cli.commands.config_mysqld import show_differences
lazy from raftctl.cli.commands.config_show import show_one, show_several
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.cluster.commands import Rejection
lazy from raftctl.cluster.settings.variables import PREFIX, canonical
lazy from raftctl.cluster.state import ClusterState
lazy from raftctl.inventory.differences import listed_settings, other_differences
lazy from raftctl.inventory.fields import is_unset
lazy from raftctl.inventory.load import as_written
lazy from raftctl.inventory.model import ClusterInventory
lazy from raftctl.inventory.yaml_file import parse_yaml

app = App(help="Show and change the settings of the running cluster.\n\nExample: raftctl config show")

_REMOVABLE = (
    "vip.address=",
    "vip.interface=",
    "failover.prefer_zone=",
    "failover.max_outage=",
    "rebuild.max_bandwidth=",
    "checksum.ignore=",
)

Changes = Annotated[
    list[str],
    typer.Argument(metavar="KEY=VALUE...", help="A setting and its new value, for example failover.cooldown=30s."),
]


@app.command("show")
@with_options
def show(options: Options) -> None:
    """Show the current settings, and how they differ from the inventory.

    With a list or pattern in `-c`, it shows which of those clusters have which value.

    Example: raftctl config show"""
    if each := several(options):
        show_several(each)
    else:
        show_one(options)


@app.command("diff")
@with_options
def diff(options: Options) -> None:
    """Show the MySQL variables and components in which the members differ.

    Leaves out the variables that must differ: identities, addresses, paths, and what follows from a member's role.

    Example: raftctl config diff"""
    cluster = open_cluster(options)
    show_differences(cluster, read_state(cluster, cluster.status(options.timeout), options), options)


@app.command("apply")
@with_options
def apply(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Give the cluster the settings that the inventory names.

    Shows the differences, and changes them as `raftctl config set` does: a MySQL variable is tried on one replica
    first. A setting that the inventory does not name stays as it is. To give up a variable, write `unset` as its value.

    Refuses a change that would make writes wait now, such as durability_policy: strict while the replicas are away.

    With a list or pattern in `-c`, it changes those clusters in turn. It leaves out one that it cannot plan, and stops
    if a change fails.

    Example: raftctl config apply --dry-run
    """

    def listed(inventory: ClusterInventory, state: ClusterState) -> Wanted:
        changes = listed_settings(inventory)
        variables = [name for name in changes if name.startswith(PREFIX)]  # somebody may have changed them by hand
        left = [f"{one}: {fix}" for one, fix in other_differences(inventory, state)]
        return Wanted(changes, variables, may_stop_writes=False, warnings=left)

    if each := several(options):
        _change_several(each, listed, dry_run=dry_run, yes=yes)
    else:
        _change(options, listed, dry_run=dry_run, yes=yes)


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
    if it names another value, `raftctl config apply` brings that back. A value that you have set stays when an upgrade
    brings a new default, even if the setting had that value already.

    mysqld.NAME=VALUE sets a MySQL variable on all members, written as in my.cnf. One replica tries it first, and the
    primary last. If it needs a restart, run `raftctl restart --pending` afterwards.
    mysqld.NAME=unset gives each member its earlier value back.

    A change to or from durability=zone returns when it is in force. failover.prefer_zone=none removes the
    preference. Setting the same zone again brings the primary back after your own switchover out of it.

    failover.max_outage=none and rebuild.max_bandwidth=none remove these limits. witness.max_log=auto gives the
    cluster its share of the witness's disk again.

    vip.address=none removes the virtual IP. A new one is first checked on the hosts, through SSH.

    With a list or pattern in `-c`, it changes those clusters in turn. It leaves out one that it cannot plan, and stops
    if a change fails.

    Example: raftctl config set durability=all failover.cooldown=30s
    """
    if empty := [text for text in changes if text.strip() in _REMOVABLE]:
        raise UsageError(f"{empty[0]} has no value", hint=f"to remove the setting, write {empty[0].strip()}none")
    asked = parse_settings(changes)
    wanted = Wanted(_parsed(asked), named=asked)
    if not (each := several(options)):
        _change(options, lambda *_: wanted, dry_run=dry_run, yes=yes)
    elif is_unset(wanted.changes.get("vip.address")):
        _change_several(each, lambda *_: wanted, dry_run=dry_run, yes=yes)
    else:
        hint = "write each cluster's address into the inventory, and run `raftctl config apply`"
        raise UsageError("several clusters cannot share one vip.address", hint=hint)


@app.command("undo")
@with_options
def undo(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Undo the last change to the settings.

    Example: raftctl config undo --dry-run
    """

    def before(_: ClusterInventory, state: ClusterState) -> Wanted:
        if state.settings_before is None:
            raise RefusedError(
                "the settings have never been changed", reason="nothing-to-do", hint="see `raftctl config show`"
            )
        return Wanted(_without_variables(state) | as_written(state.settings_before, state.engine), is_undo=True)

    _change(options, before, dry_run=dry_run, yes=yes)


@app.command("edit")
@with_options
def edit(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Change the settings in an editor ($EDITOR).

    Example: raftctl config edit
    """

    def edited(_: ClusterInventory, state: ClusterState) -> Wanted:
        text = yaml.safe_dump(as_written(state.settings, state.engine), sort_keys=False)
        found = parse_yaml(_in_editor(text.encode()), name="the edited text")
        if not isinstance(found, dict):
            raise UsageError("the edited text contains no settings", hint="keep the form `name: value` on each line")
        return Wanted(_without_variables(state, but=found) | found)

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


def _change(options: Options, choose: Choice, *, dry_run: bool, yes: bool) -> None:
    change = SettingsChange(options, choose, warn)
    question, plan = f"Change these settings of {change.cluster.name}?", change.steps
    if approved(question, plan or [UNCHANGED], options.output, dry_run=dry_run, yes=yes or not plan):
        change.carry_out()


def _change_several(each: Sequence[Options], choose: Choice, *, dry_run: bool, yes: bool) -> None:
    """Each cluster is planned again at its turn, which may come many minutes after the confirmation."""
    planned: dict[str | None, int] = {}

    def plan(one: Options) -> Plan:
        warnings: list[str] = []
        change = SettingsChange(one, choose, warnings.append)
        planned[one.cluster] = change.state.settings_number
        return Plan(change.steps, warnings, if_idle=change.carry_out)

    def carry_out(one: Options) -> None:
        change = SettingsChange(one, choose, lambda _: None)
        if change.steps and change.state.settings_number != planned[one.cluster]:
            text = "somebody has changed the settings since the plan"
            raise RefusedError(text, reason=Rejection.STALE, hint="see `raftctl history`")
        change.carry_out()

    question = f"Change the settings of {len(each)} clusters?"
    change = Change(plan, carry_out, question, stops_at_failure=True, skips_unplanned=True)
    change_in_turn(each, change, dry_run=dry_run, yes=yes)


def _parsed(changes: Mapping[str, str]) -> dict[str, Any]:
    """Parse the values as YAML, like the inventory does. Those of MySQL stay text."""
    return {
        name: text if name.startswith("mysqld.") else parse_yaml(text.encode(), name=f"the value of {name}")
        for name, text in changes.items()
    }
