"""Choose the machine for a backup job, and wait for the archive.

The cluster is only asked for advice: the inventory, the repository and its password are enough to read backups."""

from __future__ import annotations

import contextlib
import functools
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.backup.jobs import Hurry, Job, StoreVerification, explained
from raftctl.backup.restoring.restore_point import Target, not_archived
from raftctl.backup.scratch_server import Mysqld, Progress
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Route
from raftctl.backup.storage.stored import Verification
from raftctl.bootstrap.backups import settings_for, with_own_access
from raftctl.client.cluster import Cluster, open_cluster
from raftctl.client.lookup import managed_cluster
from raftctl.client.selection import Selection
from raftctl.cluster.state import ClusterState
from raftctl.errors import RaftctlError, RefusedError, UsageError, of_member
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.operations.backup_jobs import run_on_member
from raftctl.planner.backup_duties import Reports, base_candidates, base_member, committed, last_rebuild, newest_summary
from raftctl.reports.backups import Summary, VerificationResult
from raftctl.reports.facts import MemberFacts, MemberReport
from raftctl.waiting import Deadline

Place = InventoryHost | None  # None is this machine

CANDIDATE_SECONDS: Final = 30.0
BASE_SECONDS: Final = 180.0
ROUND_SECONDS: Final = 30.0  # how much longer than its interval the archive may take
REPORT_SECONDS: Final = 1.5  # until a commit shows in the primary's report
_ASK_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.3
# Another machine may not have these troubles.
_OF_THE_PLACE: Final = (
    *("no-repository", "repository", "stalled", "no-zstd", "other-version", "job-failed"),
    *("no-mysqld", "mysql-version", "no-keyring"),
)


class Seen(NamedTuple):
    """The newest state, and the reports of the members that answer."""

    state: ClusterState
    reports: dict[str, MemberReport]

    @property
    def archiver(self) -> str:
        jobs = {name: report.backup.archive for name, report in self.reports.items() if report.backup}
        return next((name for name, job in jobs.items() if job.runs and not job.error), self.state.last_primary)


def name_of(place: Place) -> str:
    return place.name if place else "this machine"


class Places:
    """`on`: the only member to use. `scratch` and `find_mysqld` are for this machine. Calls raise RaftctlError.

    `source`: another cluster in the repository, whose backups the jobs are to read."""

    def __init__(
        self,
        options: Selection,
        *,
        on: str | None,
        scratch: Callable[[], Path],
        find_mysqld: Callable[[ClusterInventory], Mysqld],
        source: str = "",
    ) -> None:
        self.inventory = inventory = managed_cluster(options)
        self._settings = settings_for(inventory, None)
        if self._settings is None:
            hint = "set backup.repository and backup.password_file in the inventory: docs/operate/backups.md"
            raise UsageError(f"{inventory.name} has no backups", hint=hint)
        self._only = None if on is None else inventory.host(inventory.full_name(on))
        if self._only and not self._only.has_mysql:
            raise UsageError(f"{self._only.name} is a witness", hint="name a member with MySQL")
        self._options, self._scratch, self._find_mysqld = options, scratch, find_mysqld
        self._interval_seconds = self._settings.archive_interval_seconds
        self._unfit: dict[str, RaftctlError] = {}
        self._reported = Deadline(REPORT_SECONDS)
        self._is_silent = False
        self.source = "" if source == inventory.name else source

    # --- jobs ------------------------------------------------------------------------------------------

    def use_own_access(self, repository: str | None, env_file: str | None) -> None:
        """They count only for jobs on this machine, and never reach a host."""
        assert self._settings is not None
        self._settings = with_own_access(self._settings, repository, env_file)

    def run[R](self, place: Place, job: Job[R], progress: Progress) -> R:
        settings = settings_for(self.inventory, place) if place else self._settings
        assert settings is not None
        settings = replace(settings, cluster=self.source or settings.cluster)
        if place is not None:
            return run_on_member(place, settings, job, progress)
        with explained():
            site = Site(settings, self._scratch(), find_mysqld=lambda: self._find_mysqld(self.inventory))
            return job.run(site, progress)

    def first[R](
        self,
        job: Job[R],
        progress: Progress,
        *,
        replicas_first: bool = False,
        unless: tuple[str, ...] = (),
        prefer: str = "",
    ) -> tuple[Place, R]:
        """Run a job that changes nothing on the first machine that can. `unless`: further reasons to try the next.

        `prefer`: a member to try before the other members."""
        failed = []
        for place in self._in_order(replicas_first, prefer):
            if (name := name_of(place)) in self._unfit:
                continue
            try:
                return place, self.run(place, job, progress)
            except RaftctlError as error:
                if isinstance(error, RefusedError) and error.reason not in (*_OF_THE_PLACE, *unless):
                    raise
                self._unfit[name] = error
                failed.append(error)
        # That a machine lacks a program says least.
        telling = min(failed, key=lambda one: not isinstance(one, RefusedError) or one.reason == "no-mysqld")
        for name, other in self._unfit.items():
            if not telling.what.endswith(other.what.removeprefix(f"{name}: ")):
                telling.add_note(of_member(name, other))
        raise telling

    def why_not_here(self) -> str:
        error = self._unfit.get(name_of(None))
        return str(error) if error else ""

    def _in_order(self, replicas_first: bool, prefer: str) -> Iterator[Place]:
        if self._only:
            yield self._only
            return
        if not replicas_first:
            yield None
        seen, hosts = self.look(), {host.name: host for host in self.inventory.hosts if host.has_mysql}
        primary, answering = (seen.state.primary, seen.reports) if seen else ("", {})
        if prefer in hosts:
            yield hosts.pop(prefer)
        replicas = [name for name in (base_candidates(*seen) if seen else ()) if name in hosts and name != primary]
        yield from (hosts.pop(name) for name in replicas)
        if replicas_first:
            yield None
        yield from sorted(hosts.values(), key=lambda host: (host.name not in answering, host.name == primary))

    def for_a_base(self, progress: Progress) -> InventoryHost:
        """Return the member that is to make a base backup."""
        self._cluster.require_quorum()
        ready: list[str] = []
        for _ in Deadline(self._options.timeout or CANDIDATE_SECONDS).tries(_POLL_SECONDS):
            if seen := self.look():
                ready = base_candidates(*seen)
                if ready and not any(report.backup for report in seen.reports.values()):
                    text = "the hosts do not have the settings for backups yet"
                    raise RefusedError(text, reason="not-set-up", hint="run `raftctl bootstrap`")
                if (name := self._only.name if self._only else base_member(*seen)) in ready:
                    return self.inventory.host(name)
                if ready and name == seen.state.primary and self._only:
                    break
            progress("waiting: for a replica that has all the data", None)
        text = f"{f'{self._only.name} cannot' if self._only else 'no member can'} make a base backup now"
        why = "it takes a working replica with the primary's rows; the primary makes one only if there is none"
        hint = f"name one of {', '.join(ready)}, or omit --on" if ready and self._only else "see `raftctl status`"
        raise RefusedError(text, reason="no-candidate", causes=[why], hint=hint)

    # --- the cluster, if it answers --------------------------------------------------------------------

    @functools.cached_property
    def _cluster(self) -> Cluster:
        return open_cluster(self._options)

    def look(self) -> Seen | None:
        """Return None if no controller answers. That takes long, so they are then not asked again."""
        if not self._is_silent:
            with contextlib.suppress(UsageError):  # no certificates
                answers = self._cluster.fetch_all("/v1/member", _ASK_SECONDS, MemberFacts)
                if facts := {name: one for name, one in answers.items() if not isinstance(one, str)}:
                    state = max((one.state for one in facts.values()), key=lambda one: one.version)
                    return Seen(state, {name: one.report for name, one in facts.items()})
        self._is_silent = True
        return None

    def now(self) -> float | None:
        """Return the cluster's time, or None if no controller tells it."""
        seen = self.look()
        told = [report.backup.now for report in seen.reports.values() if report.backup] if seen else []
        return statistics.median_low(told) if told else None

    def own_history(self) -> str:
        """Return the history that the cluster continues, "" if it has none or does not answer."""
        seen = None if self.source else self.look()
        return summary.history if seen and (summary := newest_summary(seen.reports)) else ""

    def report(self, route: Route, outcome: VerificationResult, why: str = "", *, seconds: float = 0.0) -> None:
        """Tell the cluster how a restore of its own history has ended. After a failure, it makes a new base backup."""
        if route.history == self.own_history() and (seen := self.look()):
            result = Verification(
                history=route.history, at=0.0, outcome=outcome, why=why, seconds=seconds, base=route.base.copy
            )
            self.run(self.inventory.host(seen.archiver), StoreVerification(result=result), lambda *_: None)

    def wait_for_base(self, progress: Progress) -> None:
        """Give the base backup that follows a rebuild a moment. Without it, a restore of the present is refused."""
        for _ in Deadline(self._options.timeout or BASE_SECONDS).tries(1.0):
            if self.source or (seen := self.look()) is None or committed(*seen) is None:
                return
            if not ((summary := newest_summary(seen.reports)) and summary.misses(last_rebuild(seen.state)[1])):
                return
            progress("waiting: for the base backup that follows the last rebuild", None)

    def wait_for_archive(self, target: Target, progress: Progress) -> bool:
        """Wait until the archive has reached `target`, or the start of this command. False if that is not certain."""
        deadline = Deadline(self._options.timeout or self._interval_seconds + ROUND_SECONDS)
        wanted, has_hurried = None, False
        for _ in deadline.tries(_POLL_SECONDS):
            is_fresh = self._reported.has_passed
            if self.source or (seen := self.look()) is None:
                return False
            if not _can_archive(seen.reports):
                return False
            summary, primary = newest_summary(seen.reports), seen.reports.get(seen.state.primary)
            if summary and _has_reached(summary, target):
                return True
            executed = primary.observation.gtid_executed if primary and primary.observation else committed(*seen)
            now = max(report.backup.now for report in seen.reports.values() if report.backup)
            if executed is None or (target.time is not None and target.time > now + REPORT_SECONDS):
                return False
            if target.time is None and is_fresh:
                wanted = wanted or executed
                if summary and wanted <= summary.archived:
                    return True
            if is_fresh and not has_hurried and (target.time or 0.0) <= now:
                has_hurried = True
                progress("waiting for the archive", None)
                with contextlib.suppress(RaftctlError):  # its next round comes anyway
                    self.run(self.inventory.host(seen.archiver), Hurry(), progress)
        return False

    def require_archived(self, route: Route, *, since: Seen | None) -> None:
        """Refuse a route to the cluster's present that lacks what the cluster is known to have had at `since`."""
        had = committed(*since) if since and route.history == self.own_history() else None
        if had and (missing := had - route.gtids):
            raise not_archived(missing)


def _can_archive(reports: Reports) -> bool:
    """Whether the repository is this cluster's, and some member's archiver works."""
    jobs = [report.backup.archive for report in reports.values() if report.backup]
    return not any(job.is_foreign for job in jobs) and not all(job.error for job in jobs)


def _has_reached(archive: Summary, target: Target) -> bool:
    """For a target that names a transaction or a time."""
    if target.before and target.before <= archive.archived:
        return True
    return target.time is not None and target.time <= archive.complete_to
