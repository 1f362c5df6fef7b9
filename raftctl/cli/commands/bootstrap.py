"""`raftctl bootstrap`, `doctor` and `playbooks`: set up a cluster on hosts with MySQL."""

from __future__ import annotations

import contextlib
import signal
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Annotated

import typer
lazy from rich.text import Text

from raftctl import presence
from raftctl.advice import Advice
from raftctl.cli.app import Output
from raftctl.cli.confirmation import DryRun, Yes, approved, show_plan
from raftctl.cli.fleet import advising, ask_each, require_all, several
from raftctl.cli.fleet_changes import Change, Plan, change_in_turn
from raftctl.cli.options import Options, with_options
from raftctl.cli.shipped import SHARE, with_paths
from raftctl.cli.views.advised import with_selection, wrapped
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import console, emit, line, result, say_where
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, UsageError
from raftctl.escaping import printable
lazy from raftctl.bootstrap.checks.finding import Finding, failure, failures
lazy from raftctl.bootstrap.checks.host_facts import GATHER_SECONDS
lazy from raftctl.bootstrap.run import TIMEOUT_SECONDS, BootstrapReport, begin, examine
lazy from raftctl.bootstrap.run import bootstrap as run
lazy from raftctl.bootstrap.set_up import PreflightError
lazy from raftctl.client.cluster import open_cluster, requester
lazy from raftctl.client.lookup import managed_cluster
lazy from raftctl.cluster.codec import to_plain
lazy from raftctl.inventory.model import ClusterInventory
lazy from raftctl.migrations import run as migrations
lazy from raftctl.operations.mysql_upgrade import examine_upgrade

_TEXT_WIDTH_MIN = 22

UpgradeTo = Annotated[
    str | None,
    typer.Option(metavar="VERSION", help="Check only what stands in the way of this version of MySQL, such as 8.4."),
]
KeepWayBack = Annotated[
    bool,
    typer.Option(
        "--keep-way-back",
        help="In an upgrade, leave the rise of the cluster version to the next bootstrap, so that you can roll back.",
    ),
]
TakeOverName = Annotated[
    bool,
    typer.Option(
        "--take-over-name", help="Publish this cluster's primary even under a name that leads to another cluster."
    ),
]


@with_options
def bootstrap(
    options: Options,
    keep_way_back: KeepWayBack = False,
    take_over_name: TakeOverName = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Set up a cluster on hosts that run MySQL.

    Checks the hosts of the inventory, shows a plan and asks for confirmation. Then it installs a controller on each
    host, creates raftctl's MySQL accounts and starts replication. The plan shows each setting that changes, and
    each restart of mysqld.

    An existing primary stays the primary, and its replicas keep their data. Empty servers get a copy. If a step fails,
    the servers are put back. You can run the command again at any time: it does only what is missing.

    It ends with its warnings and the next step. With -v, it also lists the changes on each host.

    On a running cluster, it installs this release. It then raises the cluster version, which ends the way back.

    With a list or pattern in `-c`, it updates those clusters in turn, and stops at the first failure. They must exist.

    Example: raftctl bootstrap --dry-run
    """
    flags = {"keep_way_back": keep_way_back, "take_over_name": take_over_name}
    if each := several(options):
        change = Change(
            lambda one: _plan_update(one, **flags),
            lambda one: _bootstrap(one, dry_run=False, yes=True, may_create=False, **flags),
            f"Bootstrap {len(each)} clusters?",
            stops_at_failure=True,
            plan_seconds=GATHER_SECONDS,
        )
        change_in_turn(each, change, dry_run=dry_run, yes=yes)
    else:
        _bootstrap(options, dry_run=dry_run, yes=yes, may_create=True, **flags)


def _plan_update(options: Options, *, keep_way_back: bool, take_over_name: bool) -> Plan:
    cluster = managed_cluster(options)
    try:
        plan = run(
            cluster,
            dry_run=True,
            migrations=migrations,
            keep_way_back=keep_way_back,
            take_over_name=take_over_name,
            may_create=False,
        )
    except PreflightError as error:
        require_any_host(cluster, error.findings)
        raise
    return Plan(plan.changed, [_text_of(finding) for finding in plan.warnings])


def _bootstrap(
    options: Options, *, dry_run: bool, yes: bool, may_create: bool, keep_way_back: bool, take_over_name: bool
) -> None:
    cluster = managed_cluster(options)
    timeout = options.timeout or TIMEOUT_SECONDS
    is_new = not presence.exists(cluster.credentials / "secrets.json")
    try:
        with begin(cluster, dry_run=dry_run) as runner:
            if dry_run or not yes:
                plan = run(
                    cluster,
                    dry_run=True,
                    runner=runner,
                    migrations=migrations,
                    keep_way_back=keep_way_back,
                    take_over_name=take_over_name,
                )
                if dry_run:
                    show_findings(plan.warnings)
                    show_plan(plan.changed or [f"nothing to do: {cluster.name} is set up"], options.output)
                    return
                if plan.changed:
                    show_findings(plan.warnings)
                    approved(f"Bootstrap {cluster.name}?", plan.changed, options.output, yes=yes)
            with ended_like_ctrl_c(), shown() as progress:
                report = run(
                    cluster,
                    progress=progress,
                    by=requester(),
                    timeout=timeout,
                    runner=runner,
                    migrations=migrations,
                    keep_way_back=keep_way_back,
                    take_over_name=take_over_name,
                    may_create=may_create,
                )
    except PreflightError as error:
        show_findings(error.findings)
        require_any_host(cluster, error.findings)
        raise
    open_cluster(options).status()  # saves mysqld's certificates, which `--via direct` needs later
    _conclude(report, options, is_new=is_new)


def _conclude(report: BootstrapReport, options: Options, *, is_new: bool) -> None:
    """End with what the DBA still has to act on."""
    left_out = set() if options.verbose else set(report.on_hosts)
    done = "is set up" if report.changed else "was already set up: nothing was changed"
    lines = [text for text in report.changed if text not in left_out]
    document = {name: value for name, value in to_plain(report).items() if name != "on_hosts"}
    result([*lines, f"{report.cluster} {done}; the primary is {report.primary}"], document, options.output)
    show_findings(report.warnings)
    steps = ["see to the warnings above, and check again with `raftctl doctor`"] if report.warnings else []
    if is_new:
        steps.append(with_paths("connect your applications, as docs/operate/applications.md describes"))
    if options.output is Output.TABLE and (steps or report.changed):
        text = "; then ".join(steps or ["look at the cluster with `raftctl status`"])
        line(text, "bold", label="next: ", file=sys.stderr, wraps=False)


@contextlib.contextmanager
def ended_like_ctrl_c() -> Iterator[None]:
    """Let a command put the servers back if its terminal closes, or if it gets SIGTERM. `nohup` still works."""
    numbers = [number for number in (signal.SIGHUP, signal.SIGTERM) if signal.getsignal(number) is signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


def show_findings(findings: Sequence[Finding]) -> None:
    """Print failed checks and warnings on stderr, one line each."""
    for finding in findings:
        if finding.severity != "pass":
            line(f"{finding.severity}: {_text_of(finding)}", file=sys.stderr, wraps=False)
    say_where(" ".join(finding.fix for finding in findings))


def _text_of(finding: Finding) -> str:
    return f"{finding.host}: {finding.check}: {finding.what}" + (f" ({finding.fix})" if finding.fix else "")


def require_any_host(cluster: ClusterInventory, findings: Sequence[Finding]) -> None:
    """Raise NoQuorumError if the login failed on every host."""
    silent = [finding for finding in findings if finding.check == "host" and finding.severity == "fail"]
    if len(silent) == len(cluster.hosts):
        causes = [f"{finding.host}: {finding.what}" for finding in silent]
        raise NoQuorumError(f"cannot reach any host of {cluster.name}", causes=causes, hint=silent[0].fix)


@with_options
def doctor(
    options: Options,
    upgrade_to: UpgradeTo = None,
    everything: Annotated[bool, typer.Option("--all", help="Also list the checks that have passed.")] = False,
) -> None:
    """Check hosts and MySQL servers, and suggest fixes.

    Runs the checks of `raftctl bootstrap`, also on a running cluster. Changes nothing.
    With a list or pattern in `-c`, it checks those clusters at once.

    Example: raftctl doctor -i inventory.yaml
    """
    if each := several(options):
        _doctor_of_several(each, upgrade_to, everything=everything)
        return
    cluster = managed_cluster(options)
    with shown(lines=False) if upgrade_to is None else contextlib.nullcontext(lambda _: None) as progress:
        findings = _examine(cluster, upgrade_to, options.timeout, progress)
    if options.output is Output.TABLE:
        _show_counted(findings, everything=everything)
        say_where(" ".join(finding.fix for finding in findings))
    else:
        emit({"findings": findings}, options.output)
    if error := _failure_in(cluster, findings):
        raise error


def _doctor_of_several(each: Sequence[Options], upgrade_to: str | None, *, everything: bool) -> None:
    output, timeout = each[0].output, each[0].timeout
    for_hosts = timeout and timeout / 2  # the checks that follow need time too, even if a host is silent
    outcomes = ask_each(
        each, lambda one: _examine(managed_cluster(one), upgrade_to, for_hosts), timeout or GATHER_SECONDS
    )
    errors, documents = list[RaftctlError | None](), list[object]()
    for one, outcome in zip(each, outcomes, strict=True):
        name, error = str(one.cluster), outcome.error
        findings = [failure(name, "cluster", str(error), error.hint)] if error else outcome.answer or []
        errors.append(error or _failure_in(managed_cluster(one), findings))
        documents += [{"cluster": name, **to_plain(finding)} for finding in findings]
        if output is Output.TABLE:
            with advising(one):
                _show_counted(findings, everything=everything, cluster=name)
    if output is Output.TABLE:
        say_where(" ".join(finding.fix for outcome in outcomes for finding in outcome.answer or ()))
    else:
        emit({"findings": documents}, output)
    require_all(each, errors, hint="the list shows how to fix each problem")


def _examine(
    cluster: ClusterInventory,
    upgrade_to: str | None,
    timeout: float | None,
    progress: Callable[[str], None] = lambda _: None,
) -> list[Finding]:
    if upgrade_to is not None:
        return examine_upgrade(cluster, upgrade_to)
    return examine(cluster, timeout=timeout or GATHER_SECONDS, progress=progress)


def _failure_in(cluster: ClusterInventory, findings: Sequence[Finding]) -> RaftctlError | None:
    try:
        require_any_host(cluster, findings)
    except NoQuorumError as error:
        return error
    if failed := failures(findings):
        what = f"{len(failed)} of {len(findings)} checks failed"
        return RefusedError(what, reason="preflight", hint="the list shows how to fix each problem")
    return None


def _show_counted(findings: list[Finding], *, everything: bool, cluster: str = "") -> None:
    """Print the findings and their numbers. Those of a `cluster` among several begin with its name and the numbers."""
    listed = [finding for finding in findings if everything or finding.severity != "pass"]
    counts = Counter(str(finding.severity) for finding in findings)
    numbers = f"{counts['fail']} failed, {counts['warn']} warned, {counts['pass']} passed"
    if cluster:
        line(f"{cluster}: {numbers}", "bold")
    if listed:
        _show(listed)
    if not cluster:
        line(numbers + ("; --all lists them" if len(listed) < len(findings) else ""))


def _show(findings: list[Finding]) -> None:
    """Print a table. Rich's would break the commands in the last column."""
    styles = {"fail": "red", "warn": "yellow", "pass": "green"}  # in the order of the rows
    order = {finding.host: number for number, finding in reversed(list(enumerate(findings)))}
    host_width = max(map(len, ["HOST", *order]))
    check_width = max(map(len, ["CHECK", *(finding.check for finding in findings)]))
    screen = console()

    def row(result: str, host: str, check: str, text: str, style: str = "") -> None:
        left = Text.assemble(
            (result.ljust(6), styles.get(result, "")), f"  {host:{host_width}}  {check:{check_width}}  "
        )
        for part in wrapped(printable(text), max(_TEXT_WIDTH_MIN, screen.width - len(left))) or [""]:
            screen.print(left + part, style=style, soft_wrap=True)
            left = Text(" " * len(left))

    row("RESULT", "HOST", "CHECK", "FINDING -> FIX", "bold")
    for finding in sorted(findings, key=lambda finding: (list(styles).index(finding.severity), order[finding.host])):
        row(finding.severity, finding.host, finding.check, finding.what)
        if finding.fix:
            row("", "", "", Advice("-> ", with_selection(finding.fix)))


@with_options
def playbooks(options: Options) -> None:
    """Print the directory of the Ansible playbooks.

    Its README.md describes them. The docs and inventory.example.yaml are beside it.

    Example: raftctl playbooks
    """
    directory = (SHARE / "playbooks").resolve()
    if not presence.is_dir(directory):
        raise UsageError(
            "this installation has no playbooks: `raftctl bootstrap` does not copy them to the hosts",
            hint="run this command on the machine where you ran `raftctl bootstrap`",
        )
    if options.output is Output.TABLE:
        typer.echo(directory)  # never wrapped: shells read it
    else:
        emit(
            {"directory": str(directory), "playbooks": sorted(p.name for p in directory.glob("*.yml"))}, options.output
        )
