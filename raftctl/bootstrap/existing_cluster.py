"""Compare the inventory with a cluster that already runs.

Bootstrap never changes the settings or members of a running cluster. If the inventory has other settings, bootstrap
names the command that applies them. If it has other members, bootstrap refuses: controllers with different lists could
form two majorities."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping

import msgspec

from raftctl.bootstrap.checks.finding import Finding, warning
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.credentials.files import is_replacing_passwords
from raftctl.bootstrap.on_host import run_on_host
from raftctl.client.api import ApiClient
from raftctl.client.waiting import CALL_SECONDS, FIRST_CALL_SECONDS
from raftctl.cluster.codec import from_json
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, Member, Phase
from raftctl.cluster.versions import Versioned, require_known
from raftctl.errors import HostError, NoQuorumError, RefusedError, of_member
from raftctl.inventory.differences import differing_settings, other_differences
from raftctl.inventory.model import ClusterInventory, InventoryHost, mysql_ports
from raftctl.member_files.config import Secrets, dump_secrets
from raftctl.reports.facts import MemberFacts
from raftctl.secret import fingerprint


def newest_state(answers: Iterable[MemberFacts | str]) -> ClusterState | None:
    """Return the newest cluster state in the answers, None if none is initialized yet.

    Raises LaterFormatError if this program is too old to change the cluster."""
    facts = [fact for fact in answers if not isinstance(fact, str) and fact.state.phase is not Phase.UNINITIALIZED]
    newest = max(facts, key=lambda fact: (fact.state.incarnation, fact.raft.applied_index), default=None)
    if newest is None:
        return None
    require_known(newest.state)
    return newest.state


class _Outline(Versioned):
    """The part of the state that every release tells alike. A later one may have other phases."""

    phase: str = Phase.UNINITIALIZED

    @property
    def is_formed(self) -> bool:
        return self.phase != Phase.UNINITIALIZED


class _OfAnyRelease(msgspec.Struct):
    state: _Outline


def refuse_later_cluster(api: ApiClient, members: Mapping[str, Member]) -> None:
    """Raise LaterFormatError if this program is too old for the cluster, even if it cannot read the full answers."""
    for answer in api.fetch_all(members, "/v1/member", FIRST_CALL_SECONDS, _OfAnyRelease).values():
        if not isinstance(answer, str):
            require_known(answer.state)


def reports_old_version(api: ApiClient, members: Mapping[str, Member]) -> bool:
    """Whether the controllers that answer say that the cluster version has yet to rise."""
    answers = api.fetch_all(members, "/v1/member", CALL_SECONDS, _OfAnyRelease).values()
    return _await_rise(answer.state for answer in answers if not isinstance(answer, str))


def logs_old_version(cluster: ClusterInventory, facts: Mapping[str, HostFacts]) -> bool:
    """Whether the hosts' Raft logs say that. For when no controller tells."""
    states = []
    for found in facts.values():
        with contextlib.suppress(HostError):
            if found.has_log and found.config:
                states.append(_logged(cluster.host(found.name)))
    return _await_rise(states)


def _await_rise(states: Iterable[_Outline]) -> bool:
    versions = [state.cluster_version for state in states if state.is_formed]
    return bool(versions) and max(versions) < CLUSTER_VERSION


def current_state(api: ApiClient, cluster: ClusterInventory) -> ClusterState:
    """Return the cluster's state.

    Raises RefusedError if the cluster's members differ from the inventory, or if a member does not answer."""
    answers = api.fetch_all(cluster.members(), "/v1/member", FIRST_CALL_SECONDS, MemberFacts)
    silent = {name: answer for name, answer in answers.items() if isinstance(answer, str)}
    state = newest_state(answers.values())
    if state is None:
        causes = [of_member(name, silent.get(name, "not initialized")) for name in answers]
        raise NoQuorumError("no controller reports the cluster's state", causes=causes, hint="see `raftctl status`")
    check_members(cluster, state.members)
    for name, error in silent.items():
        raise RefusedError(
            f"{name} does not answer",
            reason="not-reporting",
            causes=[error],
            hint=f"start it. If it is lost, run `raftctl member remove {name}` and delete it from the inventory",
        )
    return state


def configured_members(facts: Iterable[HostFacts]) -> dict[str, Member]:
    """Return all members that are listed in any controller's configuration."""
    return {name: member for found in facts if found.config for name, member in found.config.peers.items()}


def with_uids(listed: Mapping[str, Member], known: Mapping[str, Member]) -> dict[str, Member]:
    """Return the inventory's members (`listed`), each with its unique id from `known`."""
    uids = {name: member.uid for name, member in known.items()}
    return {name: msgspec.structs.replace(member, uid=uids.get(name, "")) for name, member in listed.items()}


def check_members(cluster: ClusterInventory, existing: Mapping[str, Member]) -> None:
    """Refuse an inventory with other members than `existing`. Raises RefusedError."""
    listed = cluster.with_ports(mysql_ports(existing)).members()
    differences = [f"{name} is not in the inventory" for name in sorted(existing.keys() - listed.keys())]
    differences += [f"{name} is not in the cluster" for name in sorted(listed.keys() - existing.keys())]
    for name in sorted(listed.keys() & existing.keys()):
        new, old = _identity(listed[name]), _identity(existing[name])
        changed = [f"{what} {old[what]}, not {new[what]}" for what in new if new[what] != old[what]]
        differences += [f"in the cluster, {name} has {change}" for change in changed]
    if not differences:
        return
    if _places(listed) == _places(existing):
        hint = (
            "write the cluster's raftctl_role and raftctl_vote into the inventory, or see `raftctl member set --help`"
        )
    else:
        hint = (
            "change the members (see `raftctl member --help`), or give a host its address in the cluster "
            "with raftctl_address. If all hosts have new addresses, see docs/operate/operations.md. "
            "If the cluster never worked, delete raftctl_dir on its hosts and run `raftctl bootstrap` again"
        )
    text = "the members of the running cluster differ from the inventory"
    raise RefusedError(text, reason="members-differ", causes=differences, hint=hint)


def _places(members: Mapping[str, Member]) -> dict[str, tuple[str, str, str | None]]:
    return {name: (member.raft, member.api, member.mysql) for name, member in members.items()}


def check_configured(cluster: ClusterInventory, facts: Mapping[str, HostFacts], state: ClusterState | None) -> None:
    """If the cluster already exists, refuse any host that has no controller.

    Such a host must join with `raftctl member add`. If bootstrap set it up, it could vote twice in one Raft election,
    because its earlier votes are lost. The cluster would also overwrite its data. Raises RefusedError, HostError."""
    new = [name for name, found in facts.items() if found.config is None]
    if not new:
        return
    # Without a majority, a restarted controller has no state. But its Raft log shows if the cluster was initialized.
    old = [
        name
        for name, found in facts.items()
        if found.config and (state or (found.has_log and _has_worked(cluster.host(name))))
    ]
    if not old:
        return
    name, where = new[0], ", ".join(old)
    voters = {member.name for member in cluster.members().values() if member.vote}
    if state is not None and name in state.joining:
        hint = f"run `raftctl member add {name}` again"
    elif 2 * len(voters.intersection(old)) <= len(voters):
        hint = f"if you have uninstalled raftctl, do it on {where} too: playbooks/uninstall.yml with "
        hint += f"`--limit {','.join(old)}`. If the other hosts were lost, see docs/operate/recovery.md"
    else:
        hint = f"run `raftctl member remove {name}`, then `raftctl member add {name}`"
    what = f"{name} has no controller, but the cluster already exists on {where}"
    raise RefusedError(what, reason="not-set-up", hint=hint)


def is_formed(cluster: ClusterInventory, facts: Mapping[str, HostFacts]) -> bool:
    """Whether a cluster was initialized on these hosts, even if no controller answers now. Raises HostError."""
    members = [found for found in facts.values() if found.has_log and not found.is_new]
    return any(found.config is None or _has_worked(cluster.host(found.name)) for found in members)


def _has_worked(host: InventoryHost) -> bool:
    """Whether the host's Raft log is from an initialized cluster. Raises HostError."""
    return _logged(host).is_formed


def _logged(host: InventoryHost) -> _Outline:
    logged: _Outline = from_json(run_on_host(host, "log-state"), _Outline)
    return logged


def check_passwords(cluster: ClusterInventory, facts: Mapping[str, HostFacts], ours: Secrets) -> None:
    """Refuse if at least half of the hosts have other MySQL passwords than this machine.

    Otherwise bootstrap could install outdated passwords again. Raises RefusedError."""
    secrets = {name: found.secrets for name, found in facts.items() if found.secrets is not None}
    used = {name: _fingerprint(theirs) for name, theirs in secrets.items() if theirs.cluster_id == ours.cluster_id}
    _require_ours(cluster, used, ours)


def check_passwords_in_use(cluster: ClusterInventory, answers: Iterable[MemberFacts], ours: Secrets) -> None:
    """Raise RefusedError if the controllers' answers show that our passwords are outdated."""
    _require_ours(cluster, {facts.node: facts.secrets for facts in answers if facts.secrets}, ours)


def _require_ours(cluster: ClusterInventory, used: Mapping[str, str], ours: Secrets) -> None:
    """Refuse if the passwords on at least half of the hosts differ from `ours`.

    `used` has a hash of each host's passwords. A few hosts may have old passwords, for example after a restore.
    During a password rotation, this function never refuses."""
    others = [name for name, secrets in used.items() if secrets != _fingerprint(ours)]
    if others and 2 * len(others) >= len(used) and not is_replacing_passwords(cluster.credentials):
        raise RefusedError(
            f"the MySQL passwords on {', '.join(others)} differ from those in {cluster.credentials}",
            reason="other-passwords",
            hint="copy that directory from the machine where you last ran `raftctl rotate passwords`. "
            "If you have no such copy, or if these hosts have missed a recovery, run `raftctl access recover`",
        )


def _fingerprint(secrets: Secrets) -> str:
    return fingerprint(dump_secrets(secrets))


def _identity(member: Member) -> dict[str, str]:
    mysql = member.mysql or "none"
    addresses = {"Raft address": member.raft, "API address": member.api, "MySQL address": mysql}
    return {"role": member.role, "raftctl_vote": str(member.vote).lower(), **addresses}


def unapplied_settings(cluster: ClusterInventory, state: ClusterState) -> list[Finding]:
    """Return a warning for each value that the inventory names, and that differs from the running cluster's."""
    found = [(one, "run `raftctl config apply`") for one in differing_settings(cluster, asked_for(state))]
    return [warning(cluster.name, "settings", str(one), fix) for one, fix in found + other_differences(cluster, state)]
