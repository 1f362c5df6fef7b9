"""Check the TLS certificate of a mysqld before sending it a password.

raftctl cannot know the certificates in advance: MySQL creates its own, and a DBA may replace them at any time. So each
controller reads the certificate of its local mysqld and shares it with the other members. It reads through the unix
socket, where no other process can pretend to be mysqld."""

from __future__ import annotations

import base64
import functools
import ssl
import textwrap
from dataclasses import replace
from typing import Any, Final

from raftctl.cluster.state import ServerCertificate
from raftctl.mysql.connection.client import Connection, Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import UnknownServer

# Appended to a DER certificate, this marks it as trusted for TLS servers (X509_CERT_AUX in OpenSSL). Otherwise OpenSSL
# accepts only a self-signed certificate as the end of a chain.
_TRUST: Final = bytes.fromhex("300c300a06082b06010505070301")


def read_certificate(own: Endpoint, known: ServerCertificate | None, *, timeout: float) -> ServerCertificate:
    """Return the TLS certificate of the local mysqld, read through its unix socket.

    Pass the previous result as `known`: that saves a login if the certificate is unchanged. Raises MySQLError."""
    if known is not None and known.authority and _verified(own, known, timeout=timeout) == known.certificate:
        return known
    with _connect(own, unverified_tls(), timeout=timeout) as conn:
        certificate, *issuers = conn.server_certificates()
    shown = ServerCertificate(certificate, issuers[-1] if issuers else certificate)
    return shown if _verified(own, shown, timeout=timeout) else ServerCertificate(certificate)


def read_expiry(own: Endpoint, *, timeout: float) -> float:
    """Return when the local mysqld's certificate or an issuer expires, in seconds since 1970. Raises MySQLError."""
    with _connect(own, unverified_tls(), timeout=timeout) as conn:
        return conn.certificates_expire_at()


def expect(server: ServerCertificate) -> ssl.SSLContext:
    """Return a TLS context that accepts only this server's certificate, even if it has expired."""
    context = _Expecting(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.certificate = server.certificate
    return context


@functools.lru_cache(maxsize=32)
def trusting(server: ServerCertificate) -> ssl.SSLContext:
    """Return a TLS context that verifies this server as a replica does: by its issuer, if that is known."""
    if not server.authority:
        return unverified_tls()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=server.authority)
    if server.authority != server.certificate:
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def authority_file(server: ServerCertificate) -> bytes:
    """Return the content of the file for SOURCE_SSL_CA and clone_ssl_ca.

    With this file, a replica sends its password only to servers with the same certificate issuer as `server`. The
    replica cannot check the host name as well, because the certificates that MySQL creates contain no host name."""
    body = "\n".join(textwrap.wrap(base64.b64encode(server.authority + _TRUST).decode(), 64))
    return f"-----BEGIN TRUSTED CERTIFICATE-----\n{body}\n-----END TRUSTED CERTIFICATE-----\n".encode()


class _Expecting(ssl.SSLContext):
    """A TLS context that accepts a server only if it presents exactly `certificate`."""

    certificate = b""

    def wrap_socket(self, *args: Any, **options: Any) -> ssl.SSLSocket:
        encrypted = super().wrap_socket(*args, **options)
        if encrypted.getpeercert(binary_form=True) != self.certificate:
            encrypted.close()
            raise ssl.SSLCertVerificationError("its TLS certificate is not the one known for this member")
        return encrypted


def _verified(own: Endpoint, shown: ServerCertificate, *, timeout: float) -> bytes:
    """Return mysqld's certificate if it is valid and `shown.authority` signed it, else b""."""
    try:
        with _connect(own, trusting(shown), timeout=timeout) as conn:
            return conn.server_certificates()[0]
    except UnknownServer:
        return b""


def _connect(own: Endpoint, tls: ssl.SSLContext, *, timeout: float) -> Connection:
    # Never fall back to the administrative port: its certificate may differ, and `connect` does not verify it.
    return connect(replace(own, tls=tls, admin_port=None), connect_timeout=timeout, timeout=timeout)
