"""The virtual IP in the inventory, in the log, in the checks of the hosts and in `status`."""

from __future__ import annotations

import json

import pytest

from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.vip_checks import Situation, judge
from raftctl.bootstrap.vip_on_host import Survey
from raftctl.cli.views import nagios
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import to_json
from raftctl.cluster.commands import ChangeSettings, Rejection
from raftctl.errors import UsageError
from raftctl.inventory.load import as_written, changed_settings, parse_inventory, written_settings
from raftctl.reports.facts import VipReport
from raftctl.sandbox.layout import Shape, plan
from tests.support.builders.member_facts import cluster_state, healthy, replace, status_of
from tests.support.builders.settings import some_settings

ADDRESS = "192.0.2.50/24"


def inventory(vip, db2=None, **variables):
    hosts = {f"db{n}": {"ansible_host": f"192.0.2.{n}"} for n in (1, 2, 3)}
    hosts["db2"] |= db2 or {}
    return json.dumps({"orders": {"vars": {"raftctl": {"vip": vip}, **variables}, "hosts": hosts}}).encode()


def cluster(vip, db2=None, **variables):
    return parse_inventory(inventory(vip, db2, **variables)).cluster()


def test_the_settings_are_read():
    found = cluster({"address": "2001:DB8:0::50/64", "interface": "bond0.7"}, {"raftctl_vip_interface": "eth1"})
    assert written_settings(found)["vip"] == {"address": "2001:db8::50/64", "interface": "bond0.7"}
    assert [host.vip_interface for host in found.hosts] == ["", "eth1", ""]


@pytest.mark.parametrize(
    "address",
    [
        *("vip.example.com", "192.0.2.50/33", "192.0.2.50/0", "192.0.2.0/24", "192.0.2.255/24", "127.0.0.2/8", 5, True),
        *("224.0.0.1/24", "0.0.0.0/32", "fe80::1/64", "2001:db8::1%eth0/64", "::ffff:192.0.2.50/120", "192.0.2.2/24"),
    ],
)
def test_an_address_that_cannot_be_a_vip_is_refused(address):
    with pytest.raises(UsageError, match="orders -> raftctl -> vip -> address"):
        cluster({"address": address})


@pytest.mark.parametrize(
    "vip", [{"interface": "eth0"}, *({"address": ADDRESS, "interface": x} for x in ("eth0:1", "a b"))]
)
def test_a_wrong_interface_is_refused(vip):
    with pytest.raises(UsageError, match="vip -> interface"):
        cluster(vip)


def test_the_data_members_need_one_port():
    with pytest.raises(UsageError, match="same MySQL port"):
        cluster({"address": ADDRESS}, {"raftctl_mysql_port": 3307}, raftctl_mysql_port=3306)


def test_a_variable_vip_of_another_role_breaks_no_inventory():
    text = b"c: {vars: {raftctl: {}, vip: {address: 192.0.2.50/24}}, hosts: {db1: {}}}"
    assert parse_inventory(text).cluster().settings.vip_address == ""


def test_it_is_changed_removed_and_restored_online():
    orders = cluster({"address": "192.0.2.60/24", "interface": "eth9"})
    running = changed_settings(orders, some_settings(), {"vip.address": ADDRESS, "vip.interface": "eth1"})
    assert running == some_settings(vip_address=ADDRESS, vip_interface="eth1")
    assert changed_settings(orders, running, {"vip.address": "none"}) == some_settings()
    assert changed_settings(orders, running, {"vip.interface": "none"}) == some_settings(vip_address=ADDRESS)
    assert changed_settings(orders, running, as_written(some_settings())) == some_settings()
    assert changed_settings(orders, some_settings(), as_written(running)) == running


@pytest.mark.parametrize(("address", "rejection"), [(ADDRESS, None), ("nonsense", Rejection.INVALID_SETTINGS)])
def test_the_log_takes_only_a_valid_address(address, rejection):
    command = ChangeSettings(replaces=0, settings=some_settings(vip_address=address))
    assert apply(cluster_state(), command, 9)[1].rejection is rejection


@pytest.mark.parametrize("shape", [Shape(vip=True), Shape(settings={"vip.address": ADDRESS})])
def test_a_sandbox_never_sets_an_address_on_this_machine(tmp_path, shape):
    with pytest.raises(UsageError, match="VIP"):
        plan(tmp_path, shape)


# --- doctor -------------------------------------------------------------------------------------------

FINE = Survey(interface="eth0", hardware=("02:00:00:00:00:01",))
HAS_IT = replace(FINE, present=("192.0.2.50/32 dev eth0",), expires=False)
BOUND = replace(FINE, obstacles={"listening": "mysqld listens only on 192.0.2.2"})
ANSWERED = replace(FINE, answers=("02:00:00:00:00:99",))


@pytest.mark.parametrize(
    ("surveys", "known", "expected"),
    [
        ({"db1": HAS_IT, "db2": replace(FINE, answers=FINE.hardware)}, {}, {}),
        ({"db2": HAS_IT}, {}, {"db2": "fail"}),
        ({"db2": replace(HAS_IT, expires=True)}, {}, {"db2": "fail"}),
        ({"db2": replace(HAS_IT, expires=True)}, {"is_in_use": True}, {}),
        ({"db1": replace(HAS_IT, is_own=True)}, {}, {"db1": "fail"}),
        ({"db2": ANSWERED}, {}, {"orders": "fail"}),
        ({"db1": "no route", "db2": ANSWERED}, {"is_in_use": True}, {"db1": "warn", "orders": "warn"}),
        ({"db3": "no route", "db2": ANSWERED}, {}, {"db3": "warn", "orders": "fail"}),
        ({"db1": "no route"}, {}, {"db1": "fail"}),
        ({"db3": Survey(obstacles={"interface": "none"})}, {}, {"db3": "fail"}),
        ({"db2": BOUND}, {}, {"db2": "fail"}),
        ({"db2": BOUND}, {"rebound": ["db2"]}, {}),
        ({"db2": replace(FINE, keepalived_runs=True)}, {}, {"db2": "warn"}),
        ({"db2": replace(FINE, keepalived_runs=True, keepalived_has_it=True)}, {}, {"db2": "fail"}),
    ],
)
def test_what_doctor_finds(surveys, known, expected):
    surveys = dict.fromkeys(("db1", "db2", "db3"), FINE) | surveys
    findings = judge(cluster({"address": ADDRESS}), ADDRESS, surveys, Situation(primary="db1", **known))
    problems = [finding for finding in findings if finding.severity is not Severity.PASS]
    assert {finding.host: finding.severity for finding in problems} == expected
    assert all(finding.fix for finding in problems)


# --- status -------------------------------------------------------------------------------------------

HELD, IDLE, BROKEN = VipReport(ADDRESS, True), VipReport(ADDRESS), VipReport(ADDRESS, problem="no interface")


@pytest.mark.parametrize(
    ("reports", "holder", "issues", "level"),
    [
        ({"db1": HELD}, "db1", [], nagios.Level.OK),
        ({"db1": HELD, "db3": BROKEN}, "db1", [("db3", "vip-not-ready")], nagios.Level.WARNING),
        ({"db1": BROKEN}, None, [("db1", "vip-missing")], nagios.Level.CRITICAL),
        ({"db1": VipReport("192.0.2.9/24", True)}, None, [("db1", "vip-missing")], nagios.Level.CRITICAL),
        ({"db1": replace(BROKEN, is_held=True)}, "db1", [("db1", "vip-missing")], nagios.Level.CRITICAL),
    ],
)
def test_status_and_check_show_the_holder(reports, holder, issues, level):
    answers = healthy(state=cluster_state(settings=some_settings(vip_address=ADDRESS)))
    answers = {n: replace(f, report=replace(f.report, vip=reports.get(n, IDLE))) for n, f in answers.items()}
    status = status_of(members={}, answers=answers)
    assert json.loads(to_json(status))["vip"] == {"address": ADDRESS, "holder": holder}
    assert [(issue.member, issue.code) for issue in status.issues] == issues
    checked = nagios.judge(status, nagios.Topic.PRIMARY)
    assert (checked.level, ADDRESS in checked.text) == (level, True)


def test_without_a_vip_the_field_is_null():
    assert json.loads(to_json(status_of(members={}, answers=healthy())))["vip"] is None
