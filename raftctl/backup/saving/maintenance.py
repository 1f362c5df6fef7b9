"""Remove from the repository what has expired."""

from __future__ import annotations

import logging
from typing import Final

from raftctl.backup.link import Link
from raftctl.backup.scratch_server import Progress
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.expiry import clearance
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.stored import Base
from raftctl.errors import RefusedError
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

PRIMARY_SECONDS: Final = 60.0
LOCK_SECONDS: Final = 60.0
PRUNE_CLOCK_SECONDS: Final = 300.0  # restic gives up a lock after 22 minutes, and takes it for stale after 30


def own_history(site: Site, link: Link) -> tuple[Catalog, str]:
    """Wait until the archiver has begun the cluster's history. Raises RaftctlError."""
    for _ in Deadline(PRIMARY_SECONDS).tries(1.0):
        catalog = site.repository.catalog()
        history = catalog.history_for(link.with_primary(PRIMARY_SECONDS), link.now())
        if history.snapshot:
            return catalog, history.history
    raise RefusedError("the archive has not begun yet", reason="no-archive", hint="see `raftctl status`")


def maintain(site: Site, link: Link, progress: Progress, *, only_for_a_base: bool = False) -> None:
    """Remove what has expired, free its space, and check the repository. Raises RaftctlError.

    `only_for_a_base`: do nothing unless a base backup has expired."""
    progress("maintaining the repository", None)
    catalog, history = own_history(site, link)
    now, keep = link.now(), site.settings.keep_seconds
    expired = catalog.expired(history, now=now, keep_seconds=keep)
    if only_for_a_base and not any(isinstance(item, Base) for item in expired):
        return
    link.tell(is_maintaining=True)
    try:
        site.repository.forget(expired, clearance(catalog, expired, now - keep), patience_seconds=LOCK_SECONDS)
        _prune(site, link)
    except RepositoryError as error:
        if error.reason == "locked":  # `is_maintaining` stays, so the controller starts the job again after a pause
            logger.warning("the repository's maintenance is put off: %s", error)
            return
        if error.reason != "append-only":
            raise
        logger.info("the repository forbids deleting, so its maintenance is left to `raftctl backup expire`")
    link.tell(is_maintaining=False, changed_at=link.now())


def _prune(site: Site, link: Link) -> None:
    """restic dates its locks by each host's clock. Without its lock, a prune can delete what a backup is storing."""
    wrong = order.wrong_clocks if (order := link.ask()) else {}
    if names := sorted(name for name, ahead in wrong.items() if abs(ahead) > PRUNE_CLOCK_SECONDS):
        logger.warning("the repository is not pruned while the clock of %s is wrong", ", ".join(names))
    else:
        site.repository.prune(patience_seconds=LOCK_SECONDS)
