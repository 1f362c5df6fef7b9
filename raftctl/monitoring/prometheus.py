"""Write Prometheus' scrape configuration for the clusters of an inventory, and its alert rules.

There is a rule for each code of the catalogue, and some for what only Prometheus can see. They name no cluster, so one
file serves all. No alert about the whole cluster has the label `instance`: it fires once, and goes on firing when
another controller takes over the reporting."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from raftctl.inventory.model import ClusterInventory
from raftctl.status.model import IssueCode

HEADER: Final = """\
# Written by `raftctl generate prometheus`. Write it again when clusters or members are added or removed.
"""

JOB: Final = "raftctl"
ANY_JOB: Final = f'job=~"{JOB}(-.+)?"'

RULES_HEADER: Final = """\
# Written by `raftctl generate alerts`, for all clusters. Write it again after an upgrade of raftctl.
"""

Rule = dict[str, Any]

ISSUES: Final = "cluster_code_member:raftctl_issue:max"
_CLUSTER: Final = "{{ $labels.cluster }}"
_MEMBER: Final = "{{ $labels.member }}"
_DETAILS: Final = f"`raftctl -c {_CLUSTER} status` has the details."

# How long an issue must last. A failover or a switchover that works is over before any of these.
_CRITICAL_FOR: Final = "15s"
_WARNING_FOR: Final = "30s"
_EXPORTED: Final = [code for code in IssueCode if code.entry.alert_after is not None]


def configuration(clusters: Sequence[tuple[ClusterInventory, Path]], rules: Path | None = None) -> dict[str, Any]:
    """Return a configuration that runs alone. Each cluster comes with its CA certificate on Prometheus' machine.

    Without `rules` it has only `scrape_configs`, so that `scrape_config_files` can include it."""
    jobs = {"scrape_configs": [_job(cluster, authority) for cluster, authority in clusters]}
    return jobs if rules is None else {"rule_files": [str(rules)], **jobs}


def _job(cluster: ClusterInventory, authority: Path) -> dict[str, Any]:
    """A job has one CA file, so each cluster needs a job of its own."""
    return {
        "job_name": f"{JOB}-{cluster.name}",
        "scrape_interval": "5s",
        "scrape_timeout": "4s",  # a controller waits a second for a member that hangs
        "scheme": "https",
        "tls_config": {"ca_file": str(authority)},
        "static_configs": [
            {"targets": [host.member.api], "labels": {"cluster": cluster.name, "instance": host.name}}
            for host in cluster.hosts
        ],
    }


def best_informed(series: str, selector: str = "") -> str:
    """Return `series` only from the controllers of each cluster that have the highest `raftctl_status_rank`.

    Every controller reports on the whole cluster, and one that is cut off misses a quorum that others have."""
    rank = f"raftctl_status_rank{selector}"
    return f"{series} and on (cluster, instance) ({rank} == on (cluster) group_left () max by (cluster) ({rank}))"


# --- alert rules --------------------------------------------------------------------------------------


def rules() -> dict[str, Any]:
    """Return the content of a rule file. Prometheus evaluates the rules of one group in their order."""
    record = {"record": ISSUES, "expr": f"max by (cluster, code, member, severity) ({best_informed('raftctl_issue')})"}
    of_issues = [alert_of(code) for code in _EXPORTED]
    every = [record, *_of_scrapes(), *_of_writes(), *_of_certificates(), *of_issues, _of_newer_issues()]
    return {"groups": [{"name": "raftctl", "interval": "5s", "rules": every}]}


def _alert(name: str, expression: str, *, lasts: str, severity: str, summary: str, description: str) -> Rule:
    return {
        "alert": f"Raftctl{name}",
        "expr": expression,
        **({"for": lasts} if lasts else {}),
        **({"labels": {"severity": severity}} if severity else {}),
        "annotations": {"summary": f"MySQL cluster {_CLUSTER}: {summary}", "description": description},
    }


def _issue(code: str) -> str:
    return f'{ISSUES}{{code="{code}"}}'


def _by_member(expression: str) -> str:
    """Label a controller's series with `member`, as the issues are."""
    return f'label_replace({expression}, "member", "$1", "instance", "(.*)")'


def alert_of(code: IssueCode) -> Rule:
    entry, expression = code.entry, _issue(code)
    if entry.alert_unless:
        expression += f" unless on (cluster) {_issue(entry.alert_unless)}"
    if entry.alert_also:
        expression += f' or on (cluster) label_replace({entry.alert_also}, "code", "{code}", "", "")'
    advice = entry.advice.format(member=_MEMBER, detail='{{ or $labels.member "NAME" }}')
    return _alert(
        code.title().replace("-", ""),
        expression,
        lasts=entry.alert_after or (_CRITICAL_FOR if code.critical else _WARNING_FOR),
        severity=entry.severity.value,
        summary=f"{code}{{{{ with $labels.member }}}} on {{{{ . }}}}{{{{ end }}}}",
        description=f"{_DETAILS} What to do: {advice}." if advice else _DETAILS,
    )


def _of_newer_issues() -> Rule:
    """The controllers may be newer than this file. The severity comes with their metric."""
    return _alert(
        "OtherIssue",
        f'{ISSUES}{{code!~"{"|".join(_EXPORTED)}"}}',
        lasts=_WARNING_FOR,
        severity="",
        summary="{{ $labels.code }}{{ with $labels.member }} on {{ . }}{{ end }}",
        description=f"{_DETAILS} These rules do not know this code yet: run `raftctl generate alerts` again.",
    )


def _of_scrapes() -> list[Rule]:
    down = _by_member(f"up{{{ANY_JOB}}} == 0")
    no_targets = _alert(
        "NoTargets",
        f"absent(up{{{ANY_JOB}}})",
        lasts="1m",
        severity="warning",
        summary="",
        description="Add the output of `raftctl generate prometheus` to Prometheus' configuration.",
    )
    no_targets["annotations"]["summary"] = "Prometheus scrapes no raftctl cluster"
    return [
        no_targets,
        _alert(
            "NoStatus",
            f"count by (cluster) (up{{{ANY_JOB}}}) unless on (cluster) raftctl_status_rank",
            lasts=_WARNING_FOR,
            severity="critical",
            summary="no controller reports a status",
            description=f"No other alert can fire for this cluster. Run `raftctl -c {_CLUSTER} status`. If it is "
            "healthy, Prometheus' page Targets has the error.",
        ),
        _alert(
            "ScrapeFailing",
            f"max by (cluster, member) ({down}) unless on (cluster, member) {_issue(IssueCode.MEMBER_UNREACHABLE)} "
            "and on (cluster) raftctl_status_rank",
            lasts="1m",
            severity="warning",
            summary=f"Prometheus cannot scrape {_MEMBER}",
            description="The other controllers do not miss it. Prometheus' page Targets has the error. If "
            f"{_MEMBER} is no longer a member, run `raftctl generate prometheus` again.",
        ),
    ]


def _of_writes() -> list[Rule]:
    latency = "raftctl_acknowledgement_latency_seconds"
    last = best_informed("raftctl_last_failover_timestamp_seconds")
    stuck = _by_member(f"raftctl_waiting_commits > 0 and irate({latency}_count[2m]) == 0")
    slow = _by_member(f"rate({latency}_sum[2m]) / rate({latency}_count[2m]) > 0.1")
    return [
        _alert(
            "Failover",
            f"time() - max by (cluster, member) ({last}) < 600",
            lasts="",
            severity="warning",
            summary=f"a failover began while {_MEMBER} was the primary",
            description=f"`raftctl -c {_CLUSTER} history` has the cause. This alert ends after 10 minutes.",
        ),
        _alert(
            "CommitsStuck",
            f"max by (cluster, member) ({stuck}) unless on (cluster) {_issue(IssueCode.ACKS_SHORT)}",
            lasts=_CRITICAL_FOR,
            severity="critical",
            summary=f"commits wait on {_MEMBER}, and no replica acknowledges them",
            description=f"Waiting commits: {{{{ $value }}}}. Check the replicas' disks and network. {_DETAILS}",
        ),
        _alert(
            "SlowAcknowledgements",
            f"max by (cluster, member) ({slow})",
            lasts="5m",
            severity="warning",
            summary=f"commits on {_MEMBER} wait long for the replicas",
            description="They wait {{ $value | humanizeDuration }} on average. Check the replicas' disks and network.",
        ),
        _alert(
            "TransactionsAtRisk",
            # If commits wait for no replica, some are always at risk: by choice, or `durability-lowered` tells it.
            "max by (cluster) (raftctl_transactions_at_risk > 0 and raftctl_required_acknowledgements > 0)",
            lasts="1m",
            severity="warning",
            summary="committed transactions are on no member that could take over",
            description=f"Transactions at risk: {{{{ $value }}}}. {_DETAILS}",
        ),
    ]


def _of_certificates() -> list[Rule]:
    """`certificate-expires` warns 90 days ahead, but not of mysqld's certificate."""
    expiry, days = "raftctl_certificate_expiry_timestamp_seconds", '{{ $value | printf "%.0f" }}'
    of_mysqld = _by_member(f'{expiry}{{certificate="mysqld"}}')
    return [
        _alert(
            "CertificateLastWeek",
            f'(min by (cluster) ({expiry}{{certificate!="mysqld"}}) - time()) / 86400 < 7',
            lasts="5m",
            severity="critical",
            summary="a certificate of raftctl has less than a week left",
            description=f"Days left: {days}. After that, writes may fail. `raftctl -c {_CLUSTER} status` names the "
            "command that renews it.",
        ),
        _alert(
            "MysqldCertificateExpires",
            f"(min by (cluster, member) ({of_mysqld}) - time()) / 86400 < 30 "
            f"unless on (cluster, member) {_issue(IssueCode.MYSQLD_CERTIFICATE)}",
            lasts="5m",
            severity="warning",
            summary=f"the certificate of mysqld on {_MEMBER} has less than 30 days left",
            description=f"Days left: {days}. Renew it, and run ALTER INSTANCE RELOAD TLS.",
        ),
    ]
