"""The shells of rule R26: the primary's shipper, the witness's keeper, and the feed of a recovery.

They stand for `controller/witness_log/`, and decide by the same functions. Each message waits in a queue until its
receiver takes a step, so anything may happen while it is on its way."""

from __future__ import annotations

import dataclasses
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import ADMIN_USER, FEED_USER, SHIPPER_UUID
from raftctl.cluster.state import Phase
from raftctl.controller.watchers.replication.witness_log import WITNESS_SECONDS
from raftctl.planner.local.circumstances import Circumstances
from raftctl.planner.local.witness_log import Mark, is_fenced, may_ship, name_of, synced
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import Reader
from raftctl.reports.witness_log import WitnessLog
from tests.simulation.cluster.controller import GAP_SECONDS, Controller
from tests.simulation.cluster.mysqld import Mysqld, Transaction, gtids_of

if TYPE_CHECKING:
    from tests.simulation.cluster.witnessed import WitnessWorld

SHIPPER = Reader(0, ADMIN_USER, "localhost", SHIPPER_UUID, acknowledges=True)


class Offer(NamedTuple):
    start: GTIDSet
    purged: GTIDSet
    has: GTIDSet


@dataclasses.dataclass(eq=False)
class Stream:
    """A shipper's connection.

    `known`: the witness's answer to the offer. `records` and `replies` carry positions in the sender's binary log."""

    sender: str
    log: int
    version: int
    offer: Offer
    known: GTIDSet | None = None
    records: deque[tuple[Transaction, int]] = dataclasses.field(default_factory=deque)
    replies: deque[int] = dataclasses.field(default_factory=deque)
    is_refused: bool = False
    is_abandoned: bool = False


class Shipper:
    """One attempt to ship. One that is told to stop may go on for a moment: only its end proves anything."""

    def __init__(self, world: WitnessWorld, host: Controller) -> None:
        assert host.state.stand_in is not None
        self._world, self._source, self._state = world, host.mysqld, host.state
        self._replicated = host.memory.high_water.held.replicated
        self._starts, self._heard_at = host.mysqld.starts, world.now
        self._stream: Stream | None = None
        self._position = 0
        self.log = host.state.stand_in.log
        self.is_stopped = False

    def work(self) -> bool:
        """Return whether it goes on."""
        world, source, stream = self._world, self._source, self._stream
        if not source.alive or source.starts != self._starts or world.now - self._heard_at > WITNESS_SECONDS:
            return False
        if self.is_stopped and (stream is None or world.rng.random() < 0.5):
            return False
        if stream is None:
            return self._open()
        if world.passes(world.keeper.name, source.name):
            if world.keeper.running:
                self._heard_at = world.now
            while stream.replies and source.answers:
                source.acknowledge(world.keeper.name, stream.replies.popleft())
            if stream.is_refused:
                return False
            if stream.known is not None and source.answers:
                source.readers[world.keeper.name] = SHIPPER
        if stream.known is not None and source.answers and world.keeper.name in source.readers:
            self._send(stream, stream.known)
        return True

    def end(self) -> None:
        self._source.readers.pop(self._world.keeper.name, None)
        if self._stream is not None:
            self._stream.is_abandoned = True

    def _open(self) -> bool:
        world, source = self._world, self._source
        if not (source.answers and world.connected(source.name, world.keeper.name)):
            return False
        kept = source.executed_set | self._state.required_gtids
        has = kept | gtids_of(commit.transaction for commit in source.waiting)
        offer = Offer(world.rules.start_of_log(self._replicated, kept), source.purged, has)
        self._stream = Stream(source.name, self.log, self._state.version, offer)
        world.keeper.arrivals.append(self._stream)
        return True

    def _send(self, stream: Stream, known: GTIDSet) -> None:
        """mysqld itself acknowledges a waiting commit that it skips, because the reader claims to have it."""
        source = self._source
        while self._position < len(source.binlog):
            transaction = source.binlog[self._position]
            self._position += 1
            if not known.has(*transaction.gtid):
                stream.records.append((transaction, self._position))
            elif any(commit.transaction == transaction for commit in source.waiting):
                source.acknowledge(self._world.keeper.name, self._position)


class Feed(Mysqld):
    """The source that a controller plays for its own mysqld. It has the witness's name, whose links it needs."""

    login = FEED_USER

    def __init__(self, keeper: Keeper, host: DataController, log: int) -> None:
        super().__init__(keeper.name, f"{keeper.name}:1", lambda *_: None)
        self._keeper, self._host, self._log = keeper, host, log
        self.binlog, self._generation = keeper.records, keeper.generation

    @property
    def answers(self) -> bool:
        is_served = self._host.feed is self and self._host.running and self._generation == self._keeper.generation
        return is_served and self._keeper.hands_out(self._log)


class DataController(Controller):
    """It stands for a controller with its `WitnessLogWatch`."""

    _world: WitnessWorld
    shipper: Shipper | None = None
    feed: Feed | None = None

    def kill(self) -> None:
        super().kill()
        self._end_shipper()
        self.feed = None

    def advance(self, limit: int) -> None:
        for _ in range(min(limit, len(self._world.log) - self.applied) or 1):
            super().advance(1)
            self._follow()
            if self.state.phase is not Phase.FAILOVER:
                self.feed = None

    def circumstances(self) -> Circumstances:
        """The model's probe takes no time, so this is as good as a reading before it."""
        return replace(super().circumstances(), ships=self.shipper is not None)

    def ship(self) -> None:
        """Let the shipper's thread work."""
        self._follow()
        if self.shipper is not None and not self.shipper.work():
            self._end_shipper()

    def _follow(self) -> None:
        state, report = self.state, self.memory.report
        is_wanted = self.confirmed and may_ship(state, self.name)
        if self.shipper is not None:
            self.shipper.is_stopped |= not (is_wanted and state.stand_in and state.stand_in.log == self.shipper.log)
        elif is_wanted and report.epoch == state.epoch and report.mysql and report.mysql.state in UP_STATES:
            self.shipper = Shipper(self._world, self)

    def _end_shipper(self) -> None:
        if self.shipper is not None:
            self.shipper.end()
            self.shipper = None


class Keeper(Controller):
    """A witness.

    On disk: `stored`, which is its mark, and the `records`. `tail` is written, but not synced.
    `is_damaged`: the log has lost records, and the keeper has yet to notice. `generation` counts the files."""

    _world: WitnessWorld

    def __init__(self, name: str, world: WitnessWorld) -> None:
        self.stored: Mark | None = None
        self.records: list[Transaction] = []
        self.tail: list[Transaction] = []
        self.logged = GTIDSet()
        self.is_damaged = self.is_full = False
        self.generation = 0
        self.arrivals: list[Stream] = []
        self._stream: Stream | None = None
        self._reply: tuple[Stream, int] | None = None  # what the sync of the tail earns
        self._is_loaded = False
        self._destroyed: set[Transaction] = set()
        super().__init__(name, world, world.rng, Mysqld(name, "", lambda *_: None))

    # --- faults ---------------------------------------------------------------------------------------

    def kill(self) -> None:
        super().kill()
        self._hang_up()
        for stream in self.arrivals:
            stream.is_refused = True
        self.arrivals, self._is_loaded = [], False

    def lose_power(self) -> None:
        self.kill()
        del self.tail[self._rng.randint(0, len(self.tail)) :]

    def damage(self, *, keep: int = 0, with_mark: bool = False) -> None:
        """Leave only the first `keep` records. A running keeper stores its mark again."""
        self._world.trace(lambda: f"FAULT the log keeps {keep} of {len(self.records)} records, {with_mark=}")
        self._destroyed |= {*self.records[keep:], *self.tail}
        self.is_damaged |= keep < len(self.records) or bool(self.tail)
        self.records, self.tail = self.records[:keep], []
        self.generation += 1
        if with_mark and not self._is_loaded:
            self.stored = None

    # --- for the checkers -----------------------------------------------------------------------------

    @property
    def has_forgotten(self) -> bool:
        """Whether it says so, or will before it testifies."""
        mark = self._world.rules.current_mark(self.stored, self._world.state, self.name)
        is_noted = self.is_damaged and mark is self.stored and self._world.rules.damaged_mark(mark).forgot
        return mark.forgot or is_noted

    def answers_for(self, transaction: Transaction) -> bool:
        stored, name = self.stored, name_of(self._world.state, self.name)
        if name is None or stored is None or stored.name != name:
            return name is not None and self.has_forgotten
        return self.has_forgotten or transaction in self.records or stored.start.has(*transaction.gtid)

    def has_logged(self, transaction: Transaction) -> bool:
        """What a fault or a person has destroyed counts as the one disk that may be lost."""
        return transaction in self.records or transaction in self._destroyed

    # --- one step -------------------------------------------------------------------------------------

    def step(self) -> None:
        self.book.attend(self._world.now, gap_max=GAP_SECONDS)
        if self.confirmed or self._is_hasty:
            self._tend()
            self._serve()
        self.seq += 1
        log, epoch = self._report(), self.state.epoch
        fenced = epoch if log and self.hands_out(log.log) else 0
        self._world.broadcast(
            MemberReport(self.name, self.seq, self.state.version, epoch, fenced_epoch=fenced, witness_log=log)
        )

    def hands_out(self, log: int) -> bool:
        """Whether this log is final."""
        name = name_of(self.state, self.name)
        is_kept = self._is_loaded and self.stored is not None and self.stored.name == name
        is_final = is_fenced(self.state, self.name) and not (self.tail or self.is_damaged)
        return self.running and self.confirmed and is_kept and is_final and name is not None and name.number == log

    @property
    def _is_hasty(self) -> bool:
        is_own = self.stored is not None and self.stored.name == name_of(self.state, self.name) is not None
        return is_own and not self._world.rules.confirms_before_accepting

    def _report(self) -> WitnessLog | None:
        if not self.confirmed or (mark := self.stored) is None:
            return None
        return WitnessLog(
            log=mark.name.number if mark.name else 0,
            start=mark.start,
            logged=self.logged,
            forgot=mark.forgot,
            is_receiving=self._stream is not None,
            trouble="it is full" if self.is_full else "",
            is_full=self.is_full,
            size_bytes=len(self.records),
        )

    def _tend(self) -> None:
        rules = self._world.rules
        mark = rules.current_mark(self.stored, self.state, self.name)
        if mark is not self.stored:
            self._hang_up()
            if self.stored and self.stored.name and self.stored.name.number in self._world.logs_given_up:
                self._destroyed.update(self.records)
            self.records, self.tail, self.logged, self.is_damaged = [], [], GTIDSet(), False
            self.generation += 1
        elif self.is_damaged:
            self._hang_up()
            mark, self.logged, self.is_damaged = rules.damaged_mark(mark), gtids_of(self.records), False
        self.stored = mark
        if self.tail and (not self._is_loaded or self._rng.random() < self._world.config.log_sync_rate):
            self._sync_tail(mark)
        self._is_loaded = True

    def _sync_tail(self, mark: Mark) -> None:
        self._world.check_log_grows()
        self.records += self.tail
        self.logged |= gtids_of(self.tail)
        self.tail, self.stored = [], synced(mark, self.logged)
        if mark.forgot and not self.stored.forgot:
            self._world.reached.add("a damaged log is filled again")
        if self._reply is not None and self._takes(stream := self._reply[0]):
            stream.replies.append(self._reply[1])
        self._reply = None

    def _takes(self, stream: Stream) -> bool:
        return not self.is_full and self._world.rules.accepts(self.state, self.name, stream.sender, stream.log)

    def _hang_up(self) -> None:
        if self._stream is not None:
            self._stream.is_refused = True
        self._stream = self._reply = None

    def _serve(self) -> None:
        if self._stream is not None and not self._takes(self._stream):
            self._hang_up()
        if self.tail:
            return
        for offered in [one for one in self.arrivals if one.version <= self.state.version]:
            self.arrivals.remove(offered)
            self._begin(offered)
        if (stream := self._stream) is None or not self._world.passes(stream.sender, self.name):
            return
        for _ in range(min(len(stream.records), self._rng.randint(1, 8))):
            transaction, position = stream.records.popleft()
            self.tail.append(transaction)
            self._reply = (stream, position)
            if not self._world.rules.syncs_log_first:
                stream.replies.append(position)
        if stream.is_abandoned and not stream.records:
            self._hang_up()

    def _begin(self, stream: Stream) -> None:
        assert self.stored is not None
        stream.is_refused = not self._takes(stream)
        if stream.is_refused:
            return
        self._hang_up()
        if (mark := self._world.rules.opened_mark(self.stored, self.logged, **stream.offer._asdict())) is None:
            stream.is_refused = True
            return
        self.stored, self._stream, stream.known = mark, stream, mark.start | self.logged
