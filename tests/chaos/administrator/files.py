"""Delete, truncate, overwrite, chmod and swap the files of a member. Every path is inside the sandbox."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import random
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.mysqld import greets
from tests.chaos.administrator.rows import TABLE
from tests.chaos.administrator.scene import Kind, Refused, Scene
from tests.chaos.outcome import wait

OLDER_BY_SECONDS: Final = 2.0
START_SECONDS: Final = 12.0
OPERATIONS: Final = ("delete", "truncate", "overwrite", "chmod", "foreign", "older")
_MOMENTS: Final = ("while it runs", "and restart", "while it is stopped")


@dataclasses.dataclass(frozen=True)
class Files:
    """`pattern`: below the member's directory. `pick`: all, newest, oldest or any of the files that match.

    `unit` uses them. `has_backup`: they do not change, so the person can put them back. `destroys`: without them the
    member's copy of the rows is gone. `prepare`: a statement that makes them exist."""

    pattern: str
    pick: str = "all"
    unit: Unit = Unit.MYSQLD
    has_backup: bool = False
    destroys: bool = False
    prepare: str = ""
    operations: tuple[str, ...] = OPERATIONS


_DAMAGE: Final = ("delete", "truncate", "overwrite")
_CONSTANT: Final = (*_DAMAGE, "chmod", "foreign")
_WHOLE: Final = ("delete", "foreign", "older")
FILES: Final = {
    "binary-log": Files("data/binlog.[0-9]*", "newest"),
    "old-binary-log": Files("data/binlog.[0-9]*", "oldest", prepare="FLUSH LOCAL BINARY LOGS", operations=_DAMAGE),
    "binary-log-index": Files("data/binlog.index", operations=(*_DAMAGE, "foreign")),
    "relay-log": Files("data/relay-bin*.[0-9]*", "newest"),
    "relay-logs": Files("data/relay-bin*.[0-9]*", operations=("delete",)),
    "relay-log-index": Files("data/relay-bin*.index", operations=(*_DAMAGE, "foreign")),
    "auto-cnf": Files("data/auto.cnf", has_backup=True, operations=_CONSTANT),
    "mysqld-auto-cnf": Files(
        "data/mysqld-auto.cnf", has_backup=True, prepare="SET PERSIST max_error_count = 1000", operations=_CONSTANT
    ),
    "option-file": Files("conf.d/*.cnf", has_backup=True, operations=_CONSTANT),
    "server-certificate": Files("data/server-*.pem", has_backup=True, operations=_CONSTANT),
    "certificates": Files("data/*.pem", has_backup=True, operations=("delete", "truncate")),
    "socket": Files("run/mysqld.sock", operations=("delete", "chmod")),
    "tablespace": Files(f"data/*/{TABLE}.ibd", destroys=True),
    "system-tablespace": Files("data/mysql.ibd", destroys=True, operations=_DAMAGE),
    "undo-log": Files("data/undo_*", "any", destroys=True, operations=_DAMAGE),
    "redo-log": Files("data/#innodb_redo/*[0-9]", destroys=True, operations=_DAMAGE),
    "data-directory": Files("data", destroys=True, operations=_WHOLE),
    "raft-log": Files("state/raft/*.wal", unit=Unit.CONTROLLER),
    "state-file": Files("state/*.json", "any", Unit.CONTROLLER),
    "state-directory": Files("state", unit=Unit.CONTROLLER, operations=_WHOLE),
    "controller-certificate": Files("tls/node.*", unit=Unit.CONTROLLER, has_backup=True, operations=_CONSTANT),
    "controller-secrets": Files("secrets.json", unit=Unit.CONTROLLER, has_backup=True, operations=(*_DAMAGE, "chmod")),
}


def kinds() -> list[Kind]:
    return [
        Kind(f"file:{name}:{operation}", functools.partial(_act, files, operation), lasting=True)
        for name, files in FILES.items()
        for operation in files.operations
    ]


def _act(files: Files, operation: str, scene: Scene) -> None:
    for member in scene.members if files.prepare else ():
        with contextlib.suppress(MySQLError), scene.root(member) as conn:
            conn.execute(files.prepare)
    members = [name for name in scene.targets if _matches(scene, name, files)]
    copies = _copies(scene, members, files, operation)
    if not members or (operation in ("foreign", "older") and not any(copies.values())):
        raise Refused(f"there is no {files.pattern}")
    # Nobody swaps a directory under a running program.
    is_swap = files.operations == _WHOLE and operation != "delete"
    moment = _MOMENTS[-1] if is_swap else scene.draws("moment").choice(_MOMENTS)
    if files.destroys and operation != "chmod":
        scene.destroys(members)
    scene.has_destroyed |= not files.has_backup and operation != "chmod"
    for member in members:
        if moment == "while it is stopped":
            scene.stop(member, files.unit)
        if files.unit is Unit.MYSQLD and not files.has_backup and operation != "chmod":
            scene.to_undo(functools.partial(_revive, scene, member))
        for index, path in enumerate(_matches(scene, member, files)):
            scene.say(f"{member}: {operation} {path.relative_to(scene.home(member))} {moment} ({files.unit})")
            _plan_undo(scene, member, path, files, operation)
            change(path, operation, scene.draws("bytes"), copies[member][index : index + 1])
        if moment == "and restart":
            scene.stop(member, files.unit)
        if moment != "while it runs":
            scene.start(member)


def change(path: Path, operation: str, draws: random.Random, replacement: list[Path]) -> None:
    """`replacement`: the copy that "foreign" and "older" put there, if there is one."""
    size = path.stat().st_size
    if operation == "delete":
        _remove(path)
    elif operation == "chmod":
        path.chmod(draws.choice((0o000, 0o666)))
    elif operation == "truncate":
        with path.open("r+b") as file:
            file.truncate(draws.choice((0, size // 2, max(0, size - 7))))
    elif operation == "overwrite":
        with path.open("r+b") as file:
            file.seek(draws.choice((0, size // 2)))
            file.write(draws.randbytes(min(4096, size // 2 + 1)))
    elif replacement:
        if path.is_dir():
            _remove(path)
        _copy(replacement[0], path)


def _matches(scene: Scene, member: str, files: Files) -> list[Path]:
    paths = sorted(scene.home(member).glob(files.pattern))
    if not paths or files.pick == "all":
        return paths
    if files.pick == "newest":
        return [max(paths, key=lambda path: (path.stat().st_mtime, path.name))]
    return [paths[0] if files.pick == "oldest" else scene.draws("file").choice(paths)]


def _copies(scene: Scene, members: list[str], files: Files, operation: str) -> dict[str, list[Path]]:
    """Return, for each member, the copies that will replace its files."""
    copies: dict[str, list[Path]] = {member: [] for member in members}
    for member in members if operation in ("foreign", "older") else ():
        source = member if operation == "older" else scene.other_than(member)
        with _snapshot(scene, source, files.unit):
            for path in _matches(scene, source, files):
                copies[member].append(_copy(path, scene.scratch(member) / f"{operation}-{path.name}"))
    if operation == "older":
        time.sleep(OLDER_BY_SECONDS)  # the writer goes on
    return copies


@contextlib.contextmanager
def _snapshot(scene: Scene, member: str, unit: Unit) -> Iterator[None]:
    """Hold the program still, so that a copy is consistent like a snapshot of the disk."""
    scene.stage.sandbox.freeze(member, Target(unit.value))
    try:
        yield
    finally:
        scene.stage.sandbox.thaw(member, Target(unit.value))


def _plan_undo(scene: Scene, member: str, path: Path, files: Files, operation: str) -> None:
    mode = path.stat().st_mode
    if operation == "chmod":
        scene.to_undo(lambda: path.exists() and path.chmod(mode))
    elif path.suffix == ".index":
        scene.to_undo(functools.partial(_write_index, scene, member, path))
    elif files.has_backup:
        backup = _copy(path, scene.scratch(member) / f"backup-{path.name}")
        scene.to_undo(functools.partial(_put_back, scene, member, backup, path, files.unit))


def _put_back(scene: Scene, member: str, backup: Path, path: Path, unit: Unit) -> None:
    """Put back all files of the backup at the first call, so that one restart is enough."""
    if not backup.exists():
        return
    scene.stop(member, unit)
    for one in backup.parent.glob("backup-*"):
        one.replace(path.with_name(one.name.removeprefix("backup-")))
    scene.start(member)


def _write_index(scene: Scene, member: str, index: Path) -> None:
    scene.stop(member, Unit.MYSQLD)
    index.write_text("".join(f"./{log.name}\n" for log in sorted(index.parent.glob(f"{index.stem}.[0-9]*"))))
    scene.start(member)


def _revive(scene: Scene, member: str) -> None:
    """What is left to a person without a backup: restart mysqld, and if that fails, give it an empty data directory."""
    socket = scene.home(member) / "run" / "mysqld.sock"

    def stays_up() -> bool:
        return bool(wait(lambda: "up" if greets(socket) else "", START_SECONDS))

    if stays_up():
        return
    scene.restart(member, Unit.MYSQLD)
    if not wait(lambda: "" if greets(socket) else "down", START_SECONDS) and stays_up():
        return
    scene.say(f"{member}: mysqld does not start, so it gets an empty data directory")
    scene.stop(member, Unit.MYSQLD)
    scene.destroys([member])
    directory = scene.stage.data_directory(member)
    shutil.rmtree(directory, ignore_errors=True)
    find_or_fetch().initialize(directory)
    scene.start(member)


def _copy(source: Path, target: Path) -> Path:
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
    else:
        shutil.copy(source, target)
    return target


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path, ignore_errors=True)  # a running program may add a file meanwhile
    else:
        path.unlink(missing_ok=True)
