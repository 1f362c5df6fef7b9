"""Certificates for Raft nodes under test. Each process creates one CA."""

from __future__ import annotations

import functools
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from raftctl.bootstrap.credentials.cluster_ca import KeyPair, create_authority, issue_node
from raftctl.raftnode.transport import TLSContexts


def new_authority() -> KeyPair:
    return create_authority("orders", now=datetime.now(UTC))


the_authority = functools.cache(new_authority)


@functools.cache
def tls_of(name: str, uid: str = "") -> TLSContexts:
    """Return the TLS contexts of the host `name`."""
    with tempfile.TemporaryDirectory() as directory:
        return TLSContexts.load(**write_certificates(Path(directory), name, uid=uid))


def write_certificates(
    directory: Path,
    name: str,
    authority: KeyPair | None = None,
    *,
    issued: datetime | None = None,
    uid: str = "",
    trusted: bytes = b"",
) -> dict[str, str]:
    """Write the files of the host `name` for TLSContexts.load.

    `trusted`: more CAs than the one that signs."""
    authority = authority or the_authority()
    pair = issue_node(authority, name, "127.0.0.1", now=issued or datetime.now(UTC), uid=uid)
    contents = {"ca": trusted or authority.certificate, "cert": pair.certificate, "key": pair.key}
    for kind, data in contents.items():
        (directory / f"{name}.{kind}").write_bytes(data)
    return {kind: str(directory / f"{name}.{kind}") for kind in contents}
