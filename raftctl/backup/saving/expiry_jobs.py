"""The jobs of `raftctl backup expire`, which run on the administrator's machine."""

from __future__ import annotations

import collections
import time
from functools import partial
from typing import Final

import msgspec

from raftctl.backup.jobs import Job
from raftctl.backup.programs import require_room
from raftctl.backup.scratch_server import Progress
from raftctl.backup.site import Site
from raftctl.backup.storage.expiry import clearance, contains, date_of, removable_of_all
from raftctl.backup.storage.repository import LOCK_SECONDS
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.sealed_file import sealed_file
from raftctl.backup.storage.stored import AnyStored, Segment
from raftctl.errors import RefusedError

_CLOCK_SECONDS: Final = 3600.0  # how far a host's clock may be ahead


class Expiry(msgspec.Struct, frozen=True):
    """`suspects`: snapshots that are dated in the future, or lack what earlier ones of their segment have."""

    unwanted: list[AnyStored]
    suspects: list[str]


class PlanExpiry(Job[Expiry], frozen=True, kw_only=True):
    def run(self, site: Site, progress: Progress) -> Expiry:
        progress("reading the repository", None)
        catalog, now = site.repository.catalog(), time.time()
        if not catalog.histories:
            text = f"the repository has no backups of {site.settings.cluster}"
            raise RefusedError(text, reason="no-archive", hint="check the repository's address")
        unwanted, replaced = removable_of_all(catalog, site.settings, now)
        suspects = {item.snapshot for item in catalog.stored if date_of(item) > now + _CLOCK_SECONDS}
        by_name = collections.defaultdict(list)
        for segment in replaced:
            by_name[segment.name].append(segment)
        for done, earlier in enumerate(by_name.values()):
            progress("comparing the archive's snapshots", done / len(by_name))
            proven = _proven(site, newest := catalog.grown(earlier[0]), earlier)
            unwanted += proven
            if len(proven) < len(earlier):
                suspects.add(newest.snapshot)
        return Expiry(unwanted, sorted(suspects))


def _proven(site: Site, newest: Segment, earlier: list[Segment]) -> list[Segment]:
    with sealed_file(site.scratch) as file:
        try:
            site.repository.read_segment(newest, file, partial(require_room, site.scratch))
        except RepositoryError as error:
            if error.reason != "damaged":
                raise
            return []
        return list(contains(newest, file, earlier))


class Expire(Job[None], frozen=True, kw_only=True):
    unwanted: list[AnyStored]
    repairs: bool = False

    def run(self, site: Site, progress: Progress) -> None:
        # The plan may have waited long for its confirmation.
        allowed = clearance(site.repository.catalog(), self.unwanted, time.time() - site.settings.keep_seconds)
        if self.repairs:
            progress("reading and repairing the repository", None)
            site.repository.repair()
        progress("removing snapshots, as soon as the repository is not locked", None)
        site.repository.forget(self.unwanted, allowed, patience_seconds=LOCK_SECONDS)
        if not self.repairs:  # restic prunes nothing until a new base backup has followed the repair
            progress("pruning and checking the repository", None)
            site.repository.prune(patience_seconds=LOCK_SECONDS)
