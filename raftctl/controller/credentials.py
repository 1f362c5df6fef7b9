"""This member's TLS certificate, the authorities that it trusts, and its secrets.

The controller loads changed files itself, so `raftctl rotate` needs no restart. While the TLS files do not
match each other, for example a new certificate and the old key, the current certificate stays in use."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, NamedTuple

from raftctl import tls
from raftctl.controller.process.tasks import Periodic
from raftctl.errors import UsageError
from raftctl.member_files.config import ApiConfig, Secrets, dump_secrets, load_secrets
from raftctl.raftnode.transport import TLSContexts
from raftctl.reports.facts import CertificateFacts
from raftctl.secret import fingerprint

logger = logging.getLogger(__name__)

WATCH_SECONDS: Final = 1.0
DAY_SECONDS: Final = 86400.0


class Contexts(NamedTuple):
    """The TLS settings: `api` for the API's server, `peers` for other controllers."""

    api: ssl.SSLContext
    peers: TLSContexts


class Certificates(Periodic):
    """Loads this member's certificate files. Raises UsageError if that fails.

    An expired or untrusted certificate raises nothing: it is logged, and verified again until it is valid, because this
    host's clock may be wrong. `now` tells the cluster's time."""

    what = "loading new certificates"
    pause_seconds = WATCH_SECONDS
    expected = (UsageError,)

    def __init__(self, member: str, files: ApiConfig, now: Callable[[], float] = time.time) -> None:
        super().__init__()
        self._now = now
        self._member = member
        self._files = files
        self._stamp = self._stamps()
        self.contexts = _load(files)
        self._own: tls.Certificate | None = None
        try:
            self._own = _verified(member, self.contexts)
        except UsageError as error:
            logger.error("%s", error)

    @property
    def facts(self) -> CertificateFacts | None:
        """Facts about the certificate, None if the trusted authorities do not accept it."""
        if self._own is None:
            return None
        now, trusts = self._now(), self.contexts.peers.client
        end = tls.authorities_expire(trusts)
        return CertificateFacts(
            serial=self._own.serial,
            days_left=(self._own.expires - now) / DAY_SECONDS,
            authorities=tls.authorities(trusts),
            authority_days_left=(end - now) / DAY_SECONDS if end is not None else None,
            days_old=(now - self._own.begins) / DAY_SECONDS,
        )

    async def watch(self, changed: Callable[[Contexts], Awaitable[None]]) -> None:
        """Call `changed` after each change of the certificate files. Never returns."""
        self._changed = changed
        await self.run()

    async def check(self) -> None:
        if (stamp := self._stamps()) != self._stamp:
            contexts = _load(self._files)
            own = _verified(self._member, contexts)
            await self._changed(contexts)
            self._stamp, self.contexts, self._own = stamp, contexts, own
            logger.info("now uses the certificate %s", own.serial)
        elif self._own is None:
            self._own = _verified(self._member, self.contexts)
            logger.info("the certificate %s is valid now", self._own.serial)

    def _stamps(self) -> list[tuple[int, int]]:
        """Return a value that differs after a file was changed or deleted."""
        stamps = []
        for path in (self._files.ca, self._files.cert, self._files.key):
            with contextlib.suppress(OSError):
                found = Path(path).stat()
                stamps.append((found.st_ino, found.st_mtime_ns))
        return stamps


def _load(files: ApiConfig) -> Contexts:
    return Contexts(
        api=tls.server_context(files.cert, files.key, files.ca),
        peers=TLSContexts.load(cert=files.cert, key=files.key, ca=files.ca),
    )


def _verified(member: str, contexts: Contexts) -> tls.Certificate:
    """Return this member's certificate. Raises UsageError if it is not trusted."""
    return tls.try_out(contexts.peers.server, contexts.peers.client, member)


class SecretsFile(Periodic):
    """Watches `secrets.json`. The attribute `secrets` holds the secrets in use.

    They may be older than the file. That is harmless: old passwords stay valid until every member uses the new ones."""

    what = "loading new secrets"
    pause_seconds = WATCH_SECONDS
    checks_at_start = True
    expected = (OSError, UsageError)

    def __init__(self, path: str, secrets: Secrets) -> None:
        super().__init__()
        self._path = path
        self.secrets = secrets
        self._stamp = (0, 0)  # unknown: the file may have changed since it was read

    @property
    def in_use(self) -> str:
        """The fingerprint of the secrets in use."""
        return fingerprint(dump_secrets(self.secrets))

    async def watch(self, changed: Callable[[], None]) -> None:
        """Call `changed` after every change of the secrets. Never returns."""
        self._changed = changed
        await self.run()

    async def check(self) -> None:
        if (found := await asyncio.to_thread(self._read)) != self.secrets:  # a disk may hang
            self.secrets = found
            self._changed()
            logger.info("loaded new secrets from the secrets file")

    def _read(self) -> Secrets:
        found = Path(self._path).stat()
        if (stamp := (found.st_ino, found.st_mtime_ns)) == self._stamp:
            return self.secrets
        secrets = load_secrets(self._path)  # read after stat(), so that a change in between is noticed next time
        self._stamp = stamp
        return secrets
