"""Read and write `backup.json`, which has a host's settings for backups, and the repository's secrets."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import msgspec

from raftctl import __version__
from raftctl.cluster.codec import first_look
from raftctl.errors import UsageError
from raftctl.formats import FORMAT, require_readable
from raftctl.reports.backups import WEEKLY, Schedule
from raftctl.secret import Secret

# The packages' AppArmor profiles let mysqld keep InnoDB files in these two directories, and in its data directory,
# where CLONE puts no copy. Accounts with FILE can read the first: it is the packages' secure_file_priv.
MYSQL_FILES: Final = "/var/lib/mysql-files"
WORK_DIR: Final = "/var/lib/mysql-keyring"


class BackupSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`repository`: as restic names it; a URL may hold a password. `environment`: further variables for restic.

    `work_dir`: where mysqld's user may make a copy of the data. `restic`: the program."""

    cluster: str
    repository: Secret
    password: Secret
    environment: dict[str, Secret] = {}
    schedule: Schedule = Schedule()
    verify_schedule: Schedule | None = WEEKLY
    keep_seconds: float = 14 * 86400.0
    archive_interval_seconds: float = 60.0
    work_dir: str = WORK_DIR
    restic: str = "restic"


def restic_version(output: str) -> tuple[int, ...]:
    """Return the numbers in the output of `restic version`; none if another program has answered."""
    found = re.match(r"restic (\d+)\.(\d+)\.(\d+)", output)
    return tuple(map(int, found.groups())) if found else ()


def dump_settings(settings: BackupSettings) -> bytes:
    """Return the content of the file. It must have the mode 0600."""
    fields = msgspec.to_builtins(settings, enc_hook=Secret.reveal)
    return msgspec.json.encode({"format": FORMAT, "written_by": __version__} | fields)


def parse_settings(data: bytes, *, name: str) -> BackupSettings:
    """Raises UsageError."""
    try:
        require_readable(msgspec.json.decode(data), name=name)
        with first_look:
            return msgspec.json.decode(data, type=BackupSettings, dec_hook=lambda _, text: Secret(str(text)))
    except msgspec.DecodeError, UnicodeDecodeError:
        raise UsageError(f"{name} is damaged", hint="run `raftctl bootstrap`") from None


def load_settings(path: str) -> BackupSettings | None:
    """Return None if backups are off: the file is empty, or does not exist. Raises UsageError."""
    try:
        data = Path(path).read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}", hint="check its owner and its disk") from None
    return parse_settings(data, name=path) if data else None
