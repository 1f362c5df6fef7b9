"""No row, statement or password leaves its host in the error of an applier."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import raftctl
from raftctl.mysql.group.logs import shown
from raftctl.reports.error_texts import applier_failure
from tests.support.builders.planner_builders import a_channel

GTID = "3e11fa47-71ca-11e1-9e33-c80aa9429562:23"
WORKER = f"Worker 1 failed executing transaction '{GTID}' at source log binlog.000002, end_log_pos 812; "
MARK = "ann@example.com"
OF_ROWS = "Could not execute Write_rows event on table shop.users; Duplicate entry '{}' for key 'users.email'"
OF_QUERY = "Error 'Duplicate entry '{0}' for key 'k'' on query. Default database: 'shop'. Query: '{1}'"


@pytest.mark.parametrize("prefix", [WORKER, ""])
@pytest.mark.parametrize(
    ("cause", "table", "statement"),
    [
        (OF_ROWS.format(MARK), "shop.users", ""),
        (OF_QUERY.format(MARK, "ALTER TABLE `shop`.`a b` ADD UNIQUE k (email)"), "shop.a b", "ALTER TABLE"),
        (OF_QUERY.format(MARK, f"create table if not exists t as select '{MARK}'"), "t", "CREATE TABLE"),
        (OF_QUERY.format(MARK, "CREATE UNIQUE INDEX k ON shop.users (email)"), "shop.users", "CREATE UNIQUE"),
        (OF_QUERY.format(MARK, f"SET PASSWORD FOR a = '{MARK}'"), "", "SET PASSWORD"),
        (OF_QUERY.format(MARK, f"/* {MARK} */ DROP USER a"), "", ""),
        ("Column 1 of table 'shop.users' cannot be converted from type 'int' to type 'text'", "shop.users", ""),
        ("Error executing row event: 'Table 'shop.users' doesn't exist'", "shop.users", ""),
        (f"A message of a later MySQL about {MARK}", "", ""),
    ],
)
def test_only_names_and_keywords_are_taken(prefix, cause, table, statement):
    failure = applier_failure(1062, prefix + cause)
    assert (failure.gtid, failure.table, failure.statement) == (GTID if prefix else "", table, statement)
    assert MARK not in f"{failure} {failure!r}"


PIECES = st.sampled_from(["'", "`", "; ", "\n", " on table ", "Table '", " TABLE ", "`raftctl failover`", WORKER, MARK])


@given(st.sampled_from([WORKER, ""]), st.lists(PIECES).map("".join))
def test_no_value_of_a_row_changes_what_is_told(prefix, value):
    assert applier_failure(1062, prefix + OF_ROWS.format(value)) == applier_failure(1062, prefix + OF_ROWS.format(""))


@pytest.mark.parametrize(("end", "code"), [(", Error_code: MY-001062", 1062), ("", 0)])
def test_a_line_of_the_error_log_is_treated_alike(end, code):
    message = WORKER + OF_ROWS.format(MARK)
    line = f"[MY-010584] [Repl] Replica SQL for channel 'group_replication_applier': {message}{end}"
    assert shown(line) == str(applier_failure(code, message))


@pytest.mark.parametrize(("error", "is_torn"), [("Error initializing relay log position", True), ("no memory", False)])
def test_a_torn_relay_log_is_still_recognised(error, is_torn):
    assert a_channel(applier_error_code=13117, applier_error=str(applier_failure(13117, error))).is_torn == is_torn


def test_each_module_that_selects_such_a_message_reduces_it():
    package = Path(raftctl.__file__).parent
    texts = {str(path.relative_to(package)): path.read_text() for path in package.rglob("*.py")}
    readers = {name for name, text in texts.items() if re.search("LAST_ERROR_MESSAGE|Last_SQL_Error", text)}
    assert (len(readers) > 4, {name for name in readers if "applier_failure(" not in texts[name]}) == (True, set())
