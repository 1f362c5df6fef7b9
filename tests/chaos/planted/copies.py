"""Open each copy that a host or the repository has, and return its rows.

A marker among the bytes of a file counts for nothing: a table must return it, or mysqlbinlog must decode it."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.mysqld import MySQLPlace, greets
from raftctl.sandbox.restic import find_or_fetch_restic
from raftctl.secret import Secret
from tests.support.mysqld import RunningMySQL
from tests.support.waiting import wait_until

CALL_SECONDS: Final = 300.0
_BINLOG_MAGIC: Final = b"\xfebin"
_WORK_DIRECTORY: Final = "copies"  # a job removes what it has there
_DECODED: Final = re.compile(rb"^###.*'(mArK\d{8})'", re.MULTILINE)
_TABLES: Final = (
    "SELECT table_schema AS db, table_name AS name FROM information_schema.columns WHERE column_name = 'marker'"
)
_SCRATCH_OPTIONS: Final = (
    *("--skip-networking", "--loose-mysqlx=OFF", "--skip-replica-start", "--persisted-globals-load=OFF"),
    *("--event-scheduler=OFF", "--skip-log-bin", "--performance-schema=OFF", "--innodb-buffer-pool-size=32M"),
)

Place = tuple[str, Callable[[], frozenset[str]]]  # its kind, and how to read it


def root_at(socket: Path, timeout: float = 60.0) -> Connection:
    endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(socket))
    return connect(endpoint, connect_timeout=timeout, timeout=timeout)


def rows_of(conn: Connection) -> frozenset[str]:
    """Return the markers in all tables. A damaged table has none. Raises MySQLError if the server goes away."""
    found: set[str] = set()
    for table in conn.query(_TABLES):
        try:
            found.update(row["marker"] for row in conn.query(f"SELECT marker FROM `{table['db']}`.`{table['name']}`"))
        except MySQLError:
            conn.scalar("SELECT 1")
    return frozenset(found)


def rows_in_log(path: Path) -> frozenset[str]:
    """Return the rows of a binary or relay log, up to its first damaged event."""
    client = find_or_fetch().client_argv
    program = (*client[:-1], str(Path(client[-1]).with_name("mysqlbinlog")), "--no-defaults")
    options = ("--verify-binlog-checksum", "--verbose", "--base64-output=DECODE-ROWS")
    done = subprocess.run([*program, *options, path], capture_output=True, timeout=CALL_SECONDS, check=False)
    return frozenset(marker.decode() for marker in _DECODED.findall(done.stdout))


def rows_in_data_directory(path: Path) -> frozenset[str]:
    """Start a server on a copy of it, as the manual says. One on which none starts has no rows."""
    with tempfile.TemporaryDirectory(prefix="opened-") as home:
        place = MySQLPlace(directory=Path(home), server_id=1, address="127.0.0.1", port=0, admin_port=0)
        shutil.copytree(path, place.datadir, ignore=shutil.ignore_patterns(".*", "*.sock"))
        for directory in (place.socket.parent, place.error_log.parent):
            directory.mkdir()
        paths = (f"--datadir={place.datadir}", f"--socket={place.socket}", f"--log-error={place.error_log}")
        server = RunningMySQL(place, (*find_or_fetch().mysqld_argv(), *paths, *_SCRATCH_OPTIONS))
        try:
            with contextlib.suppress(AssertionError):  # it has ended, or the machine is busy
                server.start()
            wait_until(lambda: not server.is_running or greets(place.socket), what="a start", timeout=CALL_SECONDS)
            if not server.is_running:
                return frozenset()
            with root_at(place.socket) as conn:
                return rows_of(conn)
        finally:
            server.kill()


class Search:
    """Looks below the hosts' directories `homes`, and in a repository. It opens an unchanged copy only once."""

    def __init__(self, homes: Iterable[Path], repository: Path | None = None, password: Path | None = None) -> None:
        self._homes, self._repository, self._password = list(homes), repository, password
        self._opened: dict[object, frozenset[str]] = {}

    def find(self, wanted: Collection[str], *, served: Collection[Path] = ()) -> dict[str, str]:
        """Return the kind of place for each row that exists. `served`: data directories whose tables are read."""
        found: dict[str, str] = {}
        places = self._places(served)
        while len(found) < len(wanted) and (place := next(places, None)):
            with contextlib.suppress(FileNotFoundError, shutil.Error):  # it has just been deleted
                found = dict.fromkeys(place[1]().intersection(wanted), place[0]) | found
        return found

    def _places(self, served: Collection[Path]) -> Iterator[Place]:
        """Yield those first that are cheap to open."""
        logs, directories = _copies_below(self._homes)
        for log in logs:
            kind = "a server's log" if log.parent in served else "a kept log"
            yield kind, lambda log=log: self._once(_version(log), lambda: rows_in_log(log))
        for path in directories:
            if path not in served:
                yield "a data directory", lambda path=path: self._open(path)
        snapshots = json.loads(self._restic("snapshots", "--json")) if self._repository else []
        for tag in ("kind=binlog", "kind=copy"):
            for name in (one["id"] for one in reversed(snapshots) if tag in one["tags"]):
                yield "the repository", lambda name=name: self._once(name, lambda: self._rows_in_snapshot(name))

    def _open(self, path: Path) -> frozenset[str]:
        return self._once(tuple(map(_version, sorted(path.rglob("*")))), lambda: rows_in_data_directory(path))

    def _once(self, key: object, read: Callable[[], frozenset[str]]) -> frozenset[str]:
        if key not in self._opened:
            self._opened[key] = read()
        return self._opened[key]

    def _rows_in_snapshot(self, snapshot: str) -> frozenset[str]:
        with tempfile.TemporaryDirectory(prefix="snapshot-") as name:
            try:
                self._restic("restore", snapshot, "--target", name)
            except subprocess.CalledProcessError as error:  # a later snapshot has replaced it meanwhile
                raise FileNotFoundError(snapshot) from error
            for archive in list(Path(name).glob("*.tar")):
                archive.with_suffix("").mkdir()
                subprocess.run(["tar", "-xf", archive, "-C", archive.with_suffix("")], timeout=CALL_SECONDS, check=True)
            logs, directories = _copies_below([Path(name)])
            return frozenset().union(*map(rows_in_log, logs), *map(rows_in_data_directory, directories))

    def _restic(self, *arguments: str) -> bytes:
        place = ("--repo", str(self._repository), "--password-file", str(self._password), "--no-lock", "--no-cache")
        command = [find_or_fetch_restic(), *place, *arguments]
        return subprocess.run(command, capture_output=True, timeout=CALL_SECONDS, check=True).stdout


def _copies_below(homes: Iterable[Path]) -> tuple[list[Path], list[Path]]:
    """Return the binary and relay logs, and the data directories, whatever their names are."""
    logs, directories = [], []
    for home in homes:
        for parent, inner, names in os.walk(home):
            inner[:] = [name for name in inner if Path(parent, name) != home / _WORK_DIRECTORY]
            directories += [Path(parent)] if "mysql.ibd" in names else []
            logs += [path for name in names if _is_log(path := Path(parent, name))]
    return sorted(logs, key=lambda log: log.parent in directories), directories


def _is_log(path: Path) -> bool:
    with contextlib.suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(len(_BINLOG_MAGIC)) == _BINLOG_MAGIC
    return False


def _version(path: Path) -> tuple[Path, int, int]:
    facts = path.stat()
    return path, facts.st_size, facts.st_mtime_ns
