"""What a replay cannot repeat: which statements count, which times are restorable, and when a base backup follows."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from raftctl.backup.restoring.replay_risks import replay_risks
from raftctl.backup.restoring.restore_point import Target, plan_restore
from raftctl.backup.restoring.search import listing_of
from raftctl.backup.saving.archiver import UNREPEATABLE_MAX
from raftctl.backup.saving.verification import route_to
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.errors import RefusedError
from raftctl.mysql.binlog.events import EventType
from raftctl.mysql.binlog.hazards import hazard_of, hazard_of_event
from raftctl.reports.backups import Hazard, Schedule
from tests.support.builders.backup_life import DAY, Life
from tests.support.builders.member_facts import gtids

HOUR, YEARLY = 3600.0, Schedule(365 * DAY, 0.0)
STATEMENTS = {
    Hazard.IMPORT: """ALTER TABLE a IMPORT TABLESPACE; /* c */ alter table x.`import` import partition p0, p1 tablespace
        ALTER TABLE a ALGORITHM = DEFAULT, IMPORT TABLESPACE; /*!50100 ALTER TABLE a IMPORT TABLESPACE */""",
    Hazard.TABLESPACE_FILE: """CREATE TABLESPACE s ADD DATAFILE '/d/s.ibd'
        CREATE TABLESPACE s ADD DATAFILE "d/s.ibd" """,
    Hazard.ENGINE: "CREATE TABLE a (id INT) ENGINE = FEDERATED; ALTER TABLE a COMMENT 'c' ENGINE 'RocksDB'",
    Hazard.NUMBERING: """ALTER TABLE a ADD id INT AUTO_INCREMENT PRIMARY KEY; ALTER TABLE a DROP b, ADD COLUMN id SERIAL
        ALTER TABLE a ADD (b INT, id INT SERIAL DEFAULT VALUE); ALTER TABLE a CHANGE b id INT auto_increment UNIQUE""",
    Hazard.EXPRESSION: """ALTER TABLE a ADD b BINARY(16) DEFAULT (UUID_TO_BIN(uuid()))
        ALTER TABLE a ADD (c INT, b DOUBLE DEFAULT (1 + RAND())); ALTER TABLE a ADD b INT DEFAULT (WEEK(at))
        ALTER TABLE a MODIFY b DECIMAL(9, 8) GENERATED ALWAYS AS ((id + 1) / 7) STORED""",
    Hazard.STATEMENT: """update a SET b = 1; INSERT INTO a VALUES (1); REPLACE a SET b = 1; SELECT `d`.`f`()
        WITH c AS (SELECT 1) DELETE FROM a; CREATE TABLE b (SELECT UUID()); CREATE TABLE b AS TABLE a
        CREATE TABLE b VALUES ROW(UUID())""",
    None: """ALTER TABLE a DISCARD TABLESPACE; ALTER TABLE a DISCARD PARTITION ALL TABLESPACE; ALTER TABLE import FORCE
        ALTER TABLE a AUTO_INCREMENT = 5; ALTER TABLE a ADD b INT COMMENT 'AUTO_INCREMENT', AUTO_INCREMENT 5
        ALTER TABLE a ADD serial INT AFTER serial, ADD KEY serial (serial); ALTER TABLE a ADD `auto_increment` INT
        ALTER TABLE a ADD uuid CHAR(36) DEFAULT ('/'), ADD at DATETIME DEFAULT NOW(); ALTER TABLE a ADD b INT AS (c / 2)
        ALTER TABLE a ALTER b SET DEFAULT (UUID()); ALTER TABLE a MODIFY b CHAR(36) DEFAULT (UUID())
        ALTER TABLE a ADD b INT AS (c + 1) STORED CHECK (c / 2 > 0); ALTER TABLE a ADD engine INT, ENGINE = InnoDB
        ALTER TABLE a RENAME COLUMN engine TO motor; ALTER TABLE a EXCHANGE PARTITION p WITH TABLE b
        CREATE TABLE a (id SERIAL, engine INT, b CHAR(36) DEFAULT (UUID())) ENGINE=MyISAM DATA DIRECTORY '/d'
        CREATE TABLE `b` (`id` int) START TRANSACTION; CREATE TABLE b LIKE a; CREATE TABLESPACE s ADD DATAFILE 's.ibd'
        CREATE DEFINER=`r`@`%` PROCEDURE p() UPDATE a SET b = UUID(); CREATE VIEW v AS SELECT 1; TRUNCATE TABLE a
        SAVEPOINT `s`; XA START X'31',X'',1; FLUSH OPTIMIZER_COSTS; GRANT SELECT ON *.* TO u; ALTER TABLE a""",
}


@pytest.mark.parametrize("hazard", STATEMENTS)
def test_which_statements_have_a_hazard(hazard):
    for text in STATEMENTS[hazard].replace("\n", ";").split(";"):
        assert hazard_of(text) is hazard, text


@given(
    st.sampled_from(
        ["", "ALTER TABLE a ", "ALTER TABLE a ADD b INT DEFAULT ", "CREATE TABLE a ", "CREATE TABLESPACE "]
    ),
    st.text() | st.text("a.`'/*!9,() "),
)
def test_no_text_stops_the_archive(start, rest):
    assert hazard_of(start + rest) in (None, *Hazard)


def test_event_that_cannot_be_read_is_a_risk():
    assert hazard_of_event(EventType.QUERY, b"short") is Hazard.STATEMENT


@pytest.fixture
def life():
    made = Life()
    made.back_up(mysql="8.4.2")
    made.write(10)
    return made


def windows(life):
    return [(span.first, span.last) for span in listing_of(life.catalog).windows if span.history == life.name]


def refusal(life, **target):
    try:
        plan_restore(SimpleNamespace(catalog=lambda: life.catalog), Target(**target))
    except RefusedError as error:
        return error.reason
    return None


@pytest.mark.parametrize("hazard", Hazard)
def test_times_until_the_next_base_backup_are_not_restorable(life, hazard):
    first = life.catalog.bases()[0]
    life.write(hazard=hazard)
    life.write()
    before, found = (0.0, 2 * HOUR - 1.000001), life.catalog.summary(life.name)
    assert (windows(life), found.reaches_back, found.hazard, found.has_gap) == ([before], None, hazard, False)
    assert found.is_base_due(YEARLY, life.now)
    refusals = ["archive-gap", "archive-gap"] if hazard.stops_replay else ["rows-in-doubt", None]
    assert [refusal(life, accepts_differences=accepts) for accepts in (False, True)] == refusals

    second = life.back_up(mysql="8.4.2")
    life.write()
    found = life.catalog.summary(life.name)
    assert (windows(life), found.reaches_back, found.hazard) == ([before, (3 * HOUR, 4 * HOUR)], 3 * HOUR, None)
    assert (found.is_base_due(YEARLY, life.now), refusal(life), refusal(life, base=first.copy)) == (
        False,
        None,
        refusals[0],
    )
    assert route_to(life.catalog, second).base == second


def test_base_backup_that_was_copied_before_the_statement_does_not_count(life):
    life.write(hazard=Hazard.IMPORT)
    life.put(replace(life.back_up(), gtids=gtids(10)))
    life.forget(life.catalog.bases()[1])
    assert (life.catalog.summary(life.name).hazard, len(windows(life))) == (Hazard.IMPORT, 1)


def test_base_backup_that_has_replayed_the_statement_does_not_count(life):
    life.write(hazard=Hazard.IMPORT)
    base = life.back_up(replayed=gtids(len(life.rows)) - gtids(10))
    assert from_tags(base.snapshot, tags_of(base)) == base
    assert (life.catalog.summary(life.name).hazard, len(windows(life))) == (Hazard.IMPORT, 1)
    route = life.catalog.route(life.name, base.gtids)
    assert (route.base, len(list(replay_risks(life.catalog, route, life.now)))) == (base, 1)


@pytest.mark.parametrize(("seconds", "most"), [(1.0, 7), (2 * HOUR, 3)])
def test_statements_all_day_cause_few_base_backups(life, seconds, most):
    while life.now < 3 * DAY:
        life.write(seconds=600.0, hazard=Hazard.STATEMENT)
        if life.catalog.summary(life.name).is_base_due(YEARLY, life.now):
            made = life.back_up()
            life.forget(made)
            life.now += seconds
            life.put(replace(made, finished=life.now))
    made = [base.finished for base in life.catalog.bases()[1:]]
    in_a_day = [sum(first <= at < first + DAY for at in made) for first in made]
    assert (len(made) >= 3, max(in_a_day) <= most) == (True, True), made


def test_pause_ends_after_a_calm_day(life):
    for _ in range(6):
        life.write(seconds=60.0, hazard=Hazard.NUMBERING)
        life.back_up()
    life.write(hazard=Hazard.NUMBERING)
    assert not life.catalog.summary(life.name).is_base_due(YEARLY, life.now)
    life.back_up()
    life.write(seconds=DAY)
    life.back_up()
    life.write(seconds=2.0, hazard=Hazard.NUMBERING)
    assert life.catalog.summary(life.name).is_base_due(YEARLY, life.now)


@pytest.mark.parametrize(("kept", "hazard"), [(10, None), (11, Hazard.NUMBERING), (15, Hazard.NUMBERING)])
def test_restored_cluster_inherits_only_the_hazards_that_it_has_replayed(life, kept, hazard):
    for _ in range(2 * UNREPEATABLE_MAX):
        life.write(hazard=Hazard.NUMBERING, grows=True)
    life.restore(life.name, life.rows[:kept])
    life.write(20)
    assert (life.catalog.summary(life.name).hazard, bool(windows(life))) == (hazard, not hazard)
    life.back_up()
    assert (life.catalog.summary(life.name).hazard, refusal(life)) == (None, None)


def test_base_backup_with_more_rows_is_not_preferred_across_a_hazard(life):
    life.write(hazard=Hazard.IMPORT)
    last = life.back_up(emptied=("t.m",), has_other_engines=True)
    assert life.catalog.route(life.name, gtids(11)).base == last


def test_tags_are_few_and_a_segment_may_have_none(life):
    for _ in range(3 * UNREPEATABLE_MAX):
        segment = life.write(hazard=Hazard.STATEMENT, grows=True)
    tags = list(tags_of(replace(segment, snapshot="")))
    others = [tag for tag in tags if not tag.startswith("unrepeatable=")]
    assert (from_tags(segment.snapshot, tags), len(tags) - len(others)) == (segment, UNREPEATABLE_MAX)
    assert from_tags(segment.snapshot, others) == replace(segment, unrepeatable=())


@given(st.lists(st.sampled_from(["write", "close", "base", Hazard.IMPORT, *[Hazard.STATEMENT] * 4]), max_size=40))
def test_no_listed_time_needs_the_replay_of_a_hazard(steps):
    life, has_hazard, unsafe = Life(), False, []
    life.back_up()
    for step in steps:
        if step == "base":
            life.now += 1
            life.back_up()
            has_hazard = False
        else:
            life.write(grows=step != "close", hazard=step if isinstance(step, Hazard) else None)
            has_hazard |= isinstance(step, Hazard)
        unsafe.append((life.now, len(life.rows), has_hazard))
    listed = windows(life)
    for at, count, is_unsafe in unsafe:
        is_listed = any(first <= at <= last for first, last in listed)
        is_refused = any(replay_risks(life.catalog, life.catalog.route(life.name, gtids(count)), at))
        assert not (is_listed and (is_unsafe or is_refused))
        assert is_listed or is_unsafe or steps.count(Hazard.STATEMENT) > UNREPEATABLE_MAX
    assert (life.catalog.summary(life.name).hazard is not None) == has_hazard
