"""`raftctl doctor`: run the checks of `bootstrap`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.cli.commands.bootstrap import require_any_host
from raftctl.cli.options import Options, with_options
from raftctl.cli.output import Output
from raftctl.cli.views.advised import with_selection, wrapped
from raftctl.cli.views.render import console, emit, say_where
from raftctl.controller.process.log_lines import printable
from raftctl.errors import RefusedError

if TYPE_CHECKING:
    from raftctl.bootstrap.checks.finding import Finding

_TEXT_WIDTH_MIN = 22


@with_options
def doctor(options: Options) -> None:
    """Check hosts and MySQL servers, and suggest fixes.

    Runs the checks of `raftctl bootstrap`, also on a running cluster. Changes nothing.

    Example: raftctl doctor -i inventory.yaml
    """
    from raftctl.bootstrap.checks.finding import failures
    from raftctl.bootstrap.checks.host_facts import GATHER_SECONDS
    from raftctl.bootstrap.run import examine
    from raftctl.client.lookup import managed_cluster

    cluster = managed_cluster(options)
    findings = examine(cluster, timeout=options.timeout or GATHER_SECONDS)
    if options.output is Output.TABLE:
        _show(findings)
        say_where(" ".join(finding.fix for finding in findings))
    else:
        emit({"findings": findings}, options.output)
    require_any_host(cluster, findings)
    if failed := failures(findings):
        what = f"{len(failed)} of {len(findings)} checks failed"
        raise RefusedError(what, reason="preflight", hint="the list shows how to fix each problem")


def _show(findings: list[Finding]) -> None:
    """Print a table. Rich's would break the commands in the last column."""
    from rich.text import Text

    styles = {"pass": "green", "warn": "yellow", "fail": "red"}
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
    for finding in sorted(findings, key=lambda finding: order[finding.host]):
        row(finding.severity, finding.host, finding.check, finding.what)
        if finding.fix:
            row("", "", "", f"-> {with_selection(finding.fix)}")
