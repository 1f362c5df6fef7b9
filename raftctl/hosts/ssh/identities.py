"""The keys and certificates with which ssh would log in: from files and from the agent."""

from __future__ import annotations

import base64
import contextlib
import functools
import re
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from paramiko.pkey import UnknownKeyType

from raftctl.hosts.ssh.route import Route

# The agent's protocol: https://datatracker.ietf.org/doc/draft-ietf-sshm-ssh-agent/
_LIST: Final = 11
_SIGN: Final = 13
_RSA_FLAGS: Final = {"rsa-sha2-256": 2, "rsa-sha2-512": 4}
_AGENT_SECONDS: Final = 30.0  # the agent may wait for a person's confirmation
_CERTIFICATE: Final = "-cert-v01@openssh.com"
_KEY_FORMAT: Final = b"openssh-key-v1\0"

_Sign = Callable[[bytes, str], bytes]


class Identity(paramiko.PKey):
    """A public key or certificate, and a way to sign for it."""

    def __init__(self, blob: bytes, sign: _Sign) -> None:
        self.blob, self.sign = blob, sign
        self.public_blob = None

    def get_name(self) -> str:
        return paramiko.Message(self.blob).get_string().decode(errors="replace")

    def asbytes(self) -> bytes:
        return self.blob

    def sign_ssh_data(self, data: bytes, algorithm: str | None = None) -> paramiko.Message:
        return paramiko.Message(self.sign(data, (algorithm or "").removesuffix(_CERTIFICATE)))


def identities(route: Route) -> tuple[list[Identity], list[str]]:
    """Return the identities in the order in which to try them, and the key files that only an agent could use."""
    in_agent = {blob: functools.partial(_sign_in_agent, route.agent, blob) for blob in _agent_keys(route.agent)}
    named: dict[bytes, _Sign] = {}
    locked = []
    for file in route.key_files:
        if key := _private_key(file):
            named[key.asbytes()] = functools.partial(_sign_with, key)
        elif (public := _public_key(file) or _public_key(f"{file}.pub")) in in_agent:
            named[public] = in_agent[public]
        elif _content(file):
            locked.append(file)
    signers = in_agent | named
    certified: dict[bytes, _Sign] = {}
    for file in (*route.certificates, *(f"{file.removesuffix('.pub')}-cert.pub" for file in route.key_files)):
        blob = _public_key(file)
        if key_of := next((key for key in signers if _certifies(blob, key)), None):
            certified[blob] = signers[key_of]
    others = {} if route.only_these_keys else in_agent
    # sshd allows only a few attempts, so the keys that somebody chose go first.
    order = {**certified, **named, **others} if route.names_keys else {**certified, **others, **named}
    return [Identity(blob, (certified | signers)[blob]) for blob in order], locked


def _content(file: str) -> bytes:
    try:
        return Path(file).read_bytes()
    except OSError:
        return b""


def _private_key(file: str) -> paramiko.PKey | None:
    """Return None if the file is missing, has a passphrase, or is of a kind that needs an agent."""
    unusable = (OSError, ValueError, TypeError, UnsupportedAlgorithm, paramiko.SSHException, UnknownKeyType)
    with contextlib.suppress(*unusable):
        return paramiko.PKey.from_path(file)
    return None


def _sign_with(key: paramiko.PKey, data: bytes, algorithm: str) -> bytes:
    return key.sign_ssh_data(data, algorithm).asbytes()


def _public_key(file: str) -> bytes:
    """Return the public key or certificate in a file, b"" if it has none.

    A private key in OpenSSH's format shows its public key even if it has a passphrase."""
    data = _content(file)
    with contextlib.suppress(ValueError, IndexError):
        if armoured := re.match(rb"-----BEGIN OPENSSH PRIVATE KEY-----([^-]+)", data):
            fields = paramiko.Message(base64.b64decode(armoured[1]).removeprefix(_KEY_FORMAT))
            _cipher, _kdf, _options, _count = (*(fields.get_string() for _ in range(3)), fields.get_int())
            return fields.get_string()
        if not data.startswith(b"-----"):
            return base64.b64decode(data.split()[1], validate=True)
    return b""


def _certifies(certificate: bytes, key: bytes) -> bool:
    """Whether the certificate is for the key: after its type and a nonce, it has the key's fields."""
    outer, inner = paramiko.Message(certificate), paramiko.Message(key)
    kind, _nonce, _key_kind = outer.get_string(), outer.get_string(), inner.get_string()
    return kind.endswith(_CERTIFICATE.encode()) and outer.get_remainder().startswith(inner.get_remainder())


def _agent_keys(agent: str) -> list[bytes]:
    """Return the agent's public keys and certificates. Like ssh, go on without an agent that does not answer."""
    try:
        answer = _ask_agent(agent, _LIST, b"") if agent else paramiko.Message()
    except OSError, paramiko.SSHException:
        return []
    keys_and_comments = [answer.get_string() for _ in range(2 * min(answer.get_int(), 1000))]
    return keys_and_comments[::2]


def _sign_in_agent(agent: str, blob: bytes, data: bytes, algorithm: str) -> bytes:
    request = paramiko.Message()
    request.add_string(blob)
    request.add_string(data)
    request.add_int(_RSA_FLAGS.get(algorithm, 0))
    return _ask_agent(agent, _SIGN, request.asbytes()).get_string()


def _ask_agent(agent: str, kind: int, body: bytes) -> paramiko.Message:
    """Send one request. Raises OSError, or SSHException if the agent refuses."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_AGENT_SECONDS)
        connection.connect(agent)
        connection.sendall((len(body) + 1).to_bytes(4) + bytes([kind]) + body)
        with connection.makefile("rb") as stream:
            answer = stream.read(min(int.from_bytes(stream.read(4)), 1 << 20))
    if answer[:1] != bytes([kind + 1]):
        raise paramiko.SSHException("the SSH agent refused to use the key")
    return paramiko.Message(answer[1:])
