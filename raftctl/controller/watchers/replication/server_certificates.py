"""Share the certificates of all mysqlds through the cluster's log.

Each controller reports the certificate of its own mysqld. It also writes a CA file for each other member. Replication
and CLONE use these files to verify the source. The files are in mysqld's data directory, because AppArmor and SELinux
let mysqld read there. mysqld reads them at each attempt to connect, so a new certificate needs no restart."""

from __future__ import annotations

import asyncio
import logging
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from raftctl import untrusted_files
from raftctl.cluster.authorities import usable_authorities
from raftctl.cluster.names import ADMIN_USER, shortened
from raftctl.cluster.state import ClusterState, OutsideSource, ServerCertificate
from raftctl.controller.coordination.messages import ShowCertificate
from raftctl.controller.mysqld_unit.pre_start_protocol import remembered
from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.host_port import split_address
from raftctl.member_files.config import load, load_secrets
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.certificates import authority_file, expect, read_certificate, read_expiry
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.observe.files import ServerFiles, server_files
from raftctl.mysql.sources.login import authorities_file
from raftctl.planner.group.settings import AUTHORITIES
from raftctl.reports.clocks import FAR_OFF_SECONDS

logger = logging.getLogger(__name__)

CHECK_SECONDS: Final = 15.0  # a DBA may load another certificate into mysqld at any time
PROMOTED_SECONDS: Final = 0.5
_CALL_SECONDS: Final = 2.0
_LOGIN_SECONDS: Final = 20.0  # mysqld may wait for DNS


class AuthorityFiles:
    """Writes the CA files that this mysqld needs to verify the other mysqlds. Thread-safe.

    The callback `own` returns the paths of this mysqld's files, or None if they are unknown."""

    def __init__(
        self, own: Callable[[], ServerFiles | None], certificates: Callable[[], Mapping[str, ServerCertificate]]
    ) -> None:
        self._own = own
        self._certificates = certificates
        self._kept: dict[Path, tuple[bytes, tuple[int, int]]] = {}
        self._writing = threading.Lock()

    def name_for(self, member: str) -> str | None:
        """Return the name of the CA file for `member`, None if its certificate is unknown."""
        server = self._certificates().get(member)
        if server is None:
            return None
        return authority_name(member) if server.authority else ""

    def file_for(self, member: str) -> str:
        """Write the CA file that verifies the mysqld of `member`, and return the file's name.

        Return "" if the member has reported a certificate without a CA. Raises MySQLError if the member has reported no
        certificate yet, or if the file cannot be written."""
        server = self._certificates().get(member)
        if server is None:
            raise MySQLError(f"the certificate of {member}'s mysqld is not known yet")
        return self._provide(authority_name(member), authority_file(server)) if server.authority else ""

    def file_for_all(self) -> str:
        """Write one CA file for the mysqlds of all members. Return its name. Raises MySQLError."""
        return self._provide(AUTHORITIES, self._joined())

    def file_for_source(self, source: OutsideSource) -> str:
        """Like `file_for`. No member's file begins like this one."""
        pem = authorities_file(source.login)
        return self._provide(f"raftctl_source_{source.name}.pem", pem.encode()) if pem else ""

    def file_for_feed(self, tls: ssl.SSLContext) -> str:
        """Like `file_for`, for this controller as the source of a witness's log. No member's file begins like this."""
        issuers = tls.get_ca_certs(binary_form=True)
        return self._provide(
            "raftctl_feed.pem", b"".join(authority_file(ServerCertificate(b"", one)) for one in issuers)
        )

    def _provide(self, name: str, data: bytes) -> str:
        if (files := self._own()) is None:
            raise MySQLError("mysqld's data directory is not known yet")
        try:
            self._keep(files, name, data)
        except OSError as error:
            raise MySQLError(f"cannot write the certificate file {name}: {error}") from None
        return name

    def keep_all(self) -> None:
        """Write all missing or changed files. Raises OSError."""
        files = self._own()
        for member, server in self._certificates().items():
            if files is not None and server.authority:
                self._keep(files, authority_name(member), authority_file(server))
        if files is not None and _identity(Path(files.datadir, AUTHORITIES)) != (0, 0):  # only a MySQL group needs it
            self._keep(files, AUTHORITIES, self._joined())

    def _joined(self) -> bytes:
        authorities = usable_authorities(self._certificates().values())
        return b"".join(authority_file(ServerCertificate(b"", authority)) for authority in authorities)

    def _keep(self, files: ServerFiles, name: str, data: bytes) -> None:
        path = Path(files.datadir, name)
        with self._writing:
            if self._kept.get(path) != (data, _identity(path)):
                found = untrusted_files.put(path.parent, name, data, owner=files.owner)
                self._kept[path] = data, (found.st_ino, found.st_ctime_ns)


def trust(config_path: Path, member: str, certificate: ServerCertificate) -> str:
    """Write the CA file that verifies the mysqld of `member`, and return the file's name.

    This is for a CLONE from `member` before the cluster exists. Raises RaftctlError."""
    config = load(config_path)
    assert config.mysql is not None
    password = load_secrets(config.secrets_file).password(ADMIN_USER)
    endpoint = Endpoint(
        user=ADMIN_USER, password=password, unix_socket=config.mysql.socket, unit=config.services.mysqld_unit
    )
    with connect(endpoint, timeout=_CALL_SECONDS) as conn:
        files = server_files(conn, timeout=_CALL_SECONDS)
    return AuthorityFiles(lambda: files, lambda: {member: certificate}).file_for(member)


def try_login(config_path: Path, member: str, certificate: ServerCertificate) -> None:
    """Log in to the mysqld of `member` with this host's replication account. Raises RaftctlError."""
    config = load(config_path)
    host, port = split_address(config.peers[member].mysql or "")
    user = replication_user(config.node)
    password = load_secrets(config.secrets_file).password(user, config.member.uid)
    endpoint = Endpoint(user=user, password=password, host=host, port=port, tls=expect(certificate))
    connect(endpoint, connect_timeout=_LOGIN_SECONDS).close()  # its first statement fails if init_connect does


class CertificateWatch(Watcher):
    """Reports this mysqld's certificate. Writes the CA files that verify the other mysqlds."""

    what = "comparing certificates"
    pause_seconds = CHECK_SECONDS
    checks_at_start = True
    expected, log_level = (OSError,), logging.INFO

    def set_up(self) -> None:
        context = self._context
        self.authorities = AuthorityFiles(lambda: remembered(context.directory), lambda: context.log.state.certificates)
        self._expiry: tuple[ServerCertificate, float] | None = None
        context.log.listen(self._state_changed)

    @property
    def days_left(self) -> float | None:
        return round((self._expiry[1] - self._context.log.wall.now()) / 86_400, 2) if self._expiry else None

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if after.primary == self._context.me != before.primary:
            # Check the certificate soon, as the replicas will verify it. But do not delay the first write.
            asyncio.get_running_loop().call_later(PROMOTED_SECONDS, self.poke)
        if (before.certificates, before.members.keys()) != (after.certificates, after.members.keys()):
            self.poke()

    async def check(self) -> None:
        if self._context.me not in self._context.log.state.members:
            return
        known = self._context.log.state.certificates.get(self._context.me)
        try:
            shown = await self._in_thread(
                lambda: read_certificate(self._context.endpoint, known, timeout=_CALL_SECONDS)
            )
            if shown != known and not self._is_misjudged(shown, known):
                await self._context.ask_leader(ShowCertificate(shown))
            if self._expiry is None or self._expiry[0] != shown:
                at = await self._in_thread(lambda: read_expiry(self._context.endpoint, timeout=_CALL_SECONDS))
                self._expiry = shown, at
        except MySQLError as error:  # continue: the other members' CA files are needed even if mysqld does not answer
            logger.info("cannot read mysqld's certificate: %s", error)
        await self._in_thread(self.authorities.keep_all)

    def _is_misjudged(self, shown: ServerCertificate, known: ServerCertificate | None) -> bool:
        """Whether only this host's clock may make the known certificate invalid. Replicas must go on verifying it."""
        is_far_off = abs(time.time() - self._context.log.wall.now()) >= FAR_OFF_SECONDS
        return is_far_off and known is not None and shown.certificate == known.certificate


def authority_name(member: str) -> str:
    return f"raftctl-{shortened(member, 64)}.pem"


def _identity(path: Path) -> tuple[int, int]:
    """Return a value that changes with every change to the file."""
    try:
        found = path.lstat()
    except FileNotFoundError:
        return 0, 0
    return found.st_ino, found.st_ctime_ns
