"""A move is refused before the copy, with its cause; or it ends with equal rows, and writes give equal results.

The checker plays a DBA who runs each advised command as printed, and drops on the source what is still refused.
`RAFTCTL_MOVE_SEEDS=7,8` chooses other seeds."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from unittest import mock

import pymysql
import pytest

from tests.support.drawn_moves import DATABASE, Application, Definition
from tests.support.moves import Move
from tests.support.outside_source import load_zones, of_series, outside_source
from tests.support.sandboxes import mysqld_socket
from tests.support.sources import wait_followed
from tests.support.stage import CALM, Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]

SERIES = ("8.0", "8.4", "9")
CHOSEN = [int(seed) for seed in os.environ.get("RAFTCTL_MOVE_SEEDS", "").split(",") if seed]
SEEDS = CHOSEN or [pytest.param(1, marks=pytest.mark.core), 2, 3, 4, 5, 6]
DEFINITIONS, ROWS, ROUNDS = 40, 4, 4
NOW = 1720000000


@pytest.fixture(scope="module", params=[pytest.param("9"), pytest.param("8.4")])
def cluster(request) -> Iterator[tuple[Stage, str]]:
    settings = (*CALM, "failover.when_slow=warn")
    with of_series(request.param), start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        yield stage, request.param


@contextlib.contextmanager
def session(socket) -> Iterator:
    """Yield a function that gives a statement's rows or error code. Like an application, it keeps all defaults."""
    with pymysql.connect(unix_socket=str(socket), user="root", autocommit=True, read_timeout=120) as conn:

        def outcome(statement: str):
            try:
                with conn.cursor() as cursor:
                    cursor.execute(statement)
                    return tuple(cursor.fetchall())
            except pymysql.MySQLError as error:
                if not conn.open:
                    raise
                return error.args[0]

        conn.decoders = {}
        outcome(f"USE {DATABASE}")
        outcome(f"SET timestamp = {NOW}")
        yield outcome


def create(move: Move, application: Application) -> list[Definition]:
    made = []
    with session(move.source.server.socket) as run:
        for assignment in ("log_bin_trust_function_creators = ON", *application.globals):
            run(f"SET GLOBAL {assignment}")  # an early series lacks some
        assert run(application.create_database) == ()
    with session(move.source.server.socket) as run:
        for definition in application.definitions(DEFINITIONS):
            assert run(application.session()) == ()
            if all(run(statement) == () for statement in definition.create):
                made.append(definition)
    return made


def writes(application: Application, definitions: list[Definition], first: int) -> list[str]:
    numbers = range(first, first + ROWS)
    found = [one.write.format(number=n, values=application.values(n)) for one in definitions for n in numbers]
    tables = re.findall(r"CREATE TABLE (\w+)", " ".join(one.create[0] for one in definitions))
    changes = (f"UPDATE {{}} SET n = 3, at = '2025-03-01 00:30' WHERE id = {first}", "DELETE FROM {} WHERE id = 2")
    return [*filter(None, found), *(change.format(table) for table in tables for change in changes)]


def outcomes(socket, statements: list[str]) -> dict[str, object]:
    """Return what the statements give, and then all that an application can read, by statement."""
    with session(socket) as run:
        found = {statement: run(statement) for statement in statements}
        for (name,) in run("SHOW TABLES"):
            found[name] = run(f"SELECT * FROM {name} ORDER BY id")
        return found


def differing(here: dict[str, object], there: dict[str, object]) -> dict[str, tuple[object, object]]:
    return {key: (here.get(key), there.get(key)) for key in here | there if here.get(key) != there.get(key)}


def satisfy(move: Move, definitions: list[Definition]) -> list[Definition]:
    """Do what the dry run asks until it agrees, and return the definitions that are left."""
    followed: set[str] = set()
    for _ in range(ROUNDS):
        done = move.add(f"--copy {DATABASE} --dry-run", code=None)
        assert not re.search(r"not (rehearsed|compared with)", done.stderr), done.stderr
        advised = move.follow(done.stderr)
        assert followed.isdisjoint(advised), "the advice has not helped"
        followed.update(advised)
        if advised:
            continue
        if done.returncode == 0:
            return definitions
        named = set(re.findall(rf"\b{DATABASE}\.(\w+)", done.stderr.partition("error:")[2]))
        refused = [one for one in definitions if one.name in named and one.drop]
        assert refused, "the refusal names neither a definition nor a command"
        move.source.sql(f"USE {DATABASE}", *(statement for one in refused for statement in one.drop))
        definitions = [one for one in definitions if one not in refused]
    pytest.fail("the findings do not come at once")


@pytest.mark.parametrize("seed", SEEDS)
def test_a_move_is_refused_with_its_cause_or_gives_equal_results(cluster, seed: int) -> None:
    (stage, series), application = cluster, Application(f"{seed} {cluster[1]}")
    earlier = SERIES[: SERIES.index(series) + 1]
    with (
        mock.patch.dict(os.environ, TZ=application.system_zone),
        outside_source(series=earlier[seed % len(earlier)]) as source,
        mock.patch.dict(os.environ, TZ="UTC"),
        contextlib.ExitStack() as stack,
    ):
        load_zones(source.server, *application.zones)
        move = Move(stage, source, application.zones)
        stack.callback(move.clean_up, DATABASE)
        definitions = create(move, application)
        print(application.system_zone, application.globals, *(one.create for one in definitions), sep="\n")
        outcomes(source.server.socket, writes(application, definitions, 1))
        definitions = satisfy(move, definitions)
        assert len(definitions) > DEFINITIONS // 4

        assert "equal to the source" in move.add(f"--copy {DATABASE}").stdout
        outcomes(source.server.socket, writes(application, definitions, 11))
        wait_followed(stage, source)
        move.cut_over()

        source.sql("SET GLOBAL read_only = OFF")
        statements, primary = writes(application, definitions, 21), move.primary
        expected = outcomes(source.server.socket, statements)
        assert differing(outcomes(mysqld_socket(stage.sandbox, primary), statements), expected) == {}
        stage.wait_equal(primary)
        (replica,) = {"db1", "db2"} - {primary}
        assert differing(outcomes(mysqld_socket(stage.sandbox, replica), []), outcomes(source.server.socket, [])) == {}
