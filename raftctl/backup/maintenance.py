"""Remove from the repository what has expired."""

from __future__ import annotations

import logging
import time
from typing import Final

from raftctl.backup.aside import Progress
from raftctl.backup.catalog import Catalog
from raftctl.backup.link import Link
from raftctl.backup.restic import RepositoryError
from raftctl.backup.site import Site
from raftctl.backup.stored import Base
from raftctl.errors import RefusedError
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

PRIMARY_SECONDS: Final = 60.0
LOCK_SECONDS: Final = 60.0


def own_history(site: Site, link: Link) -> tuple[Catalog, str]:
    """Wait until the archiver has begun the cluster's history. Raises RaftctlError."""
    for _ in Deadline(PRIMARY_SECONDS).tries(1.0):
        catalog = site.repository.catalog()
        history = catalog.history_for(link.with_primary(PRIMARY_SECONDS), time.time())
        if history.snapshot:
            return catalog, history.history
    raise RefusedError("the archive has not begun yet", reason="no-archive", hint="see `raftctl status`")


def maintain(site: Site, link: Link, progress: Progress, *, only_for_a_base: bool = False) -> None:
    """Remove what has expired, free its space, and check the repository. Raises RaftctlError.

    `only_for_a_base`: do nothing unless a base backup has expired."""
    progress("maintaining the repository", None)
    catalog, history = own_history(site, link)
    expired = catalog.expired(history, now=time.time(), keep_seconds=site.settings.keep_seconds)
    if only_for_a_base and not any(isinstance(one, Base) for one in expired):
        return
    link.tell(is_maintaining=True)
    try:
        site.repository.forget(expired, patience_seconds=LOCK_SECONDS)
        site.repository.prune(patience_seconds=LOCK_SECONDS)
    except RepositoryError as error:
        if error.reason == "locked":  # `is_maintaining` stays, so the controller starts the job again after a pause
            logger.warning("the repository's maintenance is put off: %s", error)
            return
        if error.reason != "append-only":
            raise
        logger.info("the repository forbids deleting, so its maintenance is left to `raftctl backup expire`")
    link.tell(is_maintaining=False, changed_at=time.time())
