"""What `access recover` learns without a credential, and whether it may go on without the hosts that do not answer.

It reads each host's files as root, and asks the controller there with that host's own certificate."""

from __future__ import annotations

import dataclasses
import datetime as dt
import tempfile
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import msgspec

from raftctl import tls
from raftctl.bootstrap.credentials import cluster_ca, files
from raftctl.bootstrap.existing_cluster import check_members, newest_state
from raftctl.client.api import ApiClient, CallError, in_parallel
from raftctl.client.dial import dial_either_way
from raftctl.client.mysql_login import CALL_SECONDS
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, of_member
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.config import ControllerConfig, Secrets, parse_config, parse_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.planner.prediction.explanation import acknowledges
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.waiting import retry

_HOST_SECONDS: Final = 30.0  # with the SSH login
_RELOAD_SECONDS: Final = 3.0  # a controller may not have read the files of an interrupted run yet
_CHECK_INVENTORY: Final = "check the names, addresses and raftctl_dir of the hosts in the inventory"


@dataclasses.dataclass(frozen=True)
class Reached:
    """A host whose files root can read, and whose controller answers `api`. A witness has no `secrets`."""

    host: InventoryHost
    config: ControllerConfig
    authorities: bytes
    certificate: bytes
    secrets: Secrets | None
    api: ApiClient
    facts: MemberFacts

    @property
    def uid(self) -> str:
        return cluster_ca.uid_in(self.certificate) or ""

    @property
    def mysql_state(self) -> MySQLState | None:
        return self.facts.report.mysql.state if self.facts.report.mysql else None

    def accepts(self, other: Reached) -> bool:
        return cluster_ca.is_accepted(other.certificate, self.authorities, now=dt.datetime.now(dt.UTC))


@dataclasses.dataclass(frozen=True)
class Survey:
    """`inside`: the hosts that trust each other. `late`: those that missed a new CA. `absent`: the others, and why."""

    cluster: ClusterInventory
    inside: Mapping[str, Reached]
    late: Mapping[str, Reached]
    absent: Mapping[str, str]

    @property
    def reached(self) -> dict[str, Reached]:
        return {**self.inside, **self.late}

    @property
    def facts(self) -> dict[str, MemberFacts]:
        return {name: one.facts for name, one in self.inside.items()}

    @property
    def state(self) -> ClusterState:
        """Empty if all controllers have restarted, and have had no leader since."""
        return newest_state(self.facts.values()) or ClusterState()

    @property
    def issuers(self) -> bytes:
        """The CAs that the hosts need to accept each other. One of them may still trust a void CA as well."""
        hosts = self.inside.values()
        return cluster_ca.bundle(*(cluster_ca.issuer_of(one.certificate, one.authorities) for one in hosts))

    @property
    def cluster_id(self) -> str:
        return next(iter(self.inside.values())).config.cluster_id

    def only(self, names: Collection[str]) -> ClusterInventory:
        hosts = tuple(host for host in self.cluster.hosts if host.name in names)
        return msgspec.structs.replace(self.cluster, hosts=hosts)

    def again(self) -> Survey:
        """Ask the same hosts again. One that has missed a step must wait for the next run."""
        return survey(self.cluster, self.absent)


def survey(cluster: ClusterInventory, without: Mapping[str, str]) -> Survey:
    """Ask the hosts, and change nothing.

    Raises NoQuorumError without a majority of the voters, and RefusedError if the hosts are not this one cluster."""
    configs: dict[str, ControllerConfig] = {}

    def ask(host: InventoryHost) -> Reached | str:
        try:
            path = HostLayout(host.directory).config
            configs[host.name] = parse_config(_read(host, path), name=path)
            return _ask(cluster, host, configs[host.name])
        except RaftctlError as error:
            return of_member(host.name, error)
        except CallError as error:
            return f"its controller does not answer: {error}"

    answers = in_parallel({host.name: host for host in cluster.hosts if host.name not in without}, ask, _HOST_SECONDS)
    reached = {name: one for name, one in answers.items() if not isinstance(one, str)}
    absent = {**without, **{name: of_member(name, why) for name, why in answers.items() if isinstance(why, str)}}
    _require_one_cluster(cluster, dict(configs))
    if not _is_majority(reached, cluster.voters):
        raise NoQuorumError(
            f"only {len(reached.keys() & set(cluster.voters))} of the {len(cluster.voters)} voters can be reached",
            causes=absent.values(),
            hint="a majority must let you log in as root, and run its controllers. Then run the same command again",
        )
    inside = _inside(reached, cluster.voters)
    found = Survey(cluster, inside, {name: one for name, one in reached.items() if name not in inside}, absent)
    _require_agreement(found)
    return found


def _read(host: InventoryHost, path: str) -> bytes:
    data = reach(host).read_file(path)
    if data is None:
        raise RaftctlError(f"it has no {path}")
    return data


def _ask(cluster: ClusterInventory, host: InventoryHost, config: ControllerConfig) -> Reached:
    layout = HostLayout(host.directory)
    secrets = parse_secrets(_read(host, layout.secrets), name=layout.secrets) if config.mysql else None
    own = {Path(path).name: _read(host, path) for path in (layout.authority, layout.certificate, layout.key)}
    with tempfile.TemporaryDirectory(prefix="raftctl-") as directory:  # `ssl` reads a key only from a file
        files.save(Path(directory), own)
        api = ApiClient(tls.client_context(*(Path(directory, name) for name in own)), dial=dial_either_way(cluster))
    api.keeps = False
    facts = retry(
        lambda: api.get(host.member, "/v1/member", CALL_SECONDS, MemberFacts), CallError, timeout=_RELOAD_SECONDS
    )
    authorities, certificate, _ = own.values()
    return Reached(host, config, authorities, certificate, secrets, api, facts)


def _is_majority(names: Collection[str], voters: Collection[str]) -> bool:
    return 2 * len(set(names) & set(voters)) > len(voters)


def _inside(reached: Mapping[str, Reached], voters: Collection[str]) -> dict[str, Reached]:
    """Return the hosts that trust each other and are a majority, else those with the newest CA."""

    def circle(one: Reached) -> dict[str, Reached]:
        return {name: other for name, other in reached.items() if one.accepts(other) and other.accepts(one)}

    def rank(one: Reached) -> tuple[bool, dt.datetime, int]:
        return _is_majority(circle(one), voters), cluster_ca.valid_from(one.authorities), len(circle(one))

    return circle(max(reached.values(), key=rank))


def _require_one_cluster(cluster: ClusterInventory, configs: Mapping[str, ControllerConfig]) -> None:
    is_named = all((config.cluster, config.node) == (cluster.name, name) for name, config in configs.items())
    if not is_named or len({config.cluster_id for config in configs.values()}) > 1:
        causes = [f"{name} is {c.node} of {c.cluster}, with the id {c.cluster_id}" for name, c in configs.items()]
        text = f"the hosts are not all members of one cluster {cluster.name}"
        raise RefusedError(text, reason="other-cluster", causes=sorted(causes), hint=_CHECK_INVENTORY)


def _require_agreement(found: Survey) -> None:
    state = found.state
    states = [one.facts.state for one in found.reached.values()]
    if state.members and any(one.incarnation >= state.incarnation and one.branch != state.branch for one in states):
        text = "the hosts disagree: `force-members` has made two clusters of them"
        raise RefusedError(text, reason="two-branches", hint="stop one side, see docs/operate/recovery.md")
    if not state.members or not any(facts.raft.leader for facts in found.facts.values()):
        return  # the list of members may be out of date
    check_members(found.cluster, state.members)
    if former := [name for name, one in found.reached.items() if one.uid != state.members[name].uid]:
        text = f"{', '.join(former)}: this is a removed host, not today's member of that name"
        raise RefusedError(text, reason="other-cluster", hint=_CHECK_INVENTORY)


# --- going on without the other hosts -----------------------------------------------------------------


def working(state: ClusterState, facts: Mapping[str, MemberFacts]) -> list[str]:
    """Return the members whose replication can change its password now."""
    return [
        name
        for name, one in facts.items()
        if one.report.mysql and one.report.mysql.state in (MySQLState.PRIMARY, MySQLState.REPLICA)
        if name not in (*state.drains, *state.rebuilds, *state.locked)
    ]


def successors(state: ClusterState, facts: Mapping[str, MemberFacts]) -> list[str]:
    """Return the working replicas of the sync set, by their priority."""
    names = [name for name in working(state, facts) if name in state.sync_set and name != state.primary]
    names = [name for name in names if acknowledges(state, facts[name].report) or _is_writable(facts[name])]
    return sorted(names, key=lambda name: (-state.members[name].priority, name))


def _is_writable(facts: MemberFacts) -> bool:
    return facts.report.mysql is not None and facts.report.mysql.state is MySQLState.PRIMARY


def why_writes_would_stop(state: ClusterState, facts: Mapping[str, MemberFacts], *, may_switch: bool) -> str:
    """Return why the members in `facts` cannot go on writing by themselves, "" if they can.

    `may_switch`: if the primary is not among them, a switchover comes first."""
    leaders = {one.raft.leader for one in facts.values()} - {""}
    linked = (facts.keys() & {name, *one.connected} for name, one in facts.items() if name in one.raft.voters)
    voters = max(facts.values(), key=lambda one: one.raft.applied_index).raft.voters
    if not leaders or not any(_is_majority(names, voters) for names in linked):
        return f"the controllers of {', '.join(facts)} have no quorum among themselves"
    if state.phase is not Phase.STEADY or state.leaving or state.retiring:
        return "a change of the primary or of a member is in progress"
    replicas = successors(state, facts)
    if state.primary in facts:
        if state.primary not in working(state, facts):
            return f"the primary, {state.primary}, is drained or accepts no writes"
        replicas = [name for name in replicas if name not in state.passive]
    elif not (may_switch and replicas and any(state.primary in one.connected for one in facts.values())):
        return f"the primary, {state.primary}, is out of reach"
    elif not leaders <= facts.keys():
        return f"the primary, {state.primary}, is out of reach, and so is the leader that could switch over"
    else:
        replicas = replicas[1:]
    if len(replicas) < (needed := max(state.required_acks, state.source_acks)):
        return f"commits need {needed} of the replicas, but {len(replicas)} would be in reach, working and not drained"
    return ""
