"""Give a fresh CLONE of this member the rows of its tables outside InnoDB.

The member locks only these tables, for a moment, and their files then belong to the GTIDs that it has executed. The
copy replays the member's binary log up to these, and takes the files. So it is a plain, consistent data directory.
It cannot replay the DDL of these tables (`unatomic_ddl.py`), and takes their definitions instead."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import IO, Final, NamedTuple

from raftctl.backup.programs import require_room
from raftctl.backup.restoring.lacking_rows import LackingRows, effects_in
from raftctl.backup.restoring.replay import options_for, replaying
from raftctl.backup.restoring.restore import in_its_zone, require_state
from raftctl.backup.saving import server_settings
from raftctl.backup.saving.unatomic_ddl import Dictionary, LaterLog
from raftctl.backup.scratch_server import Progress, ScratchServer
from raftctl.backup.storage.sealed_file import sealed_file
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql import copies
from raftctl.mysql.binlog.segments import copy_from_server
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.other_engines import definitions, tables
from raftctl.mysql.other_engines.donor import Donor
from raftctl.mysql.other_engines.stage import Ask, Stage, keep_locked
from raftctl.reports.table_files import Answer, ListFiles, Lock, Question, Table, Unlock
from raftctl.untrusted_files import UnexpectedFile
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

Connect = Callable[[], Connection]

LOCK_SECONDS: Final = 600.0  # for a moment in which no long statement uses one of these tables
_PART_BYTES: Final = 256 << 20
_RETRY_SECONDS: Final = 2.0


class Overtaken(RefusedError):
    """Only another CLONE can give a consistent copy."""

    def __init__(self, cause: str | Exception) -> None:
        text = "a table outside InnoDB was altered while it was copied"
        super().__init__(text, reason="interrupted", causes=[cause], hint="try again")


class Fresh(NamedTuple):
    """What a CLONE has made. `tables`: those outside InnoDB that keep rows on disk. `lacking` has the others too."""

    dictionary: Dictionary
    tables: tuple[Table, ...]
    lacking: LackingRows

    @classmethod
    def of(cls, conn: Connection, were_outside: frozenset[Name] = frozenset()) -> Fresh:
        """`were_outside`: see `Dictionary`."""
        lacking = outside_innodb(conn)
        names = frozenset(map(lacking.stored, definitions.tables_and_views(conn)))
        gtids, with_triggers = variables.gtid_executed(conn), definitions.with_triggers(conn)
        exact, schemas = names - lacking.names, definitions.schemas(conn)
        return cls(Dictionary(gtids, schemas, names, exact, with_triggers, were_outside), tables.durable(conn), lacking)


def outside_innodb(conn: Connection) -> LackingRows:
    """Return the server's tables that a CLONE leaves without rows."""
    lacking = LackingRows(folds=copies.folds_names(conn))
    lacking.add(copies.tables_outside_innodb(conn))
    return lacking


class _Later:
    """The member's binary log since the CLONE, as far as it is fetched: `parts`, each with its transactions.

    `is_needed`: one of them is about a table outside InnoDB. `definitions`: under the lock, of the tables with DDL."""

    def __init__(self, connect: Connect, aside: ScratchServer, fresh: Fresh, files: contextlib.ExitStack) -> None:
        self._connect, self._aside, self._fresh, self._files = connect, aside, fresh, files
        self.gtids, self.log = fresh.dictionary.gtids, LaterLog(fresh.dictionary, fresh.lacking.stored)
        self.parts: list[tuple[IO[bytes], GTIDSet]] = []
        self.is_needed = False
        self.definitions: dict[Name, str] = {}

    def fetch(self, goal: GTIDSet) -> None:
        for file, gtids in _logs_between(self._connect, self.gtids, goal, self._aside, self._files):
            self.parts.append((file, gtids))
            self.gtids |= gtids
            for gtid, effect in effects_in(file, gtids):
                self.log.add(gtid, effect)
                self.is_needed |= self._fresh.lacking.is_touched(effect)
        self.is_needed |= self.log.may_be_behind_copy
        if self.log.overwritten:
            raise Overtaken(f"{'.'.join(min(self.log.overwritten))} now uses InnoDB")

    def read_definitions(self, locked: Answer, ask: Ask) -> None:
        """A new table may get the name of an earlier one next, so read its definition too."""
        known, self.definitions = set(self._fresh.tables), {}
        with self._connect() as conn:
            definitions.prepare(conn)
            for table in tables.with_files(locked.tables):
                name = self._fresh.lacking.stored(Name(table.db, table.name))
                if table not in locked.broken and (name in self.log.defined or table not in known):
                    self.definitions[name] = definitions.read(conn, name)
                    keep_locked(locked, ask)


@contextlib.contextmanager
def asking(connect: Connect) -> Iterator[Ask]:
    """Yield a way to the files of a server on this host. Its lock ends with the `with` block."""
    with connect() as conn:
        datadir, owner = variables.read(conn, "datadir"), conn.server_user()
    assert owner is not None
    files = ServerFiles(datadir=datadir, binlog_index="", system_tablespace="", owner=owner)  # a copy has no binary log
    with contextlib.closing(Donor(connect, files)) as donor:
        yield donor.answer


def carry(
    connect: Connect, aside: ScratchServer, fresh: Fresh, options: Sequence[str], progress: Progress
) -> list[str]:
    """Return the tables that stay empty. The copy's mysqld is not running, and has forgotten the member's channels.

    Raises RaftctlError, such as Overtaken, MalformedEvent and OSError."""

    def ask(question: Question) -> Answer:
        progress("copying the tables outside InnoDB", None)
        return answer(question)

    own = fresh.tables
    with asking(connect) as answer, Stage(aside.data, aside.mysqld.owner) as stage, contextlib.ExitStack() as files:
        later = _Later(connect, aside, fresh, files)
        with connect() as conn:
            executed = variables.gtid_executed(conn)
        later.fetch(executed)
        if not (own or later.log.may_be_behind_copy):
            return []
        locked = _copy_files(stage, ask, aside, own, later)
        if locked is None:
            return [str(table) for table in own if table.engine != tables.MERGE]
        later.fetch(locked.gtids)
        if own != locked.tables or later.is_needed:
            _catch_up(connect, aside, options, later, lacking=fresh.lacking, progress=progress)
        stage.install(locked, clear(NOTHING))  # it replaces only files of the copy
    foreign = [table for table in locked.tables if table.engine not in {*tables.WITH_FILES, tables.MERGE}]
    return [str(table) for table in (*locked.broken, *foreign)]


def _copy_files(stage: Stage, ask: Ask, aside: ScratchServer, own: Sequence[Table], later: _Later) -> Answer | None:
    """Return the state under the lock. None if there is none to be had: the other tables still need their backup."""
    deadline, has_room = Deadline(LOCK_SECONDS), False
    for _ in deadline.tries(_RETRY_SECONDS):
        try:
            stage.create_missing(own, ask)
            listed = ask(ListFiles())
            require_room(aside.directory, 0 if has_room else sum(file.size for file in listed.files))
            has_room = True
            seconds = stage.approach(ask)
            stage.update(locked := ask(Lock()), ask, seconds=seconds)
            later.read_definitions(locked, ask)
            ask(Unlock(locked.session))
        except (MySQLError, FileNotFoundError, TimeoutError, UnexpectedFile) as error:
            logger.warning("cannot copy the tables outside InnoDB: %s", error)
            if isinstance(error, AccessDenied | UnexpectedFile):
                break
        else:
            return locked
    return None


def _logs_between(
    connect: Connect, known: GTIDSet, goal: GTIDSet, aside: ScratchServer, files: contextlib.ExitStack
) -> Iterator[tuple[IO[bytes], GTIDSet]]:
    """Yield parts of the member's binary log, each with its transactions."""
    while wanted := goal - known:
        file = files.enter_context(sealed_file(aside.directory))
        with connect() as conn:
            has_room, skipped = partial(require_room, aside.directory), known | variables.gtid_purged(conn)
            copied = copy_from_server(
                conn, file, known=skipped, wanted=wanted, start=None, limit_bytes=_PART_BYTES, tick=has_room
            )
        if not copied.gtids:
            raise Overtaken(f"the binary log lacks {wanted}")
        known |= copied.gtids
        yield file, copied.gtids


def _catch_up(
    connect: Connect,
    aside: ScratchServer,
    options: Sequence[str],
    later: _Later,
    *,
    lacking: LackingRows,
    progress: Progress,
) -> None:
    with connect() as conn:
        settings = server_settings.read(conn)
    all_options = [*options, *options_for(aside.size(), sum(file.seek(0, 2) for file, _ in later.parts))]
    start = partial(replaying, aside, all_options, lacking, is_secret=aside.mysqld.keyring is not None)
    known = later.definitions
    left_out = later.log.left_out({name for name, text in known.items() if definitions.is_exact(text)})
    with in_its_zone(aside, settings, start) as (replay, _):
        try:
            definitions.prepare(replay.conn)
            if left_out.gtids:
                new = [(name, known[name]) for name in sorted(left_out.tables & known.keys())]
                definitions.replace(replay.conn, left_out.tables, new, left_out.gtids)
            for file, gtids in later.parts:
                if wanted := gtids - left_out.gtids:
                    replay.apply(file, wanted, lambda _: progress("replaying the writes since the copy", None))
            for name in (later.log.defined - left_out.tables) & known.keys():
                if definitions.read(replay.conn, name) != known[name]:  # the copy has run a statement twice
                    raise Overtaken(f"the copy has another definition of {'.'.join(name)}")
        except MySQLError as error:  # the CLONE had a statement already, and that could not be left out
            raise Overtaken(error) from None
        require_state(replay.conn, later.gtids, "the copy")
        if converted := [one for one in lacking.among(copies.tables(replay.conn)) if one.engine == "InnoDB"]:
            raise Overtaken(f"{converted[0]} now uses InnoDB")
