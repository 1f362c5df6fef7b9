"""Make a base backup of this member.

CLONE copies the data directory, and `other_rows.py` adds the tables outside InnoDB. A server starts on the copy, checks
every table, and shuts down cleanly, so that a later version of MySQL can open it too. Then the copy goes to the
repository, and counts once it has been read back: restic trusts its index, so a new snapshot can refer to damaged data
of an earlier one."""

from __future__ import annotations

import contextlib
import logging
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.backup.link import Link
from raftctl.backup.programs import require_room
from raftctl.backup.restoring.event_statuses import keep_list
from raftctl.backup.saving import other_rows, server_settings, verification
from raftctl.backup.saving.maintenance import PRIMARY_SECONDS, maintain, own_history
from raftctl.backup.scratch_server import Progress, ScratchServer
from raftctl.backup.site import Site
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.stored import Base, Copy, Verification
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError, RefusedError
from raftctl.mysql import copies
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.watching import work_done
from raftctl.mysql.observe.files import innodb_bytes
from raftctl.mysql.other_engines import definitions
from raftctl.mysql.other_engines.tables import WITH_FILES
from raftctl.reports.backups import Order, VerificationResult
from raftctl.waiting import Deadline, Patience, wait_until

logger = logging.getLogger(__name__)

CATCH_UP_SECONDS: Final = Patience(600.0)
COPY_SECONDS: Final = Patience(3600.0)  # a CLONE shows no progress while it syncs
KEPT_SECONDS: Final = 60.0
ROOM: Final = "free some space, or set backup.work_dir to a larger disk"
_CLONES_MAX: Final = 3
_SEEN_SECONDS: Final = 15.0


def back_up(site: Site, link: Link, progress: Progress, *, verifies: bool = False) -> tuple[Base, Verification | None]:
    """Make a base backup, and verify the backups with it if that is asked for or owed. Raises like `make_base`."""
    catalog, history = own_history(site, link)
    verified = catalog.verified(history)
    if not (verifies or verified.is_owed):
        return make_base(site, link, history, progress), None
    if verified.outcome.is_damage:
        try:
            _repair(site, progress)
        except RepositoryError as error:  # the new base backup may need nothing of what is damaged
            logger.warning("%s", error)
    digests: verification.Digests = {}
    base = make_base(site, link, history, progress, digests=digests, is_repaired=verified.outcome.is_damage)
    return base, verification.verify(site, link, base, digests, progress)


def make_base(
    site: Site,
    link: Link,
    history: str,
    progress: Progress,
    *,
    digests: verification.Digests | None = None,
    is_repaired: bool = False,
) -> Base:
    """The backup has all that was committed before this call. Raises RaftctlError and OSError.

    If a verification is to follow, `digests` gets those of its tables. `is_repaired`: a repair has just been tried."""
    order, aside = link.with_primary(PRIMARY_SECONDS), site.aside("base")
    settings = server_settings.record(site, site.repository.catalog())
    tidy(site)
    try:
        with site.connect() as conn:
            encrypts_logs, server_uuid = copies.encrypts_logs(conn), variables.read(conn, "server_uuid")
        with _whole_copy(site, link, aside, progress) as (conn, options, emptied, cloned):
            gtids = variables.gtid_executed(conn)
            kept_in = _require_kept(link, gtids, since=order)
            at = link.now()
            for table in (damaged := aside.check_tables(conn, progress)):  # a restore must be able to open it
                with aside.watching(conn, f"the repair of {table}"):
                    copies.repair_table(conn, table)
            base = Base(
                history=history if kept_in.epoch == order.epoch else own_history(site, link)[1],
                copy="",
                at=at,
                finished=at,
                member=site.member.node,
                epoch=kept_in.epoch,
                gtids=gtids,
                replayed=gtids - cloned,
                mysql=variables.read(conn, "version"),
                options=options,
                emptied=tuple(sorted({*emptied, *map(str, damaged)})),
                has_other_engines=True,
                uncopyable=_uncopyable(conn) if emptied or damaged else (),
                needs_keys=encrypts_logs or copies.needs_keys(conn),
                settings=settings.name,
                time_zone=settings.time_zone,
                rebuilt=order.rebuilt if order.covers_rebuild else 0.0,
                server_uuid=server_uuid,
                primary_mysql=order.primary_mysql,
            )
            if digests is not None:
                digests.update(verification.digests_of(aside, conn, progress))
        base = _store_or_repair(site, link, aside, base, progress, is_repaired=is_repaired)
    except RepositoryError:
        with contextlib.suppress(RaftctlError):  # it may be full
            maintain(site, link, progress, only_for_a_base=True)
        link.tell(is_maintaining=False)
        raise
    finally:
        aside.remove()
    serial = 0 if digests is None else site.repository.catalog().verified(base.history).serial + 1
    base = site.repository.put(replace(base, verification=serial, finished=link.now()))
    progress("waiting for the archive", None)
    link.tell(changed_at=base.finished)
    wait_until(lambda: _is_known(link.ask(), base), timeout=_SEEN_SECONDS)
    return base


@contextlib.contextmanager
def _whole_copy(
    site: Site, link: Link, aside: ScratchServer, progress: Progress
) -> Iterator[tuple[Connection, tuple[str, ...], list[str], GTIDSet]]:
    """Yield a session on a new copy, its options, the tables whose rows it lacks, and the GTIDs of its CLONE."""
    for attempt in range(1, _CLONES_MAX + 1):
        aside.create()
        with site.connect() as conn:
            drops, were_outside = definitions.drops(conn), frozenset(other_rows.outside_innodb(conn).names)
        options = _copy(site, link, aside, progress)
        with site.connect() as conn:
            has_dropped = definitions.drops(conn) != drops  # a table outside InnoDB may have come and gone
        keep_list(site, aside)
        progress("starting a server on the copy", None)
        with aside.running([*options, copies.WITHOUT_CHANNELS]) as conn:
            copies.forget_source(conn)
            fresh = other_rows.Fresh.of(conn, were_outside)
            if not (fresh.lacking.names or were_outside or has_dropped):
                yield conn, options, [], fresh.dictionary.gtids
                return
        try:
            emptied = other_rows.carry(site.connect, aside, fresh, options, progress)
            break
        except other_rows.Overtaken as error:
            if attempt == _CLONES_MAX:
                raise
            logger.warning("%s", error)
    with aside.running([*options, copies.WITHOUT_CHANNELS]) as conn:
        yield conn, options, emptied, fresh.dictionary.gtids


def _uncopyable(conn: Connection) -> tuple[str, ...]:
    others = (table for table in copies.tables(conn) if table.keeps_rows and table.engine != "InnoDB")
    return tuple(str(table) for table in others if table.engine.upper() not in WITH_FILES)


def _store_or_repair(
    site: Site, link: Link, aside: ScratchServer, base: Base, progress: Progress, *, is_repaired: bool
) -> Base:
    """After damage, repair the repository, and store the copy again while it still exists."""

    def report(outcome: VerificationResult, error: RepositoryError, *, compared_at: float = 0.0) -> None:
        found = Verification(history=base.history, at=link.now(), outcome=outcome, member=base.member)
        verification.publish(site, link, replace(found, why=verification.reason_of(error), compared_at=compared_at))

    try:
        return _store(site, aside, base, progress)
    except RepositoryError as error:
        if error.reason != "damaged":
            raise
        if is_repaired:
            report(VerificationResult.IRREPARABLE, error, compared_at=base.at)
            raise
        report(VerificationResult.DAMAGED, error)
    try:
        _repair(site, progress)
        return _store(site, aside, base, progress)
    except RepositoryError as error:
        if error.reason in ("damaged", "irreparable"):
            report(VerificationResult.IRREPARABLE, error, compared_at=base.at)
        raise


def _repair(site: Site, progress: Progress) -> None:
    progress("repairing the repository", None)
    site.repository.repair()


def _store(site: Site, aside: ScratchServer, base: Base, progress: Progress) -> Base:
    size = aside.size()
    progress("storing the copy", 0.0)
    with aside.tar(packs=True) as (tar, pipe):

        def tick() -> int | None:
            progress("storing the copy", min((tar.moved("w") or 0) / size, 1.0))
            return tar.moved("r")  # restic gets nothing while tar searches a large file for holes

        base = replace(base, copy=site.repository.put(Copy(at=base.at), pipe, tick).snapshot, bytes=size)
    reading = partial(progress, "reading the copy back")
    site.repository.read_base(base, lambda: contextlib.nullcontext(subprocess.DEVNULL), reading)
    return replace(base, is_read_back=True)


def tidy(site: Site) -> None:
    """End an earlier job's CLONE, which outlives its client, and delete its copy. Raises RaftctlError."""
    with site.connect() as conn:
        copies.end_own_clones(conn)
    site.aside("base").remove()


def _is_known(order: Order | None, base: Base) -> bool:
    summary = order.summary if order else None
    return summary is not None and (summary.last_backup or 0.0) >= base.finished and summary.complete_to >= base.at


def _copy(site: Site, link: Link, aside: ScratchServer, progress: Progress) -> tuple[str, ...]:
    """Return the options that the copy needs. Give up at once if the CLONE could harm the cluster."""
    with site.connect() as conn, ThreadPoolExecutor(1) as thread:
        committed = link.with_primary(PRIMARY_SECONDS).kept
        for deadline in Deadline(CATCH_UP_SECONDS).tries():
            if not (left := (committed - variables.gtid_executed(conn)).count()):
                break
            deadline.note((left, work_done(conn)))
            progress(f"waiting: {left} transactions are left to apply", None)
        else:
            raise RefusedError("this replica does not catch up", reason="lagging", hint="see `raftctl status`")
        size, options = innodb_bytes(conn), copies.read_setup(conn).data
        require_room(aside.directory, size, hint=ROOM)
        progress("copying the data", 0.0)
        cloning, measure = thread.submit(copies.clone_into, conn, aside.data), Deadline(0.0)
        deadline = Deadline(COPY_SECONDS)
        try:
            while wait([cloning], 0.1).not_done:
                require_room(aside.directory, hint=ROOM)
                if (order := link.ask()) and not order.may_copy:
                    raise RefusedError("the cluster needs this member for something else", reason="interrupted")
                if measure.has_passed:
                    deadline.note((copied := aside.size(), _cloned_bytes(site)))
                    progress("copying the data", min(copied / size, 1.0))
                    measure.restart(2.0)
                if deadline.has_passed:
                    raise RefusedError(f"gave up the copy after {deadline}", reason="stalled", hint="check the disk")
        except BaseException:
            with contextlib.suppress(RaftctlError), site.connect() as other:
                copies.end_own_clones(other)
            conn.hang_up()
            raise
        cloning.result()
    return options


def _cloned_bytes(site: Site) -> int | None:
    """The copy's size is not enough: a CLONE ends by overwriting the pages that have changed."""
    with contextlib.suppress(RaftctlError), site.connect() as conn:
        return copies.cloned_bytes(conn)
    return None


def _require_kept(link: Link, gtids: GTIDSet, *, since: Order) -> Order:
    """A replica can have transactions that a failover will cut, and errant ones (rule R19)."""
    for _ in Deadline(KEPT_SECONDS).tries():
        order = link.with_primary(PRIMARY_SECONDS)
        if not order.lineage.continues(since.lineage):
            raise RefusedError("the cluster has given up writes during the backup", reason="interrupted")
        if gtids <= order.kept:
            return order
    text = f"the copy has transactions that the cluster has not committed: {gtids - order.kept}"
    raise RefusedError(text, reason="not-committed", hint="see `raftctl status`")
