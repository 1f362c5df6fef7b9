"""`raftctl doctor`: run the checks of `bootstrap`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.cli.bootstrap import require_any_host
from raftctl.cli.options import Options, with_options
from raftctl.cli.output import Output
from raftctl.cli.render import Cell, Column, console, emit, say_where, table
from raftctl.errors import RefusedError

if TYPE_CHECKING:
    from raftctl.bootstrap.checks.finding import Finding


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
    styles = {"pass": "green", "warn": "yellow", "fail": "red"}
    order = {finding.host: number for number, finding in reversed(list(enumerate(findings)))}
    rows = []
    for finding in sorted(findings, key=lambda finding: order[finding.host]):
        result = Cell(finding.severity, styles[finding.severity])
        rows.append([result, Cell(finding.host), Cell(finding.check), Cell(finding.what)])
        if finding.fix:  # in a row of its own, because a cell shows a line break as an escape
            rows.append([Cell(""), Cell(""), Cell(""), Cell(f"-> {finding.fix}")])
    screen = console()
    columns = [Column("RESULT"), Column("HOST"), Column("CHECK"), Column("FINDING -> FIX", wraps=True)]
    screen.print(table(columns, rows, screen.width))
