"""`publish`, seen from the operator's machine: try it from each data host, copy it there, and take a record over.

All calls to DNS and Consul go through a host, because 127.0.0.1:8500 means its agent, and firewalls differ."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from raftctl.bootstrap import formation
from raftctl.bootstrap.checks.finding import Finding, failure, passed, warning
from raftctl.bootstrap.install.system import HostFile
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.client import waiting
from raftctl.client.dial import api_of
from raftctl.cluster.names import consul_service, is_address
from raftctl.cluster.state import ClusterState, Member
from raftctl.errors import HostError, RaftctlError, UsageError
from raftctl.hosts.base import python_command
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.inventory.publish_settings import HINT, Publishing, read_publishing, written_publish
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.publish import dump_publishing
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.publish.base import Found, PublishError, Record
from raftctl.publish.consul_record import resolves
from raftctl.publish.records import records_of
from raftctl.reports.facts import MemberFacts
from raftctl.reports.publishing import CONSUL, PROGRAM, Primary, RecordState, Stamp, Standing, owner_of, standing_of
from raftctl.runner.steps import Step
from raftctl.waiting import ANSWER_SECONDS

CHECK: Final = "publish"
_RELAY: Final = program_source("relay_tcp")
_ANY_IPV4: Final = "192.0.2.1"  # in a rehearsal, which writes nothing
_PUBLISHED_SECONDS: Final = 20.0
_TAKE_IT: Final = (
    "give this cluster a name of its own under `publish`. To send the other cluster's applications here instead, "
    "run `raftctl bootstrap --take-over-name`"
)


def publish_files(cluster: ClusterInventory, host: InventoryHost) -> list[HostFile]:
    """Return the file with the settings; none if the host has never had any. Raises UsageError and HostError."""
    path = HostLayout(host.directory).publish
    wanted = dump_publishing(read_publishing(cluster.publish)) if host.has_mysql else b""
    return [HostFile(path, wanted, 0o600)] if wanted or reach(host).read_file(path) else []


def check_servers(cluster: ClusterInventory, servers: Mapping[str, ServerFacts]) -> Iterator[Finding]:
    """Warn of a mysqld that cannot tell which sessions it has refused a write."""
    for name, server in servers.items() if written_publish(cluster.publish) else ():
        if server.variables.get("performance_schema_error_size") == "0":
            what = "performance_schema counts no errors, so pools stay connected here after a change of primary"
            yield warning(name, CHECK, what, "remove performance_schema_error_size from the option file, and restart")


def _dial(host: InventoryHost, server: str, port: int, timeout: float) -> socket.socket:
    machine = reach(host)
    relay = python_command(sys.executable if host.services else machine.python, _RELAY, server, str(port), str(timeout))
    argv = [*in_its_network(host, may_share=True), *relay]
    return machine.dial_program(argv, what="no connection", timeout=timeout + ANSWER_SECONDS)


class _Seen(NamedTuple):
    record: Record[Any]
    found: Found[Any]


class PublishSurvey:
    """What `hosts` find at the servers. It changes nothing, until its steps run.

    A server that is down fails `doctor`. It must not keep bootstrap (`repairs`) from a host that has these settings
    already, or a lost member from being replaced (`joins`)."""

    def __init__(
        self, cluster: ClusterInventory, hosts: Sequence[InventoryHost], *, repairs: bool = False, joins: bool = False
    ) -> None:
        self._cluster, self._repairs, self._joins = cluster, repairs, joins
        self._places: dict[str, set[str]] = {}  # by target: where the hosts' writes go
        self._seen: dict[str, _Seen] = {}  # by target
        self.findings: list[Finding] = []
        try:
            self._settings = read_publishing(cluster.publish)
        except UsageError as error:
            self._settings = Publishing()
            self.findings.append(failure(cluster.name, CHECK, str(error), error.hint))
        if self._settings.dns or self._settings.consul:
            waiting.on_all(self._try_from, [host for host in hosts if host.has_mysql])
            self.findings.sort(key=lambda finding: finding.host)
            self.findings += [*self._check_reach(), *self._check_service_name()]

    def _try_from(self, host: InventoryHost) -> None:
        primary = Primary(host.address, host.address if is_address(host.address) else _ANY_IPV4, host.mysql_port)
        for record in records_of(self._settings, self._cluster.name, partial(_dial, host)):
            try:
                found = record.read()
                self._places.setdefault(record.target, set()).add(record.rehearse(primary))
            except PublishError as error:
                report = warning if self._joins or (self._repairs and self._has_settings(host)) else failure
                self.findings.append(report(host.name, CHECK, str(error), error.hint))
            else:
                self._seen.setdefault(record.target, _Seen(record, found))
                self.findings.append(passed(host.name, CHECK, f"it may write {record.title}"))

    def _has_settings(self, host: InventoryHost) -> bool:
        try:
            return reach(host).read_file(HostLayout(host.directory).publish) == dump_publishing(self._settings)
        except HostError:
            return False

    def _is_set_up(self) -> bool:
        return any(self._has_settings(host) for host in self._cluster.hosts if host.has_mysql)

    def _check_service_name(self) -> Iterator[Finding]:
        """A cluster that already publishes keeps its keys, which work with any name."""
        if self._settings.consul and not resolves(service := consul_service(self._cluster.name)):
            what = f"{service}.service.consul cannot resolve: Consul needs a name without dots, of up to 63 characters"
            fix = "use publish.dns or publish.program, or give the cluster a name that fits before you set it up"
            report = warning if self._joins or self._uses_consul() else failure
            yield report(self._cluster.name, CHECK, what, fix)

    def _uses_consul(self) -> bool:
        """Whether the cluster publishes there already. The stamp also shows that when the token is being replaced."""
        seen = self._seen.get(CONSUL)
        return (seen is not None and seen.found.stamp is not None) or self._is_set_up()

    def _check_reach(self) -> Iterator[Finding]:
        for places in (sorted(places) for places in self._places.values() if len(places) > 1):
            what = f"the members write to {' and '.join(places)}, so all but the primary's would keep an old record"
            yield warning(self._cluster.name, CHECK, what, "name an agent of one datacenter in publish.consul.address")
        ports = sorted({host.mysql_port for host in self._cluster.hosts if host.has_mysql})
        if self._settings.dns and len(ports) > 1:
            what = f"a DNS name has no port, and the members use different ones: {', '.join(map(str, ports))}"
            yield warning(self._cluster.name, CHECK, what, f"give them the same port, or use HAProxy; {HINT}")

    def _not_ours(self, own: Stamp) -> Iterator[tuple[_Seen, str]]:
        """Yield the records that a person must agree to replace, each with what it is now."""
        for _, seen in sorted(self._seen.items()):
            stamp, leads = seen.found.stamp, f"leads to {seen.found.leads_to or 'nothing'}"
            if stamp is None and seen.found.leads_to:
                yield seen, f"{seen.record.title} was not written by raftctl, and {leads}"
            elif stamp is not None and standing_of(stamp, own) is not Standing.OURS:
                yield seen, f"{seen.record.title} belongs to {owner_of(stamp, own)}, and {leads}"

    def _is_in_use_elsewhere(self, seen: _Seen) -> bool:
        """Whether another cluster's record leads to a host of its own. Nobody can tell that such a host is gone."""
        own = {place for host in self._cluster.hosts for place in (host.address, host.member.mysql)}
        return seen.found.stamp is not None and bool(seen.found.places - own)

    def owner_findings(self, cluster_id: str, state: ClusterState | None) -> Iterator[Finding]:
        """`state` must have been read after this survey: else a failover in between looks like a later cluster."""
        for seen, text in self._not_ours(self._own(cluster_id, state)):
            fix = "`raftctl bootstrap` takes it over. First stop whatever else writes it"
            yield warning(self._cluster.name, CHECK, text, _TAKE_IT if self._is_in_use_elsewhere(seen) else fix)

    def spare_other_clusters(self, cluster_id: str, state: ClusterState | None) -> list[Finding]:
        """Leave the records that another cluster uses out of `steps`. They stop bootstrap only if `publish` is new."""
        found = []
        for seen, text in list(self._not_ours(self._own(cluster_id, state))):
            if self._is_in_use_elsewhere(seen):
                del self._seen[seen.record.target]
                is_set_up = self._is_set_up()
                # While no controller answers, the cluster's own record looks like a later one.
                may_be_ours = state is None and seen.found.stamp and seen.found.stamp.cluster_id == cluster_id
                if not (is_set_up and may_be_ours):
                    found.append((warning if is_set_up else failure)(self._cluster.name, CHECK, text, _TAKE_IT))
        return found

    def newcomer_findings(self) -> list[Finding]:
        """The new member would replace a record without a stamp, and only bootstrap asks before that."""
        fix = "run `raftctl bootstrap` first: it takes the record over"
        return self.findings + [
            failure(self._cluster.name, CHECK, f"{seen.record.title} was not written by raftctl", fix)
            for seen in self._seen.values()
            if seen.found.stamp is None and seen.found.leads_to
        ]

    def _own(self, cluster_id: str, state: ClusterState | None) -> Stamp:
        return Stamp.of(self._cluster.name, cluster_id, state or ClusterState())

    def steps(
        self, cluster_id: str, state: ClusterState | None, members: Mapping[str, Member], warnings: list[Finding]
    ) -> Iterator[Step]:
        """Yield bootstrap's last step. `state`: as for `owner_findings`; None for a new cluster."""
        taken = list(self._not_ours(self._own(cluster_id, state)))
        plan = [f"{text}: taken over, so that it leads to the primary of {self._cluster.name}" for _, text in taken]

        def publish() -> None:
            leader = formation.wait_for_leader(api_of(self._cluster), members, timeout=_PUBLISHED_SECONDS)
            for seen, _ in taken:
                _take_over(seen, self._own(cluster_id, leader.state))
            if primary := members.get(leader.state.primary):
                api, problem = api_of(self._cluster), partial(_unpublished, waits_for_records=bool(self._seen))
                if text := waiting.wait_for_member(api, primary, timeout=_PUBLISHED_SECONDS, problem=problem):
                    warnings.append(warning(primary.name, CHECK, text, "see `raftctl status`"))

        if self._settings:
            yield Step(publish, "waiting until the primary is published", plan=plan)


def _take_over(seen: _Seen, own: Stamp) -> None:
    """Replace only the stamp: the primary's controller then writes its address, as after a failover."""
    approved, found = seen.found.stamp, seen.record.read()
    if found.stamp is None or standing_of(found.stamp, own).may_be_replaced:
        return
    if approved is None and found.stamp.cluster_id == own.cluster_id:  # written after a failover just now
        return
    if found.stamp != approved or not seen.record.write(found, own, None):
        what = f"{seen.record.title} was not taken over: somebody else has written it meanwhile"
        raise RaftctlError(what, hint="stop whatever else writes it, and run the same command again")


def _unpublished(facts: MemberFacts, *, waits_for_records: bool) -> str:
    """A program may run for long, and a server that was down a moment ago has its warning already."""
    if not facts.published:
        return "its controller publishes nothing yet"
    late = [one for one in facts.published if one.outcome is not RecordState.RIGHT]
    return "; ".join(one.text for one in late if waits_for_records or one.target == PROGRAM)
