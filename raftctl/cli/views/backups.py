"""Show backups, the transactions that a search has found, and what to do with a restored copy."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from raftctl.advice import Advice, Verbatim
from raftctl.backup.restoring.restore_point import Plan
from raftctl.backup.restoring.search import Found, Listing, Match, rows_of
from raftctl.backup.storage.catalog import timestamp
from raftctl.backup.storage.stored import Base
from raftctl.cli.app import Output
from raftctl.cli.options import Options
from raftctl.cli.this_machine import client_command, own_command
from raftctl.cli.times import local_time
from raftctl.cli.views import advised, render
from raftctl.cli.views.render import Cell, Column
from raftctl.client.wording import count, verified_text
from raftctl.inventory.model import ClusterInventory, ConnectionType, InventoryHost
from raftctl.mysql.binlog.statement_effects import format_table
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.binlog.transaction_effects import HEAD_BYTES
from raftctl.operations.backup_places import Place, Places
from raftctl.sizes import size_text
lazy from raftctl.hosts.ssh.route import ssh_command

_BASES: Final = (
    *(Column("BACKUP"), Column("FINISHED"), Column("MEMBER", 1), Column("SIZE", 2, right=True)),
    *(Column("MYSQL", 4), Column("HISTORY", 3), Column("VERIFIED")),
)
_CLUSTERS: Final = (
    *(Column("CLUSTER"), Column("BACKUPS", right=True), Column("NEWEST", 1), Column("SIZE", 4, right=True)),
    *(Column("RESTORABLE FROM", 3), Column("RESTORABLE TO"), Column("TRIAL RESTORE", 2)),
)
_WINDOWS: Final = (Column("RESTORABLE FROM"), Column("TO"), Column("HISTORY"))
_MATCHES: Final = (
    *(Column("TIME"), Column("GTID"), Column("KIND", 1), Column("ROWS", right=True)),
    *(Column("SIZE", 2, right=True), Column("SUMMARY", wraps=True)),
)


def note(text: str) -> None:
    render.line(text, "cyan", label="note: ", file=sys.stderr)


def say_where(places: Places, place: Place) -> None:
    if place and (why := places.why_not_here()):
        note(f"this runs on {place.name}. On this machine: {why}")


def _table(columns: Sequence[Column], rows: Sequence[Sequence[str]], options: Options) -> None:
    screen = render.console(wide=options.wide)
    screen.print(render.table(columns, [[Cell(text) for text in row] for row in rows], screen.width))


# --- base backups -------------------------------------------------------------------------------------


def id_of(base: Base) -> str:
    return base.copy[:8]


def base_value(base: Base, *, is_verified: bool) -> dict[str, Any]:
    value = {"id": id_of(base), "finished": timestamp(base.finished), "member": base.member, "gtid_set": base.gtids}
    return value | {"bytes": base.bytes, "verified": is_verified, "history": base.history, "mysql": base.mysql}


def what_it_lacks(base: Base) -> Iterator[str]:
    if base.emptied:
        yield f"the backup lacks the rows of these tables, which do not use InnoDB: {', '.join(base.emptied)}"
    if base.needs_keys:
        yield f"the backup has encrypted data, but not their keys: back up the keyring of {base.member} yourself"


def listing_value(listing: Listing) -> dict[str, Any]:
    verified = listing.verified
    return {
        "backups": [base_value(base, is_verified=base.copy in listing.sound) for base in listing.bases],
        "windows": [
            {"from": timestamp(one.first), "to": timestamp(one.last), "history": one.history} for one in listing.windows
        ],
        "archived_gtid_set": listing.archived,
        "history": listing.history or None,
        "last_verified": timestamp(verified.passed_at) if verified.passed_at else None,
        "verify_seconds": verified.seconds,
        "verify_error": verified.why or None,
    }


def show_listings(listings: Mapping[str, Listing | None], options: Options) -> None:
    """Show one line for each cluster. None: its repository could not be read."""
    rows = [[name, *(_in_brief(listing) if listing else ["unknown"])] for name, listing in listings.items()]
    _table(_CLUSTERS, [row + ["-"] * (len(_CLUSTERS) - len(row)) for row in rows], options)


def _in_brief(listing: Listing) -> list[str]:
    """Of the current history: the newest base backup, and the newest span without a gap."""
    bases = [base for base in listing.bases if base.history == listing.history] or listing.bases
    if not bases:
        return ["0"]
    windows, verified = [one for one in listing.windows if one.history == listing.history], listing.verified
    span = [local_time(windows[-1].first), local_time(windows[-1].last)] if windows else ["-", "-"]
    passed = local_time(verified.passed_at, "seconds") if verified.passed_at else "none yet"
    newest = [local_time(bases[-1].finished, "seconds"), size_text(bases[-1].bytes)]
    return [str(len(listing.bases)), *newest, *span, "not passed" if verified.why else passed]


def show_listing(listing: Listing, options: Options) -> None:
    verified = listing.verified
    if options.output is not Output.TABLE:
        render.emit(listing_value(listing), options.output)
        return
    if not listing.bases:
        render.line("the repository has no base backup of this cluster yet; `raftctl backup create` makes one")
        return
    bases = [
        (
            id_of(one),
            local_time(one.finished, "seconds"),
            one.member,
            size_text(one.bytes),
            one.mysql,
            one.history,
            "yes" if one.copy in listing.sound else "no",
        )
        for one in listing.bases
    ]
    _table(_BASES, bases, options)
    render.line("")
    _table(_WINDOWS, [(local_time(one.first), local_time(one.last), one.history) for one in listing.windows], options)
    passed = local_time(verified.passed_at, "seconds") if verified.passed_at else None
    render.line(f"\n{verified_text(passed, verified.seconds)}")
    if verified.why:
        render.line(f"the last trial restore has not passed: {verified.why}", "yellow")
    if any(one.history != listing.history for one in listing.windows):
        beside = f"; another cluster of this name has {', '.join(listing.beside)}" if listing.beside else ""
        render.line(f"the current history is {listing.history}{beside}")


# --- searches -----------------------------------------------------------------------------------------


def _match_row(match: Match) -> tuple[str, ...]:
    kinds = dict.fromkeys(one.kind for one in match.changes)
    rows = "+".join(str(rows_of(one for one in match.changes if one.kind == kind) or "-") for kind in kinds)
    return local_time(match.time, "seconds"), match.gtid, "+".join(kinds), rows, size_text(match.bytes), match.summary


def show_found(found: Found, options: Options, *, history: str, source: str = "") -> None:
    def as_value(match: Match) -> dict[str, Any]:
        changes = [
            {"kind": one.kind, "table": one.table and format_table(one.table), "rows": one.rows}
            for one in match.changes
        ]
        return (
            {"gtid": match.gtid, "time": timestamp(match.time), "tables": list(map(format_table, match.tables))}
            | {"summary": match.summary, "bytes": match.bytes, "kind": match.kind, "rows": match.rows}
            | {"removes": match.removes, "changes": changes}
        )

    if options.output is not Output.TABLE:
        transactions = list(map(as_value, found.matches))
        end = None if found.complete_to is None else timestamp(found.complete_to)
        render.emit({"transactions": transactions, "has_more": found.has_more, "archived_to": end}, options.output)
        return
    if not found.matches:
        render.line("the archive has no such transaction; `raftctl backup list` shows how far back it reaches")
        return
    _table(_MATCHES, list(map(_match_row, found.matches)), options)
    last = found.likely_mistake
    point = shlex.join([last.gtid, *["--history", history] * bool(history), *["--from", source] * bool(source)])
    directory = f"/var/tmp/before-{last.gtid[:8]}-{last.gtid.rpartition(':')[2]}"  # noqa: S108 (only a suggestion)
    rows = f" ({count(last.rows, 'row')})" if last.rows else ""
    render.line(f"\nTo get the data from just before {local_time(last.time, 'seconds')}, {last.summary}{rows}")
    beside = Verbatim(f"raftctl restore --before-gtid {point} --into {directory}{advised.selection()}")
    whole = Verbatim(f"raftctl restore --before-gtid {point}{advised.selection()}")
    render.line(Advice("  on a server beside the cluster. Run: ", beside))
    render.line(Advice("  in the whole cluster, without all later writes. Run: ", whole))


def not_searched(found: Found, *, is_complete: bool) -> Iterator[str]:
    """`is_complete`: the archive is known to reach as far as the search was to go."""
    if found.complete_to is None:
        yield "nothing of this cluster is archived yet: see `raftctl status`"
    elif not is_complete:
        yield f"the archive reaches to {local_time(found.complete_to)}; later transactions were not searched"
    if found.has_more:
        narrow = "narrow the search with --removes, --min-rows, --ddl or --until"
        yield f"earlier transactions match too. To see more than {len(found.matches)}, use --last, or {narrow}"
    if found.gaps:
        yield f"the archive lacks {count(found.gaps.count(), 'transaction')}, so these were not searched: {found.gaps}"
    if found.partly_read:
        yield f"a table may be missed in {found.partly_read}: only a statement's first {HEAD_BYTES >> 20} MB are read"
    if found.others:
        yield f"other histories have further transactions. To search them: --history {', or '.join(found.others)}"


# --- restores -----------------------------------------------------------------------------------------


def describe_point(plan: Plan) -> str:
    here = local_time(plan.time)
    return here if here.endswith("+00:00") else f"{here} ({timestamp(plan.time)})"


def plan_lines(plan: Plan, where: str, *, before: str = "") -> list[str]:
    """`before`: the transaction that was named."""
    base, replayed = plan.route.base, plan.route.gtids - plan.route.base.gtids
    point = f"just before {before}, which came at {describe_point(plan)}" if before else describe_point(plan)
    later = f"; leave out {count(plan.left_out.count(), 'later transaction')}" if plan.left_out else ""
    return [
        f"fetch the base backup {id_of(base)} of {local_time(base.at, 'seconds')} ({size_text(base.bytes)}) to {where}",
        f"replay {count(replayed.count(), 'transaction')}, up to {point}{later}",
    ]


def plan_value(plan: Plan, place: Place) -> dict[str, Any]:
    route = plan.route
    value = {"time": timestamp(plan.time), "gtid_set": route.gtids, "history": route.history, "warnings": plan.warnings}
    return value | {"backup": id_of(route.base), "member": place.name if place else None}


def commands_for_copy(
    cluster: ClusterInventory, place: Place, socket: str, *, table: Name, primary: InventoryHost | None
) -> dict[str, str]:
    """Return shell commands for this machine. The copy fails rather than replace a table."""

    def client(program: str, *arguments: str) -> list[str]:
        return [*client_command(cluster, program), f"--socket={socket}", *arguments]

    there = [f"--on={place.name}"] if place else []
    dump = shlex.join([*own_command(cluster), "backup", "dump", *there, f"--socket={socket}", "--", *table])
    loading = ["--binary-mode", "--comments", "--max-allowed-packet=1G", f"--database={table.schema}"]
    if primary is None:
        load = shlex.join(["mysql", "--host=PRIMARY", "--user=USER", "-p", *loading])
    else:
        named = [] if "mysql_socket" in primary.unnamed else [f"--socket={primary.mysql_socket}"]
        load = _on(primary, [*client_command(cluster, "mysql"), *named, *loading])
    return {
        "log_in": _on(place, client("mysql"), "-t"),
        "copy_back": f"{dump} | {load}",
        "stop": _on(place, client("mysqladmin", "shutdown"), "-n"),
    }


def _on(place: Place, command: list[str], *ssh_options: str) -> str:
    if place is None or place.connection is ConnectionType.LOCAL:
        return shlex.join(command)
    *ssh, host = ssh_command(place.ssh)
    sudo = ["sudo", "-H"] if place.ssh.become and place.ssh.user != "root" else []
    return shlex.join([*ssh, *ssh_options, host, shlex.join([*sudo, *command])])
