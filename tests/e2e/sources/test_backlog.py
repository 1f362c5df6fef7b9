"""Rule R15: what a member has received of a source is applied or kept, whatever becomes of the source."""

from __future__ import annotations

import contextlib
import itertools
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.request_bodies import SetSourceRequest, TrySourceRequest
from raftctl.cluster.state import SourceTLS
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Target
from raftctl.status.model import IssueCode
from tests.support.outside_source import PASSWORD, OutsideSource, outside_source
from tests.support.sources import root_session, sql, wait_followed
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]

ROWS, NAME = 50, "Old-1"
CHANNELS = "FROM performance_schema.replication_connection_status WHERE CHANNEL_NAME LIKE 'raftctl%'"
_numbers = itertools.count()


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def stage(request, distribution) -> Iterator[Stage]:
    settings = (f"engine={request.param}", *CALM, "failover.cooldown=1s", "failover.when_slow=warn")
    with start_stage(namespaces=False, settings=settings) as started:
        yield started


class Move:
    """A followed source. `fall_behind` gives the primary a backlog, which a row of its own holds up."""

    def __init__(self, stage: Stage, source: OutsideSource) -> None:
        self.stage, self.source, self.table = stage, source, f"{(database := f'shop{next(_numbers)}')}.t"
        source.sql(f"CREATE DATABASE {database}", f"CREATE TABLE {self.table} (n INT PRIMARY KEY, v CHAR(20))")
        done = stage.raftctl("source", "add", NAME, "--defaults-file", str(source.defaults_file), "--yes")
        assert done.returncode == 0, done.stderr
        self.primary = wait_followed(stage, source)

    def fall_behind(self, *, conflict: bool = True) -> None:
        if conflict:
            sql(self.stage, self.primary, f"INSERT INTO {self.table} VALUES (0, 'in the way')")
        self.source.sql(*(f"INSERT INTO {self.table} VALUES ({n}, 'backlog-{n}.')" for n in range(ROWS)))
        last, received = self.source.executed(), f"SELECT RECEIVED_TRANSACTION_SET {CHANNELS}"
        last -= self.stage.executed(self.primary)
        wait_until(lambda: last <= GTIDSet.parse(sql(self.stage, self.primary, received)), what="all is received")

    def remove(self) -> subprocess.CompletedProcess[str]:
        return self.stage.raftctl("source", "remove", NAME, "--yes")

    def is_applied(self) -> bool:
        return sql(self.stage, self.primary, f"SELECT COUNT(*) FROM {self.table} WHERE v LIKE 'back%'") == str(ROWS)

    def kept(self):
        """Wait until `status` names a copy, and check that it has every row."""

        def found(now):
            rows = (row.mysql for row in now.members if row.name == self.primary and row.mysql)
            return [one for row in rows for one in row.kept or () if one.path.endswith("-relay-log")]

        (kept,) = found(self.stage.wait(found, "the backlog is kept"))
        data = b"".join(file.read_bytes() for file in Path(kept.path).iterdir())
        assert all(f"backlog-{n}.".encode() in data for n in range(ROWS))
        return kept

    def codes(self) -> set[IssueCode]:
        return {issue.code for issue in self.stage.status().issues}


@pytest.fixture
def move(stage: Stage) -> Iterator[Move]:
    stage.wait_healthy()
    with outside_source(stage.sandbox) as source:
        yield (made := Move(stage, source))
        if stage.status().sources:
            made.remove().check_returncode()
    for name in stage.sandbox.layout.names:
        wait_until(lambda name=name: sql(stage, name, f"SELECT COUNT(*) {CHANNELS}") == "0", what="no channel")
    for kept in (one for row in stage.status().members for one in row.mysql.kept or ()):
        subprocess.run(kept.remove, shell=True, check=False, timeout=60)


def test_a_removal_waits_until_the_backlog_is_applied(stage: Stage, move: Move) -> None:
    with ThreadPoolExecutor(1) as pool:
        with root_session(stage, move.primary) as conn:
            conn.execute("BEGIN")
            conn.execute(f"SELECT * FROM {move.table} FOR UPDATE")
            move.fall_behind(conflict=False)
            move.source.server.kill()
            removal = pool.submit(move.remove)
            with contextlib.suppress(TimeoutError):
                removal.result(8)
        assert removal.result().returncode == 0
    assert move.is_applied()


@pytest.mark.parametrize("is_lost", [True, False])
def test_a_removal_keeps_what_cannot_be_applied(move: Move, is_lost: bool) -> None:
    move.fall_behind()
    if is_lost:
        move.source.server.kill()
    done = move.remove()
    kept = move.kept()
    assert (done.returncode, kept.path in "".join(done.stderr.split())) == (0, is_lost), done.stderr
    assert (kept.until is None, IssueCode.DATA_KEPT in move.codes()) == (is_lost, is_lost)


def test_a_former_primary_keeps_the_backlog_and_applies_it_when_it_returns(stage: Stage, move: Move) -> None:
    move.fall_behind()
    move.source.server.kill()
    stage.sandbox.kill(move.primary, Target.HOST)
    new = stage.wait_new_primary(move.primary).primary
    stage.sandbox.start(move.primary, Target.HOST)
    kept = move.kept()
    assert IssueCode.DATA_KEPT in move.codes()
    sql(stage, new, f"DELETE FROM {move.table}")
    back = ("switchover", "--to", move.primary, "--yes")
    wait_until(lambda: stage.raftctl(*back).returncode == 0, what="it is the primary again", timeout=120)
    wait_until(move.is_applied, what="the backlog is applied", timeout=90)
    wait_until(lambda: not Path(kept.path).exists(), what="its copy is gone")


@pytest.mark.only_engine("semi-sync")
def test_a_restarted_primary_applies_its_backlog_and_then_follows_again(stage: Stage, move: Move) -> None:
    stage.raftctl("pause", "--yes").check_returncode()
    with root_session(stage, move.primary) as conn:
        conn.execute("BEGIN")
        conn.execute(f"SELECT * FROM {move.table} FOR UPDATE")
        move.fall_behind(conflict=False)
        move.source.sql("FLUSH BINARY LOGS", "DO SLEEP(2)")
        stage.sandbox.kill(move.primary, Target.MYSQLD)
    move.source.sql("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY", f"INSERT INTO {move.table} VALUES (-1, 'later')")
    stage.wait(lambda now: now.sources[0].state != "following", "the restart is noticed")
    assert wait_followed(stage, move.source) == move.primary
    assert move.is_applied()
    stage.raftctl("resume", "--yes").check_returncode()


def test_a_source_without_authorities_is_pinned_and_goes_on(stage: Stage, move: Move) -> None:
    """The log has such a source if it was added before raftctl pinned them."""
    cluster, now = stage.cluster, stage.status()
    known = cluster.api.fetch(cluster.in_order(now), "/v1/member", 30.0, MemberFacts).state.sources[NAME]
    assert known.login.tls is SourceTLS.VERIFY_CA
    bare = replace(known, uid="0123abcd", login=replace(known.login, tls=SourceTLS.REQUIRED))
    cluster.api.post(cluster.in_order(now), "/v1/sources/try", TrySourceRequest(source=bare, password=PASSWORD), 30.0)
    cluster.post(now, "/v1/sources/set", SetSourceRequest(by="a test", source=bare, replaces=known.uid), 30.0)
    stage.wait_for_entries("pin-source", move.primary)
    move.source.sql(f"INSERT INTO {move.table} VALUES (1, 'later')")
    wait_followed(stage, move.source)
    authority = "SELECT SSL_CA_FILE <> '' FROM performance_schema.replication_connection_configuration"
    wait_until(
        lambda: sql(stage, move.primary, f"{authority} WHERE CHANNEL_NAME = '{bare.channel}'") == "1", what="pin"
    )


def test_a_rebuild_keeps_the_backlog_although_the_source_answers(stage: Stage, move: Move) -> None:
    move.fall_behind()
    done = stage.raftctl("switchover", "--yes")
    assert done.returncode == 0, done.stderr
    stage.wait(lambda now: not now.availability_issues, "all members work")
    assert IssueCode.DATA_KEPT not in move.codes()
    done = stage.raftctl("member", "rebuild", move.primary, "--yes")
    assert done.returncode == 0, done.stderr
    move.kept()
