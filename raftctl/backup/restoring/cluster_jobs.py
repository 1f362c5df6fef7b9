"""The jobs of a restore of the whole cluster. `operations/cluster_restore.py` has their order.

The member gets the proven copy by CLONE, from a mysqld on loopback. So MySQL puts each file where the DBA wants it, and
encrypts it with the member's own keys."""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl import presence
from raftctl.backup.job_clock import cluster_time, remembered_boot
from raftctl.backup.jobs import Job
from raftctl.backup.link import Link
from raftctl.backup.programs import require_room
from raftctl.backup.restoring import restore
from raftctl.backup.restoring.event_statuses import Events, disable_all, events_at
from raftctl.backup.restoring.restore_point import Plan
from raftctl.backup.restoring.side_server import installed_version
from raftctl.backup.saving.archiver import Archiver
from raftctl.backup.saving.other_rows import asking
from raftctl.backup.scratch_server import SERVER_STALL_SECONDS, Progress, ScratchServer, ServerFailed
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import ForeignRepository, Route
from raftctl.backup.storage.stored import BackupHistory
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import MySQLError, RaftctlError, RefusedError
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.local import LocalHost
from raftctl.hosts.services import local_services
from raftctl.member_files import clone_mark
from raftctl.member_files.config import load_secrets
from raftctl.mysql import accounts, copies, restoring
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.erasing import clear
from raftctl.mysql.observe.files import innodb_bytes
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.other_engines import recipient
from raftctl.mysql.other_engines.stage import Stage
from raftctl.mysql.other_engines.tables import durable
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication import clone
from raftctl.mysql.replication.replica import Source
from raftctl.reports.backups import Lineage, Order
from raftctl.reports.table_files import Answer, Question
from raftctl.untrusted_files import acting_as
from raftctl.waiting import WATCHED_SECONDS, Deadline, retry

_NAME: Final = "restore"
_LOOPBACK: Final = "127.0.0.1"
_EVENTS: Final = "events.json"
_TURN_SECONDS: Final = 60.0  # for the job of an interrupted command to end
_CHECK_SECONDS: Final = 60.0
_REHEARSAL_SECONDS: Final = 15.0
_AGAIN: Final = "see mysqld's error log, and run the same command again"
_FIXED: Final = r"--loose-(lower_case_table_names|innodb_page_size|innodb_data_file_path)=(.*)"
_AS_DONOR: Final = (
    *("--skip-networking=OFF", f"--bind-address={_LOOPBACK}", "--auto-generate-certs=ON", "--offline-mode=ON"),
    *("--plugin-load-add=mysql_clone.so", "--server-id=0"),
)


class CheckFit(Job[None], frozen=True, kw_only=True):
    """Refuse if this member could not take the restored data. Changes nothing."""

    route: Route

    def run(self, site: Site, progress: Progress) -> None:
        progress("checking the version and the free space", None)
        aside, base = ScratchServer(Path(site.settings.work_dir, f"raftctl-{_NAME}"), site.mysqld), self.route.base
        if not presence.exists(aside.directory):  # else `build` checks, once the earlier copy has made room
            restore.require_fit(self.route, site.mysqld, aside.directory)
        with site.connect() as conn:
            _require_room_for(conn, base.bytes)
            here, there = _layout(copies.read_setup(conn).data), _layout(base.options)
        if causes := [f"{name} is {here[name]}, and was {was}" for name, was in there.items() if here[name] != was]:
            hint = "initialize the members' data directories with the values of the backup"
            raise RefusedError("its mysqld could not start on the backup", reason="settings", causes=causes, hint=hint)


class InspectRecipient(Job[ServerFacts], frozen=True, kw_only=True):
    """Refuse if this member has no room for `bytes` of data. Return what else decides about a CLONE. Changes nothing.

    The version is that of the installed program, because the restore restarts mysqld."""

    bytes: int

    def run(self, site: Site, progress: Progress) -> ServerFacts:
        progress("checking that all members can take the data", None)
        with site.connect() as conn:
            _require_room_for(conn, self.bytes)
            facts = restoring.clone_facts(conn)
        return replace(
            facts,
            version=str(installed_version(site.mysqld.command, site.mysqld.owner)),
            has_keyring=site.mysqld.keyring is not None,
            plugin_files=frozenset(path.name for path in Path(facts.variables["plugin_dir"]).iterdir()),
        )


def _layout(options: tuple[str, ...]) -> dict[str, str]:
    """Return the settings that no data directory can change. The names of the system tablespace's files may differ."""
    found = filter(None, (re.fullmatch(_FIXED, option) for option in options))
    return {match[1]: re.sub(r"(^|;)[^:;]*:|:max:.*", r"\1", match[2].lower()) for match in found}


def _require_room_for(conn: Connection, size: int) -> None:
    """CLONE deletes the old data first."""
    require_room(Path(variables.read(conn, "datadir")), size - innodb_bytes(conn))


class ArchiveVerdict(msgspec.Struct, frozen=True):
    """`is_foreign`: the repository refuses this cluster's transactions. `has_gap`: it could not restore them.

    `history`: the last one that the cluster has there."""

    is_foreign: bool = False
    has_gap: bool = False
    history: str = ""


class JudgeArchive(Job[ArchiveVerdict], frozen=True, kw_only=True):
    order: Order

    def run(self, site: Site, progress: Progress) -> ArchiveVerdict:
        progress("reading the repository", None)
        catalog = site.repository.catalog()
        try:
            history = catalog.history_for(self.order, time.time())
        except ForeignRepository:
            return ArchiveVerdict(is_foreign=True)
        if not history.snapshot:
            own = [
                name for name, record in catalog.histories.items() if self.order.lineage.is_same_cluster(record.lineage)
            ]
            return ArchiveVerdict(has_gap=True, history=history.parent or (own[0] if len(own) == 1 else ""))
        return ArchiveVerdict(has_gap=catalog.summary(history.history).reaches_back is None, history=history.history)


class TryWriting(Job[None], frozen=True, kw_only=True):
    """Refuse a repository that takes no writes. restic's lock is one, and leaves nothing behind."""

    def run(self, site: Site, progress: Progress) -> None:
        progress("reading the repository", None)
        try:
            site.repository.restic.run("write to", "cat", "config")
        except RefusedError as error:
            if error.reason != "locked":  # by a lost host, perhaps: `put` deals with that
                raise


class Build(Job[restore.Built], frozen=True, kw_only=True):
    """Build the copy, and prove that it opens its tables and that this member's mysqld can take it.

    `is_rehearsed`: an earlier job has done that, or the old data are gone, so that a refusal would save nothing."""

    plan: Plan
    is_rehearsed: bool = False
    falls_back: bool = True

    def run(self, site: Site, progress: Progress) -> restore.Built:
        with site.alone(_NAME, wait_seconds=_TURN_SECONDS):
            aside = site.aside(_NAME)
            earlier = restore.stand_in(site.repository, self.plan.route, aside) if self.falls_back else None
            built = earlier or restore.Built(self.plan.route)
            route = built.route

            def note_events(conn: Connection) -> None:
                events = events_at(site, route, self.plan.time, aside, conn)
                with aside.new_file(aside.directory / _EVENTS) as file:
                    file.write(to_json(events))

            def inspect(conn: Connection) -> None:
                note_events(conn)
                if self.is_rehearsed:  # but not with this new copy
                    unreadable.extend(restore.unreadable_tables(conn, progress))

            unreadable: list[str] = []
            is_built = restore.is_built(aside, route) and aside.read(aside.directory / _EVENTS)
            if not (is_built or restore.advance(site.repository, route, aside, progress, then=note_events)):
                route = self.plan.route
                built = restore.build(site.repository, route, aside, progress, falls_back=self.falls_back, then=inspect)
            built = replace(built, differences=restore.differences_of(aside))
            with site.connect() as conn:
                _require_room_for(conn, size := aside.size())
            if self.is_rehearsed:
                return replace(built, unreadable=tuple(unreadable))
            progress("checking that mysqld can take the copy", None)
            with _donor(site, aside, built.route) as (copy, donor):
                if tables := restore.unreadable_tables(copy, progress):
                    restore.mark(aside, None)  # it has a copy of the keyring, which may be mended by the next attempt
                    raise restore.UnreadableTables(built.route, tables)
                _rehearse(site, donor)
                return replace(built, bytes=size, needs_keys=built.route.base.needs_keys or copies.needs_keys(copy))


class TryOptions(Job[None], frozen=True, kw_only=True):
    """Refuse unless mysqld starts on the built copy with the `arguments` of these `members`.

    An option may need something of the data, such as a time zone or an installed component."""

    route: Route
    members: tuple[str, ...]
    arguments: tuple[str, ...]

    def run(self, site: Site, progress: Progress) -> None:
        names = ", ".join(self.members)
        progress(f"starting the copy with the options of {names}", None)
        with site.alone(_NAME, wait_seconds=_TURN_SECONDS):
            aside = ScratchServer(site.aside(_NAME).directory, site.mysqld.configured(self.arguments))
            aside.new_file(aside.log).close()  # only the errors of this start are causes
            try:
                with aside.running([one for one in self.route.base.options if re.fullmatch(_FIXED, one)]) as copy:
                    _require_planned(copy, self.route)
            except ServerFailed as error:
                raise RefusedError(
                    f"on the restored data, mysqld would not start with the options of {names}",
                    reason="options",
                    causes=error.causes,
                    hint="change that option in their option files, which needs no restart, and run the same command "
                    "again. Or choose a point at which the data had what the option needs",
                ) from None


def _rehearse(site: Site, donor: Source) -> None:
    try:
        with site.connect() as conn:
            retry(
                lambda: clone.check_clone(conn, donor, timeout=_CHECK_SECONDS),
                MySQLError,
                timeout=_REHEARSAL_SECONDS,
                every=3.0,
            )
    except MySQLError as error:
        hint = "wait for a backup or rebuild that is under way. With SELinux, turn on mysql_connect_any"
        raise RefusedError("its mysqld cannot CLONE the copy", reason="no-clone", causes=[error], hint=hint) from None


@contextlib.contextmanager
def _donor(site: Site, aside: ScratchServer, route: Route) -> Iterator[tuple[Connection, Source]]:
    """Run a mysqld on the copy, and give raftctl's account there the password of today."""
    with site.connect() as conn, socket.create_server((_LOOPBACK, 0)) as free:
        port, options = free.getsockname()[1], restoring.donor_options(conn)
    password = load_secrets(site.member.secrets_file).password(ADMIN_USER)
    with aside.running([*restore.options_at(route), *options, *_AS_DONOR, f"--port={port}"]) as copy:
        _require_planned(copy, route)
        accounts.create_admin(copy, password, profile_for(site.member.engine).admin_privileges)
        yield copy, Source(host=_LOOPBACK, port=port, user=ADMIN_USER, password=password, authority="")


def _require_planned(conn: Connection, route: Route) -> None:
    if (found := variables.gtid_executed(conn)) != route.gtids:
        causes = [f"it has {found or 'none'}", f"the plan has {route.gtids}"]
        raise RefusedError("mysqld does not have the planned transactions", reason="not-proven", causes=causes)


class Archive(Job[None], frozen=True, kw_only=True):
    """Archive all of `order.kept`; writes have stopped. Without an order: what the working cluster has kept so far.

    `is_salvage`: these data may be broken, so they must not begin a history, which would then be the newest."""

    order: Order | None = None
    is_salvage: bool = False

    def run(self, site: Site, progress: Progress) -> None:
        progress("archiving the last writes", None)
        with Link(site.member.directory, None) as link:
            order = self.order or link.ask()
        if order is None or order.executed is None:
            return
        if order.booted is None:
            order = msgspec.structs.replace(order, booted=remembered_boot(Path(site.member.directory)))
        now = cluster_time(order.booted)
        with contextlib.closing(Archiver(site)) as archiver:
            if self.is_salvage and not archiver.catalog.history_for(order, now).snapshot:
                return
            while not archiver.archive(order, at=now if self.order and not self.is_salvage else None):
                pass
            assert archiver.history is not None
            if self.order and (missing := order.kept - archiver.catalog.archived(archiver.history.history)):
                raise RefusedError(f"it lacks the transactions {missing}", reason="lacks-logs")


class BeginHistory(Job[None], frozen=True, kw_only=True):
    """Tell the repository that the cluster with this `lineage` goes on from the end of `route`."""

    lineage: Lineage
    route: Route

    def run(self, site: Site, progress: Progress) -> None:
        progress("beginning a new history in the repository", None)
        catalog = site.repository.catalog()
        # Another host's clock may have dated the others, and no time may belong to two histories.
        now = cluster_time(remembered_boot(Path(site.member.directory)))
        began = round(max([now, *map(catalog.complete_to, catalog.histories)]) + 0.001, 6)
        parent = self.route.history if self.route.history in catalog.histories else ""  # else another cluster has it
        history = BackupHistory.new(self.lineage, 0, self.route.gtids, began=began, parent=parent)
        if history.history not in catalog.histories:
            site.repository.put(history)


class Installed(msgspec.Struct, frozen=True):
    """`clone`: when the CLONE began."""

    server_uuid: str
    events: Events
    obstacles: tuple[str, ...] = ()
    clone: str = ""


class Install(Job[Installed], frozen=True, kw_only=True):
    """Replace this member's data with the copy. Neither its controller nor its watchdog may be at work.

    `disables_events`: the data are another cluster's. The controller would come too late for an event that is due."""

    route: Route
    disables_events: bool = False

    def run(self, site: Site, progress: Progress) -> Installed:
        with site.alone(_NAME, wait_seconds=_TURN_SECONDS):
            aside, directory = site.aside(_NAME), Path(site.member.directory)
            events: Events = from_json(aside.read(aside.directory / _EVENTS), Events)
            with _donor(site, aside, self.route) as (copy, donor), site.connect() as conn:
                accounts.drop_earlier_passwords(copy, [ADMIN_USER])
                accounts.keep_accounts(copy, {}, timeout=copy.timeout)  # the controller makes those of today's members
                obstacles = tuple(copies.obstacles(copy))
                if self.disables_events:
                    disable_all(copy)
                copies.drop_account(copy)
                before, process = clone.last_clone(conn), conn.server_pid()
                clone_mark.save(directory, clone_mark.CloneMark(donor=""))
                _clone(site, conn, donor, progress)
            progress("starting mysqld on the restored data", None)
            with _restarted(site, process, progress) as conn:
                last, mark = clone.clone_progress(conn), clone_mark.load(directory)
                # After an interrupted first start, MySQL reports success although the data may be damaged.
                if not (last and last.state == "Completed" and last.began != before and mark and mark.starts == 1):
                    causes = [last.error] if last and last.error else []
                    raise RaftctlError("the CLONE of the restored copy did not finish", causes=causes, hint=_AGAIN)
                _add_other_rows(site, aside, self.route, conn, progress)
                _require_planned(conn, self.route)
                clone_mark.remove(directory)
                return Installed(variables.read(conn, "server_uuid"), events, obstacles, clone.last_clone(conn))


def _add_other_rows(site: Site, aside: ScratchServer, route: Route, conn: Connection, progress: Progress) -> None:
    """The CLONE has emptied the member's tables outside InnoDB. Give them the files of the copy."""
    if not (found := durable(conn)):
        return

    def ask(question: Question) -> Answer:
        progress("installing the tables outside InnoDB", None)
        return answer(question)

    with (
        aside.running([*restore.options_at(route), copies.WITHOUT_CHANNELS]) as copy,
        asking(partial(connect, copy.endpoint, connect_timeout=_CHECK_SECONDS, timeout=copy.timeout)) as answer,
        Stage(Path(variables.read(conn, "datadir")), aside.mysqld.owner) as stage,
    ):
        recipient.carry(recipient.survey(conn, found), stage, site.connect, ask=ask, ask_slowly=ask)


def _clone(site: Site, conn: Connection, donor: Source, progress: Progress) -> None:
    clearance = clear(variables.gtid_executed(conn), accepted=True)  # the plan has named the loss
    thread = ThreadPoolExecutor(1)
    cloning = thread.submit(clone.clone_from, conn, donor, clearance, timeout=WATCHED_SECONDS)
    thread.shutdown(wait=False)  # an interrupted job does not wait for the CLONE
    progress("installing the copy", 0.0)
    stalled = Deadline(SERVER_STALL_SECONDS)
    while wait([cloning], 1.0).not_done:
        with contextlib.suppress(MySQLError), site.connect() as other:
            if now := clone.clone_progress(other):
                progress("installing the copy", min(now.bytes_done / max(now.bytes_estimated, 1), 1.0))
                stalled.note(now)
            clone.discard_prepared_xa(other)
        if stalled.has_passed:
            raise RaftctlError("the CLONE of the restored copy makes no progress", hint=_AGAIN)
    if cloning.result() is clone.AfterClone.MUST_BE_STARTED:
        raise RaftctlError("mysqld runs outside its service, and has ended", hint="run the same command again")


def _restarted(site: Site, process: int | None, progress: Progress) -> Connection:
    services = local_services(socket_path=site.member.services.socket, mysqld_unit=site.member.services.mysqld_unit)
    activity = MysqldActivity(LocalHost(site.member.node), services)
    for deadline in Deadline(SERVER_STALL_SECONDS).tries():
        progress(f"waiting: {activity.look(deadline)}", None)
        with contextlib.suppress(MySQLError):
            if (conn := site.connect()).server_pid() != process:
                return conn
            conn.close()
        if (mark := clone_mark.load(Path(site.member.directory))) and mark.starts > 1:
            break
    raise RaftctlError("mysqld does not start on the restored data", hint=_AGAIN)


class Discard(Job[None], frozen=True, kw_only=True):
    """Delete the copy. `unless_built`: keep a proven one, for the next attempt."""

    unless_built: bool = False

    def run(self, site: Site, progress: Progress) -> None:
        progress("waiting: the copy is deleted", None)
        with site.alone(_NAME, wait_seconds=_TURN_SECONDS):
            if self.unless_built and not restore.is_unfinished(site.aside(_NAME)):
                return
            place = Path(site.settings.work_dir, f"raftctl-{_NAME}")  # `site.aside` would need a running mysqld
            with contextlib.suppress(FileNotFoundError), acting_as(place.lstat().st_uid):
                shutil.rmtree(place, ignore_errors=True)
