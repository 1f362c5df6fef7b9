"""The watchdog's MySQL password, kept up to date. Standard library only."""

from __future__ import annotations

import json
import logging
import threading
import time
from pathlib import Path
from typing import Final

from raftctl.secret import Secret, derive_password, fingerprint

logger = logging.getLogger(__name__)

WATCH_SECONDS: Final = 1.0


class WatchdogPassword:
    """The password of the MySQL account `user`.

    A separate thread reads `secrets.json`, so that a hanging disk cannot delay fencing. If the file is
    unusable, the last password stays in use. Without a password, the watchdog must fence with SIGKILL."""

    def __init__(self, path: Path, user: str) -> None:
        self._path = path
        self._user = user
        self._stamp, self._known = (0, 0), (Secret(""), "")
        self._complaint = self._refresh()
        if self._complaint:
            logger.error("cannot log in to mysqld yet: cannot read %s (%s)", path, self._complaint)

    def current(self) -> Secret:
        return self._known[0]

    @property
    def secrets(self) -> str:
        """The fingerprint of the secrets file that contains the password, "" if unknown."""
        return self._known[1]

    def watch(self) -> None:
        """Start the thread that reads `secrets.json` again whenever the file changes."""
        threading.Thread(target=self._watch, name="password", daemon=True).start()

    def _watch(self) -> None:
        while True:
            time.sleep(WATCH_SECONDS)
            before, self._complaint = self._complaint, self._refresh()
            if self._complaint not in ("", before):
                logger.warning("the current password stays in use: cannot read %s (%s)", self._path, self._complaint)

    def _refresh(self) -> str:
        """Read the file if it has changed. Return the kind of error, "" if there is none."""
        try:
            found = self._path.stat()  # stat before reading, so that a change in between is noticed next time
            if (stamp := (found.st_ino, found.st_mtime_ns)) != self._stamp:
                self._stamp, self._known = stamp, self._read()
                logger.info("loaded the secrets file (fingerprint %s)", self.secrets)
        except (OSError, ValueError) as error:
            return getattr(error, "strerror", "") or "the file is damaged"  # str(error) could contain a secret
        return ""

    def _read(self) -> tuple[Secret, str]:
        data = self._path.read_bytes()
        document = json.loads(data)
        key = document.get("mysql_key") if isinstance(document, dict) else None
        if not isinstance(key, str):
            raise ValueError("the secrets file lacks the entry mysql_key")
        return derive_password(Secret(key), self._user), fingerprint(data)
