"""Read the login of an outside MySQL from an option file, and connect with it.

Without `ssl-ca`, raftctl trusts the source's first certificate authority from then on, as ssh does with a host key.
Only an explicit `ssl-mode = REQUIRED` turns that off."""

from __future__ import annotations

import base64
import contextlib
import os
import re
import socket
import ssl
from pathlib import Path
from typing import Final, Protocol

from msgspec.structs import replace

from raftctl.cluster.state import ServerCertificate, SourceLogin, SourceTLS
from raftctl.errors import UsageError
from raftctl.mysql.connection.certificates import authority_file, trusting
from raftctl.mysql.connection.client import Connection, Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import UnknownServer
from raftctl.mysql.option_files import read_options
from raftctl.secret import Secret
from raftctl.text_files import NOT_TEXT, decoded, read_bytes

PASSWORD_BYTES_MAX: Final = 32  # of SOURCE_PASSWORD
_FILE_BYTES_MAX: Final = 1 << 19
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END CERTIFICATE-----")
_FORM: Final = "write a [client] section with host, user and password, and if needed port, ssl-mode and ssl-ca"
_NO_CLIENT_CERTIFICATE: Final = "remove it, and use an account that needs only a password and TLS (REQUIRE SSL)"
_UNVERIFIED: Final = "To check no certificate, give ssl-mode = REQUIRED without ssl-ca"
_NEW_AUTHORITY: Final = (
    "If the source has a new certificate, or has failed over to another server, put the authorities of all its servers "
    f"into the file of ssl-ca, and add the source again under the same name. {_UNVERIFIED}"
)
# Without these, the login would fail, or the server would be checked less strictly than the file asks.
_UNSUPPORTED: Final = {
    "ssl_cert": _NO_CLIENT_CERTIFICATE,
    "ssl_key": _NO_CLIENT_CERTIFICATE,
    "ssl_capath": "put the certificates into one file, and name it in ssl-ca",
    "ssl_crl": "remove it",
    "ssl_crlpath": "remove it",
    "ssl_verify_server_cert": "use ssl-mode instead",
}


class Dialer(Protocol):
    """The part of `raftctl.hosts.base.Host` that a login needs."""

    def dial_tcp(self, host: str, port: int, *, timeout: float) -> socket.socket: ...


def read_login(path: Path) -> tuple[SourceLogin, Secret]:
    """Read the file's [client] section. Raises UsageError, which quotes no value: it could hold the password."""
    options = read_options(str(path), {"client"}, read=_read, list_directory=_list, bare="")
    given = {option.name: option.value for option in options}
    if missing := [name for name in ("host", "user", "password") if not given.get(name)]:
        hint = f"{_FORM}; put a password that contains # in quotes"
        raise UsageError(f"{path} has no {', no '.join(missing)} in a [client] section", hint=hint)
    for name, hint in _UNSUPPORTED.items():
        if name in given:
            raise UsageError(f"{path}: raftctl does not support {name.replace('_', '-')} for a source", hint=hint)
    for name in ("user", "password"):
        if re.search(r"[\0\n\ufffd]|^[\u2018-\u201f].*[\u2018-\u201f]$", given[name]):
            hint = "save the file as UTF-8, use straight quotes, and write a backslash as \\\\"
            raise UsageError(f"{path}: the {name} has a line break, curly quotes or bytes that are no text", hint=hint)
    if len(given["password"].encode()) > PASSWORD_BYTES_MAX:
        raise UsageError(
            f"{path}: the password is longer than the {PASSWORD_BYTES_MAX} bytes that MySQL's replication takes",
            hint="give the account a shorter password",
        )
    host, port = given["host"].removeprefix("[").removesuffix("]"), given.get("port", "3306")
    if not re.fullmatch(r"([\w-]{1,63}\.)*[\w-]{0,63}|[0-9a-fA-F]*:[0-9a-fA-F]*:[\w:.%]*", host, re.ASCII) or not host:
        raise UsageError(f"{path}: host is neither a name nor an IP address", hint="the port has a line of its own")
    if not re.fullmatch(r"[0-9]{1,5}", port) or not 0 < int(port) < 1 << 16:
        raise UsageError(f"{path}: port is not a number from 1 to 65535", hint="leave it out for 3306")
    tls = _tls_mode(path, given)
    authorities = "" if tls is SourceTLS.REQUIRED else _authorities(path, given["ssl_ca"])
    is_unverified = tls is SourceTLS.REQUIRED and given.get("ssl_mode", "").upper() == SourceTLS.REQUIRED
    return SourceLogin(host, int(port), given["user"], tls, authorities, is_unverified), Secret(given["password"])


def connect_to_source(
    login: SourceLogin, password: Secret, *, timeout: float, host: Dialer | None = None
) -> Connection:
    """Log in over TCP and TLS, from this process or through `host`. Raises ConnectFailed or AccessDenied."""
    tls = unverified_tls()
    if login.tls is not SourceTLS.REQUIRED:
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.check_hostname = login.tls is SourceTLS.VERIFY_IDENTITY
        tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as with `authorities_file`
        tls.load_verify_locations(cadata=login.authorities)
    try:
        return _connect(login, password, tls, timeout, host)
    except UnknownServer as error:
        raise UnknownServer(f"{error}. {_NEW_AUTHORITY}", code=error.code) from None


def _connect(
    login: SourceLogin, password: Secret, tls: ssl.SSLContext, timeout: float, host: Dialer | None = None
) -> Connection:
    dial = None if host is None else lambda seconds: host.dial_tcp(login.host, login.port, timeout=seconds)
    endpoint = Endpoint(user=login.user, password=password, host=login.host, port=login.port, tls=tls, dial=dial)
    return connect(endpoint, connect_timeout=timeout, timeout=timeout)


def pinned(login: SourceLogin, password: Secret, *, timeout: float) -> SourceLogin:
    """Return the strictest login that the server at this address passes now. Raises MySQLError.

    MySQL's programs can trust an issuer, but no single certificate unless it is self-signed. A cloud's authority also
    signs other people's servers, so the host name counts too, if the certificate has it."""
    if root := _known_root(login, password, timeout):
        return replace(login, tls=SourceTLS.VERIFY_IDENTITY, authorities=ssl.DER_cert_to_PEM_cert(root))
    with connect_to_source(login, password, timeout=timeout) as conn:
        shown = conn.server_certificates()
    try:
        _connect(login, password, trusting(ServerCertificate(shown[0], shown[-1])), timeout).close()
    except UnknownServer as error:
        way_on = "A replica could not tell it from an impostor: name its authority in ssl-ca, or renew its certificate"
        raise UnknownServer(
            f"{str(error).removesuffix(', so no password was sent')}. {way_on}. {_UNVERIFIED}"
        ) from None
    named = replace(login, tls=SourceTLS.VERIFY_IDENTITY, authorities=ssl.DER_cert_to_PEM_cert(shown[-1]))
    with contextlib.suppress(UnknownServer), connect_to_source(named, password, timeout=timeout):
        return named
    return replace(named, tls=SourceTLS.VERIFY_CA)


def _known_root(login: SourceLogin, password: Secret, timeout: float) -> bytes:
    """Return the root in this host's store that verifies the server and its name, else b"".

    It outlasts the intermediates that a server shows. But it signs for anybody, so it is no use without the name."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_default_certs()
    with contextlib.suppress(UnknownServer), _connect(login, password, tls, timeout) as conn:
        return conn.verifying_root()
    return b""


def authorities_file(login: SourceLogin) -> str:
    """Return the file for MySQL's programs. Unless it is marked as trusted, they end a chain only at a root."""
    found = (base64.b64decode(body) for body in _CERTIFICATE.findall(login.authorities))
    return "".join(authority_file(ServerCertificate(b"", authority)).decode() for authority in found)


def _tls_mode(path: Path, given: dict[str, str]) -> SourceTLS:
    mode = given.get("ssl_mode", "PREFERRED").upper().replace("-", "_")
    if mode in ("PREFERRED", SourceTLS.REQUIRED):
        return SourceTLS.VERIFY_CA if given.get("ssl_ca") else SourceTLS.REQUIRED
    if mode not in SourceTLS.__members__:
        why = "raftctl follows a source only over TLS" if mode == "DISABLED" else "ssl-mode has an unknown value"
        raise UsageError(f"{path}: {why}", hint=f"set ssl-mode to one of {', '.join(SourceTLS)}")
    if not given.get("ssl_ca"):
        hint = "set ssl-ca to the certificate of the authority that signed the source's"
        raise UsageError(f"{path}: ssl-mode {mode} needs ssl-ca", hint=hint)
    return SourceTLS(mode)


def _authorities(path: Path, name: str) -> str:
    """Return the file's certificates. A relative name counts from here, as in MySQL, or else from the option file."""
    file = os.path.expanduser(name)  # noqa: PTH111 (Path's raises for an unknown user)
    if not os.access(file, os.F_OK):
        file = str(path.parent / file)
    bodies = ("\n".join(body.split()) for body in _CERTIFICATE.findall(_read(file).decode()))
    text = "".join(f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n" for body in bodies)
    try:
        unverified_tls().load_verify_locations(cadata=text)
    except ssl.SSLError, ValueError:
        hint = "ssl-ca names a file with `-----BEGIN CERTIFICATE-----` blocks"
        raise UsageError(f"{file} has no certificate in PEM format, or a damaged one", hint=hint) from None
    return text


def _read(path: str) -> bytes:
    """Return the file in UTF-8 with Unix line ends, however an editor saved it."""
    text = decoded(read_bytes(Path(path), _FILE_BYTES_MAX))
    return re.sub(r"\r\n?", "\n", text).replace("\0", NOT_TEXT).encode()


def _list(directory: str) -> list[str]:
    try:
        return [entry.name for entry in Path(directory).iterdir()]
    except OSError as error:
        raise UsageError(f"cannot read {directory}: {error.strerror}", hint="correct the !includedir line") from None
