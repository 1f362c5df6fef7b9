"""Check the backups' repository from all hosts with MySQL, and create it. Nothing else in raftctl creates one."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.bootstrap.backups import settings_for
from raftctl.bootstrap.checks import backup_checks as checks
from raftctl.bootstrap.checks.backup_facts import BackupFacts, HostRestic, gather, identity_on, installed_settings
from raftctl.bootstrap.checks.finding import Finding, Severity, failure, failures, warning
from raftctl.bootstrap.checks.script import ask_hosts
from raftctl.bootstrap.set_up import PreflightError
from raftctl.client.waiting import on_all
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError, RefusedError
from raftctl.inventory.backup_settings import why_keep_is_ambiguous
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.migrations.files import default_work_dir_moves
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.reports.backups import Lineage
from raftctl.runner.steps import Step
from raftctl.secret import masked_url
from raftctl.waiting import COMMAND_SECONDS, wait_until

REPOSITORY_SECONDS: Final = 30.0
REPAIR_SECONDS: Final = 10.0  # how long the repository may delay the repair of a cluster
_CREATE_SECONDS: Final = 120.0
_VISIBLE_SECONDS: Final = 65.0  # NFS remembers for up to a minute that a file does not exist


class BackupSurvey:
    """Asks the hosts of `servers`, and writes nothing, not even a lock. Without backups, it asks and finds nothing.

    `is_formed`: the cluster exists. `repairs`: somebody waits for that. Raises UsageError if the operator's files are
    invalid, and HostError if a sandbox cannot get restic."""

    def __init__(
        self, cluster: ClusterInventory, servers: Mapping[str, ServerFacts], *, is_formed: bool, repairs: bool
    ) -> None:
        self._cluster, self._servers, self._is_formed = cluster, servers, is_formed
        self._wanted = {host.name: one for host in cluster.hosts if (one := settings_for(cluster, host))}
        hosts = [cluster.host(name) for name in self._wanted if name in servers]
        self._moving: set[str] = set()  # the hosts whose work_dir changes only because its default has
        self._same_work_dir: set[str] = set()
        has_them = list(ask_hosts(hosts, self._has_settings, COMMAND_SECONDS).values())
        # One host may have lost its file, or have got new settings early from `member add`.
        self._is_in_use = is_formed and has_them.count(True) >= max(has_them.count(False), 1)
        self._seconds = REPAIR_SECONDS if repairs and self._is_in_use else REPOSITORY_SECONDS
        self._answers = ask_hosts(hosts, self._gather, self._seconds + 2 * COMMAND_SECONDS)
        self._facts = {name: one for name, one in self._answers.items() if not isinstance(one, str)}
        self._opening = [name for name, one in self._facts.items() if one.identity]

    def _has_settings(self, host: InventoryHost) -> bool:
        installed, wanted = installed_settings(host), self._wanted[host.name]
        if installed and host.services and self._cluster.backup and not self._cluster.backup.restic:
            installed = replace(installed, restic=wanted.restic)  # it depends on the operator's PATH
        if installed and installed.work_dir == wanted.work_dir:
            self._same_work_dir.add(host.name)
        if installed and default_work_dir_moves(installed.work_dir, wanted.work_dir):
            self._moving.add(host.name)
            installed = replace(installed, work_dir=wanted.work_dir)
        return installed == wanted

    def _gather(self, host: InventoryHost) -> BackupFacts:
        return gather(host, self._wanted[host.name], self._servers[host.name].variables, self._seconds)

    def findings(self, cluster_id: str) -> list[Finding]:
        found = [*self._of_hosts(self._answers), *self._of_repository(), *self._of_data(), *self._of_owner(cluster_id)]
        return [*self._of_retention(), *found]

    def for_bootstrap(self, cluster_id: str) -> list[Finding]:
        """Only new settings must work: broken backups are no reason to leave a cluster unrepaired."""
        found = self.findings(cluster_id)
        if not self._is_in_use:
            return found
        new = [one for one in self._of_hosts(sorted(self._moving)) if one.check == "work_dir"]
        return [*_as_warnings([one for one in found if one not in new]), *new]

    def for_newcomer(self, name: str, cluster_id: str) -> list[Finding]:
        """It fails only for what is wrong with this host, or with settings that the members do not have."""
        if name not in self._answers:
            return []
        seen, mine = [*self._of_retention(), *self._of_repository()], self._facts.get(name)
        theirs = {self._facts[other].identity for other in self._opening if other != name}
        if self._is_in_use and (not theirs or (mine and mine.identity in theirs)):
            seen = _as_warnings(seen)
        elif not self._is_in_use:
            what = "the members have other backup settings than the inventory"
            seen.append(warning(self._cluster.name, "backup", what, "run `raftctl bootstrap` afterwards"))
        return [*self._of_hosts([name]), *seen, *_as_warnings(self._of_data()), *self._of_owner(cluster_id)]

    def _of_hosts(self, names: Collection[str]) -> Iterator[Finding]:
        data_bytes = max((server.data_bytes for server in self._servers.values()), default=0)
        for name in names:
            if isinstance(found := self._answers[name], str):
                yield failure(name, "backup", f"cannot check it for backups: {found}", "check backup.work_dir there")
            else:
                yield from checks.check_programs(name, found)
                is_in_use = self._is_in_use and name not in self._moving
                is_new = name not in self._same_work_dir
                yield from checks.check_work_dir(name, found, data_bytes, is_in_use=is_in_use, is_new=is_new)

    def _of_retention(self) -> Iterator[Finding]:
        if wrong := why_keep_is_ambiguous(self._cluster.backup):
            yield failure(self._cluster.name, "backup", *wrong)

    def _of_repository(self) -> Iterator[Finding]:
        return checks.check_repository(self._cluster.name, self._facts, is_in_use=self._is_in_use)

    def _of_data(self) -> Iterator[Finding]:
        return checks.check_contents(self._cluster.name, self._servers if self._wanted else {})

    def _of_owner(self, cluster_id: str) -> Iterator[Finding]:
        if not self._opening:
            return
        name = self._opening[0]
        try:
            catalog = HostRestic(self._cluster.host(name), self._wanted[name], self._seconds).catalog()
        except RaftctlError as error:
            yield warning(name, "repository", str(error), error.hint)
            return
        lineage = Lineage(cluster_id=cluster_id, founded=0 if self._is_formed else -1)  # any time; none of the past
        executed = GTIDSet.union_of(server.gtid_executed for server in self._servers.values())
        yield from checks.check_owner(self._cluster.name, catalog, lineage, executed)

    def steps(self, warnings: list[Finding]) -> Iterator[Step]:
        """Create the repository if restic says on every host that there is none. The step may add to `warnings`."""
        have_answered = [name for name, found in self._facts.items() if found.has_answer] == list(self._wanted)
        if self._wanted and have_answered and not self._opening and not failures(self._of_repository()):
            where = masked_url(next(iter(self._wanted.values())).repository.reveal())
            plan = f"repository created: {where}. Keep a copy of its password: nobody can restore without it"
            yield Step(partial(self._create, warnings), f"creating the repository {where}", plan=[plan])

    def _create(self, warnings: list[Finding]) -> None:
        first, *others = map(self._cluster.host, self._wanted)
        restic = HostRestic(first, self._wanted[first.name], _CREATE_SECONDS)
        try:
            restic.create()
            on_all(partial(self._require_visible, restic.identity(), first.name), others)
        except RaftctlError as error:
            if not self._is_in_use:
                raise PreflightError([failure(first.name, "repository", str(error), error.hint)]) from None
            warnings.append(warning(self._cluster.name, "repository", str(error), error.hint))

    def _require_visible(self, identity: str, creator: str, host: InventoryHost) -> None:
        seen = partial(identity_on, host, self._wanted[host.name], REPOSITORY_SECONDS)
        if not wait_until(lambda: seen() == identity, timeout=_VISIBLE_SECONDS, every=2.0):
            what = f"{host.name} does not see the repository that {creator} has created"
            raise RefusedError(what, reason="repository-not-shared", hint=checks.SHARE)


def _as_warnings(findings: Iterable[Finding]) -> list[Finding]:
    return [replace(one, severity=Severity.WARN) if one.severity is Severity.FAIL else one for one in findings]
