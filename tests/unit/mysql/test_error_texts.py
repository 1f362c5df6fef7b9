"""No error text of MySQL takes a row off its host, and one that has only names stays whole."""

from __future__ import annotations

import logging
import re
from pathlib import Path

import pymysql
import pytest

import raftctl
from raftctl.mysql import full_texts
from raftctl.mysql.connection.client import _translate, _translate_connect
from raftctl.mysql.group.logs import shown
from raftctl.reports.error_texts import damage, without_data

MARK = "ann@example.com"
TUPLE = f"TUPLE (info_bits=0, 2 n_cmp=2, fields): {{[15]{MARK}(0x616e6e)}} at: COMPACT RECORD(info_bits=0, 2 fields)"


@pytest.fixture(autouse=True)
def log(caplog):
    full_texts.keep.cache_clear()
    caplog.set_level(logging.INFO, full_texts.logger.name)
    return caplog


@pytest.mark.parametrize(
    "translate", [lambda error: _translate(error, "db1", ()), lambda e: _translate_connect(e, "db1")]
)
@pytest.mark.parametrize(
    ("code", "text"),
    [
        (1062, f"Duplicate entry '{MARK}' for key 'users.email'"),
        (1064, f"You have an error in your SQL syntax near '{MARK}' at line 1"),
        (1366, f"Incorrect integer value: '{MARK}' for column 'id' at row 1"),
        (1526, f"Table has no partition for value {MARK}"),
        (1644, MARK),
        (7000, f"A message of a later MySQL about {MARK}"),
    ],
)
def test_the_error_of_a_statement_has_the_number_and_the_log_has_the_text(translate, code, text, log):
    error = translate(pymysql.err.OperationalError(code, text))
    assert MARK not in f"{error} {error!r} {error.what} {error.causes}"
    assert (error.code, str(code) in str(error), MARK in log.text) == (code, True, True)


@pytest.mark.parametrize(
    ("code", "text"),
    [
        (1045, "Access denied for user 'raftctl'@'localhost' (using password: YES)"),
        (1146, "Table 'shop.users' doesn't exist"),
        (2003, "Can't connect to MySQL server on 'db2' (111)"),
        (3862, "Clone Donor Error: 3634 : Too many concurrent clone operations"),
    ],
)
def test_a_text_with_only_names_stays_whole(code, text):
    assert text in str(_translate(pymysql.err.OperationalError(code, text), "db1", ()))


@pytest.mark.parametrize(
    ("line", "kept"),
    [
        (f"[MY-012869] [InnoDB] Record in index `k` of table `a`.`t` was not found on update: {TUPLE}", "`a`.`t`"),
        (f"[MY-011825] [InnoDB] PHYSICAL RECORD: n_fields 2; 0: len 15; hex 616e6e; asc {MARK};;", "MY-011825"),
        (f"[MY-012147] [InnoDB] Error 11 writing word {MARK} to the index", "MY-012147"),
        (f"[MY-010045] [Server] Event Scheduler: [root@localhost][a.e] Duplicate entry '{MARK}' for key", "10045"),
        (f"[MY-010584] [Repl] Replica: Duplicate entry '{MARK}' for key 'k' Error_code: MY-001062", "1062"),
        (f"[MY-001366] [Server] Incorrect integer value: '{MARK}' for column 'id'", "1366"),
        (f"Query (7f3a): SELECT '{MARK}'", ""),
        (f"Found a misplaced row in part 0 should be in part 1:\n email:{MARK}", "misplaced row"),
    ],
)
def test_a_line_of_the_error_log_loses_its_row(line, kept):
    assert (MARK in without_data(line), kept in without_data(line)) == (False, True)


@pytest.mark.parametrize(
    "line",
    [
        "0 [ERROR] [MY-000067] [Server] unknown variable 'max_conections=5'.",
        "1 [ERROR] [MY-012574] [InnoDB] Unable to lock ./ibdata1 error: 11",
        "5 [ERROR] [MY-010584] [Repl] Replica I/O for channel '': Access denied (using password: YES)",
    ],
)
def test_a_line_with_only_names_stays_whole(line):
    assert without_data(line) == line


def test_the_cause_of_a_failed_join_loses_its_statement():
    assert MARK not in shown(f"Can't execute init_replica query, MY-001062 - '{MARK}'", "MY-013145")


def test_damage_is_told_by_its_places():
    told = damage("MY-011825", f"Corrupt '{MARK}' in [page id: space=5, page number=4] of table `a`.`t`: {TUPLE}")
    assert (MARK in told, [part in told for part in ("MY-011825", "number=4", "a.t")]) == (False, [True] * 3)


def test_the_error_of_a_copy_keeps_its_table(log):
    told = full_texts.of_client(f"mysql (a.t): ERROR 1062 (23000) at line 7: Duplicate entry '{MARK}' for key 'k'")
    assert (MARK in told, "a.t" in told, "1062" in told, MARK in log.text) == (False, True, True, True)


def test_each_module_that_selects_from_the_error_log_reduces_it():
    texts = [path.read_text() for path in Path(raftctl.__file__).parent.rglob("*.py")]
    readers = [text for text in texts if re.search(r"performance_schema\.error_log|\[ERROR\\?\]\W*(\(|in )", text)]
    assert (len(readers) > 3, all("reports.error_texts import" in text for text in readers)) == (True, True)
