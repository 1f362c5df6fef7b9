"""Build a copy of the data at the point that `restore_point.py` has chosen.

The copy proves itself: afterwards its `gtid_executed` is exactly the planned set (rule R19)."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from raftctl.backup.programs import Stream, require_room
from raftctl.backup.restoring.lacking_rows import LackingRows, effects_in
from raftctl.backup.restoring.replay import Replay, options_for, replaying
from raftctl.backup.restoring.replay_risks import earlier_routes, replay_risks, replay_stop
from raftctl.backup.restoring.restore_point import doubtful
from raftctl.backup.saving.server_settings import zone_values
from raftctl.backup.scratch_server import Mysqld, Progress, ScratchServer
from raftctl.backup.storage.catalog import Catalog, Piece, Route
from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.stored import Base, ServerSettings
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql import copies
from raftctl.mysql.binlog.statement_effects import Effect
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.other_engines import missing_files
from raftctl.mysql.other_engines.tables import MERGE, WITH_FILES, durable

_MARK: Final = "raftctl-restore.json"
_DOUBTS: Final = "raftctl-doubts.json"
_NAMED_TABLES: Final = 10
_OPENED: Final = {"INNODB", *WITH_FILES}  # the engines whose rows a base backup has


def require_fit(route: Route, mysqld: Mysqld, directory: Path, options: Sequence[str] = ()) -> None:
    """Raise RefusedError if this mysqld cannot open the backup, or `directory` has no room for it."""
    base, made_by = route.base, ServerVersion.parse(route.base.mysql)
    if not mysqld.version.can_open(made_by):
        text = f"MySQL {mysqld.version} cannot open a backup of MySQL {made_by}"
        raise RefusedError(text, reason="mysql-version", hint=f"restore on a host that has MySQL {made_by}")
    if base.needs_keys and mysqld.keyring is None and not options:
        text = f"the backup has encrypted tables or logs, whose keys are in the keyring of {base.member}"
        raise RefusedError(text, reason="no-keyring", hint="restore on a member that has that keyring")
    logs = [piece.segment.bytes for piece in route.pieces]  # an estimate: how much the data grow is unknown
    require_room(directory, base.bytes + max(logs, default=0) + min(sum(logs), 1 << 30), hint="choose a larger disk")


def unreadable_tables(conn: Connection, progress: Progress) -> tuple[str, ...]:
    """Name the first tables that the copy cannot open, each with its error. Raises MySQLError.

    mysqld starts and has the right GTIDs even if a table's key, file or plugin is missing."""
    tables, found = [table for table in copies.tables(conn) if table.engine.upper() in _OPENED], []
    for number, table in enumerate(tables):
        progress("opening the tables", number / len(tables))
        if why := copies.why_unreadable(conn, table):
            found.append(f"{table}: {why}")
    if len(found) > _NAMED_TABLES:
        return (*found[:_NAMED_TABLES], f"and {len(found) - _NAMED_TABLES} more tables")
    return tuple(found)


class UnreadableTables(RefusedError):
    def __init__(self, route: Route, tables: Sequence[str]) -> None:
        hint = "choose another base backup with --backup; `raftctl backup list` shows them"
        if holder := route.base.key_holder:
            hint = f"encrypted tables need the keyring of {holder}. Bring that member or its keys back, or {hint}"
        text = "the restored copy cannot open all its tables"
        super().__init__(text, reason="unreadable-tables", causes=tables, hint=hint)


def require_readable(conn: Connection, route: Route, progress: Progress) -> None:
    if tables := unreadable_tables(conn, progress):
        raise UnreadableTables(route, tables)


def is_unfinished(aside: ScratchServer) -> bool:
    """Whether an interrupted `build` has left this directory."""
    return aside.read(aside.directory / _MARK) == b"{}"


def is_built(aside: ScratchServer, route: Route) -> bool:
    """Whether `build` has proven the copy in this directory."""
    return aside.read(aside.directory / _MARK) == _proof(route) and bool(aside.read(aside.directory / _DOUBTS))


class _Doubts(msgspec.Struct):
    """`tables`: those of `lacking` that should have kept their rows. `zones`: why a replay had another time zone.

    `unreadable`: the base backups that were tried first, in that order. `components`: those that it cannot load."""

    lacking: LackingRows = msgspec.field(default_factory=LackingRows)
    tables: list[str] = []
    zones: set[str] = set()
    unreadable: list[str] = []
    components: set[str] = set()


def _doubts_of(aside: ScratchServer) -> _Doubts:
    return msgspec.json.decode(aside.read(aside.directory / _DOUBTS), type=_Doubts)


def differences_of(aside: ScratchServer) -> tuple[str, ...]:
    """Say where the rows of a built copy are not, or may not be, those that the cluster had."""
    doubts = _doubts_of(aside)
    lacking = [f"these tables lack rows that the base backup does not have: {copies.some_of(doubts.tables)}"]
    risk = "so a replayed ALTER TABLE may have shifted the values of a TIMESTAMP column"
    zones = [f"the cluster's time zone {why}, {risk}" for why in sorted(doubts.zones)]
    return (*(lacking if doubts.tables else ()), *zones)


def mark(aside: ScratchServer, proven: Route | None) -> None:
    """Record what the copy has, or that it is unfinished."""
    with aside.new_file(aside.directory / _MARK) as file:
        file.write(_proof(proven) if proven else b"{}")


def _proof(route: Route) -> bytes:
    return msgspec.json.encode({"history": route.history, "base": route.base.copy, "gtid_executed": str(route.gtids)})


class Built(msgspec.Struct, frozen=True):
    """The route that a restore has taken in the end, and what the operator must know about the result.

    `unreadable`, `differences`: see `unreadable_tables` and `differences_of`. No caller may call such a copy fine.
    `bytes`, `needs_keys`: what other members need to take it; only the rehearsal of a cluster's restore tells."""

    route: Route
    notes: tuple[str, ...] = ()
    unreadable: tuple[str, ...] = ()
    bytes: int = 0
    needs_keys: bool = False
    differences: tuple[str, ...] = ()


def build(
    repository: Repository,
    route: Route,
    aside: ScratchServer,
    progress: Progress,
    *,
    options: Sequence[str] = (),
    falls_back: bool = False,
    then: Callable[[Connection], object] = lambda _: None,
) -> Built:
    """Replace all in `aside` with the state of `route`. Its server has shut down afterwards.

    `options`: further ones for mysqld. `falls_back`: take an earlier base backup if this one cannot be read.
    `then` runs on the proven copy. Raises RaftctlError and OSError."""
    doubts = _Doubts()
    while True:
        try:
            _unpack(repository, route, aside, progress, options)
            break
        except RepositoryError as error:
            if not falls_back or error.reason != "damaged":
                raise
            doubts.unreadable.append(route.base.copy)
            route = _instead_of(repository.catalog(), route, error)
    _replay_all(repository, route, aside, progress, doubts, options=options, then=then)
    return Built(route, _notes(route, doubts), differences=differences_of(aside))


def _notes(route: Route, doubts: _Doubts) -> tuple[str, ...]:
    used = route.base.copy[:8]
    return (
        *(f"the base backup {copy[:8]} cannot be read, so {used} was used" for copy in doubts.unreadable),
        *(f"the cluster had the component {urn}, which cannot be installed here" for urn in sorted(doubts.components)),
    )


def stand_in(repository: Repository, route: Route, aside: ScratchServer) -> Built | None:
    """Return the way to go on, if the copy began with an earlier base backup because that of `route` is damaged."""
    try:
        base, doubts = _proven(aside)["base"], _doubts_of(aside)
    except msgspec.DecodeError, KeyError:
        return None
    if doubts.unreadable[:1] != [route.base.copy]:
        return None
    taken = repository.catalog().route(route.history, route.gtids, base_id=base)
    return Built(taken, _notes(taken, doubts)) if taken else None


def _proven(aside: ScratchServer) -> dict[str, str]:
    return msgspec.json.decode(aside.read(aside.directory / _MARK), type=dict[str, str])


def _instead_of(catalog: Catalog, route: Route, error: RepositoryError) -> Route:
    if (earlier := next(earlier_routes(catalog, route), None)) is None or replay_stop(catalog, earlier):
        raise error
    if found := list(replay_risks(catalog, earlier, route.base.at)):
        raise doubtful(earlier, [error, *found], names_base=True)
    return earlier


def advance(
    repository: Repository,
    route: Route,
    aside: ScratchServer,
    progress: Progress,
    *,
    then: Callable[[Connection], object],
) -> bool:
    """Like `build`, but only replay the rest onto a proven copy of an earlier point. Return False if there is none.

    Equal GTIDs are not enough: another base backup may have other rows."""
    try:
        proof, doubts = _proven(aside), _doubts_of(aside)
        built = GTIDSet.parse(proof["gtid_executed"])
    except msgspec.DecodeError, KeyError, ValueError:
        return False
    is_same_way = (proof.get("history"), proof.get("base")) == (route.history, route.base.copy)
    if not (is_same_way and route.base.gtids <= built <= route.gtids):
        return False
    mark(aside, None)
    _replay_all(repository, route, aside, progress, doubts, built=built, then=then)
    return True


def _replay_all(
    repository: Repository,
    route: Route,
    aside: ScratchServer,
    progress: Progress,
    doubts: _Doubts,
    *,
    options: Sequence[str] = (),
    built: GTIDSet | None = None,
    then: Callable[[Connection], object],
) -> None:
    """Replay what the copy lacks of `route`, and mark it as proven.

    The server starts again wherever the cluster's settings have changed. `built`: what the copy has, unless it is the
    base backup."""
    state, what = (route.base.gtids, "the base backup") if built is None else (built, "the earlier copy")
    pieces = [Piece(piece.segment, left) for piece in route.pieces if (left := piece.gtids - state)]
    stages = [(name, list(part)) for name, part in itertools.groupby(pieces, lambda part: part.segment.settings)]
    for_replay = options_for(route.base.bytes, sum(piece.segment.bytes for piece in pieces)) if pieces else []
    for name, part in stages or [(route.base.settings, [])]:
        progress("starting a server on the copy", None)
        settings, all_options = route.settings.get(name), [*options_at(route, name), *for_replay, *options]
        has_keys = aside.mysqld.keyring is not None or route.base.needs_keys
        is_secret = any(has_keys or piece.segment.is_encrypted for piece in part)
        start = partial(replaying, aside, all_options, doubts.lacking, is_secret=is_secret)
        with in_its_zone(aside, settings, start) as (replay, is_in_zone):
            require_state(conn := replay.conn, state, what)
            if state == route.base.gtids:
                doubts.lacking.add(_emptied(route.base, copies.tables(conn)))
                missing_files.create(aside.data, aside.mysqld.owner, durable(conn), (), lambda _: b"")
            doubts.components.update(copies.add_components(conn, settings.components.split() if settings else ()))
            try:
                if _replay(repository, part, replay, progress, is_in_zone=is_in_zone):
                    doubts.zones.add(f"{settings.time_zone} cannot be set here" if settings else "is not recorded")
            except MySQLError as error:
                error.hint = error.hint or _hint_for_replay(route, aside.mysqld)
                raise
            state, what = state | GTIDSet.union_of(piece.gtids for piece in part), "the restored copy"
            if part[-1:] == pieces[-1:]:
                require_state(conn, route.gtids, what)
                doubts.tables = [str(one) for one in doubts.lacking.among(copies.tables(conn)) if one.keeps_rows]
                then(conn)
            progress("writing the copy to disk", None)
    with aside.new_file(aside.directory / _DOUBTS) as file:
        file.write(msgspec.json.encode(doubts))
    mark(aside, route)


def _emptied(base: Base, tables: Sequence[copies.Table]) -> list[copies.Table]:
    """Return those of the base backup's `tables` that lack their rows."""
    if base.has_other_engines:  # a MERGE table may show the rows of any other
        return [table for table in tables if str(table) in base.emptied or (base.emptied and table.engine == MERGE)]
    return [table for table in tables if table.engine != "InnoDB"]


def _hint_for_replay(route: Route, mysqld: Mysqld) -> str:
    made_by = ServerVersion.parse(route.base.mysql)
    if made_by[:2] != mysqld.version[:2]:
        return f"MySQL {mysqld.version} may reject a statement of {made_by}: restore on a host that has MySQL {made_by}"
    if holder := route.base.key_holder:
        return f"if the table is encrypted, restore on a member that has the keyring of {holder}"
    return ""


def options_at(route: Route, name: str | None = None) -> list[str]:
    """Return the options of mysqld under the settings of this name, or else under the last ones of the route."""
    if name is None:
        name = route.pieces[-1].segment.settings if route.pieces else route.base.settings
    later = route.settings[name].options if name in route.settings else ()
    return list(dict.fromkeys([*route.base.options, *later]))


@contextlib.contextmanager
def in_its_zone(
    aside: ScratchServer,
    settings: ServerSettings | None,
    start: Callable[[], contextlib.AbstractContextManager[Replay]],
) -> Iterator[tuple[Replay, bool]]:
    """Run the copy's mysqld. Also yield whether it converts times as the cluster did."""
    values = zone_values(aside, settings)
    for value in values:
        aside.time_zone = value
        with start() as replay:
            is_same = settings is not None and copies.zone_offsets(replay.conn) == settings.offsets
            if is_same or value == values[-1]:
                yield replay, is_same
                return


def _unpack(
    repository: Repository, route: Route, aside: ScratchServer, progress: Progress, options: Sequence[str]
) -> None:
    def tick(done: float) -> None:
        require_room(aside.directory)
        progress("fetching the base backup", done)

    @contextlib.contextmanager
    def unpacking() -> Iterator[Stream]:
        aside.create()
        mark(aside, None)
        with aside.tar(packs=False) as (_, pipe):
            yield pipe

    aside.create()
    mark(aside, None)
    require_fit(route, aside.mysqld, aside.directory, options)
    repository.read_base(route.base, unpacking, tick)
    aside.sync()


def _replay(
    repository: Repository, pieces: Sequence[Piece], replay: Replay, progress: Progress, *, is_in_zone: bool
) -> bool:
    """Return whether the wrong time zone may have changed a value."""
    total, done, has_altered = sum(piece.gtids.count() for piece in pieces), 0, False

    def tick(left: int) -> None:
        progress("replaying the archive", (done - left) / total)

    progress("replaying the archive", 0.0)
    for piece, file in zip(pieces, repository.fetch([piece.segment for piece in pieces]), strict=True):
        done += piece.gtids.count()
        replay.apply(file, piece.gtids, tick)
        if piece.segment.statements and not is_in_zone:
            has_altered |= any(_may_use_zone(effect) for _, effect in effects_in(file, piece.gtids))
    return has_altered


def _may_use_zone(effect: Effect) -> bool:
    """Whether it is a statement that computes values from the rows of a table."""
    return bool(effect.mentioned) or (bool(effect.tables) and effect.summary.upper().startswith("ALTER"))


def require_state(conn: Connection, planned: GTIDSet, what: str) -> None:
    if (found := variables.gtid_executed(conn)) != planned:
        causes = [f"it {how} {gtids}" for how, gtids in (("lacks", planned - found), ("has", found - planned)) if gtids]
        raise RefusedError(f"{what} does not have the planned transactions", reason="not-proven", causes=causes)
