"""Option files are read as mysqld reads them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftctl.mysql.option_files import quoted, read_options, server_groups


def options(files):
    found = read_options(
        "/my.cnf",
        server_groups((8, 4, 3)),
        read=lambda path: files[path].encode() if path in files else None,
        list_directory=lambda path: [name.rpartition("/")[2] for name in files if name.startswith(path)],
    )
    return list(found)


def pairs(text):
    return [(option.name, option.value) for option in options({"/my.cnf": text})]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("server-id=3", ("server_id", "3")),
        ("  sync_binlog   =  0   # fast\r", ("sync_binlog", "0")),
        ("log-bin", ("log_bin", "ON")),
        ("skip-log-bin", ("log_bin", "OFF")),
        ("disable_log_bin", ("log_bin", "OFF")),
        ("skip-slave-start", ("skip_replica_start", "ON")),
        ("skip-name-resolve", ("skip_name_resolve", "ON")),
        ("loose-rpl_semi_sync_master_timeout = 5", ("rpl_semi_sync_source_timeout", "5")),
        ("init_connect = 'SET @a = \"#\"' # quoted", ("init_connect", 'SET @a = "#"')),
        (r"report_host = a\sb\q", ("report_host", r"a b\q")),
        ("sql_mode =", ("sql_mode", "")),
    ],
)
def test_one_option(line, expected):
    assert pairs(f"[mysqld]\n{line}\n") == [expected]


def test_only_the_groups_of_this_server_count():
    text = "[client]\na=1\n[MySQLd]\nb=1\n;c=1\n[mysqld-8.0]\nd=1\n[mysqld-8.4]\ne=1\n[server] # all\nf=1"
    assert [name for name, _ in pairs(text)] == ["b", "e", "f"]


def test_included_files_are_read_in_place_and_in_alphabetical_order():
    files = {
        "/my.cnf": "[mysqld]\na=1\n!includedir /d/\n!include /missing.cnf\na=4",
        "/d/z.cnf": "[mysqld]\n\na=3\n[client]",
        "/d/b.cnf": "[mysqld]\na=2",
        "/d/c.cnf.bak": "[mysqld]\na=0",
    }
    found = [(option.value, option.path, option.line) for option in options(files)]
    assert found == [("1", "/my.cnf", 2), ("2", "/d/b.cnf", 2), ("3", "/d/z.cnf", 3), ("4", "/my.cnf", 5)]


def test_a_file_that_includes_itself_ends():
    assert len(pairs("!include /my.cnf\n[mysqld]\na=1")) == 11


@given(st.text("ab #'\"\\\n\r=;s"))
def test_a_quoted_value_is_read_back(value):
    assert pairs(f"[mysqld]\nx = {quoted(value)}\n") == [("x", value)]
