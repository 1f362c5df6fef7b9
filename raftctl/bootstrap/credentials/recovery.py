"""The administrator's directory during `raftctl access recover`.

It begins as a rotation of the CA would leave it halfway: ca.crt has the new CA and those that the hosts use, and
secrets.json has the hosts' passwords. recovery.json tells it from a directory that must become void, and stays until
the last host has been brought in."""

from __future__ import annotations

import datetime as dt
import shutil
import tempfile
from collections.abc import Collection
from pathlib import Path
from typing import Final

import msgspec

from raftctl.bootstrap.credentials import cluster_ca, files
from raftctl.errors import HostError, RaftctlError
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets, dump_secrets, load_secrets

FILE: Final = "recovery.json"
_OWN: Final = (FILE, "ca.*", "ca-next.*", "client.*", "secrets.json", files.NEXT_SECRETS, "servers.json", "ports.json")


class RecoveryMark(msgspec.Struct, frozen=True):
    """`left`: the hosts that may still accept the old directory. `is_waiting`: the last run reached none of them."""

    began: str
    left: tuple[str, ...]
    is_waiting: bool = False

    def is_over(self, members: Collection[str], *, absent: Collection[str], differing: Collection[str]) -> bool:
        """Whether that recovery has ended, so that a run is for a new loss. `differing`: hosts with other passwords."""
        left = set(self.left) & set(members)
        is_old_copy = not left.issuperset(differing)
        return not left or is_old_copy or (self.is_waiting and left.isdisjoint({*absent, *differing}))


def load(directory: Path, cluster_id: str, issuers: bytes) -> RecoveryMark | None:
    """Return the mark of a recovery that can go on. `issuers`: the CAs of the hosts' certificates.

    None if the directory is damaged, or if a CA was made elsewhere since: to go on would revive a void one."""
    try:
        mark = msgspec.json.decode((directory / FILE).read_bytes(), type=RecoveryMark)
        authority, client = files.read_pair(directory, "ca"), files.read_pair(directory, "client")
        if not (authority and client and cluster_ca.fits(authority) and cluster_ca.fits(client)):
            return None
        paths = [directory / "secrets.json", *directory.glob(files.NEXT_SECRETS)]
        is_ours = all(load_secrets(path).cluster_id == cluster_id for path in paths)
        is_latest = set(cluster_ca.serials(issuers)) <= set(cluster_ca.serials(authority.certificate))
    except OSError, ValueError, msgspec.DecodeError, RaftctlError:
        return None
    return mark if is_ours and is_latest else None


def save(directory: Path, began: str, left: Collection[str], *, is_waiting: bool = False) -> None:
    """Write the mark, or remove it if no host is left. Raises HostError."""
    if left:
        files.save(directory, {FILE: msgspec.json.encode(RecoveryMark(began, tuple(sorted(left)), is_waiting))})
    else:
        (directory / FILE).unlink(missing_ok=True)


def old_files(directory: Path) -> list[Path]:
    """Return raftctl's files, the mark first. The locks and the DBA's own files are not among them."""
    return [path for pattern in _OWN for path in sorted(directory.glob(pattern))]


def set_aside(directory: Path, now: dt.datetime) -> Path:
    """Move the old files into a new directory beside this one, and return it. Raises HostError."""
    try:
        aside = Path(tempfile.mkdtemp(prefix=f"{directory.name}.old-{now:%Y%m%d-%H%M%S}-", dir=directory.parent))
        for path in old_files(directory):
            shutil.move(path, aside)
    except OSError as error:
        raise HostError(f"cannot set the files of {directory} aside", causes=[error.strerror or error]) from None
    return aside


def create(cluster: ClusterInventory, issuers: bytes, secrets: Secrets, now: dt.datetime) -> None:
    """Write a new directory without its mark, for hosts that have these CAs and `secrets`. Raises HostError."""
    authority = cluster_ca.create_authority(cluster.name, now=now)
    both = authority._replace(certificate=cluster_ca.bundle(authority.certificate, issuers))
    new = files.files_of("ca", both) | files.files_of("client", cluster_ca.issue_administrator(authority, now=now))
    new["secrets.json"] = dump_secrets(secrets)
    files.save(cluster.credentials, new)
