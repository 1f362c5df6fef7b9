"""What MySQL does not replicate is named by `status`, `check`, `doctor` and `config diff`, and their step mends it."""

from __future__ import annotations

import json
import re

import pymysql
import pytest

from raftctl.sandbox.base import Target
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.advised import status_text
from tests.support.sandboxes import mysqld_socket, query
from tests.support.stage import WAIT_SECONDS, Stage
from tests.support.waiting import wait_until

COMPONENT = "component_query_attributes"
CALL = "SELECT ISNULL(mysql_query_attribute_string('x'))"
FUNCTION = "CREATE FUNCTION service_release_locks RETURNS INT SONAME 'locking_service.so'"
READ_ONLY = 1290


def lacking(status: ClusterStatus) -> set[str | None]:
    return {one.member for one in status.issues if one.code is IssueCode.OBJECT_MISSING}


def run(stage: Stage, member: str, statements: str) -> None:
    """The controller may turn super_read_only on again between two statements."""

    def has_worked() -> bool:
        with pymysql.connect(unix_socket=str(mysqld_socket(stage.sandbox, member)), user="root") as conn:
            try:
                for one in statements.split("; "):
                    conn.query(one)
            except pymysql.OperationalError as error:
                if error.args[0] != READ_ONLY:
                    raise
                return False
        return True

    wait_until(has_worked, what=f"{member} runs {statements}", timeout=WAIT_SECONDS)


def mend(stage: Stage, members: set[str]) -> None:
    """Run the statements as `status` prints them."""
    printed = status_text(stage, "--all")
    steps = dict(re.findall(r"on (\w+), run this SQL as root: `(SET [^`]+)`", printed))
    assert steps.keys() == members
    for member, statements in steps.items():
        run(stage, member, statements)
    stage.wait(lambda now: not now.issues, "nothing is missing, and no member has an errant transaction")


def test_a_component_on_the_primary_alone_is_named_and_costs_no_failover(either: Stage) -> None:
    old, names = either.healthy_primary(), set(either.sandbox.layout.names)
    run(either, old, f"INSTALL COMPONENT 'file://{COMPONENT}'")
    now = either.wait(lambda now: lacking(now) == names - {old}, "both replicas lack the component")
    assert now.availability_issues == ()
    assert (either.raftctl("check").returncode, either.raftctl("check", "availability").returncode) == (1, 0)
    assert json.loads(either.raftctl("config", "diff", "-o", "json").stdout)["missing_objects"] == [
        {"member": name, "kind": "component", "name": COMPONENT, "present_on": old} for name in sorted(names - {old})
    ]
    step = f"INSTALL COMPONENT 'file://{COMPONENT}'"
    assert either.raftctl("config", "diff").stdout.count(step) == 2
    findings = json.loads(either.raftctl("doctor", "-o", "json", timeout=300).stdout)["findings"]
    named = [(one["host"], step in one["fix"]) for one in findings if one.get("requirement") == "same-objects"]
    assert named == [(name, True) for name in sorted(names - {old})]

    either.sandbox.kill(old, Target.MYSQLD, restart=False)
    either.wait_new_primary(old)
    either.sandbox.start(old, Target.MYSQLD)
    either.wait(lambda now: lacking(now) == names - {old} and not now.availability_issues, "the new primary lacks it")
    mend(either, names - {old})
    assert {query(either.sandbox, name, CALL) for name in names} == {"1"}


@pytest.mark.only_engine("semi-sync")
def test_a_function_that_was_created_without_the_binary_log(either: Stage) -> None:
    primary, names = either.healthy_primary(), set(either.sandbox.layout.names)
    run(either, primary, f"SET sql_log_bin = 0; {FUNCTION}")
    either.wait(lambda now: lacking(now) == names - {primary}, "both replicas lack the function")
    mend(either, names - {primary})
    assert {query(either.sandbox, name, "SELECT service_release_locks('x')") for name in names} == {"1"}
