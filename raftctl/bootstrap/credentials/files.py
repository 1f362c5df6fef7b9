"""The administrator's directory: `.raftctl/CLUSTER/` beside the inventory.

    ca.crt ca.key          the cluster's certificate authority (CA); in a rotation, ca.crt has both CAs
    ca.chain               links the current CA to earlier CAs, for clients that still trust an old CA
    client.crt client.key  the certificate that raftctl's commands show to the controllers
    secrets.json           the key from which all MySQL passwords are derived; MySQL hosts have a copy

During `raftctl rotate` there is also ca-next.* or secrets-next.json. Bootstrap creates missing files.
It replaces only certificates that have expired or will expire soon."""

from __future__ import annotations

import datetime as dt
import secrets as random
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from raftctl import presence
from raftctl.bootstrap.credentials.cluster_ca import (
    COPY_DIRECTORY,
    KeyPair,
    create_authority,
    days_left,
    is_current,
    issue_administrator,
    valid_from,
)
from raftctl.errors import UsageError
from raftctl.hosts.local import LocalHost
from raftctl.member_files.config import Secrets, dump_secrets, load_secrets
from raftctl.secret import Secret

NEXT_SECRETS = "secrets-next.json"  # exists during a rotation of the passwords
_HERE = LocalHost("this machine")


class Credentials(NamedTuple):
    authority: KeyPair
    secrets: Secrets


def choose_next_passwords(directory: Path) -> None:
    """Begin a rotation of the passwords, unless one has begun. Raises RaftctlError."""
    if not presence.exists(directory / NEXT_SECRETS):
        renewed = replace(load_secrets(directory / "secrets.json"), mysql_key=new_key())
        save(directory, {NEXT_SECRETS: dump_secrets(renewed)})


def is_replacing_passwords(directory: Path) -> bool:
    """Whether an interrupted rotation may have left the old passwords on some hosts."""
    new = _HERE.read_file(str(directory / NEXT_SECRETS))
    return new is not None and new == _HERE.read_file(str(directory / "secrets.json"))


def prepare(directory: Path, cluster: str, *, now: dt.datetime) -> tuple[Credentials, dict[str, bytes]]:
    """Return the cluster's credentials, and the content of new files that `save` must write.

    Raises UsageError if a missing file cannot be created again, or if the CA certificate's start date is
    in the future."""
    new: dict[str, bytes] = {}
    authority = _authority(directory, now=now)
    if authority is None:
        authority = create_authority(cluster, now=now)
        new |= files_of("ca", authority)
    client = read_pair(directory, "client")
    if client is None or not is_current(client, authority.certificate, now=now):
        new |= files_of("client", issue_administrator(authority, now=now))
    path = directory / "secrets.json"
    if presence.exists(path):
        secrets = load_secrets(path)
    else:
        secrets = Secrets(cluster_id=random.token_hex(8), mysql_key=new_key())
        new["secrets.json"] = dump_secrets(secrets)
    return Credentials(authority, secrets), new


def _authority(directory: Path, *, now: dt.datetime) -> KeyPair | None:
    """Return the certificate authority, None if a new one is needed."""
    left = days_left(_HERE.read_file(str(directory / "ca.crt")) or b"", now=now)
    if left is not None and left <= 0:
        return None  # expired; skip the key check, because an interrupted renewal may have replaced the key already
    authority = read_pair(directory, "ca")
    if authority is None:
        if presence.exists(directory / "secrets.json"):
            raise UsageError(f"{directory} has secrets.json but no ca.crt", hint=COPY_DIRECTORY)
        return None
    try:
        since = valid_from(authority.certificate)
    except ValueError:
        raise UsageError(f"{directory}/ca.crt contains no certificate", hint=COPY_DIRECTORY) from None
    if now < since:
        raise UsageError(
            f"{directory}/ca.crt is valid from {since:%Y-%m-%d %H:%M} UTC, but this machine's clock says "
            f"{now:%Y-%m-%d %H:%M}",
            hint="correct this machine's clock",
        )
    return authority


def save(directory: Path, files: Mapping[str, bytes]) -> None:
    """Write the files in this order. Only certificates are readable for others. Raises HostError."""
    for name, data in files.items():
        _HERE.write_file(str(directory / name), data, mode=0o644 if name.endswith(".crt") else 0o600)


def files_of(name: str, pair: KeyPair) -> dict[str, bytes]:
    """Return the file names and contents for `pair`, in the order in which to write them."""
    chain = {f"{name}.chain": pair.chain} if pair.chain else {}
    return {f"{name}.key": pair.key, **chain, f"{name}.crt": pair.certificate}  # .crt last: it needs its key


def read_pair(directory: Path, name: str) -> KeyPair | None:
    """Read the certificate `name` and its key. Return None if there is no certificate.

    Raises UsageError if `name` is "ca" and ca.key is missing."""
    certificate, key, chain = (_HERE.read_file(str(directory / f"{name}.{kind}")) for kind in ("crt", "key", "chain"))
    if certificate is None:
        return None
    if key is None and name == "ca":
        raise UsageError(f"{directory} has ca.crt but no ca.key", hint=COPY_DIRECTORY)
    return KeyPair(certificate, key or b"", chain or b"")


def new_key() -> Secret:
    return Secret(random.token_hex(32))
