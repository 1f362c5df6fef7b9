"""Certificates for a mysqld that it did not create itself."""

from __future__ import annotations

import datetime as dt
import ssl
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from raftctl.bootstrap.credentials.cluster_ca import KeyPair, create_authority, issue_node
from raftctl.cluster.state import ServerCertificate
from raftctl.mysql.connection.client import Connection

LONG_AGO = dt.timedelta(days=11 * 365)  # a certificate of then has expired


def new_pair(name: str, *, issuer: KeyPair | None = None, age: dt.timedelta = dt.timedelta()) -> KeyPair:
    """Create a server's certificate, by its own issuer unless one is given."""
    now = dt.datetime.now(dt.UTC) - age
    issuer = issuer or create_authority(name, now=now)
    own = issue_node(issuer, name, "127.0.0.1", now=now)
    return KeyPair(own.certificate + issuer.certificate, own.key)


def new_issuer(name: str, by: KeyPair | None = None, *, key_ids: bool = False, days: float = 100) -> KeyPair:
    """Create a CA, or one below `by`."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    now = dt.datetime.now(dt.UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(x509.load_pem_x509_certificate(by.certificate).subject if by else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(days=1))
        .not_valid_after(now + dt.timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    )
    signer = serialization.load_pem_private_key(by.key, password=None) if by else key
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    if key_ids:
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        signed_by = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
        builder = builder.add_extension(signed_by, critical=False)
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return KeyPair(builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM), private)


def generated(name: str = "Generated_CA", *, key_ids: bool = False) -> ServerCertificate:
    """Return a certificate with a CA of its own. Without `key_ids`, both are as MySQL generates them."""
    return shown(*generated_pair(name, key_ids=key_ids))


def shown(server: KeyPair, issuer: KeyPair) -> ServerCertificate:
    return ServerCertificate(*(ssl.PEM_cert_to_DER_cert(pair.certificate.decode()) for pair in (server, issuer)))


def generated_pair(name: str, *, key_ids: bool) -> tuple[KeyPair, KeyPair]:
    """Return a server's certificate and its new CA."""
    issuer = new_issuer(name, key_ids=key_ids)
    return new_issuer("server", issuer, key_ids=key_ids), issuer


def write(directory: Path, pair: KeyPair, *more: KeyPair) -> dict[str, str]:
    """Return the mysqld settings to show `pair` and to trust its issuer and `more`."""
    authorities = b"".join(trusted.certificate for trusted in (pair, *more))
    contents = {"ssl_ca": authorities, "ssl_cert": pair.certificate, "ssl_key": pair.key}
    for name, data in contents.items():
        (directory / name).write_bytes(data)
    return {name: str(directory / name) for name in contents}


def install(root: Connection, directory: Path, pair: KeyPair, *more: KeyPair) -> None:
    """Make a running mysqld show `pair`."""
    for name, file in write(directory, pair, *more).items():
        root.execute(f"SET GLOBAL {name} = %s", (file,))
    root.execute("ALTER INSTANCE RELOAD TLS")
