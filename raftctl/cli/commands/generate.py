"""`raftctl generate`: print the configuration of another program for a cluster."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any

import typer

from raftctl import presence
from raftctl.cli.app import App, Output
from raftctl.cli.options import Options, seconds, with_options
from raftctl.cli.views.render import emit
from raftctl.errors import UsageError
lazy from raftctl.client.known_servers import with_known_ports
lazy from raftctl.client.lookup import OwnCluster, known_cluster, known_clusters
lazy from raftctl.haproxy.configuration import SCRIPT, Proxy, configuration, with_health_checks
lazy from raftctl.inventory.model import ClusterInventory, FaultyCluster
lazy from raftctl.monitoring import prometheus as scraping
lazy from raftctl.monitoring.grafana import dashboard
lazy from raftctl.monitoring.prometheus import RULES_HEADER, rules

app = App(help="Print the configuration of another program.\n\nExample: raftctl generate haproxy")


def _port(flag: str, text: str) -> Any:
    return typer.Option(flag, metavar="PORT", min=1, max=65535, help=text)


def _lag(text: str) -> float:
    return 0.0 if text in ("0", "0s", "0ms") else seconds(text)


def _authority(cluster: ClusterInventory) -> Path:
    return Path(cluster.api.ca) if isinstance(cluster, OwnCluster) else cluster.credentials / "ca.crt"


def _copy_of_authority(cluster: ClusterInventory, directory: Path) -> Path:
    return directory.absolute() / f"raftctl-{cluster.name}.crt"


_BIND_HELP = "Where HAProxy listens; '*' is every IPv4 address."
_LAG_HELP = "Replicas with more lag get no reads [default: 10s]."
_ZONE_HELP = "Send reads to the replicas in this zone, and to the others only while none of these works."
_INTERVAL_HELP = "How often to ask each controller while nothing changes [default: 500ms; 2s with --health-checks]."
_CHECKS_HELP = "For HAProxy 1.8 to 2.4, or without Lua: poll with health checks. A change then takes seconds longer."
_DIRECTORY_HELP = "For a service or another machine: where you will copy the two files that the configuration needs."
_AUTHORITIES_HELP = "For a service or another machine: where you will copy each cluster's CA certificate."
_RULES_HELP = "Also load this file, with the output of `raftctl generate alerts`."


@app.command("haproxy")
@with_options
def haproxy(
    options: Options,
    *,
    bind: Annotated[str, typer.Option("--bind", metavar="ADDRESS", help=_BIND_HELP)] = "127.0.0.1",
    primary_port: Annotated[int, _port("--primary-port", "The port that leads to the primary.")] = 6446,
    replicas_port: Annotated[int, _port("--replicas-port", "The port that leads to the replicas.")] = 6447,
    lag: Annotated[float | None, typer.Option("--max-lag", metavar="DURATION", parser=_lag, help=_LAG_HELP)] = None,
    zone: Annotated[str, typer.Option("--zone", metavar="NAME", help=_ZONE_HELP, show_default=False)] = "",
    interval: Annotated[
        float | None, typer.Option("--interval", metavar="DURATION", parser=seconds, help=_INTERVAL_HELP)
    ] = None,
    directory: Annotated[Path | None, typer.Option("--directory", metavar="DIR", help=_DIRECTORY_HELP)] = None,
    health_checks: Annotated[bool, typer.Option("--health-checks", help=_CHECKS_HELP)] = False,
) -> None:
    """Print a configuration for HAProxy.

    It has one port for the primary and one for the replicas, and runs as it is on this machine. It needs HAProxy 2.6 or
    newer with Lua, the cluster's CA certificate, and a script of raftctl. This command connects to nothing.

    Example: raftctl generate haproxy --bind 127.0.0.1
    """
    cluster = known_cluster(options)
    own_authority = _authority(cluster)
    authority, script = own_authority, SCRIPT
    if directory is not None:
        authority, script = _copy_of_authority(cluster, directory), directory.absolute() / SCRIPT.name
    elif not presence.is_file(authority):
        raise UsageError(
            f"HAProxy needs the CA certificate of {cluster.name}, and there is no {authority}",
            hint="run `raftctl bootstrap` first, or run this command on the machine where you ran it",
        )
    proxy = Proxy(
        bind=bind,
        primary_port=primary_port,
        replicas_port=replicas_port,
        lag_seconds_max=10.0 if lag is None else lag,
        interval_seconds=interval,
        authority=authority,
        script=script,
        zone=zone,
    )
    text = (with_health_checks if health_checks else configuration)(with_known_ports(cluster), proxy)
    files = {"authority": (own_authority, authority), "script": (SCRIPT, script)}
    if options.output is not Output.TABLE:
        named = {what: {"source": str(source), "path": str(path)} for what, (source, path) in files.items()}
        emit({"cluster": cluster.name, "configuration": text, **named}, options.output)
        return
    typer.echo(text, nl=False)
    for source, path in files.values():
        if source != path and not (health_checks and source == SCRIPT):
            typer.echo(f"note: copy {source} to {path}", err=True)


@app.command("prometheus")
@with_options
def prometheus(
    options: Options,
    *,
    directory: Annotated[Path | None, typer.Option("--directory", metavar="DIR", help=_AUTHORITIES_HELP)] = None,
    rules: Annotated[Path | None, typer.Option("--rules", metavar="FILE", help=_RULES_HELP)] = None,
) -> None:
    """Print a scrape configuration for Prometheus.

    It has one job for each cluster of the inventory, and runs as it is on this machine. It needs the clusters' CA
    certificates. This command connects to nothing.

    Example: raftctl generate prometheus --rules raftctl-alerts.yml
    """
    clusters, left_out = [], []
    for cluster in [known_cluster(options)] if options.cluster else known_clusters(options):
        if problem := _why_not_scraped(cluster, needs_authority=directory is None):
            left_out.append(problem)
        else:
            clusters.append((cluster, _copy_of_authority(cluster, directory) if directory else _authority(cluster)))
    if not clusters:
        raise left_out[0]
    _print(scraping.configuration(clusters, rules.absolute() if rules else None), scraping.HEADER, options)
    for problem in left_out:
        typer.echo(f"warning: left out: {problem}; {problem.hint}", err=True)
    for cluster, path in clusters:
        if path != _authority(cluster):
            typer.echo(f"note: copy {_authority(cluster)} to {path}", err=True)
    if rules and not presence.exists(rules):
        typer.echo(f"note: write the output of `raftctl generate alerts` to {rules.absolute()}", err=True)


def _why_not_scraped(cluster: ClusterInventory, *, needs_authority: bool) -> UsageError | None:
    if isinstance(cluster, FaultyCluster):
        return cluster.error
    if not cluster.monitoring:
        return UsageError(
            f"{cluster.name} serves no metrics, because monitoring.enabled is false",
            hint="set it to true in the inventory, and run `raftctl bootstrap`",
        )
    if needs_authority and not os.access(_authority(cluster), os.R_OK):
        return UsageError(
            f"Prometheus needs the CA certificate of {cluster.name}, and there is no readable {_authority(cluster)}",
            hint="run `raftctl bootstrap` first, or run this command where and as whom you ran it",
        )
    return None


@app.command("alerts")
@with_options
def alerts(options: Options) -> None:
    """Print alert rules for Prometheus.

    There is one for each problem that `raftctl status` reports, and some more: for failovers, slow acknowledgements and
    failed scrapes. One file serves all clusters. This command needs no inventory and connects to nothing.

    Example: raftctl generate alerts
    """
    _print(rules(), RULES_HEADER, options)


@app.command("grafana")
@with_options
def grafana(options: Options) -> None:
    """Print a dashboard for Grafana, as JSON.

    Import it, and choose your Prometheus and a cluster at its top. This command needs no inventory and connects to
    nothing.

    Example: raftctl generate grafana
    """
    emit(dashboard(), Output.YAML if options.output is Output.YAML else Output.JSON)


def _print(document: dict[str, Any], header: str, options: Options) -> None:
    """Print a file for Prometheus. It reads JSON as well as YAML."""
    if options.output is Output.JSON:
        emit(document, Output.JSON)
    else:
        typer.echo(header, nl=False)
        emit(document, Output.YAML)
