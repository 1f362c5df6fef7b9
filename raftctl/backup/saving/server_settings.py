"""Record a member's settings and time zone with its backups, so that a replay gives the same rows on any machine.

For a session with `time_zone = SYSTEM`, the binary log says just that. So an ALTER TABLE that turns a TIMESTAMP into a
DATETIME takes the zone of whichever machine replays it."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import zlib
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl import untrusted_files
from raftctl.backup.scratch_server import ScratchServer
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.stored import ServerSettings
from raftctl.cluster.codec import to_json
from raftctl.mysql import copies
from raftctl.mysql.connection.client import Connection

_ZONES: Final = "/usr/share/zoneinfo"
_ZONE_BYTES_MAX: Final = 64 << 10


def record(site: Site, catalog: Catalog) -> ServerSettings:
    """Return those of this member, and store them if they are new. Raises RaftctlError."""
    with site.connect() as conn:
        found = read(conn)
    if found.name not in catalog.settings:
        catalog.add(site.repository.put(found))
    return found


def read(conn: Connection) -> ServerSettings:
    """`conn` uses the server's unix socket. Raises MySQLError."""
    name, rules = _zone_of(conn.server_pid())
    found = ServerSettings(
        options=copies.statement_options(conn),
        time_zone=name,
        zone_file=base64.urlsafe_b64encode(zlib.compress(rules)).decode() if rules else "",
        offsets=copies.zone_offsets(conn),
        components=" ".join(copies.components(conn)),
    )
    return replace(found, name=hashlib.sha256(to_json(found)).hexdigest()[:16])


def _zone_of(process: int | None) -> tuple[str, bytes]:
    """Return the name of its time zone, and the file from which the C library takes the rules, if there is one."""
    variables: dict[str, str] = {}
    with contextlib.suppress(OSError):
        entries = os.fsdecode(Path(f"/proc/{process}/environ").read_bytes()).split("\0")
        variables = dict(entry.partition("=")[::2] for entry in entries)
    name = variables.get("TZ", "/etc/localtime").removeprefix(":")
    path, rules = os.path.realpath(Path(variables.get("TZDIR") or _ZONES, name)), b""
    with contextlib.suppress(OSError):
        rules = untrusted_files.read(Path(path), owner=None, limit=_ZONE_BYTES_MAX)
    if name.startswith("/"):
        name = path.partition("/zoneinfo/")[2]
    return name if name.isprintable() else "", rules if rules.startswith(b"TZif") else b""


def zone_values(aside: ScratchServer, settings: ServerSettings | None) -> list[str | None]:
    """Return the values of TZ to try for the copy's mysqld. None is this machine's zone. Raises OSError.

    The name comes second, for a mysqld with file capabilities: its C library reads only the system's own zone files."""
    if settings is None:
        return [None]
    if not settings.zone_file:
        return [settings.time_zone]
    with aside.new_file(path := aside.directory / "raftctl-zone") as file:
        file.write(zlib.decompressobj().decompress(base64.urlsafe_b64decode(settings.zone_file), _ZONE_BYTES_MAX))
    return [f":{path}", settings.time_zone or None]
