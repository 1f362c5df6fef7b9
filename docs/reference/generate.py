"""Write the reference pages from the code: `make reference`. A test compares them with the code."""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import click
import msgspec
import typer
from prometheus_client.parser import text_string_to_metric_families

from raftctl.cli.main import _HEADINGS, app
from raftctl.cluster.events import Severity
from raftctl.cluster.request_bodies import PauseRequest, RevokeRequest, SettingsRequest
from raftctl.cluster.state import Engine, Member, MemberRole
from raftctl.controller.api import authority, metrics
from raftctl.controller.api.routes import PLANNED, Api
from raftctl.monitoring.prometheus import alert_of
from raftctl.mysql.requirements.row import Requirement
from raftctl.mysql.requirements.table import requirements as requirements_of
from raftctl.mysql.requirements.table import sections
from raftctl.mysql.server_config import When, member_settings, render
from raftctl.reports.facts import FaultTolerance, VipReport
from raftctl.reports.group_view import GroupView
from raftctl.reports.observation import SemiSync
from raftctl.reports.vitals import Gauge, Part
from raftctl.status.build import build_status
from raftctl.status.catalogue import IssueCode
from raftctl.status.entry import Topic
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
    "/v1/pre-stop": "before mysqld stops, switch over, or let commits do without this replica",
    "/v1/pre-stop/turn": "announce that mysqld stops; refused while the stop should wait for another member's return",
    "/v1/introduce": "for a host that was added while this one was off: accept its Raft messages if there is no leader",
}
_CALLERS: Final = {
    authority.EVERYBODY: "For everybody, without a certificate",
    authority.READERS: "For viewers, operators, members and the administrator",
    authority.OPERATORS: "For operators and the administrator",
    authority.ADMINISTRATOR_ONLY: "For the administrator",
    frozenset({authority.Caller.OWN_HOST}): "For the controller's own host",
    frozenset({authority.Caller.STRANGER}): "For a host that the controller does not know",
}
_FREQUENT: Final = {"--dry-run": "Print the plan and change nothing.", "--yes": "Do not ask for confirmation."}


def commands() -> str:
    root: Any = typer.main.get_command(app)
    index = "".join(
        f"| {heading.removeprefix('Commands ')} | {', '.join(f'[{name}](#raftctl-{name})' for name in names)} |\n"
        for heading, names in _HEADINGS.items()
    )
    program = copy.copy(root)
    program.format_commands = lambda *_: None
    text = f"""# Commands

| commands | |
|---|---|
{index}
This page has what `raftctl COMMAND --help` prints, without the repetitions. Each command takes `--help` and the
[common options](#raftctl). Its usage line shows whether it also takes these:

| option | meaning |
|---|---|
| `--dry-run` | {_FREQUENT["--dry-run"]} |
| `-y`, `--yes` | {_FREQUENT["--yes"]} |

## raftctl

{_help(program, "raftctl")}"""
    for name, command in _listed_commands(root).items():
        text += f"\n## raftctl {name}\n\n"
        if not (group := _listed_commands(command)):
            text += _own_help(command, f"raftctl {name}", said=root.params)
            continue
        shared = _shared_arguments(group.values())
        text += f"{_description(command)[0]}\n"
        text += "".join(f"\n- `{one.metavar}`: {one.help}" for one in shared) + ("\n" if shared else "")
        for verb, below in group.items():
            path = f"raftctl {name} {verb}"
            text += f"\n### {path}\n\n{_own_help(below, path, said=[*root.params, *shared])}"
    return text


def _listed_commands(group: Any) -> dict[str, Any]:
    return {name: command for name, command in getattr(group, "commands", {}).items() if not command.hidden}


def _shared_arguments(group: Iterable[Any]) -> list[Any]:
    """Return the arguments that three or more commands of a group have."""
    alike: dict[tuple[str, str], list[Any]] = {}
    for command in group:
        for one in command.params:
            if one.param_type_name == "argument":
                alike.setdefault((one.metavar, one.help), []).append(one)
    return [same[0] for same in alike.values() if len(same) >= 3]


def _help(command: Any, path: str) -> str:
    context = click.Context(command, info_name=path, terminal_width=WIDTH, max_content_width=WIDTH)
    shown = "\n".join(line.rstrip() for line in command.get_help(context).splitlines())
    return f"```text\n{shown}\n```\n"


def _description(command: Any) -> list[str]:
    return [" ".join(paragraph.split()) for paragraph in command.help.split("\n\n")]


def _own_help(command: Any, path: str, *, said: Iterable[Any]) -> str:
    """Return the help without the parameters that the page has `said`, and without an example of the bare command."""
    known = [_as_shown(one) for one in said]
    frequent = [one for one in command.params if any((name, one.help) in _FREQUENT.items() for name in one.opts)]
    own = copy.copy(command)
    own.params = [one for one in command.params if one not in frequent and _as_shown(one) not in known]
    own.add_help_option = False
    own.help = "\n\n".join(part for part in _description(command) if part != f"Example: {path}")
    options, *arguments = command.collect_usage_pieces(None)
    usage = [options, *(f"[{max(one.opts, key=len)}]" for one in frequent), *arguments]
    own.collect_usage_pieces = lambda _: usage
    return _help(own, path)


def _as_shown(parameter: Any) -> tuple[Any, str]:
    return parameter.metavar if parameter.param_type_name == "argument" else parameter.opts, parameter.help


def settings() -> str:
    mysql = member_settings(
        version=(9, 7, 0), server_id=1, report_host="192.0.2.11", report_port=3306, admin_port=33062
    )
    defaults = ", ".join(f"`{setting.variable}`" for setting in mysql if setting.is_default and not setting.outlives)
    explained = {row.name for row in requirements_of(Engine.SEMI_SYNC)}
    lines = [one._replace(why="") if one.variable in explained else one for one in mysql if not one.is_correction]
    return f"""# Settings

All settings are in the inventory, an Ansible file. `bootstrap` reads the section `raftctl:` when it creates the
cluster. Afterwards the cluster's own log has the settings, and [`raftctl config apply`](../operate/operations.md#settings)
changes [those that `config set` lists](commands.md#raftctl-config-set). To change `backup`, `publish`, `notify` or
`hooks`, edit the inventory and run `bootstrap` again.

`bootstrap` changes another setting of a running cluster only if an upgrade has brought a safer default, and only while
the cluster is healthy. It keeps:

- a value that the inventory names, or named when the cluster was created;
- a value that a person has set, with `raftctl config`, `force-members` or the [API](api.md), even if the setting
  had it already.

This is `inventory.example.yaml`:

```yaml
{(ROOT / "inventory.example.yaml").read_text()}```

## Settings of MySQL

`bootstrap` writes them to the file `zz-raftctl.cnf`, beside your own option files. Do not edit it. mysqld reads it
last, so it overrides yours. But `server_id` stays if it is unique, and the logs
[keep their names](../operate/operations.md#move-the-binary-or-relay-logs).

These are only defaults: {defaults}.
To choose your own value, set it in your option file and run `raftctl bootstrap`, or use `SET PERSIST`.

```ini
{render(lines)}```

[Requirements](requirements.md#settings-that-bootstrap-repairs) gives the reasons for the settings without a comment, and
lists further ones, which only replace a harmful value.
"""  # noqa: E501


def requirements() -> str:
    text = """# Requirements for MySQL servers

`raftctl doctor`, `bootstrap` and `member add` check each server against these rows, and print the fix for each violation. In `doctor -o json`, a finding has
the row's name in `requirement`. [What hosts need](../start/install.md#what-hosts-need) covers the operating system.

| consequence | meaning |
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
        text += f"\n## {alike[0].title}\n\n"
        if all(row.when for section in alike for row in section.rows):
            text += _REPAIRS + "".join(map(_repair, rows.values()))
        else:
            text += "| name | violated if | why it matters | consequence |\n|---|---|---|---|\n"
            text += "".join(map(_requirement, rows.values()))
    return text


_REPAIRS: Final = f"""`raftctl bootstrap` repairs each of these. The last column says how a running server gets the value:

- *{When.ONLINE}*: at once, by `SET GLOBAL`.
- *{When.NEXT_START}*: it matters only while mysqld starts, or the controller sets it at run time.
- *{When.RESTART_LATER}*: by a restart, which waits if it would stop writes.
- *{When.RESTART_REPLICA}*: by a restart, which the primary does not need.
- *{When.RESTART}*: by a restart, without which no member works.

| name | violated if | needed so that | takes effect |
|---|---|---|---|
"""  # noqa: E501


def _name(by_engine: dict[Engine, Requirement]) -> str:
    (engine, row), *others = by_engine.items()
    return f"`{row.name}`" + ("" if others else f" (`engine: {engine}`)")


def _requirement(by_engine: dict[Engine, Requirement]) -> str:
    row, *_ = by_engine.values()
    follows = row.consequence + ("; refuse a server that is no member yet" if row.refuses_new else "")
    return f"| {_name(by_engine)} | {row.violated_if} | {row.why} | {follows} |\n"


def _repair(by_engine: dict[Engine, Requirement]) -> str:
    row, *_ = by_engine.values()
    others = "".join(f" (`engine: {name}`: {one.when})" for name, one in by_engine.items() if one.when is not row.when)
    return f"| {_name(by_engine)} | {row.violated_if} | {row.why.removeprefix('so that ')} | {row.when}{others} |\n"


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
"""
    node: Any = SimpleNamespace(config=SimpleNamespace(monitoring=True))
    routes = Api(node).application().router.routes()
    known = sorted({(route.method, route.resource.canonical) for route in routes if route.resource})
    for path in _PATHS:
        assert any(path == other for _, other in known), f"{path} is no path of the API"
    tables: dict[str, list[tuple[str, str]]] = {title: [] for title in _CALLERS.values()}
    for method, path in sorted(known, key=lambda one: list(_PATHS).index(one[1])):
        if method in ("GET", "POST"):
            does = _PATHS[path] + (" (*plan*)" if path in PLANNED else "")
            tables[_CALLERS[authority.may_call(method, path)]].append((f"| `{method} {path}` | {does} |", _body(path)))
    for title, rows in tables.items():
        text += f"\n## {title}\n\n"
        if any(body for _, body in rows):
            text += "| request | does | JSON body |\n|---|---|---|\n" + "".join(
                f"{row} {body} |\n" for row, body in rows
            )
        else:
            text += "| request | does |\n|---|---|\n" + "".join(f"{row}\n" for row, _ in rows)
    return text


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
        kind = "" if family.type == "gauge" else f" ({family.type})"
        rows.append(f"| `{name}`{kind} | {labels} | {family.documentation} |")
    return f"""# Metrics

Prometheus reads them from `https://HOST:8008/metrics` on each member, without a client certificate.
[Monitoring](../operate/monitoring.md) has the scrape configuration, alert rules and a dashboard.

The metrics from `raftctl_health` to `raftctl_required_acknowledgements` describe the whole cluster, as this controller
sees it: [choose one view](../operate/monitoring.md#your-own-queries). The metrics `raftctl_group_...` exist only with
`engine: group`. A metric is a gauge unless it is marked otherwise, and a summary has the series `_sum` and `_count`.

| metric | labels | meaning |
|---|---|---|
{chr(10).join(rows)}
"""


_SEVERITIES: Final = {
    Severity.CRITICAL: "writes do not work, or are not safe",
    Severity.WARNING: "something needs attention",
    Severity.INFO: "work is under way",
}
_NEVER: Final = "never: no controller reports it"


def problems() -> str:
    text = """# Problems

Each problem has a code. `raftctl status` explains the most urgent cause and its next step, and gives only the codes of
its effects and of other problems. A cause is as severe as the worst of its effects. `status --all` explains them all.
`status -o json`, `GET /v1/status` and the metrics list every code by itself.

Lines of `status --all` that end with the name of a [requirement](requirements.md) are *notices*. They do not change
the cluster's health. In JSON they are in `notices`.
"""
    for severity, title in _SEVERITIES.items():
        text += f"\n## {severity.capitalize()}: {title}\n\n| code | meaning | what to do |\n|---|---|---|\n"
        for entry in (code.entry for code in IssueCode if code.entry.severity is severity):
            cases = [f"If {form.when}: {form.advice}" for form in entry.cases.values() if form.advice != entry.advice]
            advice = ". ".join(filter(None, [entry.advice, entry.manual, *cases]))
            advice = advice.replace(": {detail}", " with the SQL that `status` prints")
            advice = advice.replace("set {detail}", "set mysqld.NAME=VALUE")
            advice = advice.replace("reach {detail}", "reach the primary").format(member="NAME", detail="NAME")
            text += f"| `{entry.code}` | {entry.meaning} | {advice} |\n"
    return f"""{text}
## Checks, messages and alerts

A critical code makes the cluster's health `critical`, and any other `degraded`.

### Topics of check

`raftctl check all` reports every code. It warns of `info` too, because redundancy is missing meanwhile. `no-quorum` and
`quorum-unknown` are CRITICAL in every topic. For lag, `-w` and `-c` decide.

{_topics()}
### When a message is sent

A problem must last this long, unless another message is sent anyway. The stages of a lost member's return are not
reported.

{_delays(_message_delay)}
### When an alert fires

An alert is named after its code: `acks-short` fires `RaftctlAcksShort`. It has the labels `cluster`, `code`,
`severity`, and `member` unless it concerns the whole cluster.

{_delays(_alert_delay)}
{_suppressions()}
- `RaftctlTwoWritable` also fires if only Prometheus reaches both servers.
- Controllers do not know the inventory, so a host that is only there fires `RaftctlScrapeFailing`, and not
  `RaftctlNotAMember`.
"""


def _listed(codes: Iterable[IssueCode]) -> str:
    return ", ".join(f"`{code}`" for code in sorted(codes))


def _topics() -> str:
    by_topic = {topic: _listed(code for code in IssueCode if topic in code.entry.topics) for topic in Topic}
    left_out = (code for code in IssueCode if not code.entry.concerns_availability)
    beside_backups = _listed(code for code in left_out if Topic.BACKUP not in code.entry.topics)
    by_topic[Topic.AVAILABILITY] = f"all codes except those of `backup` and these: {beside_backups}"
    rows = "".join(f"| `{topic}` | {codes} |\n" for topic, codes in by_topic.items() if codes)
    return f"| topic | codes |\n|---|---|\n{rows}"


def _message_delay(code: IssueCode) -> str:
    if code.entry.alert_after is None:
        return _NEVER
    if (seconds := code.entry.message_after_seconds) is None:
        return "sent as an event of the history"
    return f"{seconds / 3600:g}h" if seconds >= 3600 else f"{seconds:g}s"


def _alert_delay(code: IssueCode) -> str:
    return _NEVER if code.entry.alert_after is None else str(alert_of(code)["for"])


def _delays(delay_of: Callable[[IssueCode], str]) -> str:
    """Return a table with the usual delays, and the codes that have another one."""
    critical, other = (
        Counter(delay_of(code) for code in IssueCode if code.critical is is_critical).most_common(1)[0][0]
        for is_critical in (True, False)
    )
    unusual: dict[str, list[IssueCode]] = {}
    for code in IssueCode:
        if delay_of(code) != (critical if code.critical else other):
            unusual.setdefault(delay_of(code), []).append(code)
    rows = [f"| critical ones, unless listed below | {critical} |", f"| others, unless listed below | {other} |"]
    rows += [f"| {_listed(codes)} | {delay} |" for delay, codes in unusual.items()]
    return "| codes | after |\n|---|---|\n" + "".join(f"{row}\n" for row in rows)


def _suppressions() -> str:
    unless = {code: code.entry.alert_unless for code in IssueCode if code.entry.alert_unless}
    return "\n".join(f"- `{code}` fires no alert while the cluster has `{other}`." for code, other in unless.items())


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
