"""Decide from known_hosts whether a host's key or certificate is the right one, as ssh does.

An unknown key is refused whatever StrictHostKeyChecking says, and never added."""

from __future__ import annotations

import base64
import contextlib
import hmac
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import paramiko
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from raftctl.errors import HostError
from raftctl.hosts.ssh.route import Route
from raftctl.inventory.model import SSH_PORT

_AUTHORITY: Final = "@cert-authority"
_REVOKED: Final = "@revoked"


class _Line(NamedTuple):
    marker: str
    patterns: str
    kind: str
    key: bytes


class KnownHost:
    """What the files say about one host. `name` names it in errors."""

    def __init__(self, name: str, route: Route) -> None:
        """Raises HostError if a file exists but cannot be read."""
        self._name, self._route = name, route
        lines = [line for file in route.known_hosts for line in _read(Path(file))]
        self._revoked = {line.key for line in lines if line.marker == _REVOKED}
        self._own = [line for line in lines if line.marker != _REVOKED and _matches(line.patterns, route.key_name)]
        self._lines = self._own
        if not any(line.marker == "" for line in self._own):  # ssh then tries the name without the port
            self._lines = [
                *self._own,
                *(line for line in lines if _matches(line.patterns, route.alias or route.address)),
            ]

    def preferred(self, algorithms: Sequence[str]) -> list[str]:
        """Order the host key algorithms, so that the host shows a key that can be verified."""
        kinds = {line.kind for line in self._lines if not line.marker}
        ordered = sorted(algorithms, key=lambda name: ("ssh-rsa" if name.startswith("rsa-") else name) not in kinds)
        if any(line.marker == _AUTHORITY for line in self._lines):
            return [*(f"{name}-cert-v01@openssh.com" for name in ordered), *ordered]
        return ordered

    def verify(self, key: paramiko.PKey) -> None:
        """Raise HostError unless the host may have `key`."""
        shown = f"{key.fingerprint} ({key.get_name()})"
        plain = key.asbytes()
        if plain in self._revoked:
            raise HostError(
                f"{self._name}: its host key is not known any more: {shown} is revoked", hint="give the host a new key"
            )
        if self._is_certified(key) or any(not line.marker and line.key == plain for line in self._lines):
            return
        route = self._route
        if any(not line.marker and line.kind == key.get_name() for line in self._own):
            raise HostError(
                f"{self._name}: its host key has changed to {shown}",
                hint="this may be an attack; if the host was reinstalled, remove the old key: "
                f"`ssh-keygen -R '{route.key_name}'`",
            )
        port = f"-p {route.port} " if route.port != SSH_PORT else ""
        file = route.known_hosts[0] if route.known_hosts else "/dev/null"
        accept = f"run `ssh {port}{route.user}@{self._name}`, which writes {file}"
        if file == "/dev/null":
            accept = "raftctl always verifies host keys, so set UserKnownHostsFile to a real file and log in once"
        raise HostError(
            f"{self._name}: its host key is not known: {shown}",
            hint="on that host, run `ssh-keygen -lf FILE` for each file /etc/ssh/ssh_host_*_key.pub. "
            f"If one fingerprint matches, accept the key: {accept}",
        )

    def _is_certified(self, key: paramiko.PKey) -> bool:
        """Whether the key came in a valid certificate for this host, from an authority that is trusted for it."""
        if key.public_blob is None:
            return False
        try:
            text = f"{key.public_blob.key_type} ".encode() + base64.b64encode(key.public_blob.key_blob)
            certificate = serialization.load_ssh_public_identity(text)
            if not isinstance(certificate, serialization.SSHCertificate):
                return False
            certificate.verify_cert_signature()
        except ValueError, InvalidSignature, UnsupportedAlgorithm:
            return False
        signer = certificate.signature_key().public_bytes(
            serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
        )
        authority = base64.b64decode(signer.split()[1])
        name = (self._route.alias or self._route.address).encode()
        return (
            authority not in self._revoked
            and any(line.marker == _AUTHORITY and line.key == authority for line in self._lines)
            and certificate.type is serialization.SSHCertificateType.HOST
            and certificate.valid_after <= time.time() < certificate.valid_before
            and (not certificate.valid_principals or name in certificate.valid_principals)
            and not certificate.critical_options
        )


def _read(file: Path) -> Iterator[_Line]:
    """Yield the valid lines of a file."""
    try:
        text = file.read_text(errors="replace")
    except FileNotFoundError:
        return
    except OSError as error:
        raise HostError(f"cannot read {file}: {error.strerror or error}") from None
    for words in map(str.split, text.splitlines()):
        if words and not words[0].startswith("#"):
            with contextlib.suppress(ValueError):
                marker, patterns, kind, key, *_ = words if words[0].startswith("@") else ["", *words]
                yield _Line(marker, patterns, kind, base64.b64decode(key, validate=True))


def _matches(patterns: str, name: str) -> bool:
    """Whether a line is for `name`. It has a hashed name, or a list of patterns with `*`, `?` and `!`."""
    if patterns.startswith("|1|"):
        try:
            salt, digest = map(base64.b64decode, patterns[3:].split("|"))
        except ValueError:
            return False
        return hmac.digest(salt, name.encode(), "sha1") == digest
    fitting = [pattern for pattern in patterns.lower().split(",") if _fits(pattern.removeprefix("!"), name)]
    return bool(fitting) and not any(pattern.startswith("!") for pattern in fitting)


def _fits(pattern: str, name: str) -> bool:
    if "*" not in pattern and "?" not in pattern:
        return pattern == name
    return re.fullmatch(re.escape(pattern).replace(r"\*", ".*").replace(r"\?", "."), name) is not None
