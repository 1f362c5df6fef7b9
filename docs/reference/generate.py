"""Write the reference pages from the code: `make reference`. A test compares them with the code."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import click
import msgspec
import typer
from prometheus_client.parser import text_string_to_metric_families

from raftctl.cli.main import app
from raftctl.cluster.request_bodies import PauseRequest, RevokeRequest, SettingsRequest
from raftctl.cluster.state import Engine, Member, MemberRole
from raftctl.controller.api import authority, metrics
from raftctl.controller.api.routes import PLANNED, Api
from raftctl.inventory.load import GROUP_SETTINGS, SETTINGS
from raftctl.monitoring.prometheus import alert_of
from raftctl.mysql.requirements.row import Requirement
from raftctl.mysql.requirements.table import sections
from raftctl.mysql.server_config import member_settings, render
from raftctl.reports.facts import FaultTolerance, VipReport
from raftctl.reports.group_view import GroupView
from raftctl.reports.observation import SemiSync
from raftctl.reports.vitals import Gauge, Part
from raftctl.status.build import build_status
from raftctl.status.catalogue import IssueCode
from raftctl.status.history import Failover
from raftctl.status.model import BackupRow, SourceRow, SourceState, WitnessLogRow

HERE: Final = Path(__file__).parent
ROOT: Final = HERE.parent.parent
WIDTH: Final = 100
DO_NOT_EDIT: Final = "<!-- Written by `make reference`. Do not edit: change the code. -->\n\n"

_PATHS: Final = {
    "/primary": "200 only on the writable primary, else 503. For load balancers",
    "/replica": "200 only on a healthy replica whose rows can be trusted, that is not drained, and that is at most "
    "10 s behind (beyond its delay), else 503. `?lag=5s` sets another limit",
    "/health": "200 if this controller knows a leader, else 503",
    "/role": "its role, for [HAProxy](../operate/applications.md#haproxy). `?seen=TAG&wait=1s` waits for a change",
    "/throttle": "200 while all replicas are within `?lag=2s` (by default 10 s), else 503. For "
    "[gh-ost and batch jobs](../operate/schema-changes.md#throttle-by-lag)",
    "/metrics": "[metrics](metrics.md) for Prometheus, unless `monitoring.enabled` is false",
    "/v1/member": "what this member knows",
    "/v1/status": "the cluster, as `raftctl status -o json` shows it",
    "/v1/history": "the last 1000 decisions, the oldest first",
    "/v1/explain": "what happens if `?member=NAME` or `?zone=NAME` is lost now. Only the leader answers",
    "/v1/variables": "for `raftctl config`: GET reads this member's MySQL variables, POST tries values on it",
    "/v1/switchover": "change the primary, as planned",
    "/v1/failover": "replace an unhealthy primary",
    "/v1/members/add": "add a member. `raftctl member add` also prepares its host",
    "/v1/members/remove": "remove a member",
    "/v1/members/rebuild": "replace a member's data with a copy of the primary's",
    "/v1/members/rejoin": "let a member replicate again",
    "/v1/members/restart": "reserve a member's absence, before the caller restarts its mysqld",
    "/v1/members/set": "change a member's role, zone or priority",
    "/v1/members/drain": "drain a replica, for `seconds` or without an end",
    "/v1/members/undrain": "end a drain",
    "/v1/pause": "stop automatic failover, for `seconds` or without an end",
    "/v1/resume": "allow automatic failover again",
    "/v1/settings": "change the settings of the cluster; one that is left out keeps its value. `chosen` lists "
    "those that a person has set, and that no new default may move; without it, all that change",
    "/v1/raise-version": "for `raftctl bootstrap`: raise the cluster version, which ends the way back",
    "/v1/access": "the credentials of viewers and operators",
    "/v1/access/grant": "for `raftctl access grant`: accept a credential",
    "/v1/access/revoke": "revoke a credential",
    "/v1/sources/record": "for `raftctl source`: what this member knows about a source, with its password",
    "/v1/comparison": "for `raftctl checksum`: store the result",
    "/v1/sources/compared": "for `raftctl checksum --source`: store the result for the cutover",
    "/v1/sources/try": "for `raftctl source`: this member logs in to an outside server, and reports what it finds",
    "/v1/sources/set": "for `raftctl source add`: add or replace a source, without any check of it",
    "/v1/sources/remove": "end the channel of a source",
    "/v1/access/recovered": "for `raftctl access recover`: note it in the history",
    "/v1/commands/init": "for `raftctl bootstrap`: create the cluster",
    "/v1/pre-stop": "for the host itself: before mysqld stops, switch over, or let commits do without this replica",
    "/v1/pre-stop/turn": "announce that mysqld stops; refused while the stop should wait for another member's return",
    "/v1/introduce": "for a host that was added while this one was off: accept its Raft messages if there is no leader",
}


def commands() -> str:
    root = typer.main.get_command(app)
    text = "# Commands\n\nThis is what `raftctl COMMAND --help` prints.\n"
    for path, command in _walk(root, ("raftctl",)):
        context = click.Context(root, info_name="raftctl")
        for name in path[1:]:
            context = click.Context(command, info_name=name, parent=context)
        context.max_content_width = context.terminal_width = WIDTH
        shown = "\n".join(line.rstrip() for line in command.get_help(context).splitlines())
        text += f"\n## {' '.join(path)}\n\n```text\n{shown}\n```\n"
    return text


def _walk(command: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any]]:
    yield path, command
    for name, below in getattr(command, "commands", {}).items():
        if not below.hidden:
            yield from _walk(below, (*path, name))


def settings() -> str:
    changeable, in_group = (", ".join(f"`{name}`" for name in names) for names in (SETTINGS, GROUP_SETTINGS))
    mysql = member_settings(
        version=(9, 7, 0), server_id=1, report_host="192.0.2.11", report_port=3306, admin_port=33062
    )
    defaults = ", ".join(f"`{setting.variable}`" for setting in mysql if setting.is_default and not setting.outlives)
    return f"""# Settings

All settings are in the inventory, an Ansible file. This is `inventory.example.yaml`, which shows every setting and its
default as a comment.

`bootstrap` reads the section `raftctl:` when it creates the cluster. Afterwards the cluster's own log has the settings:
`raftctl config show` lists them, and [`raftctl config apply`](../operate/operations.md#settings) or
`raftctl config set` changes {changeable}.
With `engine: group`, it also changes {in_group}.
It sets [MySQL variables](../operate/operations.md#mysql-variables) as `mysqld.NAME`.
To change `backup`, `publish`, `notify` or `hooks`, edit the inventory and run `bootstrap` again.

`bootstrap` warns if the inventory names another value than the cluster has. It changes a running cluster's setting
only if an upgrade has brought a safer default. Its plan shows that change, which it makes only in a healthy cluster.
It keeps:

- a value that the inventory names, or named when the cluster was created;
- a value that a person has set, with `raftctl config`, `force-members` or the [API](api.md), even if the setting
  had it already.

```yaml
{(ROOT / "inventory.example.yaml").read_text()}```

## Settings of MySQL

`bootstrap` writes them to the file `zz-raftctl.cnf`, beside your own option files. Do not edit it. mysqld reads it
last, so it overrides yours. But `server_id` stays if it is unique, and the logs
[keep their names](../operate/operations.md#move-the-binary-or-relay-logs).

These are only defaults: {defaults}.
To choose your own value, set it in your option file and run `raftctl bootstrap`, or use `SET PERSIST`.

```ini
{render(setting for setting in mysql if not setting.is_correction)}```

[Requirements](requirements.md#settings-that-bootstrap-repairs) lists further settings, which only replace a harmful
value.
"""


def requirements() -> str:
    text = """# Requirements for MySQL servers

`raftctl doctor`, `bootstrap` and `member add` check each server against these rows. In `doctor -o json`, a finding has
the row's name in `requirement`. [What hosts need](../start/install.md#what-hosts-need) covers the operating system.

| follows | meaning |
|---|---|
| repair | `bootstrap` corrects it, and its plan says how. On a host that is set up, `doctor` fails until then, or warns if only a restart is pending |
| not promotable | the server could not take over safely. The check fails for a data member, and warns for an `async` member |
| refuse | the check fails. Only you can decide what to change |
| warn | the cluster works, but you must know |

These settings need no change: `binlog_row_image`, `binlog_checksum`,
`binlog_transaction_compression`, `event_scheduler`, `init_connect`, `require_secure_transport`, `skip_name_resolve`,
`sql_replica_skip_counter` (which has no effect with GTIDs), and all buffer sizes.
"""  # noqa: E501
    for alike in zip(*map(sections, Engine), strict=True):
        rows: dict[str, dict[Engine, Requirement]] = {}
        for engine, section in zip(Engine, alike, strict=True):
            for row in section.rows:
                rows.setdefault(row.name, {})[engine] = row
        text += (
            f"\n## {alike[0].title}\n\n| name | violated if | why it matters | follows | fix |\n|---|---|---|---|---|\n"
        )
        text += "".join(_requirement(by_engine) for by_engine in rows.values())
    return text


def _requirement(by_engine: dict[Engine, Requirement]) -> str:
    (engine, row), *others = by_engine.items()
    follows = row.consequence + (f": {row.when}" if row.when else "")
    follows += "".join(f" (`engine: {name}`: {other.when})" for name, other in others if other.when is not row.when)
    follows += "; refuse a server that is no member yet" if row.refuses_new else ""
    only = "" if others else f" (`engine: {engine}`)"
    return f"| `{row.name}`{only} | {row.violated_if} | {row.why} | {follows} | {row.fix} |\n"


def api() -> str:
    text = """# API

Each controller answers HTTPS on port 8008. Its certificate is from the cluster's own authority (`ca.crt`). Most
requests need a client certificate. The administrator has all three files in `.raftctl/CLUSTER/` beside the inventory,
[a viewer or an operator](../operate/security.md#viewers-and-operators) in the directory of the credential:

```
curl --cacert ca.crt --cert client.crt --key client.key https://192.0.2.11:8008/v1/status
```

Only the leader carries out a change. Another controller answers 503 with `leader` and `api`, the leader's name and
address. A refused request gets 409, with `reason` and `text`. `causes` has the parts of
that text, if the planner refused. `?dry_run=1` shows the plan of the
requests marked *plan*. A missing, revoked or expired certificate gets 401, and one with too few rights 403. An
operator's `by` is ignored, and `accept_data_loss` is for the administrator.

| request | who may send it | does | JSON body |
|---|---|---|---|
"""
    node: Any = SimpleNamespace(config=SimpleNamespace(monitoring=True))
    routes = Api(node).application().router.routes()
    known = sorted({(route.method, route.resource.canonical) for route in routes if route.resource})
    for path in _PATHS:
        assert any(path == other for _, other in known), f"{path} is no path of the API"
    for method, path in sorted(known, key=lambda one: list(_PATHS).index(one[1])):
        if method in ("GET", "POST"):
            does = _PATHS[path] + (" (*plan*)" if path in PLANNED else "")
            text += f"| `{method} {path}` | {_who(method, path)} | {does} | {_body(path)} |\n"
    return text


def _who(method: str, path: str) -> str:
    allowed = authority.may_call(method, path)
    if allowed == authority.EVERYBODY:
        return "everybody"
    return ", ".join(sorted(caller.value for caller in allowed)).replace("own-host", "the host itself")


def _body(path: str) -> str:
    others = {"/v1/pause": PauseRequest, "/v1/resume": PauseRequest, "/v1/settings": SettingsRequest}
    kind: Any = {**PLANNED, **others, "/v1/access/revoke": RevokeRequest}.get(path)
    if kind is None:
        return ""
    return ", ".join(f"`{field}`" for field in kind.__struct_fields__)


def metrics_page() -> str:
    status = build_status(members={"db1": Member("db1", MemberRole.DATA, "", "", zone="a")}, answers={})
    sample = metrics.Sample(
        gauges=tuple(Gauge(part, 0.0, peer="db2") for part in Part),
        term=1,
        role="leader",
        leader="db1",
        elections=1,
        log_index=1,
        controllers=3,
        epoch=1,
        primary="db1",
        replicas=2,
        group=GroupView(""),
        tolerance=FaultTolerance(),
        vip=VipReport("192.0.2.50/24"),
        mysqld_state="primary",
        source=SemiSync(True, True, 1, 0, 2, False, False),
        expiries={"controller": 0},
        failovers=metrics.Failovers(last=Failover(0, "db1", 1.0)),
        status=msgspec.structs.replace(
            status,
            members=(msgspec.structs.replace(status.members[0], verdict="well"),),
            witness_log=WitnessLogRow("w1"),
            sources=(SourceRow("old", "old:3306", "db1", SourceState.FOLLOWING),),
            backup=BackupRow(
                last_backup="2030-01-02T00:00:00Z",
                restorable_from="2030-01-01T00:00:00Z",
                last_verified="2030-01-02T00:00:00Z",
                verify_seconds=1.0,
            ),
        ),
    )
    rows = []
    for family in text_string_to_metric_families(metrics.render(sample).decode()):
        name = family.name + ("_total" if family.type == "counter" else "")
        labels = ", ".join(f"`{label}`" for label in family.samples[0].labels)
        rows.append(f"| `{name}` | {family.type} | {labels} | {family.documentation} |")
    return f"""# Metrics

Prometheus reads them from `https://HOST:8008/metrics` on each member, without a client certificate.
[Monitoring](../operate/monitoring.md) has the scrape configuration, alert rules and a dashboard.

The metrics from `raftctl_health` to `raftctl_required_acknowledgements` describe the whole cluster, as this controller
sees it: [choose one view](../operate/monitoring.md#your-own-queries). A summary has the series `_sum` and `_count`.
The metrics `raftctl_group_...` exist only with `engine: group`.

| metric | type | labels | meaning |
|---|---|---|---|
{chr(10).join(rows)}
"""


def problems() -> str:
    text = """# Problems

Each problem has a code. `raftctl status` explains the most urgent cause and its next step, and gives only the codes of
its effects and of other problems. A cause is as severe as the worst of its effects. `status --all` explains them all.
`status -o json`, `GET /v1/status` and the metrics list every code by itself.

Lines of `status --all` that end with the name of a [requirement](requirements.md) are *notices*. They do not change
the cluster's health. In JSON they are in `notices`.
"""
    for title, critical in (("Writes do not work, or are not safe", True), ("Something needs attention", False)):
        text += f"\n## {title}\n\n| code | meaning | what to do |\n|---|---|---|\n"
        for entry in (code.entry for code in IssueCode if code.critical is critical):
            cases = [f"If {form.when}: {form.advice}" for form in entry.cases.values() if form.advice != entry.advice]
            advice = ". ".join(filter(None, [entry.advice, entry.manual, *cases]))
            advice = advice.replace(": {detail}", " with the SQL that `status` prints")
            advice = advice.replace("set {detail}", "set mysqld.NAME=VALUE")
            advice = advice.replace("reach {detail}", "reach the primary").format(member="NAME", detail="NAME")
            text += f"| `{entry.code}` | {entry.meaning} | {advice} |\n"
    return f"""{text}
## Checks, messages and alerts

- A `critical` code makes the cluster's health `critical`, any other `degraded`. `check` warns of `info` too,
  because redundancy is missing meanwhile; messages and alerts call it `info`.
- `raftctl check all` reports every code, and `availability` all but those of `backup`, the forecast and slow members.
  `no-quorum` and
  `quorum-unknown` are CRITICAL in every topic. For lag, `-w` and `-c` decide.
- A message comes sooner if another one is sent anyway. A lost member's way back is not told.
- An alert has the labels `cluster`, `code`, `severity`, and `member` unless it concerns the whole cluster.
  `RaftctlTwoWritable` also fires if only Prometheus reaches both servers. Controllers do not know the inventory, so a
  host that is only there fires `RaftctlScrapeFailing`, and not `RaftctlNotAMember`.

| code | severity | topic of `check` | message after | alert | may follow from the loss of |
|---|---|---|---|---|---|
{"".join(map(_reporting, sorted(IssueCode)))}"""


def _reporting(code: IssueCode) -> str:
    entry, rule = code.entry, alert_of(code)
    seconds = entry.message_after_seconds
    message = "as an event of the history" if seconds is None else f"{seconds:g}s"
    alert = f"`{rule['alert']}` after {rule['for']}"
    if entry.alert_unless:
        alert += f", but not with `{entry.alert_unless}`"
    if entry.alert_after is None:  # no controller reports it
        message = alert = "none"
    follows = ", ".join(loss.value for loss in entry.follows)
    return f"| {code} | {entry.severity} | {', '.join(entry.topics)} | {message} | {alert} | {follows} |\n"


PAGES: Final[dict[str, Callable[[], str]]] = {
    "commands.md": commands,
    "settings.md": settings,
    "requirements.md": requirements,
    "api.md": api,
    "metrics.md": metrics_page,
    "problems.md": problems,
}

if __name__ == "__main__":
    for name, page in PAGES.items():
        (HERE / name).write_text(DO_NOT_EDIT + page())
