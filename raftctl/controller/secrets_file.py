"""Read this member's secrets again when `raftctl rotate passwords` changes them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftctl.controller.process.tasks import rest
from raftctl.errors import UsageError
from raftctl.member_files.config import Secrets, dump_secrets, load_secrets
from raftctl.secret import fingerprint

logger = logging.getLogger(__name__)

WATCH_SECONDS: Final = 1.0


class SecretsFile:
    """Watches `secrets.json`. The attribute `secrets` holds the secrets in use.

    They may be older than the file. That is harmless: old passwords stay valid until every member uses the new ones."""

    def __init__(self, path: str, secrets: Secrets) -> None:
        self._path = path
        self.secrets = secrets
        self._stamp = (0, 0)  # unknown: the file may have changed since it was read
        self._complaint = ""

    @property
    def in_use(self) -> str:
        """The fingerprint of the secrets in use."""
        return fingerprint(dump_secrets(self.secrets))

    async def watch(self, changed: Callable[[], None]) -> None:
        """Call `changed` after every change of the secrets. Never returns."""
        while True:
            found = await asyncio.to_thread(self._read_if_changed)  # a disk may hang
            if found is not None and found != self.secrets:
                self.secrets = found
                changed()
                logger.info("loaded new secrets from the secrets file")
            await rest(WATCH_SECONDS)

    def _read_if_changed(self) -> Secrets | None:
        """Return the file's secrets, None if the file has not changed or is unusable."""
        try:
            found = Path(self._path).stat()
            if (stamp := (found.st_ino, found.st_mtime_ns)) == self._stamp:
                return None
            secrets = load_secrets(self._path)  # read after stat(), so that a change in between is noticed next time
        except (OSError, UsageError) as error:
            if str(error) != self._complaint:
                self._complaint = str(error)
                logger.warning("cannot load the secrets file, so the current secrets stay in use: %s", error)
            return None
        self._stamp, self._complaint = stamp, ""
        return secrets
