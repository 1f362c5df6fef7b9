"""The work that an operator's command gives to a machine. `host_process.py` runs it on a member's host."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import msgspec

from raftctl.backup.link import Link
from raftctl.backup.restoring.restore_point import ACCEPT, Plan, Target, plan_restore
from raftctl.backup.saving import base, maintenance, verification
from raftctl.backup.scratch_server import Progress
from raftctl.backup.site import Site
from raftctl.backup.storage.stored import Base, Verification
from raftctl.errors import HostError, RaftctlError, RefusedError
from raftctl.mysql.binlog.events import MalformedEvent
from raftctl.mysql.copies import LONG_SECONDS
from raftctl.reports.backups import Duty


class Job[R](msgspec.Struct, frozen=True, kw_only=True):
    """Derive from it in any module of this package. Its fields and its result travel as JSON."""

    def run(self, site: Site, progress: Progress) -> R:
        raise NotImplementedError


@contextlib.contextmanager
def explained() -> Iterator[None]:
    """Turn all that a job may raise into a RaftctlError."""
    try:
        yield
    except OSError as error:
        raise HostError(f"cannot use {error.filename or 'a file'}: {error.strerror or error}") from None
    except MalformedEvent as error:
        raise RefusedError("a segment of the archive is damaged", reason="repository", causes=[error]) from None


class Created(msgspec.Struct, frozen=True):
    """`is_verified`: as `backup list` would show it now."""

    base: Base
    is_verified: bool
    warnings: tuple[str, ...] = ()
    verification: Verification | None = None


class Create(Job[Created], frozen=True, kw_only=True):
    """Make a base backup of this member, after the one that may be under way."""

    verifies: bool = False

    def run(self, site: Site, progress: Progress) -> Created:
        progress("waiting: for a backup that is under way", None)
        with site.alone(Duty.BASE, wait_seconds=LONG_SECONDS), Link(site.member.directory, Duty.BASE) as link:
            made, result = base.back_up(site, link, progress, verifies=self.verifies)
            catalog = site.repository.catalog()  # the archiver has judged it by now
            why = "" if result and result.is_finding else catalog.is_wrong(made)
            warnings = [f"a restore from it needs {ACCEPT}: {why}"] if why else []
            try:
                maintenance.maintain(site, link, progress, only_for_a_base=True)
            except RaftctlError as error:
                link.failed(error)
                warnings.append(str(error))
        return Created(made, catalog.is_verified(made), tuple(warnings), result)


class StoreVerification(Job[Verification], frozen=True, kw_only=True):
    """Let the cluster know the result of `backup verify`. It runs on the member that archives."""

    result: Verification

    def run(self, site: Site, progress: Progress) -> Verification:
        progress("waiting: the cluster learns the result", None)
        with Link(site.member.directory, None) as link:
            return verification.publish(site, link, msgspec.structs.replace(self.result, at=link.now()))


class Hurry(Job[None], frozen=True, kw_only=True):
    """Let this member's archiver begin its next round now."""

    def run(self, site: Site, progress: Progress) -> None:
        progress("waiting: for the archive", None)
        with Link(site.member.directory, None) as link:
            link.tell(changed_at=link.now())


class PlanRestore(Job[Plan], frozen=True, kw_only=True):
    target: Target

    def run(self, site: Site, progress: Progress) -> Plan:
        progress("reading the repository", None)
        return plan_restore(site.repository, self.target)
