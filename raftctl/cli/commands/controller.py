"""`raftctl controller`: commands that systemd and raftctl itself run on the hosts."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from raftctl.cli.app import App
from raftctl.controller.programs import PROGRAMS
lazy from raftctl.backup.host_process import complete_clone as complete
lazy from raftctl.bootstrap.undo import give_up_flusher
lazy from raftctl.bootstrap.undo import release_binlogs as release
lazy from raftctl.bootstrap.undo import restore_settings as restore
lazy from raftctl.cluster.codec import from_json, to_json
lazy from raftctl.cluster.commands import ForceMembers
lazy from raftctl.cluster.state import ServerCertificate
lazy from raftctl.controller.mysqld_unit.pre_stop import pre_stop as run_pre_stop
lazy from raftctl.controller.notifications.receivers import send_trial
lazy from raftctl.controller.vip.files import VipFiles
lazy from raftctl.controller.vip.holder import leave_for_good, release_for_good
lazy from raftctl.controller.watchers.replication.server_certificates import trust as trust_member
lazy from raftctl.controller.watchers.replication.server_certificates import try_login as log_in
lazy from raftctl.member_files.config import load
lazy from raftctl.member_files.forced_log import become_sole_voter as branch
lazy from raftctl.member_files.forced_log import join_with_empty_log as begin
lazy from raftctl.member_files.forced_log import log_end as end_of
lazy from raftctl.member_files.forced_log import logged_state

app = App(help="Programs that systemd runs on the hosts; not for daily use.")

Config = Annotated[Path, typer.Option("--config", metavar="FILE", help="The controller's configuration file.")]


@app.command("run")
def run(config: Config) -> None:
    """Run this host's controller until SIGTERM."""
    PROGRAMS["run"](config)


@app.command("pre-start")
def pre_start(config: Config) -> None:
    """Wait until mysqld may start.

    systemd runs this before every start of mysqld. After a crash it also removes transactions that no replica
    acknowledged, if another member is primary now. A former primary that is cut off waits until it learns that.

    To skip the wait for one start, create the file skip-pre-start in the controller's directory."""
    PROGRAMS["pre-start"](config)


@app.command("watchdog")
def watchdog(config: Config) -> None:
    """Run the watchdog, which fences mysqld if the controller fails."""
    PROGRAMS["watchdog"](config)


@app.command("flusher")
def flusher(config: Config) -> None:
    """Run the flusher, which lets a replica acknowledge from disk."""
    PROGRAMS["flusher"](config)


Incarnation = Annotated[int, typer.Argument(metavar="INCARNATION")]
Branch = Annotated[str, typer.Argument(metavar="BRANCH")]


@app.command("log-end", hidden=True)
def log_end(config: Config) -> None:
    """Print the last position in this host's Raft log as JSON. The controller must be stopped."""
    typer.echo(to_json(end_of(config)))


@app.command("log-state", hidden=True)
def log_state(config: Config) -> None:
    """Print, as JSON, the cluster state that results from this host's whole Raft log."""
    typer.echo(to_json(logged_state(config)))


@app.command("become-sole-voter", hidden=True)
def become_sole_voter(config: Config) -> None:
    """Make this host's stopped controller the only voter.

    Reads a ForceMembers command as JSON from standard input."""
    typer.echo(to_json(branch(config, from_json(sys.stdin.buffer.read(), ForceMembers))))


@app.command("join-with-empty-log", hidden=True)
def join_with_empty_log(config: Config, incarnation: Incarnation, branch: Branch) -> None:
    """Empty this controller's Raft log, so that it can rejoin after `force-members`.

    The controller must already be stopped."""
    begin(config, incarnation, branch)


@app.command("trust", hidden=True)
def trust(config: Config, member: Annotated[str, typer.Argument(metavar="MEMBER")]) -> None:
    """Make this host's mysqld accept a member's certificate.

    Reads the certificate as JSON from standard input. Prints the name of the file in which mysqld finds it."""
    typer.echo(trust_member(config, member, from_json(sys.stdin.buffer.read(), ServerCertificate)))


@app.command("try-login", hidden=True)
def try_login(config: Config, member: Annotated[str, typer.Argument(metavar="MEMBER")]) -> None:
    """Log in to a member's mysqld with this host's replication account.

    Reads the member's certificate as JSON from standard input."""
    log_in(config, member, from_json(sys.stdin.buffer.read(), ServerCertificate))


@app.command("complete-clone", hidden=True)
def complete_clone(config: Config, directory: Annotated[Path, typer.Argument(metavar="DIR")]) -> None:
    """Add the rows of the tables outside InnoDB to a fresh CLONE LOCAL in DIR/data, for backup.yml.

    Prints the tables that stay empty."""
    for table in complete(config, directory):
        typer.echo(table)


@app.command("give-back", hidden=True)
def restore_settings(
    config: Config, primary: Annotated[bool, typer.Option("--primary", help="This server stays the primary.")] = False
) -> None:
    """Give mysqld the values that it had before bootstrap. The controller must be stopped."""
    for why in restore(config, is_primary=primary):
        typer.echo(f"mysqld gets this earlier value only at its next start: {why}", err=True)


@app.command("leave-flusher", hidden=True)
def leave_flusher(config: Config) -> None:
    """Connect a replica directly to its source, and stop the flusher. The controller must be stopped."""
    give_up_flusher(config)


@app.command("release-binlogs", hidden=True)
def release_binlogs(config: Config) -> None:
    """Let MySQL purge expired binary logs again. The controller must be stopped."""
    release(config)


@app.command("leave-vip", hidden=True)
def leave_vip(
    config: Config, take: Annotated[bool, typer.Option("--take", help="Add it if this host lacks it.")] = False
) -> None:
    """Let the virtual IP stay on this host after the controller has stopped, and print it."""
    if vip := leave_for_good(VipFiles(load(config).directory), take=take):
        typer.echo(vip.address)


@app.command("release-vip", hidden=True)
def release_vip(config: Config) -> None:
    """Remove the virtual IP from this host. The controller and the watchdog must be stopped."""
    release_for_good(VipFiles(load(config).directory))


@app.command("notify-test", hidden=True)
def notify_test(config: Config) -> None:
    """Send a test message to this host's receivers. Print each one's error as JSON."""
    typer.echo(to_json(send_trial(config)))


@app.command("pre-stop")
def pre_stop(
    config: Config,
    stop: Annotated[
        bool, typer.Option("--stop", help="Also stop mysqld. If a commit is still running, kill mysqld.")
    ] = False,
    timeout: Annotated[
        float,
        typer.Option(help="Seconds to wait until another member is primary. The whole command may take longer."),
    ] = 30.0,
) -> None:
    """Make another member primary before a planned stop.

    Run this command before you stop this host or its mysqld. If no member can take over, the command kills
    mysqld. The reason: in a normal shutdown, mysqld would confirm commits that no replica has.
    With Group Replication, mysqld leaves its group instead of being killed, if that is safe."""
    for line in run_pre_stop(config, stop=stop, timeout=timeout):
        typer.echo(line)
