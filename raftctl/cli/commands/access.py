"""`raftctl access`: a credential for each person or job."""

from __future__ import annotations

import enum
import shlex
from pathlib import Path
from typing import Annotated

import typer

from raftctl.cli.app import App, Output
from raftctl.cli.confirmation import DryRun, Yes, approved, warn
from raftctl.cli.fleet import several
from raftctl.cli.fleet_changes import Change, Plan, change_in_turn
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import Cell, Column, console, result, table
from raftctl.client.selection import CREDENTIALS_VARIABLE
from raftctl.errors import UsageError
lazy from raftctl.client.cluster import Cluster, open_cluster
lazy from raftctl.client.lookup import cluster_to_recover, require_administrator
lazy from raftctl.cluster.rules.access import SECONDS_MAX
lazy from raftctl.cluster.rules.maintenance import utc
lazy from raftctl.cluster.state import AccessRole, Credential
lazy from raftctl.durations import parse_duration
lazy from raftctl.inventory.model import ClusterInventory
lazy from raftctl.operations import access
lazy from raftctl.operations.access import Granting, listed
lazy from raftctl.operations.access_recovery import TIMEOUT_SECONDS, AccessRecovery
lazy from raftctl.runner.steps import operation, plan_of
lazy from raftctl.status.model import ClusterStatus

app = App(help="Give each person or job a credential of its own.\n\nExample: raftctl access list")


class Role(enum.StrEnum):
    """`AccessRole`, without the time that its import takes."""

    VIEWER = "viewer"
    OPERATOR = "operator"


Name = Annotated[str, typer.Argument(metavar="NAME", help="The person or job, such as alice or nagios.")]
Prepare = Annotated[
    bool,
    typer.Option("--prepare", help="Stop when both the new and the old directory work, to give HAProxy the new CA."),
]

_WITH_OLD_CA = (
    "With only the old CA, HAProxy keeps the primary but follows no failover, "
    "and with --health-checks it closes all connections"
)
_RANKS = {"name": 0, "role": 0, "expires": 0, "state": 0, "granted": 2, "granted_by": 1}


@app.command()
@with_options
def grant(
    options: Options,
    name: Name,
    role: Annotated[Role, typer.Option("--role", help="What the credential allows.")],
    out: Annotated[Path, typer.Option("--out", metavar="DIR", help="A new or empty directory for the credential.")],
    expires: Annotated[str, typer.Option("--expires", metavar="DURATION", help="How long it is valid.")] = "365d",
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Create a credential for a viewer or an operator.

    A viewer can run status, check, history, explain and web. An operator can also switch over, fail over, pause and
    drain. With RAFTCTL_CREDENTIALS=DIR, raftctl needs no inventory and no SSH, only the members' API port. DIR has
    neither the CA's key nor a MySQL password. If the command is interrupted, run it again.

    With a list or pattern in `-c`, each cluster gets a credential in DIR/CLUSTER, and a failure stops no other.

    Example: raftctl access grant nagios --role viewer --out nagios --expires 90d
    """
    seconds, each = _seconds_of(expires), several(options)

    def directory(one: Options) -> Path:
        return out.absolute() / str(one.cluster) if each else out.absolute()

    def granting(one: Options) -> Granting:
        return Granting(_open(one), name, AccessRole(role), out=directory(one), seconds=seconds, timeout=one.timeout)

    def plan(one: Options) -> Plan:
        found = granting(one)
        return Plan([] if found.is_done else found.plan())

    if each:
        question = f"Give {name} access to {len(each)} clusters?"
        change = Change(plan, lambda one: _grant(one, granting(one), directory(one), dry_run=False, yes=True), question)
        change_in_turn(each, change, dry_run=dry_run, yes=yes)
    else:
        _grant(options, granting(options), directory(options), dry_run=dry_run, yes=yes)


def _grant(options: Options, granting: Granting, out: Path, *, dry_run: bool, yes: bool) -> None:
    cluster, name, role = granting.grant.cluster, granting.grant.credential.name, granting.grant.credential.role
    question, changes = f"Give {name} access to {cluster}?", not granting.is_done
    if not approved(question, granting.plan(), options.output, dry_run=dry_run, yes=yes or not changes):
        return
    late = granting.carry_out() if changes else []
    if late:
        warn(f"not confirmed by {', '.join(late)}: a member accepts the credential once it has heard from the leader")
    value = _described(granting.grant.credential)
    lines = [
        f"{name} has the role {role} in {cluster} until {value['expires']}" if changes else granting.plan()[0],
        f"to use it: {CREDENTIALS_VARIABLE}={shlex.quote(str(out))}",
    ]
    result(lines, {**value, "directory": str(out), "changed": changes, "not_applied": late}, options.output)


def _seconds_of(duration: str) -> float:
    hint = "give a number with s, m, h or d, such as --expires 90d"
    try:
        seconds = parse_duration(duration)
    except ValueError as error:
        raise UsageError(f"--expires: {error}", hint=hint) from None
    if not 1 <= seconds <= SECONDS_MAX:
        raise UsageError(f"--expires {duration} is not between 1s and {SECONDS_MAX // 86_400}d", hint=hint)
    return seconds


@app.command("list")
@with_options
def list_(options: Options) -> None:
    """List the credentials of viewers and operators.

    Each is valid, expired, or void because the CA has been replaced. Revoked ones are only in `raftctl history`.

    Example: raftctl access list
    """
    cluster = _open(options)
    now = cluster.confirmed_status(options.timeout)
    found = listed(cluster, now, options.timeout)
    if not now.quorum.ok:
        warn(f"{cluster.name} has no quorum, so this list may be out of date")
    rows = [
        _described(one) | {"state": found.validity[name], "granted": utc(one.granted_ms), "granted_by": one.granted_by}
        for name, one in sorted(found.credentials.items())
    ]
    if options.output is not Output.TABLE or not rows:
        text = f"{cluster.name} has no viewer and no operator"
        result([text], {"cluster": cluster.name, "credentials": rows}, options.output)
        return
    columns = [Column(key.upper().replace("_", " "), rank=rank) for key, rank in _RANKS.items()]
    cells = [[Cell(row[key], "" if row["name"] in found.valid else "yellow") for key in _RANKS] for row in rows]
    screen = console(wide=options.wide)
    screen.print(table(columns, cells, screen.width))


@app.command()
@with_options
def revoke(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """End a credential, and its open connections.

    Names the members that have not confirmed it. A pause or a drain that its holder has begun goes on.
    With a list or pattern in `-c`, it goes through those clusters, even after a failure. A cluster without this
    credential is no failure then.

    Example: raftctl access revoke alice
    """
    if each := several(options):
        change = Change(
            lambda one: Plan(_revoking_steps(_credential_of(one, name)[2])),
            lambda one: _revoke(one, name, dry_run=False, yes=True, must_exist=False),
            f"End {name}'s access to {len(each)} clusters?",
        )
        change_in_turn(each, change, dry_run=dry_run, yes=yes)
    else:
        _revoke(options, name, dry_run=dry_run, yes=yes, must_exist=True)


def _credential_of(options: Options, name: str) -> tuple[Cluster, ClusterStatus, Credential | None]:
    cluster = _open(options)
    now = cluster.require_quorum(options.timeout)
    return cluster, now, listed(cluster, now, options.timeout).credentials.get(name)


def _revoking_steps(found: Credential | None) -> list[str]:
    if found is None:
        return []
    return [f"revoke the credential of {found.name} ({found.role}), and end its connections to all controllers"]


def _revoke(options: Options, name: str, *, dry_run: bool, yes: bool, must_exist: bool) -> None:
    cluster, now, found = _credential_of(options, name)
    if found is None:
        text = f"{cluster.name} has no credential of {name!r}"
        if must_exist:
            raise UsageError(text, hint="see `raftctl access list`")
        result([text], {"name": name, "revoked": False, "not_applied": []}, options.output)
        return
    plan = _revoking_steps(found)
    if not approved(f"End {name}'s access to {cluster.name}?", plan, options.output, dry_run=dry_run, yes=yes):
        return
    if late := access.revoke(cluster, now, found, options.timeout):
        until = f"until a member has heard from the leader, {name} can read its status and history, but change nothing"
        warn(f"not confirmed by {', '.join(late)}: {until}")
    result([f"revoked the credential of {name}"], {"name": name, "revoked": True, "not_applied": late}, options.output)


@app.command()
@with_options
def recover(options: Options, prepare: Prepare = False, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Replace a lost or stolen administrator's directory.

    Needs only the inventory, and root's SSH to a majority of the voters. All old certificates and the old passwords of
    raftctl's MySQL accounts become void. Nothing restarts. Run it again if interrupted, and when a missing host is
    back. It pauses for you to give HAProxy the new CA; --yes does not, so use --prepare first.

    Example: raftctl access recover --dry-run
    """
    cluster = cluster_to_recover(options)
    with operation(cluster, "access recover", dry_run=dry_run) as runner:
        recovery = AccessRecovery(cluster, runner.progress, options.timeout or TIMEOUT_SECONDS)
        first, rest = recovery.preparing(), [] if prepare else recovery.voiding()
        notice = [_install(cluster)] if recovery.replaces_authority else []
        plan = [*plan_of(first), *(f"you {text}" for text in notice), *plan_of(rest)]
        if not approved(f"Recover the access to {cluster.name}?", plan, options.output, dry_run=dry_run, yes=yes):
            return
        with shown() as progress:
            runner.run(first, progress)
        if rest and notice:
            warn(notice[0])
            if not yes and not typer.confirm("Is that done, or is there no HAProxy?", err=True):
                rest = []
        with shown() as progress:
            runner.run(rest, progress)
    _report(options, cluster, recovery, is_prepared=not rest)


def _install(cluster: ClusterInventory) -> str:
    return f"copy {cluster.credentials}/ca.crt to HAProxy and Prometheus, and reload them. {_WITH_OLD_CA}"


def _report(options: Options, cluster: ClusterInventory, recovery: AccessRecovery, *, is_prepared: bool) -> None:
    directory, left = cluster.credentials, ", ".join(recovery.left)
    lines = [f"{directory} is the new administrator's directory of {cluster.name}: back it up"]
    if not recovery.is_new:
        lines = [f"continued the recovery of {recovery.began}; to void {directory} too, move it away and recover again"]
    if recovery.aside:
        lines.append(f"the old files are in {recovery.aside}")
    if is_prepared:
        lines.append(f"the old directory still works on {left}: run `raftctl access recover` to void it")
    elif left:
        lines += [f"the old directory is void, but STILL WORKS on {left}", *recovery.left.values()]
        lines.append(f"to bring {left} back into the cluster, run `raftctl access recover` again")
    else:
        lines.append("the old directory is void on all hosts, and so are the credentials that it granted")
    lines.append(f"now {_install(cluster)}" if recovery.replaces_authority else f"if not done yet, {_install(cluster)}")
    answer = {
        "done": not recovery.left,
        "text": "; ".join(lines),
        "directory": str(directory),
        "set_aside": str(recovery.aside) if recovery.aside else None,
        "still_trust_old": list(recovery.left),
    }
    result(lines, answer, options.output)


def _open(options: Options) -> Cluster:
    cluster = open_cluster(options)
    require_administrator(cluster.inventory)
    return cluster


def _described(credential: Credential) -> dict[str, str]:
    return {"name": credential.name, "role": credential.role, "expires": utc(credential.expires_ms)}
