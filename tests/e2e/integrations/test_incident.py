"""One incident, as `status`, the page in Chromium, Prometheus and a chat show it. `pytest -s` prints the messages."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import time
from pathlib import Path

import pytest

from raftctl.monitoring.prometheus import best_informed
from raftctl.sandbox.base import Target
from raftctl.status.model import Health, IssueCode
from tests.support.faults.own_disk import own_disk
from tests.support.programs.chromium import Browser, chromium
from tests.support.programs.prometheus import Prometheus, start_prometheus
from tests.support.programs.receivers import Webhook, a_webhook
from tests.support.programs.web import start_web
from tests.support.stage import Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900), pytest.mark.usefixtures("distribution")]

SECONDS = 90.0
SPACE_NOTICED_SECONDS = 240.0  # MySQL looks for space once a minute, for each file that it waits for
MESSAGES_MAX = 8
# They follow from the faults. They fire only after 5 minutes, and are no reason for a message.
CONSEQUENCES = {IssueCode.NOT_IN_SYNC_SET, IssueCode.SINGLE_POINT_OF_FAILURE, IssueCode.REPLICA_LAGGING}
NO_PROBLEMS = {"RaftctlFailover", "RaftctlTransactionsAtRisk"}  # they fire for the past, and for a figure


@dataclasses.dataclass(frozen=True)
class Picture:
    """What a view says. `problems`: each code with its member, without the CONSEQUENCES."""

    health: str | None
    primary: str | None
    writes_work: bool
    problems: set[tuple[str, str]]


def without_consequences(issues):
    return {(str(code), member) for code, member in issues if code not in CONSEQUENCES}


def health_of(severities):
    return Health.CRITICAL if "critical" in severities else Health.DEGRADED if severities else Health.OK


def only(values):
    return values[0] if len(values) == 1 else None


@dataclasses.dataclass(frozen=True)
class Views:
    stage: Stage
    browser: Browser
    prometheus: Prometheus
    chat: Webhook

    def wait_for(self, name, expected, timeout=SECONDS):
        """Wait until all views say the same at one time. With RAFTCTL_SCREENSHOTS=DIR, save the page."""
        seen = {}

        def agree():
            status = self.stage.status()
            seen.update(status=of_status(status), page=self.of_page(), alerts=self.of_alerts(), chat=self.of_chat())
            issues = sorted(issue.code for issue in status.issues)
            pending = sorted(one["labels"]["code"] for one in self.prometheus.alerts() if "code" in one["labels"])
            codes = [issues, pending, sorted(self.browser.all("[data-code]", "dataset.code"))]
            return list(seen.values()) == [expected] * 4 and codes == [issues] * 3

        try:
            wait_until(agree, what=f"{name}: all views say {expected}", timeout=timeout, pause_max=1.0)
        except AssertionError as error:
            raise AssertionError("\n".join(map(str, [error, *seen.items(), *self.prometheus.alerts()]))) from None
        if directory := os.environ.get("RAFTCTL_SCREENSHOTS"):
            self.browser.screenshot(Path(directory, f"incident-{name}.png"))

    def of_page(self):
        find = self.browser.all
        issues = find("[data-code]", "dataset.code + ' ' + one.closest('[data-member]').dataset.member")
        return Picture(
            health=only(find("#health", "dataset.health")),
            primary=only(find('[data-state="primary"]', "dataset.node")),
            writes_work=find("#health", "dataset.writes") == ["work"],
            problems=without_consequences(issue.split(" ", 1) for issue in issues),
        )

    def of_alerts(self):
        """Only firing alerts count."""
        labels = [alert["labels"] for alert in self.prometheus.alerts() if alert["state"] == "firing"]
        firing = [one for one in labels if one["alertname"] not in NO_PROBLEMS]
        severities = {one["severity"] for one in firing}
        health = health_of(severities)
        exported = self.prometheus.values(best_informed("raftctl_health"))
        writable = self.prometheus.get("query", query="raftctl_writable == 1")["result"]
        return Picture(
            health=health if exported == [list(Health).index(health)] else None,
            primary=only([series["metric"]["instance"] for series in writable]),
            writes_work="critical" not in severities,
            problems=without_consequences((one.get("code", one["alertname"]), one.get("member")) for one in firing),
        )

    def of_chat(self):
        """What a reader of all messages believes."""
        events = [event for message in list(self.chat.accepted) for event in message["events"]]
        latest = {(event["kind"], event["member"]): event for event in events if event["kind"] in set(IssueCode)}
        unsolved = {key: event["severity"] for key, event in latest.items() if not event["resolved"]}
        return Picture(
            health=health_of(set(unsolved.values())),
            primary=events[-1]["primary"] if events else self.stage.status().primary,
            writes_work=events[-1]["accepts_writes"] if events else True,
            problems=without_consequences(unsolved),
        )


def of_status(status):
    return Picture(
        health=status.health,
        primary=status.primary,
        writes_work=status.health is not Health.CRITICAL,
        problems=without_consequences((issue.code, issue.member) for issue in status.issues),
    )


@pytest.fixture
def cluster():
    """The views of a cluster with the default timeouts, and the disk of each replica."""
    with contextlib.ExitStack() as stack:
        browser, chat = stack.enter_context(chromium()), stack.enter_context(a_webhook())
        stage = stack.enter_context(start_stage(namespaces=False, settings=(f"notify.urls={chat.url}",)))
        primary, disks = stage.wait_healthy().leader, {}  # so that whoever would tell is lost in the same fault
        stage.make_primary(primary)
        for name in sorted(set(stage.sandbox.layout.names) - {primary}):
            disks[name] = stack.enter_context(own_disk(stage, name))
            stage.wait_healthy()
        prometheus = stack.enter_context(start_prometheus(stage.sandbox.inventory))
        browser.open(stack.enter_context(start_web(stage.sandbox.inventory)).url)
        yield Views(stage, browser, prometheus, chat), disks
        print("", *(f"{message['title']}\n{message['message']}\n" for message in chat.accepted), sep="\n")


def test_the_primarys_host_is_lost_and_then_a_replicas_disk_fills(cluster, record_property):
    views, disks = cluster
    stage, chat, old = views.stage, views.chat, views.stage.healthy_primary()
    with stage.writing() as writer:
        views.wait_for("0-healthy", Picture(Health.OK, old, True, set()))
        record_property("the leader is lost too", stage.status().leader == old)

        earlier, began = len(chat.accepted), time.monotonic()
        stage.sandbox.kill(old, Target.HOST)
        first = wait_until(lambda: chat.accepted[earlier:], what="the first message", timeout=SECONDS)[0]
        record_property("seconds to the first message", round(first["arrived"] - began, 2))
        new, lost = stage.wait_new_primary(old).primary, ("member-unreachable", old)
        failed_over = Picture(Health.DEGRADED, new, True, {lost})
        views.wait_for("1-host-lost", failed_over)
        assert writer.wait_for(20, SECONDS)
        assert first["type"] == "failure"
        assert {(event["previous_primary"], event["member"]) for event in chat.events("failover")} >= {(old, new)}
        assert ("RaftctlFailover", old) in views.prometheus.firing()
        assert views.browser.all('[data-change="failover"]', "dataset.outcome")[0] == "complete"

        (replica,) = disks.keys() - {new}  # the only one that can acknowledge
        with disks[replica].full():
            problems = {lost, ("disk-full", replica), ("acks-short", new)}
            views.wait_for("2-disk-full", Picture(Health.CRITICAL, new, False, problems))
            at_risk = stage.status().at_risk
            assert at_risk.waiting_commits
            assert chat.events("disk-full")[-1]["transactions_at_risk"] == at_risk.transactions == 0
            assert views.prometheus.values("raftctl_transactions_at_risk") == [at_risk.transactions]
            assert views.browser.all('[data-figure="At risk"] b')[0].split()[0] == str(at_risk.transactions)

        assert writer.wait_for(20, SPACE_NOTICED_SECONDS)
        views.wait_for("3-space-freed", failed_over, timeout=SPACE_NOTICED_SECONDS)

        stage.sandbox.start(old, Target.HOST)
        views.wait_for("4-recovered", Picture(Health.OK, new, True, set()))
    stage.verify(writer)
    assert len(chat.accepted[earlier:]) <= MESSAGES_MAX
    assert views.browser.errors == []
