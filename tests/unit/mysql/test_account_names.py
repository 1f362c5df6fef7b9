"""Names of the members' replication accounts."""

from __future__ import annotations

from raftctl.mysql.accounts import replication_user

USER_NAME_LENGTH_MAX = 32  # https://dev.mysql.com/doc/refman/8.4/en/user-names.html


def test_each_member_has_an_account_of_its_own() -> None:
    assert replication_user("db1") == "raftctl_repl_db1"
    assert len(replication_user("x" * 19)) == USER_NAME_LENGTH_MAX


def test_a_long_name_is_shortened_in_the_same_way_by_every_release() -> None:
    assert replication_user("mysql01.prod.example.com") == "raftctl_repl_mysql01~xayjzh4mmx"


def test_long_names_that_start_alike_have_different_accounts() -> None:
    users = {replication_user(f"{'x' * length}.example.com.{n}") for length in (6, 60) for n in range(500)}
    assert len(users) == 1000
    assert max(map(len, users)) == USER_NAME_LENGTH_MAX
