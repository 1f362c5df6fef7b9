"""Write a dashboard for Grafana. It serves all clusters, and needs no recording rule."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any, Final

from raftctl.monitoring.prometheus import ANY_JOB, best_informed

Json = dict[str, Any]

_SOURCE: Final = {"type": "prometheus", "uid": "${datasource}"}
_ONE: Final = '{cluster="$cluster"}'
_COLUMNS: Final = 24  # of Grafana's grid
_HEIGHTS: Final = {"row": 1, "stat": 4, "table": 6, "state-timeline": 6, "timeseries": 7}
_HEALTH: Final = {0: ("ok", "green"), 1: ("degraded", "orange"), 2: ("critical", "red"), 3: ("no status", "red")}


@dataclasses.dataclass(frozen=True)
class Panel:
    """`queries`: legend to PromQL. `words`: text and colour for a value. `colours`: each from its value on."""

    kind: str
    title: str
    width: int = _COLUMNS
    queries: Mapping[str, str] = dataclasses.field(default_factory=dict)
    about: str = ""
    unit: str = "none"
    words: Mapping[int, tuple[str, str]] = dataclasses.field(default_factory=dict)
    colours: tuple[tuple[float | None, str], ...] = ((None, "text"),)
    empty: str = "-"
    shows_legend: bool = False  # a stat shows its legend instead of its value


def dashboard() -> Json:
    """Return the dashboard, for Grafana's import dialog or its provisioning."""
    panels, x, y, row_height = [], 0, 0, 0
    for number, panel in enumerate((*_now(), *_over_time(), *_backups(), *_all_clusters()), 1):
        if x + panel.width > _COLUMNS:
            x, y, row_height = 0, y + row_height, 0
        row_height = row_height or _HEIGHTS[panel.kind]  # the first panel of a row decides
        place = {"x": x, "y": y, "w": panel.width, "h": row_height}
        panels.append({"id": number, "gridPos": place, **_drawn(panel)})
        x += panel.width
    source = {"name": "datasource", "label": "Prometheus", "type": "datasource", "query": "prometheus"}
    cluster = {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": _SOURCE,
        "query": f"label_values(up{{{ANY_JOB}}}, cluster)",
        "refresh": 2,  # when the time range changes
        "sort": 1,
    }
    return {
        "uid": "raftctl",
        "title": "raftctl",
        "tags": ["mysql", "raftctl"],
        "schemaVersion": 36,  # Grafana 9
        "editable": True,
        "graphTooltip": 1,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [source, cluster]},
        "panels": panels,
    }


def _agreed(metric: str, by: str = "cluster", selector: str = _ONE) -> str:
    return f"max by ({by}) ({best_informed(metric + selector, selector)})"


def _health(selector: str, targets: str) -> str:
    return f"{_agreed('raftctl_health', selector=selector)} or 3 * group by (cluster) (up{{{targets}}})"


def _now() -> list[Panel]:
    health = _health(_ONE, f'{ANY_JOB},cluster="$cluster"')
    tolerated = f"min by (cluster) (raftctl_failures_tolerated{_ONE}) or 0 * {_agreed('raftctl_health')}"
    last = f"1000 * {_agreed('raftctl_last_failover_timestamp_seconds')}"
    took = _agreed("raftctl_last_failover_duration_seconds")
    days = f"(min(raftctl_certificate_expiry_timestamp_seconds{_ONE}) - time()) / 86400"
    return [
        Panel("stat", "Health", 4, {"": health}, "As in `raftctl status`.", words=_HEALTH),
        Panel("stat", "Primary", 4, {"{{member}}": _agreed("raftctl_primary", "member")}, shows_legend=True),
        Panel("stat", "Quorum", 4, {"": _agreed("raftctl_quorum")}, words={0: ("lost", "red"), 1: ("ok", "green")}),
        Panel(
            "stat",
            "Failures tolerated",
            4,
            {"": tolerated},
            "How many more members can fail while writes go on or resume by themselves.",
            colours=((None, "orange"), (1, "green")),
        ),
        Panel(
            "stat",
            "Transactions at risk",
            4,
            {"": f"max(raftctl_transactions_at_risk{_ONE} >= 0)"},
            "Committed transactions that no member has that could take over.",
            colours=((None, "green"), (1, "orange")),
            empty="unknown",
        ),
        Panel(
            "stat",
            "Automatic failover",
            4,
            {"": f"{_agreed('raftctl_failover_automatic')} * (1 + {_agreed('raftctl_paused')})"},
            words={0: ("off", "orange"), 1: ("on", "green"), 2: ("paused", "orange")},
        ),
        Panel(
            "table",
            "Issues",
            12,
            {"": _agreed("raftctl_issue", "severity, code, member")},
            "`raftctl status` has the details, and says what to do.",
            empty="none",
        ),
        Panel("stat", "Last failover", 4, {"": last}, unit="dateTimeFromNow", empty="none"),
        Panel("stat", "It took", 4, {"": took}, "From the decision until a primary accepted writes.", unit="s"),
        Panel(
            "stat",
            "Certificates: days left",
            4,
            {"": f"floor({days})"},
            "The first to expire, of the controllers, their CA and the mysqlds.",
            colours=((None, "red"), (7, "orange"), (90, "green")),
        ),
    ]


def _over_time() -> list[Panel]:
    latency, each = "raftctl_acknowledgement_latency_seconds", "{{instance}}"
    waited, waits = (f"rate({latency}_{part}{_ONE}[$__rate_interval])" for part in ("sum", "count"))
    writable = f'raftctl_writable{_ONE} + 1 or up{{{ANY_JOB},cluster="$cluster"}} == 0'
    issues = _agreed("raftctl_issue", "code, member")
    # A timeline continues a state until the next value, so an issue that has ended needs a 0.
    had = f"last_over_time(({issues})[$__rate_interval:5s])"
    voters = {
        "reachable": _agreed("raftctl_reachable_voters"),
        "required": _agreed("raftctl_required_voters"),
        "all": _agreed("raftctl_voters"),
    }
    replicas = {
        "in the sync set": _agreed("raftctl_replicas"),
        "required": _agreed("raftctl_required_acknowledgements"),
    }
    changes = {
        "failovers": f"round(max(increase(raftctl_failovers_total{_ONE}[5m])))",
        "Raft elections": f"round(sum(increase(raftctl_elections_total{_ONE}[5m])))",
    }
    return [
        Panel("row", "Over time"),
        Panel(
            "state-timeline",
            "Members",
            12,
            {each: f"max by (instance) ({writable})"},
            words={0: ("no answer", "red"), 1: ("not writable", "blue"), 2: ("writable", "green")},
        ),
        Panel(
            "state-timeline",
            "Issues over time",
            12,
            {"{{code}} {{member}}": f"{issues} or 0 * {had}"},
            words={0: (" ", "transparent"), 1: ("open", "orange")},
        ),
        Panel(
            "timeseries",
            "Acknowledgement latency",
            8,
            {each: f"{waited} / ({waits} > 0)"},
            "How long a commit waits for the replicas, on average. Only with semi-sync.",
            unit="s",
        ),
        Panel("timeseries", "Waiting commits", 8, {each: f"raftctl_waiting_commits{_ONE}"}, "Only with semi-sync."),
        Panel("timeseries", "Replication lag", 8, {each: f"raftctl_replication_lag_seconds{_ONE} >= 0"}, unit="s"),
        Panel("timeseries", "Voters", 8, voters, "Without the required number of controllers, nothing fails over."),
        Panel("timeseries", "Replicas that may acknowledge", 8, replicas),
        Panel("timeseries", "Failovers and elections in 5 minutes", 8, changes),
        Panel(
            "timeseries",
            "Failover forecast",
            queries={"forecast": f"max(raftctl_failover_forecast_seconds{_ONE} >= 0)"},
            about="How long writes would stop if the primary's host were lost. The line has a gap while it is unknown.",
            unit="s",
        ),
    ]


def _backups() -> list[Panel]:
    last = f"1000 * {_agreed('raftctl_last_backup_timestamp_seconds')}"
    verified = f"1000 * {_agreed('raftctl_last_verified_timestamp_seconds')}"
    reach = f"time() - {_agreed('raftctl_restorable_from_timestamp_seconds')}"
    lag = f"{_agreed('raftctl_archive_lag_seconds')} >= 0"
    return [
        Panel("row", "Backups"),
        Panel("timeseries", "Archive lag", 12, {"lag": lag}, "The age of the oldest commit that is not archived.", "s"),
        Panel("stat", "Last backup", 4, {"": last}, unit="dateTimeFromNow", empty="none"),
        Panel("stat", "Restore verified", 4, {"": verified}, unit="dateTimeFromNow", empty="never"),
        Panel("stat", "A restore reaches back", 4, {"": reach}, unit="s"),
    ]


def _all_clusters() -> list[Panel]:
    return [
        Panel("row", "All clusters"),
        Panel("state-timeline", "Health of all clusters", queries={"{{cluster}}": _health("", ANY_JOB)}, words=_HEALTH),
    ]


def _drawn(panel: Panel) -> Json:
    if panel.kind == "row":
        return {"type": "row", "title": panel.title, "collapsed": False, "panels": []}
    is_instant = panel.kind in ("stat", "table")
    targets = [
        {
            "refId": chr(ord("A") + number),
            "datasource": _SOURCE,
            "expr": query,
            "legendFormat": legend,
            "instant": is_instant,
            "range": not is_instant,
            "format": "table" if panel.kind == "table" else "time_series",
        }
        for number, (legend, query) in enumerate(panel.queries.items())
    ]
    words = {str(value): {"text": text, "color": colour} for value, (text, colour) in panel.words.items()}
    defaults: Json = {"unit": panel.unit, "mappings": [{"type": "value", "options": words}] if words else []}
    drawn: Json = {
        "type": panel.kind,
        "title": panel.title,
        "description": panel.about,
        "datasource": _SOURCE,
        "targets": targets,
        "fieldConfig": {"defaults": defaults, "overrides": []},
    }
    match panel.kind:
        case "stat":
            steps = [{"value": value, "color": colour} for value, colour in panel.colours]
            defaults |= {"noValue": panel.empty, "thresholds": {"mode": "absolute", "steps": steps}}
            drawn["options"] = {
                "reduceOptions": {"calcs": ["lastNotNull"]},
                "textMode": "name" if panel.shows_legend else "value",
                "colorMode": "value",
                "graphMode": "none",
            }
        case "table":
            defaults["noValue"] = panel.empty
            hidden = {"excludeByName": {"Time": True, "Value": True}}
            drawn["transformations"] = [{"id": "organize", "options": hidden}]
        case "state-timeline":
            # With colours by thresholds, this panel would merge the values and ignore `words`.
            defaults["color"] = {"mode": "fixed", "fixedColor": "transparent"}
            drawn["options"] = {"mergeValues": True, "showValue": "auto", "legend": {"showLegend": False}}
        case _:
            defaults |= {"min": 0, "color": {"mode": "palette-classic"}}
    return drawn
