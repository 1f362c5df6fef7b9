"""The cluster's certificate authority and its certificates (EC P-256, X.509 v3).

A member's certificate contains its name. For tools that verify the host in a URL, it also has its address and the
`shared` names of the cluster. All other certificates can only be used by a client. This module works in memory with PEM
data; raftctl.bootstrap.credentials.files reads and writes the files."""

from __future__ import annotations

import datetime as dt
import ipaddress
from collections.abc import Sequence
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftctl.errors import OR_RECOVER, UsageError
from raftctl.tls import ADMINISTRATOR, BACKDATED_SECONDS, Subject, authority_name, common_name

_AUTHORITY_LIFE = dt.timedelta(days=20 * 365)
_LIFE = dt.timedelta(days=10 * 365)
_RENEW_BEFORE_END = dt.timedelta(days=365)
_CLOCK_SKEW = dt.timedelta(seconds=BACKDATED_SECONDS)
_CHAIN_MAX = 10  # every TLS handshake sends the chain
COPY_DIRECTORY = (
    "copy the whole directory from the machine where you last ran `raftctl bootstrap` or `rotate`. " + OR_RECOVER
)


class KeyPair(NamedTuple):
    """A certificate and its key in PEM format. `repr` does not show the key.

    Only a CA has a `chain`. When a CA is replaced, the old CA signs the new one. `chain` keeps these certificates."""

    certificate: bytes
    key: bytes
    chain: bytes = b""

    def __repr__(self) -> str:
        return f"KeyPair(certificate={self.certificate!r}, key=***)"


def create_authority(cluster: str, *, now: dt.datetime, previous: KeyPair | None = None) -> KeyPair:
    """Create a certificate authority for one cluster. `now` needs a time zone.

    The `previous` authority also signs the new authority's key ("new with old", RFC 4210, section 4.4). So a client
    that trusts only the previous authority, such as HAProxy, still accepts the members' new certificates."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, authority_name(cluster))])
    own = _certify(name, key, name, key, is_ca=True, now=now)
    if previous is None:
        return KeyPair(own, _key_pem(key))
    issuer, issuer_key = _load_authority(previous)
    link = _certify(name, key, issuer.subject, issuer_key, is_ca=True, now=now)
    chain = x509.load_pem_x509_certificates(link + previous.chain)[:_CHAIN_MAX]
    return KeyPair(own, _key_pem(key), b"".join(map(_pem, chain)))


def issue_node(
    authority: KeyPair, member: str, address: str, *, now: dt.datetime, uid: str = "", shared: Sequence[str] = ()
) -> KeyPair:
    """Create a controller's certificate, for use as TLS server and client.

    The authority's chain is appended. `uid` distinguishes the member from an earlier member with the same name."""
    names = dict.fromkeys(map(_general_name, (member, address, *shared)))
    uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    pair = _issue(authority, Subject(member, uid), uses, x509.SubjectAlternativeName(names), now=now)
    return pair._replace(certificate=pair.certificate + authority.chain)


def issue_administrator(authority: KeyPair, *, now: dt.datetime) -> KeyPair:
    """Create the administrator's certificate."""
    return _issue(authority, Subject(ADMINISTRATOR), x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), now=now)


def issue_credential(authority: KeyPair, name: str, uid: str, *, now: dt.datetime, until: dt.datetime) -> KeyPair:
    """Create the certificate of a viewer or an operator. Only the Raft log has its role."""
    uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    return _issue(authority, Subject.of_credential(name, uid), uses, now=now, until=until)


def is_current(
    pair: KeyPair,
    authority: bytes,
    *,
    now: dt.datetime,
    member: str = "",
    address: str = "",
    uid: str = "",
    shared: Sequence[str] = (),
) -> bool:
    """Whether the certificate can stay in use. False for invalid data.

    It must match its key and stay valid for another year. The first certificate in `authority` must have signed it.
    If `member` is given, the certificate must have just that name, `address`, `shared` and the unique id `uid`."""
    if not (fits(pair) and is_signed_by(pair.certificate, authority)):
        return False
    certificate = x509.load_pem_x509_certificate(pair.certificate)
    if now < certificate.not_valid_before_utc or certificate.not_valid_after_utc - now < _RENEW_BEFORE_END:
        return False
    if not member:
        return True
    try:
        names = set(certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    except x509.ExtensionNotFound:
        return False
    return names == set(map(_general_name, (member, address, *shared))) and uid_in(pair.certificate) == uid


def fits(pair: KeyPair) -> bool:
    """Whether the key belongs to the certificate. False for invalid data."""
    try:
        key = serialization.load_pem_private_key(pair.key, password=None)
        return key.public_key() == x509.load_pem_x509_certificate(pair.certificate).public_key()
    except ValueError, TypeError:
        return False


def is_signed_by(certificate: bytes, authority: bytes) -> bool:
    """Whether the first certificate in `authority` signed `certificate`. False for invalid data."""
    try:
        issuer = x509.load_pem_x509_certificate(authority)
        x509.load_pem_x509_certificate(certificate).verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature:
        return False
    return True


def issuer_of(certificate: bytes, authorities: bytes) -> bytes:
    """Return the one of `authorities` that signed the certificate, b"" if none did."""
    found = map(_pem, x509.load_pem_x509_certificates(authorities))
    return next((authority for authority in found if is_signed_by(certificate, authority)), b"")


def days_left(certificates: bytes, *, now: dt.datetime) -> float | None:
    """Return the days until all the certificates have expired, None for invalid data."""
    try:
        found = x509.load_pem_x509_certificates(certificates)
    except ValueError:
        return None
    return (max(one.not_valid_after_utc for one in found) - now) / dt.timedelta(days=1)


def valid_from(certificate: bytes) -> dt.datetime:
    """Return the start of the first certificate's validity. Raises ValueError."""
    return x509.load_pem_x509_certificate(certificate).not_valid_before_utc


def valid_now(certificates: bytes, *, now: dt.datetime) -> frozenset[x509.Certificate]:
    """Return the certificates whose validity includes `now`. Empty for invalid data."""
    try:
        found = x509.load_pem_x509_certificates(certificates)
    except ValueError:
        return frozenset()
    return frozenset(c for c in found if c.not_valid_before_utc <= now < c.not_valid_after_utc)


def is_accepted(certificate: bytes, authorities: bytes, *, now: dt.datetime) -> bool:
    """Whether one of `authorities` signed the certificate, and both are valid at `now`."""
    own, issuers = without_chain(certificate), valid_now(authorities, now=now)
    return bool(valid_now(own, now=now)) and any(is_signed_by(own, _pem(issuer)) for issuer in issuers)


def uid_in(certificate: bytes) -> str | None:
    """Return the member's unique id from its certificate: "" if absent, None for invalid data."""
    try:
        subject = x509.load_pem_x509_certificate(certificate).subject
    except ValueError:
        return None
    return next((str(a.value) for a in subject.get_attributes_for_oid(NameOID.SERIAL_NUMBER)), "")


def serials(certificates: bytes) -> list[str]:
    """Return the serial numbers in the format of `raftctl.tls.Certificate`."""
    digits = [f"{found.serial_number:X}" for found in x509.load_pem_x509_certificates(certificates)]
    return [number.zfill(len(number) + len(number) % 2) for number in digits]


def bundle(*texts: bytes) -> bytes:
    """Join the certificates of several PEM texts, each certificate only once."""
    found = [certificate for text in texts for certificate in x509.load_pem_x509_certificates(text)]
    return b"".join(_pem(certificate) for certificate in dict.fromkeys(found))


def first(text: bytes) -> bytes:
    """Return the first certificate in `text`. In ca.crt, that is the current authority."""
    return _pem(x509.load_pem_x509_certificate(text))


def without_chain(certificate: bytes) -> bytes:
    """Return only the member's own certificate, b"" for invalid data."""
    try:
        return first(certificate)
    except ValueError:
        return b""


def _issue(
    authority: KeyPair,
    who: Subject,
    *extensions: x509.ExtensionType,
    now: dt.datetime,
    until: dt.datetime | None = None,
) -> KeyPair:
    issuer, issuer_key = _load_authority(authority)
    key = ec.generate_private_key(ec.SECP256R1())
    attributes = [x509.NameAttribute(NameOID.COMMON_NAME, common_name(who.name))]
    if who.uid:
        attributes.append(x509.NameAttribute(NameOID.SERIAL_NUMBER, who.uid))
    certificate = _certify(
        x509.Name(attributes), key, issuer.subject, issuer_key, *extensions, is_ca=False, now=now, until=until
    )
    return KeyPair(certificate, _key_pem(key))


def _load_authority(authority: KeyPair) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    certificate = x509.load_pem_x509_certificate(authority.certificate)
    key = serialization.load_pem_private_key(authority.key, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
        raise UsageError("ca.key does not match ca.crt", hint=COPY_DIRECTORY)
    return certificate, key


def _certify(
    subject: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    issuer: x509.Name,
    issuer_key: ec.EllipticCurvePrivateKey,
    *extensions: x509.ExtensionType,
    is_ca: bool,
    now: dt.datetime,
    until: dt.datetime | None = None,
) -> bytes:
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(until or now + (_AUTHORITY_LIFE if is_ca else _LIFE))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        # no path_length: Prometheus would count the certificates of a chain and refuse it
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
        .add_extension(_key_usage(authority=is_ca), critical=True)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), critical=False)
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return _pem(builder.sign(issuer_key, hashes.SHA256()))


def _key_usage(*, authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=authority,
        crl_sign=authority,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
