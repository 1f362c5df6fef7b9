"""A change of one cluster's settings: its plan, and how it is put in force. All `raftctl config` commands share it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from raftctl.cli.commands import config_vip
from raftctl.cli.commands.config_mysqld import VariableChange
from raftctl.cli.confirmation import warn
from raftctl.cli.options import Options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.client.cluster import Cluster, open_cluster, requester
from raftctl.client.lookup import require_administrator
from raftctl.client.waiting import wait_for_durability, wait_until_synced
from raftctl.cluster.commands import ChangeSettings, Rejection
from raftctl.cluster.request_bodies import SettingsRequest
from raftctl.cluster.settings.defaults import differing
from raftctl.cluster.settings.durability import describe, describe_storage
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import ClusterState, HistoryEntry, Settings
from raftctl.cluster.versions import NEEDS_RISE, RAISE_IT
from raftctl.errors import RefusedError, UsageError
from raftctl.inventory.differences import as_text
from raftctl.inventory.load import as_written, changeable, changed_settings
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations.log import edge
from raftctl.migrations.log.edge import has_risen, needs_upgrade
from raftctl.operations.waiting_writes import require_no_wait
from raftctl.planner.primary.switch_back import is_away, is_overruled, renewal, wait_seconds, why_off
from raftctl.planner.settings.timers import refuse_change
from raftctl.planner.settings.zone_settings import refuse_zones, turns_zone
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import ClusterStatus

DECISION_SECONDS = 10.0
SYNC_SECONDS = 30.0  # for the replicas to follow `acknowledge_from: disk`
ZONE_SECONDS = 60.0  # for the right replicas to acknowledge after a change to or from `durability: zone`
UNCHANGED = "nothing to do: the cluster already uses these settings"


class Wanted(NamedTuple):
    """`changes`: written as in the inventory. `named`: the settings to put in force, also if they have these values.

    `may_stop_writes`: a person has asked for just this change, so it is made even if commits then have to wait."""

    changes: Mapping[str, Any]
    named: Collection[str] = ()
    is_undo: bool = False
    may_stop_writes: bool = True
    warnings: Collection[str] = ()


type Choice = Callable[[ClusterInventory, ClusterState], Wanted]


class SettingsChange:
    """The constructor makes the plan, `steps`, and prints nothing but through `caution`. Raises RaftctlError."""

    def __init__(self, options: Options, choose: Choice, caution: Callable[[str], None]) -> None:
        self._options = options
        self.cluster = cluster = open_cluster(options)
        require_administrator(cluster.inventory)
        self._now = now = cluster.require_quorum(options.timeout)
        self.state = state = read_state(cluster, now, options)
        self._wanted = wanted = choose(cluster.inventory, state)
        for text in wanted.warnings:
            caution(text)
        settings, notes = _new_settings(cluster, state, wanted.changes)
        self._settings, old = settings, state.settings
        plan = _differences(as_written(old, state.engine), as_written(settings, state.engine))
        plan += _consequences(state, settings) + notes
        plan += _about_preference(state, settings, is_named="failover.prefer_zone" in wanted.named)
        if not wanted.may_stop_writes:
            require_no_wait(now, state, settings)
        moves_vip = (old.vip_address, old.vip_interface) != (settings.vip_address, settings.vip_interface)
        if moves_vip:
            plan += config_vip.consequences(cluster.inventory, state, settings, caution)
        self._new_vip = settings.vip_address if moves_vip else ""
        self._is_for_log = settings != old and (bool(plan) or settings.mysqld != old.mysqld)
        self._variables = VariableChange(cluster, now, state, settings.mysqld, wanted.named, is_undo=wanted.is_undo)
        self.steps = self._variables.plan(caution) + plan

    def carry_out(self) -> None:
        """Change the settings, wait until they are in force, and print the result."""
        cluster, state, settings, options = self.cluster, self.state, self._settings, self._options
        named, done = self._wanted.named, self.steps + self._variables.try_out()
        if self._new_vip:
            config_vip.tell_interfaces(cluster.inventory, state)
        self._store()
        config_vip.renew_certificates(cluster.inventory, state, settings.vip_address)
        if "failover.prefer_zone" in named:
            prefer_again(cluster, options)
        missing = _wait_for_zones(cluster, state, settings, options, is_named="durability" in named)
        late = []
        is_asked_for = "acknowledge_from" in named or state.settings.acknowledge_from == "memory"
        if settings.acknowledge_from == "disk" and is_asked_for:
            late = wait_until_synced(cluster.api, state, timeout=options.timeout or SYNC_SECONDS)
        after, version = as_written(settings, state.engine), state.cluster_version
        value = {"changed": bool(done), "settings": after, "cluster_version": version, "not_yet_synced": late}
        lines, fields = self._variables.finish(state.settings_number + (settings != state.settings), options.timeout)
        result(
            done + lines or [UNCHANGED], value | fields | ({"waits_for": missing} if missing else {}), options.output
        )
        if missing:
            warn(f"durability is {settings.durability}, but not yet in force: {missing}. See `raftctl status`")
        if late:
            who = ", ".join(late)
            warn(f"the setting is changed, but {who} may still acknowledge from memory: see `raftctl status`")
        if self._new_vip:
            config_vip.wait_until_held(cluster, self._new_vip, options.timeout)

    def _store(self) -> None:
        state, settings, timeout = self.state, self._settings, self._options.timeout
        chosen = _chosen(state, settings, self._wanted.changes, self._wanted.named)
        body = SettingsRequest(by=requester(), replaces=state.settings_number, settings=settings, chosen=chosen)
        if self._is_for_log:
            with shown(lines=False) as progress, self._variables.on_trial(progress):
                if not self._wanted.may_stop_writes:  # a member may have failed during the question or the trial
                    now = self.cluster.require_quorum(timeout)
                    require_no_wait(now, read_state(self.cluster, now, self._options), settings)
                self.cluster.post(self._now, "/v1/settings", body, timeout or DECISION_SECONDS)
        elif chosen and not set(chosen) <= set(state.chosen.names):  # the values stay, and now are a person's
            body = replace(body, settings=asked_for(state))
            self.cluster.post(self._now, "/v1/settings", body, timeout or DECISION_SECONDS)


def _new_settings(cluster: Cluster, state: ClusterState, changes: Mapping[str, Any]) -> tuple[Settings, list[str]]:
    """Return the settings after `changes`, and what the plan says about durability. Raises RaftctlError."""
    settings = changed_settings(cluster.inventory, state.settings, changes)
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
    return [way_back(after)] if is_new and is_away(after) else []


def way_back(state: ClusterState) -> str:
    then = why_off(state) or f"raftctl switches over once that zone has been well for {wait_seconds(state):g} s"
    return f"the primary {state.last_primary} is outside zone {state.settings.failover_prefer_zone}: {then}"


def switches_back(cluster: Cluster, options: Options) -> bool:
    """Whether a zone is preferred, and no person has overruled that."""
    now = cluster.status(options.timeout)
    if not any(row.zone for row in now.members):
        return False
    state = read_state(cluster, now, options)
    return bool(state.settings.failover_prefer_zone) and not is_overruled(state)


def prefer_again(cluster: Cluster, options: Options) -> None:
    """Let the primary return to the preferred zone. The leader takes unchanged settings as that request."""
    now = cluster.status(options.timeout)
    if renewal(state := read_state(cluster, now, options), by=""):
        body = SettingsRequest(by=requester(), replaces=state.settings_number, settings=asked_for(state))
        cluster.post(now, "/v1/settings", body, options.timeout or DECISION_SECONDS)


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


def read_state(cluster: Cluster, now: ClusterStatus, options: Options) -> ClusterState:
    """Return the cluster state from the first member to answer. Raises NoQuorumError."""
    members, seconds = cluster.in_order(now), options.timeout or DECISION_SECONDS
    state = cluster.api.fetch(members, "/v1/member", seconds, MemberFacts).state
    if edge.has_risen(state) or not state.settings.failover_prefer_zone:
        return state
    return edge.with_facts(state, cluster.api.fetch(members, "/v1/history", seconds, list[HistoryEntry]))


def _differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    names = (name for name in after if not name.startswith("mysqld.") and after[name] != before[name])
    return [f"{name}: {as_text(before[name])} -> {as_text(after[name])}" for name in names]
