"""TLS for the API and between controllers, with certificates of the cluster's CA.

A certificate names the member, not its address. So a member keeps its identity if its address changes, and a client can
check that it reached the right member. `raftctl.bootstrap.credentials.cluster_ca` creates the certificates.
"""

from __future__ import annotations

import ssl
from os import PathLike
from typing import Any, Final, NamedTuple

from raftctl.errors import UsageError

FilePath = str | PathLike[str]

_ROUNDS_MAX: Final = 10  # for a handshake in memory
_NOT_YET_VALID: Final = 9  # OpenSSL's X509_V_ERR_* codes; these two can also refer to the CA's certificate
_HAS_EXPIRED: Final = 10
UNKNOWN_ISSUER: Final = (2, 7, 18, 19, 20, 21)  # the codes which say that no trusted CA has signed a certificate
_NO_CHECK_TIME: Final = 0x200000  # OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name
_COMMON_NAME_MAX: Final = 64
_CUT: Final = "..."  # no member's name ends like this
BACKDATED_SECONDS: Final = 86400  # a certificate is valid from this long before it was issued, because clocks differ
ADMINISTRATOR: Final = "raftctl operator"  # as existing certificates have it. No member's name has a space
_HOLDER: Final = "raftctl access "  # stands before the name of a viewer or an operator


class Subject(NamedTuple):
    """The owner of a certificate.

    For a member: its name and the unique id of its host. The administrator has the name ADMINISTRATOR."""

    name: str
    uid: str = ""

    @classmethod
    def of_credential(cls, holder: str, uid: str) -> Subject:
        return cls(_HOLDER + holder, uid)

    @property
    def holder(self) -> str | None:
        """The name of the viewer or operator, None for any other certificate."""
        return self.name.removeprefix(_HOLDER) if self.name.startswith(_HOLDER) else None


class Certificate(NamedTuple):
    """Data of a certificate: `serial` is hexadecimal, `expires` and `begins` are Unix time."""

    serial: str
    expires: float
    begins: float


def server_context(cert: FilePath, key: FilePath, ca: FilePath, *, mutual: bool = False) -> ssl.SSLContext:
    """Create the TLS context with which a controller accepts connections.

    With `mutual`, every client must show a certificate. Raft connections need this. Without `mutual`, a certificate is
    optional, so that load balancers can use the API. If a client shows a certificate, the cluster's CA must have signed
    it. Raises UsageError if a file cannot be loaded."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_REQUIRED if mutual else ssl.CERT_OPTIONAL
    _load(context, cert=cert, key=key, ca=ca)
    return context


def client_context(ca: FilePath, cert: FilePath | None = None, key: FilePath | None = None) -> ssl.SSLContext:
    """Create the TLS context for connections to a controller.

    Connect with the member's name as `server_hostname`. Without `cert` and `key`, only endpoints that need no client
    certificate answer. Raises UsageError if a file cannot be loaded."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # verifies the chain and the name
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    _load(context, cert=cert, key=key, ca=ca)
    return context


def context_without_dates(ca: FilePath) -> ssl.SSLContext:
    """Create a context that works whatever the two clocks say. Use it only to read a clock, and send nothing secret.

    It shows no certificate, and verifies all of the controller's except its dates. Raises UsageError."""
    context = client_context(ca)
    context.verify_flags |= _NO_CHECK_TIME
    return context


def common_name(name: str) -> str:
    """Return the common name for a certificate. If `name` does not fit, it must be the first alternative name."""
    return name if len(name) <= _COMMON_NAME_MAX else name[: _COMMON_NAME_MAX - len(_CUT)] + _CUT


def authority_name(cluster: str) -> str:
    return f"raftctl CA {cluster}"[:_COMMON_NAME_MAX]


def is_authority_of(ca: FilePath, cluster: str) -> bool:
    """Whether the file has a CA that was made for a cluster of this name. Raises UsageError."""
    wanted = (("commonName", authority_name(cluster)),)
    return any(found["subject"] == (wanted,) for found in client_context(ca).get_ca_certs())


def peer_subject(ssl_object: ssl.SSLObject | ssl.SSLSocket | None) -> Subject | None:
    """Return the owner of the peer's verified certificate, None if it has none."""
    certificate = ssl_object.getpeercert() if ssl_object is not None else None
    if not certificate:
        return None
    subject: dict[str, str] = {}
    for relative_name in certificate.get("subject", ()):
        subject.update(relative_name)  # type: ignore[arg-type]
    name = subject.get("commonName", "")
    if name.endswith(_CUT):
        alternatives: Any = certificate.get("subjectAltName")
        name = alternatives[0][1] if alternatives else ""
    return Subject(name, subject.get("serialNumber", ""))


def try_out(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> Certificate:
    """Test with a handshake in memory whether `client` accepts `server`.

    Returns the server's certificate. Raises UsageError if it is not valid for the member `name`."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        client.wrap_bio(to_client, to_server, server_hostname=name),
        server.wrap_bio(to_server, to_client, server_side=True),
    )
    done: set[ssl.SSLObject] = set()
    try:
        for _ in range(_ROUNDS_MAX):
            for end in ends:
                if end not in done and _shook_hands(end):
                    done.add(end)
        found = ends[0].getpeercert() if len(done) == len(ends) else None
    except ssl.SSLError as error:
        raise UsageError(f"the certificate of {name} is invalid: {_reason(error)}") from None
    if not found:
        raise UsageError(f"the certificate of {name} is invalid")
    expires, begins = (ssl.cert_time_to_seconds(str(found[key])) for key in ("notAfter", "notBefore"))
    return Certificate(str(found["serialNumber"]), expires, begins)


def _shook_hands(end: ssl.SSLObject) -> bool:
    try:
        end.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True


def authorities(context: ssl.SSLContext) -> tuple[str, ...]:
    """Return the serial numbers of the CAs that `context` trusts, in hex and sorted."""
    return tuple(sorted(str(found["serialNumber"]) for found in context.get_ca_certs()))


def authorities_expire(context: ssl.SSLContext) -> float | None:
    """Return the latest expiry time (Unix time) of the trusted CAs, or None if there is no CA."""
    return max((ssl.cert_time_to_seconds(str(ca["notAfter"])) for ca in context.get_ca_certs()), default=None)


def why_not_accepted(error: ssl.SSLCertVerificationError) -> str:
    """Explain what is wrong with the peer's certificate, and how to fix it."""
    if error.verify_code == _HAS_EXPIRED:
        return "certificate has expired: renew it with `raftctl bootstrap`"
    if error.verify_code == _NOT_YET_VALID:
        return "certificate is not yet valid: one of the two clocks is wrong"
    return error.verify_message


def _load(context: ssl.SSLContext, *, cert: FilePath | None, key: FilePath | None, ca: FilePath) -> None:
    try:
        context.load_verify_locations(cafile=ca)
    except (OSError, ssl.SSLError) as error:
        raise UsageError(f"cannot load the CA certificate {ca}: {_reason(error)}") from None
    if cert is None:
        return
    try:
        context.load_cert_chain(cert, key)
    except (OSError, ssl.SSLError) as error:
        raise UsageError(f"cannot load the certificate {cert} with key {key}: {_reason(error)}") from None


def _reason(error: OSError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return why_not_accepted(error)
    if isinstance(error, ssl.SSLError):
        return (error.reason or "the file is damaged").lower().replace("_", " ")
    return error.strerror or str(error)
