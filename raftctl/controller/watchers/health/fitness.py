"""Check the table of requirements while the cluster runs, and decide whether this member is fit.

What can drop rows and can be set online comes with every probe, so no promotion slips between two checks. The rest is
read every few seconds, on this module's own thread and connection."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec

from raftctl.advice import Advice, joined
from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.data.emptied import EmptiedWatch
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe import running_facts
from raftctl.mysql.observe.server_facts import (
    ReplicationChannel,
    ServerFacts,
    UserTables,
    bare_facts,
    binlog_filters,
    filter_texts,
)
from raftctl.mysql.other_engines import sizes
from raftctl.mysql.other_engines.recipient import Emptied
from raftctl.mysql.other_engines.tables import FileFinder
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.data_record import DataRecord, FilterTracker, skipped_between
from raftctl.mysql.requirements.row import Others, Server
from raftctl.mysql.requirements.table import COMPARED, UNFIT, judge_running
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.refusal import REBUILD
from raftctl.reports.facts import Fitness, PathFailure, Shared, Violated
from raftctl.reports.observation import MySQLObservation, ReceiverState

replace = msgspec.structs.replace

FILE: Final = StateFile("fitness.json", DataRecord, must_be_readable=True)
CHECK_SECONDS: Final = 5.0
NAMES_MAX: Final = 5  # tables in one message
_CURRENT_SECONDS: Final = 2.0
_HANGING_SECONDS: Final = 60.0


class _Reading(NamedTuple):
    facts: ServerFacts
    filters: frozenset[str]  # those that no probe reads
    is_whole: bool  # the filters of the binary log are known
    clone: str
    other_engines: dict[str, int]  # {table: the bytes of its rows}
    read_only_schemas: int = 0
    table_sizes: dict[str, int] | None = None


class FitnessWatch(Watcher):
    """Keeps `fitness`, this member's verdict on its mysqld."""

    what = "checking the requirements"
    pause_seconds = CHECK_SECONDS
    expected, log_level = (MySQLError, OSError), logging.DEBUG

    def set_up(self) -> None:
        self.fitness = Fitness()
        self.failure: PathFailure | None = None  # why applications could not write here after a promotion
        self._schemas_equal_at = self._context.clock()
        self._record = self._saved = FILE.load(self._context.directory) or DataRecord()
        self._tracker = FilterTracker()
        self._probe = ProbeResult(0)  # the last one that succeeded
        self._reading: _Reading | None = None
        self._clone_session: int | None = None  # the probes' session in which the record was last compared with a CLONE
        self._violations: tuple[Violated, ...] = ()
        self._session = Session(self._context, on_connect=self._forget_filters)
        self._binlog_filters: tuple[tuple[str, str], ...] | None = None  # they change only at a restart
        self._ask_again_at = 0.0
        self._other_engines = FileFinder()
        self._own_shortfall, self._primarys_shortfall = sizes.Shortfall(), sizes.Shortfall()

    @property
    def last_clone(self) -> str:
        """When the CLONE began that the data come from. MySQL shows that only until any other CLONE, or a check."""
        return self._record.clone or ""

    @property
    def is_rebuildable(self) -> bool:
        """Whether a CLONE would make this member fit, and destroy nothing that only it has."""
        record, seen, reading = self._record, self._probe.observation, self._reading
        if seen is None or reading is None or record.wrote_filtered or seen.by_hand.channels:
            return False
        if self._clone_session != self._probe.session:  # mysqld may have restarted with a copy that needs no rebuild
            return False
        is_removed = bool(record.uncommon(record.applied_under)) and not record.uncommon(self._filters())
        return is_removed and not any(reading.other_engines.values())

    # --- with every probe ------------------------------------------------------------------------------

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        fitness = self.observed(probe, self._context.log.state, confirmed=known.confirmed)
        failed = known.failed_paths | ({self._context.me: self.failure} if self.failure else {})
        return replace(known, fitness=fitness, rebuildable=self.is_rebuildable, failed_paths=failed)

    def observed(self, probe: ProbeResult, state: ClusterState, *, confirmed: bool) -> Fitness:
        """Return the verdict after `probe`. Does no I/O."""
        seen, before = probe.observation, self._probe
        if seen is None:
            return self.fitness
        self._probe = probe
        is_primary = confirmed and state.primary == self._context.me and seen.writable
        self._record = self._tracker.note(self._record, seen, is_primary=is_primary)
        self._note_peers(state)
        self._note_channels(seen)
        self._note_sizes(state, seen)
        earlier = before.observation if before.session == probe.session else None
        if earlier is not None and state.phase is Phase.STEADY:
            self._note_applier(earlier, seen, state)
        if earlier is not None and (skipped := skipped_between(earlier, seen)):
            self._record = replace(self._record, skipped=str(skipped))
        if earlier is None or earlier.by_hand != seen.by_hand or self._record != self._saved:
            self.poke()
        self._judge(state)
        return self.fitness

    def _shared_by(self, member: str) -> Shared | None:
        report = self._context.reports().get(member)
        return report.fitness.shared if report is not None else None

    def _note_peers(self, state: ClusterState) -> None:
        if state.phase is Phase.UNINITIALIZED:
            return
        # A new member without the common filter must not make all replicas unfit before it can acknowledge.
        others = [name for name in state.data_members if name not in (self._context.me, *state.joining)]
        known = self._record.peers
        peers = {
            name: filters
            for name in others
            for shared in [self._shared_by(name)]
            if (filters := known.get(name) if shared is None or shared.filters is None else shared.filters) is not None
        }
        if peers != known:
            self._record = replace(self._record, peers=peers)
        if len(peers) == len(others):
            self._record = self._record.excusing_common()

    def _note_channels(self, seen: MySQLObservation) -> None:
        running = tuple(channel.name for channel in seen.by_hand.channels if channel.runs)
        if running == self._record.running_channels:
            return
        for name in sorted(set(self._record.running_channels) - set(running)):
            why = (
                f"the replication channel {name!r} no longer runs. raftctl does not start it after a restart of "
                "mysqld, and does not move it to a new primary. If it is needed, start it on the primary"
            )
            self._context.history.add(Event.CHANNEL_STOPPED, why)
        self._record = replace(self._record, running_channels=running)

    def _note_applier(self, earlier: MySQLObservation, seen: MySQLObservation, state: ClusterState) -> None:
        """Tell the history if somebody else has stopped the applier. raftctl stops it only after the receiver."""
        was, now = earlier.channel, seen.channel
        if was is None or now is None or was.receiver is not ReceiverState.ON or seen.offline_mode:
            return
        if self._reading and any(self._reading.other_engines.values()):  # see `other_engines/applier_pause.py`
            return
        me = self._context.me
        if was.applier_running and not now.applier_running and not now.applier_error_code and me not in state.drains:
            is_held = state.paused is not None
            then = "it stays stopped until `raftctl resume`" if is_held else "raftctl will start it again"
            how = "" if is_held else f". To keep it stopped, first run `raftctl member drain {me}`"
            self._context.history.add(Event.APPLIER_STOPPED, f"somebody has stopped the applier: {then}{how}")

    def _filters(self) -> frozenset[str]:
        return self._tracker.in_force | (self._reading.filters if self._reading else frozenset())

    def _judge(self, state: ClusterState) -> None:
        me, before = self._context.me, self.fitness
        must_vet = not state.engine.traits.vets_members
        is_primary = me == (state.primary or state.previous_primary)
        may_be_unfit = must_vet and me in state.data_members and not is_primary
        violations = (*self._filter_violations(state), *self._violations)
        grave = [one for one in violations if one.name in {*UNFIT, "own-filters"}]
        disabling = grave if may_be_unfit else []
        unlogged = [one for one in self._record.uncommon(self._filters()) if one.startswith("binlog")]
        self.fitness = replace(
            self._rows(is_data=me in state.data_members),
            unfit=joined("; ", (one.text for one in disabling)),
            unprotected=_unprotected(unlogged) if is_primary else "",
            violations=tuple(one for one in violations if one not in disabling),
            shared=self._share(),
            unfit_as_data="; ".join(one.text for one in grave) if must_vet and me not in state.data_members else "",
        )
        if self.fitness.unfit and not before.unfit:
            self._context.history.add(Event.UNFIT, self.fitness.unfit)
        elif before.unfit and not self.fitness.unfit and may_be_unfit:
            self._context.history.add(Event.FIT_AGAIN, "")

    def _rows(self, *, is_data: bool) -> Fitness:
        """Return the part of the verdict that says which rows this member lacks, or has alone."""
        fetcher, record = self._mysqld.watcher(EmptiedWatch), self._record
        emptied = (fetcher.lacking or record.emptied or record.smaller)[:NAMES_MAX]
        return Fitness(
            missing_rows=self._missing_rows(emptied, is_data=is_data),
            only_filtered=bool(record.applied_under_common) and not (emptied or record.skipped),
            emptied=emptied,
            fetching=fetcher.progress if fetcher.lacking and not fetcher.obstacle else "",
            forgives=bool(fetcher.lacking),
            surplus=() if fetcher.lacking else record.larger,
        )

    def _note_sizes(self, state: ClusterState, seen: MySQLObservation) -> None:
        """Compare with the primary, if a CLONE may have left one of the two short. A verdict outlasts the primary."""
        primary, own, theirs = state.primary, self._share(), self._shared_by(state.primary)
        if primary == self._context.me or not self._context.hears(primary) or own is None or theirs is None:
            return
        if own.table_sizes is None or theirs.table_sizes is None or self._clone_session != self._probe.session:
            return
        mysql, now, record = self._report.mysql, self._context.clock(), self._record
        is_current = mysql is not None and mysql.lag_seconds is not None and mysql.lag_seconds < _CURRENT_SECONDS
        more = self._primarys_shortfall.note(primary, theirs.table_sizes, own.table_sizes, now)
        if more is not None and theirs.may_be_short:  # one that lags cannot tell that the primary has as much
            record = replace(record, larger=tuple(sorted(more if is_current else {*more, *record.larger}))[:NAMES_MAX])
        elif not theirs.may_be_short:
            record = replace(record, larger=())
        flushed = {name: size for name, size in theirs.table_sizes.items() if size > 1}  # see `FileFinder.sizes`
        fewer = self._own_shortfall.note(primary, own.table_sizes, flushed if is_current else {}, now)
        is_comparable = own.may_be_short and not self._filters() and not self._mysqld.watcher(EmptiedWatch).lacking
        if fewer is not None and is_current and is_comparable and seen.is_read_only:
            record = replace(record, smaller=tuple(sorted(fewer))[:NAMES_MAX])
        self._record = record

    def _missing_rows(self, emptied: tuple[str, ...], *, is_data: bool) -> str:
        record, rebuild = self._record, REBUILD.about(self._context.me)
        if (fetcher := self._mysqld.watcher(EmptiedWatch)).lacking:
            return Advice(f"{_emptied(emptied)}: ", fetcher.obstacle or "it is fetching them")
        if emptied:
            return Advice(f"{_emptied(emptied)}. Run ", rebuild)
        if record.skipped:
            return Advice(f"lacks the rows of {record.skipped}, which somebody has added to gtid_purged. Run ", rebuild)
        deliberate = frozenset() if is_data else self._filters()  # an async member may keep what the others remove
        if removed := record.uncommon(set(record.applied_under_common) - deliberate):
            return Advice(
                f"lacks the rows that {', '.join(removed)} dropped while all data members had it. Run ", rebuild
            )
        return ""

    def _surveyed(self, clone: str | None) -> Emptied | None:
        """Return what raftctl knows of this CLONE's empty tables, None if it has not looked in time."""
        emptied = self._mysqld.watcher(EmptiedWatch).tables.record.emptied
        return emptied if emptied is not None and emptied.clone == clone else None

    def _filter_violations(self, state: ClusterState) -> Iterator[Violated]:
        me, filters = self._context.me, self._filters()
        own, earlier = self._record.uncommon(filters), self._record.uncommon(self._record.applied_under)
        rebuild = Advice("run ", REBUILD.about(me))
        if own:
            fix = joined(", then ", ("remove it, also from the option file", rebuild if earlier else ""))
            text: str = Advice(f"it has {', '.join(own)}, so it can have all GTIDs but not all rows. To fix it: ", fix)
            yield Violated("own-filters", text)
        elif earlier:
            text = Advice(
                f"it has applied transactions with {', '.join(earlier)}, so it may lack rows. To fix it: ", rebuild
            )
            yield Violated("own-filters", text)
        if (common := sorted(filters - set(own))) and len(state.data_members) > 1:
            text = (
                f"all data members have {', '.join(common)}: what that drops is not protected. It is only on the "
                "primary, and a failover or switchover loses it"
            )
            yield Violated("common-filters", text)

    def _share(self) -> Shared | None:
        reading, seen = self._reading, self._probe.observation
        if reading is None or seen is None:
            return None
        surveyed = self._surveyed(self._record.clone)
        return Shared(
            version=reading.facts.version,
            filters=tuple(sorted({*seen.by_hand.filters, *reading.filters})) if reading.is_whole else None,
            variables={name: reading.facts.variables.get(name, "") for name in COMPARED},
            uncopied_tables=tuple(table for table, has_rows in reading.other_engines.items() if has_rows)[:NAMES_MAX],
            read_only_schemas=reading.read_only_schemas,
            table_sizes=reading.table_sizes,
            may_be_short=bool(surveyed.tables or surveyed.is_short if surveyed else self._record.clone),
        )

    # --- every few seconds -----------------------------------------------------------------------------

    async def check(self) -> None:
        if (record := self._record) != self._saved:
            if await self._save(FILE, record):
                self._saved = record
            else:
                await asyncio.sleep(CHECK_SECONDS)
        session = self._probe.session
        reading = await self._in_thread(self._read)
        state, before = self._context.log.state, self.fitness
        self._reading = reading
        self._note_clone(reading, state)
        self._note_schemas(reading, state)
        if reading.clone in ("", self._record.clone):
            self._clone_session = session
        if reading.facts.variables["offline_mode"] == "OFF":  # a rebuild changes settings for its own needs
            self._violations = self._evaluate(reading, state)
        self._judge(state)
        if self.fitness != before:
            self._mysqld.poke()

    def _forget_filters(self, _: Connection) -> None:
        self._binlog_filters, self._ask_again_at = None, 0.0

    def _read(self) -> _Reading:
        conn, now = self._session.open(), self._context.clock()
        facts = running_facts.read_settings(conn)
        if self._binlog_filters is None and now >= self._ask_again_at:
            self._binlog_filters = binlog_filters(conn, facts.variables)
            if self._binlog_filters is None:  # commits wait, and each attempt leaves a session hanging
                self._ask_again_at = now + _HANGING_SECONDS
        filters = filter_texts(self._binlog_filters or ())
        if self._binlog_filters is None and self._reading is not None:
            filters = {one for one in self._reading.filters if one.startswith("binlog")}
        if facts.version.startswith("8.0."):
            filters |= running_facts.ignored_server_ids(conn)
        clone = ""
        if "clone_valid_donor_list" in facts.variables:
            clone = running_facts.completed_clone(conn)
        tables: dict[str, int] = {}
        with contextlib.suppress(PermissionError):
            tables = self._other_engines.sizes(facts.variables["datadir"])
        closed = running_facts.read_only_schemas(conn)
        return _Reading(
            facts, frozenset(filters), self._binlog_filters is not None, clone, tables, closed, sizes.summary(tables)
        )

    def _note_schemas(self, reading: _Reading, state: ClusterState) -> None:
        """The primary reads its own at another moment, so only a difference that lasts counts."""
        theirs, now = self._shared_by(state.primary), self._context.clock()
        is_candidate = state.primary != self._context.me and self._context.me in state.data_members
        most = theirs.read_only_schemas if theirs and is_candidate else None
        if most is None or reading.read_only_schemas <= most:
            self._schemas_equal_at, self.failure = now, None
        elif now - self._schemas_equal_at > 2.5 * CHECK_SECONDS:
            why = "a schema is READ ONLY there, but not on the primary; see information_schema.SCHEMATA_EXTENSIONS"
            self.failure = PathFailure(0, why, lasts=True)

    def _note_clone(self, reading: _Reading, state: ClusterState) -> None:
        """Start a new record if a CLONE has replaced the data. A new server UUID proves nothing (rule R9)."""
        record = self._record
        if reading.clone == record.clone or (not reading.clone and record.clone is not None):
            return
        if reading.clone and self._mysqld.watcher(EmptiedWatch).tables.record.before not in (None, reading.clone):
            return  # the observer is about to say what this CLONE has left out
        emptied: list[str] = []
        if reading.clone and state.primary != self._context.me and self._surveyed(reading.clone) is None:
            if state.primary not in self._context.reports():
                return  # wait until the primary has said what a CLONE leaves out
            donor = self._shared_by(state.primary)
            lacking = donor.uncopied_tables if donor else ()
            emptied = [table for table in lacking if record.clone is not None or not reading.other_engines.get(table)]
        if record.clone is not None:
            self._tracker.forget()
        self._record = record.cloned(reading.clone, emptied)
        if emptied:
            self._context.history.add(Event.TABLES_EMPTIED, _emptied(self._record.emptied))

    def _evaluate(self, reading: _Reading, state: ClusterState) -> tuple[Violated, ...]:
        me, seen = self._context.me, self._probe.observation
        if me not in state.members or seen is None:
            return ()

        def server(name: str, facts: ServerFacts) -> Server:
            # The primary is the model from which the others must not differ.
            is_model = name == (state.primary or state.previous_primary)
            variables = facts.variables | {"read_only": "OFF" if is_model else "ON"}
            facts = replace(facts, variables=variables, gtid_executed=seen.gtid_executed)
            role: MemberRole = state.members[name].role
            profile = profile_for(state.engine)
            return Server(name=name, facts=facts, profile=profile, address="", port=0, role=role, is_set_up=True)

        channels = (
            ReplicationChannel(one.name, host, int(port), runs=one.runs)
            for one in seen.by_hand.channels
            for host, _, port in [one.source.rpartition(":")]
        )
        tables = UserTables(0, not_innodb=tuple(reading.other_engines)[:NAMES_MAX])
        others = [
            server(name, bare_facts(shared.version, shared.variables))
            for name in state.members
            if name != me and (shared := self._shared_by(name))
        ]
        own = server(me, replace(reading.facts, channels=tuple(channels), tables=tables))
        return judge_running(own, Others(others, are_all=False))


def _emptied(tables: tuple[str, ...]) -> str:
    return f"lacks the rows of {', '.join(tables)}, which a CLONE has left empty"


def _unprotected(filters: list[str]) -> str:
    return f"{', '.join(filters)} keeps writes out of the binary log, so a failover loses them" if filters else ""
