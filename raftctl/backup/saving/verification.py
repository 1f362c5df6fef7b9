"""Prove the backups by restoring them (rule R19).

The previous base backup, read from the repository, plus the archive up to a new base backup, must have the rows of that
new one. Only the digests of its tables are kept meanwhile, so the two copies take turns on the disk.
Both may be copies of one replica, so the cluster must also find that replica equal to the primary (`verdicts.py`)."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Final

from msgspec.structs import replace

from raftctl.backup.link import Link
from raftctl.backup.restoring import restore
from raftctl.backup.restoring.replay import MEMORY_RESERVE_BYTES, free_memory_bytes
from raftctl.backup.restoring.replay_risks import earlier_routes, replay_risks
from raftctl.backup.scratch_server import Progress, ScratchServer
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Catalog, Route
from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.stored import Base, Verification
from raftctl.backup.storage.verdicts import verdicts
from raftctl.errors import MySQLError, RaftctlError, RefusedError
from raftctl.mysql import copies
from raftctl.mysql.binlog.events import MalformedEvent
from raftctl.mysql.checksum import digest_at_rest
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.table_definitions import SYSTEM_SCHEMAS, TableName, definition
from raftctl.planner.backup_duties import series_of
from raftctl.reports.backups import Order, VerificationResult, Verified
from raftctl.waiting import Deadline, Patience, wait_until

Digests = dict[TableName, tuple[int, str]]  # the number of rows, and their hash

MEMORY_BYTES: Final = 1 << 30  # for a small mysqld and restic
ARCHIVE_SECONDS: Final = Patience(600.0)
SEEN_SECONDS: Final = 30.0
COMPARISON_SECONDS: Final = 600.0
_NAMED_TABLES: Final = 10
_UNREAD: Final = -1  # instead of the number of rows
_OUTCOMES: Final = {
    "damaged": VerificationResult.DAMAGED,
    **dict.fromkeys(("not-proven", "archive-gap", "job-failed", "unreadable-tables"), VerificationResult.FAILED),
}


def digests_of(aside: ScratchServer, conn: Connection, progress: Progress) -> Digests:
    """Leave out the system's tables, in which members differ, and those that keep no rows."""
    tables = [table for table in copies.tables(conn) if table.keeps_rows and table.db not in SYSTEM_SCHEMAS]
    found: Digests = {}
    for number, name in enumerate(TableName(table.db, table.name) for table in tables):
        progress("reading the rows", number / len(tables))
        try:
            with aside.watching(conn, f"reading {name}"):
                if described := definition(conn, name):
                    found[name] = digest_at_rest(conn, name, described.columns)
        except MySQLError as error:
            if not conn.is_open:
                raise
            if error.code != copies.NO_TABLESPACE:
                found[name] = _UNREAD, reason_of(error)  # this must not cost the base backup
    return found


def differences(restored: Digests, expected: Digests) -> Iterator[str]:
    for name in sorted(restored.keys() | expected.keys()):
        if name not in restored or name not in expected:
            yield f"{name} is {'missing' if name in expected else 'left over'}"
        elif restored[name][0] != expected[name][0]:
            yield f"{name} has {restored[name][0]} rows instead of {expected[name][0]}"
        elif restored[name] != expected[name]:
            yield f"{name} has other values"


def route_to(catalog: Catalog, base: Base) -> Route:
    """Return the way from the previous base backup to this one. If that is known to fail, restore this one itself."""
    itself = catalog.route(base.history, base.gtids, base_id=base.copy) or Route(base.history, base.gtids, base, ())
    if (route := next(earlier_routes(catalog, itself), None)) is None or any(replay_risks(catalog, route, base.at)):
        return itself
    is_sound = catalog.last_outcome(route.base) in (None, VerificationResult.PASSED) and {*route.base.emptied} <= {
        *base.emptied
    }
    return route if is_sound and _can_restore(base, route.base) else itself


def _can_restore(new: Base, earlier: Base) -> bool:
    """Whether the member that has just made `new` must be able to restore `earlier`, and the archive after it."""
    opens = ServerVersion.parse(new.mysql).can_open(ServerVersion.parse(earlier.mysql))
    series = {series_of(version) for version in (new.mysql, earlier.mysql, earlier.primary_mysql) if version}
    is_same_server = earlier.member == new.member and earlier.server_uuid in ("", new.server_uuid)
    return opens and len(series) == 1 and (is_same_server or not earlier.needs_keys)


def outcome_of(error: Exception) -> VerificationResult:
    """Tell a fault of the backups from one of the machine that has tried them."""
    if isinstance(error, RefusedError):
        return _OUTCOMES.get(error.reason, VerificationResult.SKIPPED)
    return VerificationResult.SKIPPED if isinstance(error, OSError) else VerificationResult.FAILED


def reason_of(error: Exception) -> str:
    return "".join(letter if letter.isprintable() else " " for letter in str(error)[:600])


def verify(site: Site, link: Link, base: Base, expected: Digests, progress: Progress) -> Verification:
    """`base` was just made of this member. Raises RaftctlError only if the result cannot be stored."""
    aside, began = site.aside("base"), time.monotonic()
    result = Verification(
        history=base.history, at=0.0, outcome=VerificationResult.PASSED, member=base.member, compared_at=base.at
    )
    result, order = replace(result, server_uuid=base.server_uuid), None
    restored: Digests = {}
    link.tell(is_verifying=True)
    try:
        order = _once_archived(link, base)
        route = route_to(site.repository.catalog(), base)
        result, began = replace(result, base=route.base.copy), time.monotonic()
        _require_memory(MEMORY_BYTES)
        guarded = _giving_way(link, progress)
        restore.build(
            site.repository, route, aside, guarded, then=lambda conn: restored.update(digests_of(aside, conn, guarded))
        )
        for name in (name for name in list(expected) if f"{name.database}.{name.table}" in base.emptied):
            expected[name] = _UNREAD, "the base backup lacks its rows"
        unread = {name: why for name, (rows, why) in expected.items() if rows == _UNREAD}
        for name, why in unread.items():
            restored[name] = expected[name]
            result = replace(result, outcome=VerificationResult.SKIPPED, why=f"cannot read {name}: {why}")
        if lost := [
            f"{name}: {why}" for name, (rows, why) in restored.items() if rows == _UNREAD and name not in unread
        ]:
            raise restore.UnreadableTables(route, lost[:_NAMED_TABLES])
        if found := list(differences(restored, expected)):
            more = f", and {len(found) - _NAMED_TABLES} more tables differ" if found[_NAMED_TABLES:] else ""
            why = f"compared with {base.member}, the restored {', '.join(found[:_NAMED_TABLES])}{more}"
            names = sorted(str(name) for name in {*restored, *expected} if restored.get(name) != expected.get(name))
            result = replace(result, outcome=VerificationResult.DIFFERENT, why=why, tables=tuple(names[:_NAMED_TABLES]))
        elif result.outcome is VerificationResult.PASSED and order.can_be_compared:
            # The replay shows that the member has not changed behind the binary log since the earlier base backup.
            is_proven = order.proven.get(base.server_uuid, 0.0) >= route.base.at
            result = replace(result, awaits=0.0 if is_proven else route.base.at)
    except (RaftctlError, OSError, MalformedEvent) as error:
        result = replace(result, outcome=outcome_of(error), why=reason_of(error))
    finally:
        aside.remove()
    result = publish(site, link, replace(result, at=link.now(), seconds=round(time.monotonic() - began, 3)))
    if order and order.can_be_compared and (result.awaits or result.tables):
        result = _judged(site, link, result, base, progress)
    link.tell(is_verifying=False)
    return result


def _judged(site: Site, link: Link, trial: Verification, base: Base, progress: Progress) -> Verification:
    """Wait for the cluster's comparison, so that a wrong member makes no further base backup.

    If that takes long, the archiver stores its answer later."""
    for _ in Deadline(COMPARISON_SECONDS).tries(0.5):
        progress(f"waiting for a comparison of {base.member} with the primary", None)
        if (order := link.ask()) and (order.answered >= trial.serial or not order.can_be_compared):
            break
    catalog = site.repository.catalog()
    for verdict in list(verdicts(catalog, trial.history, order, link.now())) if order else ():
        catalog.add(site.repository.put(verdict))
    verified = catalog.verified(trial.history)
    _show(link, lambda shown: shown.serial >= verified.serial and shown.question == verified.question)
    done = catalog.verifications(trial.history)
    findings = (one for one in done if one.is_finding and one.base == base.copy)
    return next(findings, next((one for one in done if one.serial == trial.serial), trial))


def _once_archived(link: Link, base: Base) -> Order:
    for deadline in Deadline(ARCHIVE_SECONDS).tries(1.0):
        if (order := link.ask()) and order.summary:
            if base.gtids <= order.summary.archived:
                return order
            deadline.note(order.summary.archived.count())
    raise RefusedError("the archive has not reached the new base backup", reason="stalled")


def _require_memory(needed: int) -> None:
    if (free := free_memory_bytes()) < needed:
        text = f"the host has {free >> 20} MiB of memory available, and a verification needs {MEMORY_BYTES >> 20}"
        raise RefusedError(text, reason="no-memory")


def _giving_way(link: Link, progress: Progress) -> Progress:
    """Return a progress that ends the work once the member needs its host's memory, or has become the primary."""
    due = Deadline(0.0)

    def report(phase: str, done: float | None) -> None:
        progress(phase, done)
        if due.has_passed:
            due.restart(1.0)
            _require_memory(MEMORY_RESERVE_BYTES)
            if (order := link.ask()) and order.is_primary and not order.may_copy:
                raise RefusedError("it would load the primary", reason="interrupted")

    return report


def store(repository: Repository, result: Verification) -> Verification:
    """Give the result the next serial. Raises RaftctlError."""
    return repository.put(replace(result, serial=repository.catalog().verified(result.history).serial + 1))


def publish(site: Site, link: Link, result: Verification) -> Verification:
    """Store the result, and wait until `status` shows it."""
    stored = store(site.repository, result)
    _show(link, lambda shown: shown.serial >= stored.serial)
    return stored


def _show(link: Link, is_known: Callable[[Verified], bool]) -> None:
    link.tell(changed_at=link.now())
    wait_until(
        lambda: (order := link.ask()) and order.summary and is_known(order.summary.verified), timeout=SEEN_SECONDS
    )
