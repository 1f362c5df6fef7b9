"""promtool checks what raftctl generates, and runs the rules on the metrics of scripted controllers."""

from __future__ import annotations

import dataclasses
import json
import math
from collections import defaultdict

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Pause
from raftctl.controller.api.metrics import Failovers, render
from raftctl.monitoring.prometheus import rules
from raftctl.reports.facts import FaultTolerance, MySQLState
from raftctl.status.history import Failover
from raftctl.status.model import Issue, IssueCode
from tests.support.builders.fake_controllers import make_credentials
from tests.support.builders.member_facts import (
    cluster_state,
    cut_off,
    healthy,
    healthy_group,
    leaderless,
    primary_mysqld,
    with_mysql_state,
    with_state,
)
from tests.support.builders.scrapes import sample_of, series_of
from tests.support.programs.prometheus import promtool, write_files

NAMES = ("db1", "db2", "db3")
STEP_SECONDS = 5
DAY = 86400
WELL = healthy()  # db1 is the primary, db2 leads


def views(answers, *names, **changes):
    """Return the samples of controllers that hear each other and nobody else."""
    heard = {name: answers[name] for name in names or answers}
    return {name: sample_of(name, heard, **changes) for name in heard}


def changed(samples, name, **changes):
    return samples | {name: dataclasses.replace(samples[name], **changes)}


def source(**changes):
    return replace(primary_mysqld().observation.semi_sync, **changes)


def input_series(cluster, stages):
    """A stage is (seconds, the samples of the controllers that Prometheus reaches)."""
    values, step = defaultdict(dict), 0
    for seconds, samples in stages:
        found = {}
        for name in NAMES:
            target = {"cluster": cluster, "instance": name, "job": f"raftctl-{cluster}"}
            found[selector("up", target)] = int(name in samples)
            for one in series_of(samples[name]) if name in samples else ():
                found[selector(one.name, one.labels | target)] = one.value
        for series, value in found.items():
            values[series] |= dict.fromkeys(range(step, step + seconds // STEP_SECONDS), value)
        step += seconds // STEP_SECONDS
    return [
        {"series": series, "values": " ".join(written(at.get(n)) for n in range(step))} for series, at in values.items()
    ]


def written(value):
    return "stale" if value is None else "NaN" if math.isnan(value) else f"{value:f}"


def selector(name, labels):
    return name + "{" + ",".join(f'{key}="{value}"' for key, value in labels.items() if value) + "}"


def assert_fires(tmp_path, stages, expected, **more):
    """`expected`: all that fires at the end, as `Name` or `Name member`. A second cluster is healthy, and quiet."""
    seconds = sum(length for length, _ in stages)
    alerts = [f"Raftctl{one}".partition(" ")[::2] for one in expected]
    samples = [
        {"labels": selector("", {"alertname": name, "cluster": "orders", "member": member}), "value": 1}
        for name, member in alerts
    ]
    query = 'count by (alertname, cluster, member) (ALERTS{alertstate="firing"})'
    test = {
        "input_series": input_series("orders", stages) + input_series("users", [(seconds, views(WELL))]),
        "promql_expr_test": [{"expr": query, "eval_time": f"{seconds - STEP_SECONDS}s", "exp_samples": samples}],
    }
    run_rules(tmp_path, test | more)


def run_rules(tmp_path, test):
    (tmp_path / "rules.yml").write_text(json.dumps(rules()))
    step = f"{STEP_SECONDS}s"
    document = {"rule_files": ["rules.yml"], "evaluation_interval": step, "tests": [{"interval": step, **test}]}
    (tmp_path / "test.yml").write_text(json.dumps(document))
    done = promtool("test", "rules", tmp_path / "test.yml")
    assert done.returncode == 0, done.stdout + done.stderr


def db3_down(**more):
    answers = healthy(**more)
    return answers | {"db3": with_mysql_state(answers["db3"], MySQLState.DOWN)}


def failover(at_seconds, member):
    return Failovers(1, 1, 0.5, Failover(at_seconds * 1000, member, 0.5))


APART = cut_off(WELL, "db3")
NEW_PRIMARY = cut_off(healthy(state=cluster_state(primary="db2")), "db1")
STORIES = {
    "healthy": ([(400, views(WELL))], []),
    "a healthy group with several primaries": ([(60, views(healthy_group(primaries=NAMES), writable=True))], []),
    "an election": ([(20, views(WELL)), (10, views(leaderless(WELL))), (5, views(healthy(leader="db1")))], []),
    "three controllers, one alert": ([(40, views(db3_down()))], ["MysqldDown db3"]),
    "a new leader does not restart the wait": (
        [(15, views(db3_down())), (10, views(leaderless(db3_down()))), (10, views(db3_down(leader="db1")))],
        ["MysqldDown db3"],
    ),
    "the minority is not believed": (
        [(90, views(APART, "db1", "db2") | views(APART, "db3"))],
        ["MemberUnreachable db3"],
    ),
    "a broken link between followers": (
        [(60, views(WELL) | {"db1": views(WELL, "db1", "db2")["db1"]})],
        [],
    ),
    "a dead controller": ([(90, views(APART, "db1", "db2"))], ["MemberUnreachable db3"]),
    "the last controller tells of the lost quorum": (
        [(90, views(APART, "db3"))],
        ["NoQuorum", "MemberUnreachable db1", "MemberUnreachable db2"],
    ),
    "all controllers are dead": ([(10, views(WELL)), (90, {})], ["NoStatus"]),
    "controllers of an older release": ([(60, views(WELL, status=None))], ["NoStatus"]),
    "Prometheus does not reach the leader": (
        [(70, {name: sample for name, sample in views(db3_down()).items() if name != "db2"})],
        ["MysqldDown db3", "ScrapeFailing db2"],
    ),
    "a primary on each side of a partition": (
        [(25, views(NEW_PRIMARY, "db2", "db3") | views(cut_off(WELL, "db1"), "db1"))],
        ["TwoWritable"],
    ),
    "a failover": ([(20, views(WELL)), (5, views(WELL, failovers=failover(18, "db3")))], ["Failover db3"]),
    "a failover long ago": ([(620, views(WELL, failovers=failover(1, "db3")))], []),
    "a short pause": ([(600, views(with_state(WELL, paused=Pause("", "eve", 0))))], []),
    "a forgotten pause": ([(3610, views(with_state(WELL, paused=Pause("", "eve", 0))))], ["Paused"]),
    "commits are stuck": ([(30, changed(views(WELL), "db1", source=source(wait_sessions=2)))], ["CommitsStuck db1"]),
    "commits flow": (
        [(5, changed(views(WELL), "db1", source=source(wait_sessions=2, waits=n))) for n in range(8)],
        [],
    ),
    "slow acknowledgements": (
        [(30, changed(views(WELL), "db1", source=source(waits=n, waited_microseconds=n * 200_000))) for n in range(13)],
        ["SlowAcknowledgements db1"],
    ),
    "at risk": (
        [(70, changed(views(WELL), "db2", tolerance=FaultTolerance(transactions_at_risk=5)))],
        ["TransactionsAtRisk"],
    ),
    "at risk by choice": (
        [(70, views(healthy(state=cluster_state(required_acks=0)), tolerance=FaultTolerance(transactions_at_risk=5)))],
        [],
    ),
    "certificates with time left": ([(310, views(WELL, expiries={"controller": 8 * DAY, "mysqld": 31 * DAY}))], []),
    "certificates that expire": (
        [(310, changed(views(WELL, expiries={"authority": 6 * DAY}), "db3", expiries={"mysqld": 29 * DAY}))],
        ["CertificateLastWeek", "MysqldCertificateExpires db3"],
    ),
}


AFTER_HOURS = {
    IssueCode.BACKUP_OUTDATED: "RaftctlBackupOutdated",
    IssueCode.RESTORE_BLOCKED: "RaftctlRestoreBlocked",
    IssueCode.RESTORED_SERVER: "RaftctlRestoredServer",
}


@pytest.mark.parametrize("story", STORIES)
def test_what_fires(tmp_path, story):
    assert_fires(tmp_path, *STORIES[story])


@pytest.mark.parametrize(
    ("absent", "quiet"), [(IssueCode.WRITES_IN_ONE_ZONE, None), (None, IssueCode.ZONE_CANNOT_BE_LOST)]
)
def test_every_issue_fires_its_own_alert_unless_its_cause_does(tmp_path, absent, quiet):
    codes = set(IssueCode) - {IssueCode.QUORUM_UNKNOWN, IssueCode.NO_QUORUM, IssueCode.PAUSED, absent}
    codes.remove(IssueCode.PRIMARY_CHECK_FAILS)  # no controller reports it: only a login to mysqld can tell
    codes.remove(IssueCode.CONTROLLER_TOO_OLD)  # such a controller has no connection to one that could report it
    status = replace(sample_of("db2", WELL).status, issues=tuple(Issue(code, "db3", "") for code in codes))
    expected = [f"{code.title().replace('-', '')} db3" for code in codes - {quiet, *AFTER_HOURS}]
    assert_fires(tmp_path, [(310, views(WELL, status=status))], expected)


@pytest.mark.parametrize(("code", "alert"), AFTER_HOURS.items())
def test_an_alert_is_pending_while_the_work_that_ends_it_may_be_running(tmp_path, code, alert):
    status = replace(sample_of("db2", WELL).status, issues=(Issue(code, None, ""),))
    pending = {"labels": selector("", {"alertname": alert, "alertstate": "pending"}), "value": 1}
    check = {"expr": "count by (alertname, alertstate) (ALERTS)", "eval_time": "305s", "exp_samples": [pending]}
    series = input_series("orders", [(310, views(WELL, status=status))])
    run_rules(tmp_path, {"input_series": series, "promql_expr_test": [check]})


def test_an_alert_names_cluster_member_and_command(tmp_path):
    (rule,) = [rule for rule in rules()["groups"][0]["rules"] if rule.get("alert") == "RaftctlMysqldDown"]
    description = rule["annotations"]["description"].replace("{{ $labels.cluster }}", "orders")
    alert = {
        "exp_labels": {"cluster": "orders", "code": "mysqld-down", "member": "db3", "severity": "warning"},
        "exp_annotations": {
            "summary": "MySQL cluster orders: mysqld-down on db3",
            "description": description.replace("{{ $labels.member }}", "db3"),
        },
    }
    test = {"alertname": rule["alert"], "eval_time": "35s", "exp_alerts": [alert]}
    assert_fires(tmp_path, [(40, views(db3_down()))], ["MysqldDown db3"], alert_rule_test=[test])


@pytest.mark.parametrize(
    ("series", "fired"),
    [
        ([], 'alertname="RaftctlNoTargets",severity="warning"'),
        (
            ['up{job="raftctl"}', "raftctl_status_rank", 'raftctl_issue{code="new",severity="critical"}'],
            'alertname="RaftctlOtherIssue",severity="critical"',
        ),
    ],
    ids=["no scrape configuration", "an issue of a newer release"],
)
def test_rules_that_do_not_fit_say_so(tmp_path, series, fired):
    query = 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
    check = {"expr": query, "eval_time": "90s", "exp_samples": [{"labels": f"{{{fired}}}", "value": 1}]}
    given = [{"series": one, "values": "1+0x20"} for one in series]
    run_rules(tmp_path, {"input_series": given, "promql_expr_test": [check]})


def test_the_configuration_and_the_rules_of_several_clusters_are_valid(tmp_path):
    clusters, authority = {}, make_credentials().authority.certificate
    for name in ("orders", "users.eu", "1e3"):
        clusters[name] = {"hosts": {f"db{n}.{name}": {} for n in (1, 2, 3)}, "vars": {"raftctl": {}}}
        (tmp_path / ".raftctl" / name).mkdir(parents=True)
        (tmp_path / ".raftctl" / name / "ca.crt").write_bytes(authority)
    (tmp_path / "hosts.json").write_text(json.dumps(clusters))
    done = promtool("check", "config", write_files(tmp_path / "hosts.json", tmp_path))
    assert done.returncode == 0, done
    assert f"{len(rules()['groups'][0]['rules'])} rules found" in done.stdout


def test_only_one_released_name_breaks_the_naming_rules():
    more = {"failovers": failover(1, "db1"), "tolerance": FaultTolerance(), "expiries": {"controller": 1}}
    sample = sample_of("db2", with_state(healthy_group(), paused=Pause("", "eve", 0)), **more)
    done = promtool("check", "metrics", given=render(sample).decode())
    assert [line.split()[0] for line in (done.stdout + done.stderr).splitlines()] == ["raftctl_election_count"]
