"""`raftctl check`: one line and an exit code for cron and Nagios."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import Annotated, Any, NoReturn

import typer

from raftctl.cli.app import Command, Output
from raftctl.cli.fleet import asking
from raftctl.cli.options import CommandLineError, Options, with_options
from raftctl.cli.views.render import emit
from raftctl.errors import RaftctlError, UsageError
lazy from raftctl.cli.views.nagios import CheckResult, Level, Range, judge, lines
lazy from raftctl.client.credential import expiry_warning
lazy from raftctl.client.overview import Statuses
lazy from raftctl.status.entry import Topic

CHECKS = (
    "quorum, primary, replication, lag, controllers, backup, source, availability (what holds up an operation) or all"
)
_LAG = "Limit for the replication lag, in seconds"


def unknown(text: str) -> NoReturn:
    """Print `text` and exit with the Nagios state UNKNOWN (code 3).

    Nagios would read the usual code for bad usage (2) as CRITICAL. `text` goes to stdout: Nagios ignores stderr."""
    typer.echo(CheckResult(Level.UNKNOWN, text).line())
    raise SystemExit(Level.UNKNOWN)


class CheckCommand(Command):
    """`raftctl check`, which reports a wrong command line as the Nagios state UNKNOWN."""

    def make_context(self, info_name: str | None, args: list[str], *rest: Any, **more: Any) -> Any:
        try:
            return super().make_context(info_name, args, *rest, **more)
        except CommandLineError as error:
            unknown(error.format_message())


@with_options
def check(
    options: Options,
    topic: Annotated[str, typer.Argument(metavar="TOPIC", help=f"{CHECKS} [default: all].")] = "all",
    warning: Annotated[
        str, typer.Option("--warning", "-w", metavar="RANGE", show_default=False, help=f"{_LAG} [default: 10].")
    ] = "10",
    critical: Annotated[
        str,
        typer.Option("--critical", "-c", metavar="RANGE", show_default=False, help=f"{_LAG} [default: 60]."),
    ] = "60",
) -> None:
    """Check the cluster's health for Nagios or cron.

    Prints one line for each cluster, the worst first. Exit codes: 0 is OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.
    A cluster that has no quorum or does not answer is CRITICAL. UNKNOWN means that the check itself is not
    configured correctly, that a cluster has bad settings, or that the credential is refused.

    -w and -c take Nagios ranges. `10` alerts above 10. `10:60` alerts below 10 or above 60. `@10:60` alerts
    from 10 to 60. In this command, -c means --critical. To choose clusters, use
    --cluster with a name, a list or a pattern.

    Example: raftctl check lag -w 10 -c 60"""
    try:
        verdicts = _verdicts(options, topic, warning, critical)
    except RaftctlError as error:
        verdicts = [CheckResult(Level.UNKNOWN, str(error))]
    except Exception as error:  # noqa: BLE001  a bug here says nothing about the cluster
        verdicts = [CheckResult(Level.UNKNOWN, f"internal error: {error!r}")]
    if options.output is Output.TABLE:
        typer.echo(lines(verdicts))
    else:
        shown = [{"state": one.level.name, "text": one.text, "perfdata": one.perfdata} for one in verdicts]
        emit(shown[0] if len(shown) == 1 else shown, options.output)
    raise typer.Exit(verdicts[0].level)


def _verdicts(options: Options, topic: str, warning: str, critical: str) -> list[CheckResult]:
    """Return the result for each cluster, the worst first. Raises UsageError."""
    if topic not in list(Topic):
        raise UsageError(f"unknown topic {topic}: use {CHECKS}")
    limits = {"warning": Range.parse(warning), "critical": Range.parse(critical)}
    statuses = Statuses(options)
    count = len(statuses.clusters)
    with asking(count, in_logs=False) if count > 1 else contextlib.nullcontext(int) as on_answer:
        clusters = statuses.ask(on_answer)
    if len(clusters) == 1 and clusters[0].unasked:  # with several clusters, one error must not hide the other results
        raise UsageError(clusters[0].unasked)
    rejections = statuses.rejections(clusters)
    rejections |= {one.name: UsageError(f"{one.name}: bad settings", causes=[one.error]) for one in statuses.faulty}
    found = [judge(status, Topic(topic), **limits) for status in clusters if status.cluster not in rejections]
    found += [CheckResult(Level.UNKNOWN, str(rejections[name]), (), name) for name in sorted(rejections)]
    if soon := expiry_warning():
        found = [dataclasses.replace(one, text=f"{one.text}; {soon}") for one in found]
    return sorted(found, key=lambda verdict: (verdict.level is not Level.CRITICAL, -verdict.level))
