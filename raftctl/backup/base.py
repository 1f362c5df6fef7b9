"""Make a base backup of this member.

CLONE copies the data directory. A server starts on the copy, checks every table, and shuts down cleanly, so that a
later version of MySQL can open it too. Only then does the copy go to the repository."""

from __future__ import annotations

import contextlib
import logging
import time
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Final

from msgspec.structs import replace

from raftctl.backup.aside import Aside, Progress
from raftctl.backup.catalog import Base, Copy
from raftctl.backup.event_statuses import keep_list
from raftctl.backup.link import Link
from raftctl.backup.maintenance import PRIMARY_SECONDS, maintain, own_history
from raftctl.backup.programs import require_room
from raftctl.backup.restic import RepositoryError
from raftctl.backup.site import Site
from raftctl.cluster.backups import Order
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError, RefusedError
from raftctl.mysql import copies
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.watching import work_done
from raftctl.mysql.observe.files import innodb_bytes
from raftctl.waiting import Deadline, Patience, wait_until

logger = logging.getLogger(__name__)

CATCH_UP_SECONDS: Final = Patience(600.0)
COPY_SECONDS: Final = Patience(3600.0)  # a CLONE shows no progress while it syncs
KEPT_SECONDS: Final = 60.0
ROOM: Final = "free some space, or set backup.work_dir to a larger disk"
_NAMED_TABLES: Final = 10
_SEEN_SECONDS: Final = 15.0


def make_base(site: Site, link: Link, history: str, progress: Progress) -> Base:
    """The backup has all that was committed before this call. Raises RaftctlError and OSError."""
    order, aside = link.with_primary(PRIMARY_SECONDS), site.aside("base")
    tidy(site)
    aside.create()
    try:
        with site.connect() as conn:
            encrypts_logs = copies.encrypts_logs(conn)
        options = _copy(site, link, aside, progress)
        keep_list(site, aside)
        progress("starting a server on the copy", None)
        with aside.running([*options, "--server-id=0"]) as conn:  # without an id, it opens no replication channel
            gtids = variables.gtid_executed(conn)
            kept_in = _require_kept(link, gtids, since=order)
            at = round(time.time(), 6)
            copies.forget_source(conn)
            base = Base(
                history=history if kept_in.epoch == order.epoch else own_history(site, link)[1],
                copy="",
                at=at,
                finished=at,
                member=site.member.node,
                epoch=kept_in.epoch,
                gtids=gtids,
                mysql=variables.read(conn, "version"),
                options=options,
                emptied=tuple(map(str, aside.check_tables(conn, progress)[:_NAMED_TABLES])),
                needs_keys=encrypts_logs or copies.needs_keys(conn),
            )
        size = aside.size()
        progress("storing the copy", 0.0)
        with aside.tar(packs=True) as (tar, pipe):

            def tick() -> int | None:
                progress("storing the copy", min((tar.moved("w") or 0) / size, 1.0))
                return tar.moved("r")  # restic gets nothing while tar searches a large file for holes

            copy = site.repository.put(Copy(at=at), pipe, tick)
    except RepositoryError:
        with contextlib.suppress(RaftctlError):  # it may be full
            maintain(site, link, progress, only_for_a_base=True)
        link.tell(is_maintaining=False)
        raise
    finally:
        aside.remove()
    base = site.repository.put(replace(base, copy=copy.snapshot, bytes=size, finished=round(time.time(), 6)))
    progress("waiting for the archive", None)
    link.tell(changed_at=base.finished)
    wait_until(lambda: _is_known(link.ask(), base), timeout=_SEEN_SECONDS)
    return base


def tidy(site: Site) -> None:
    """End an earlier job's CLONE, which outlives its client, and delete its copy. Raises RaftctlError."""
    with site.connect() as conn:
        copies.end_own_clones(conn)
    site.aside("base").remove()


def _is_known(order: Order | None, base: Base) -> bool:
    summary = order.summary if order else None
    return summary is not None and (summary.last_backup or 0.0) >= base.finished and summary.complete_to >= base.at


def _copy(site: Site, link: Link, aside: Aside, progress: Progress) -> tuple[str, ...]:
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
