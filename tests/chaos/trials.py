"""Ask `status`, take one member or one zone away, and watch what happens. tests/chaos/claims.py judges it."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json
from raftctl.cluster.settings.zones import is_zoned
from raftctl.errors import RaftctlError
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus, IssueCode
from tests.chaos import outcome
from tests.chaos.address import STOP_SECONDS, Spell, must_go_on
from tests.chaos.claims import Claim, Destroyed, Trial, shows_survival
from tests.chaos.clients import Client
from tests.chaos.journal import DETECTED_SECONDS, NOTICED_SECONDS, Journal, Work
from tests.chaos.nemesis import Nemesis, sleep
from tests.chaos.schedule import BOOT_SECONDS, Fault, Kind, Whom
from tests.support.stage import Stage

RESUME_SECONDS: Final = 90.0  # more than failover.cooldown
RECOVERY_SECONDS: Final = 180.0  # after a destroyed disk, writes may have to wait for the rebuild of a replica
UNPROMISED_SECONDS: Final = 3.0  # where status promised nothing
READY_SECONDS: Final = 15.0
ZONE_READY_SECONDS: Final = 30.0  # for hosts to boot and catch up
STATUS_SECONDS: Final = 6.0
WAITS_SECONDS: Final = 6.0  # a cluster that says that it waits gets this long to promote somebody all the same
ASKS_SECONDS: Final = 20.0  # the same, if that would break a promise


class Trials:
    """`default_safety`: no setting of the run changes which failures the cluster survives."""

    def __init__(
        self, stage: Stage, journal: Journal, nemesis: Nemesis, clients: Sequence[Client], *, default_safety: bool
    ) -> None:
        self._stage = stage
        self._journal = journal
        self._nemesis = nemesis
        self._clients = clients
        self._default_safety = default_safety
        settings = nemesis.state().settings
        self._lease_seconds = settings.lease_ttl
        self.from_memory = settings.acknowledge_from == "memory"
        self.held: list[Trial] = []
        self.destroyed: list[Destroyed] = []
        self.spells: list[Spell] = []

    def await_claim(self, until: float) -> None:
        """Give the cluster some time to recover from the last round, so that there is a claim to judge."""
        seconds = min(READY_SECONDS, until - time.monotonic())
        outcome.wait(lambda: "" if self._stage.status().failures_tolerated else "tolerates nothing", seconds)

    def hold(self, fault: Fault, *, until: float) -> None:
        """Cause the fault, and return when writes have resumed or had their time, at the latest at `until`."""
        time.sleep(max(0.0, min(self._journal.settled_at, until) - time.monotonic()))
        if time.monotonic() + self._lease_seconds > until:
            return
        asked_at, status = time.monotonic(), self._stage.cluster.status(STATUS_SECONDS)
        with_data = sum(row.role == "data" and row.vote == "voter" for row in status.members)
        claim = Claim(
            at=asked_at,
            health=status.health.value,
            failures_tolerated=status.failures_tolerated,
            at_risk=status.at_risk.transactions,
            is_redundant=self._default_safety and status.quorum.voters >= 3 and with_data >= 2,
        )
        is_blackout = fault.kind is Kind.BLACKOUT
        has_stand_in = status.witness_log is not None and not self.from_memory
        may_need_all = status.engine == "group" or (with_data < 3 and not has_stand_in)
        if is_blackout and may_need_all:
            claim = msgspec.structs.replace(claim, failures_tolerated=0, is_redundant=False)
        patience = BOOT_SECONDS if is_blackout else UNPROMISED_SECONDS
        struck = self._nemesis.cause(fault, status)
        if struck is None or not any(row.name == struck.whom and row.via == "api" for row in status.members):
            return
        counts_from = time.monotonic() + self._lease_seconds + 1
        trial = Trial(
            claim=claim,
            fault=struck.what,
            victim=struck.whom,
            failed_at=struck.at,
            counts_from=counts_from,
            until=counts_from + (RESUME_SECONDS if claim.promises_writes else patience),
            cut_off=fault.kind is Kind.ISOLATE or fault.target is Target.HOST,
            may_wait=is_blackout and self.from_memory,
        )
        self.held.append(self._watch(trial, until))

    def destroy(self, faults: Sequence[Fault]) -> Destroyed | None:
        """Cause the faults, of which the last destroys a disk. Return when writes have resumed or had their time."""
        *before, last = faults
        self._nemesis.strike(before, until=math.inf)
        time.sleep(last.after)
        struck = self._nemesis.cause(last, self._stage.cluster.status(STATUS_SECONDS))
        if struck is None:
            return None
        on_at = time.monotonic()
        writer = self._await_writer(on_at)
        self._journal.note("writes go on" if writer else "no writes", writer, f"without the disk of {struck.whom}")
        sighting = outcome.sighting(self._stage, writer, since=on_at) if writer else None
        self.destroyed.append(Destroyed(fault=struck.what, victim=struck.whom, failed_at=struck.at, sighting=sighting))
        return self.destroyed[-1]

    def _await_writer(self, since: float) -> str:
        """Return the member that has acknowledged a write; "" if the time is up, or status asks for a person."""
        asks_since = math.inf
        while (now := time.monotonic()) < min(since + RECOVERY_SECONDS, asks_since + ASKS_SECONDS):
            for op in (client.latest for client in self._clients):
                if op and op.work is not Work.TOTAL and op.began > since:
                    return op.member
            status = self._stage.status()
            asks = _waits_for_its_primary(status) or (not status.primary and _has_damaged_log(status))
            asks_since = min(asks_since, now) if asks else math.inf
            time.sleep(0.5)
        return ""

    def lose_zone(self, faults: Sequence[Fault], *, until: float) -> None:
        """Like `hold`, for the last fault. The others are orders to the cluster, which status must know at once."""
        *orders, loss = faults
        for order in orders:
            if order.kind is Kind.SWITCHOVER:
                self._await_second_zone(until)
            self._nemesis.cause(order, self._stage.status(), unsettles=0.0)
        sleep(self._journal.harm_known_at - time.monotonic(), until)
        if loss.whom is Whom.OTHER and loss.after:  # else it is often a zone that commits do not wait for yet
            self._await_second_zone(until)
        claim, status = self._await_zone_claim(loss, min(until, time.monotonic() + ZONE_READY_SECONDS))
        if time.monotonic() > until or (struck := self._nemesis.cause(loss, status)) is None:
            return
        counts_from = max(time.monotonic() + self._lease_seconds + 1, struck.at + DETECTED_SECONDS)
        trial = Trial(
            claim=claim,
            fault=struck.what,
            victim=struck.whom,
            zone_members=self._nemesis.zones[struck.whom],
            failed_at=struck.at,
            counts_from=counts_from,
            until=counts_from + (RESUME_SECONDS if claim.promises_writes else UNPROMISED_SECONDS),
        )
        self._note_joins(status, trial)
        self.held.append(self._watch(trial, math.inf))  # the end of the run must not hide a false claim

    def _note_joins(self, status: ClusterStatus, trial: Trial) -> None:
        """Only `durability: zone` keeps a claim true while a replica in the primary's zone begins to acknowledge."""
        with contextlib.suppress(RaftctlError):
            state = self._nemesis.state()
            joined = set(state.sync_set).intersection(trial.zone_members) - set(status.durability.sync_set or ())
            if joined and state.required_acks and status.primary in trial.zone_members and not is_zoned(state):
                self._journal.note("joined after the claim", ",".join(sorted(joined)), unsettles=NOTICED_SECONDS)

    def _await_second_zone(self, until: float) -> None:
        def complaint() -> str:
            status = self._stage.status()
            return "" if any(zone.can_be_lost and status.primary in zone.members for zone in status.zones) else "none"

        outcome.wait(complaint, min(ZONE_READY_SECONDS, until - time.monotonic()))

    def _await_zone_claim(self, loss: Fault, until: float) -> tuple[Claim, ClusterStatus]:
        """Return as soon as status says that the fault's zone can be lost, at the latest at `until`.

        On a busy machine, the command is too slow to catch that moment. So most trials call the function behind it."""
        ask = self._printed_status if loss.draw * 1000 % 1 < 0.3 else self._stage.status
        denied: set[str] = set()
        while True:
            asked_at, status = time.monotonic(), ask()
            zone, claimed = self._nemesis.zone_for(loss, status), outcome.losable_zones(status)
            if zone in claimed or time.monotonic() > until:
                break
            denied = self._nemesis.zones.keys() - claimed
            time.sleep(0.1)
        claim = Claim(
            at=asked_at,
            health=status.health.value,
            failures_tolerated=status.failures_tolerated,
            at_risk=status.at_risk.transactions,
            can_be_lost=zone in claimed,
            is_fresh=zone in denied,
        )
        return claim, status

    def _printed_status(self) -> ClusterStatus:
        printed = self._stage.raftctl("status", "-o", "json")
        assert printed.stdout, printed
        return from_json(printed.stdout.encode(), ClusterStatus)

    def outlast(self, fault: Fault) -> None:
        """Leave programs of raftctl dead until a stop of writes after two leases would show."""
        status = self._stage.cluster.status(STATUS_SECONDS)
        struck = self._nemesis.cause(fault, status)
        if struck is None:
            return
        time.sleep(2 * self._lease_seconds + 2 * STOP_SECONDS)
        if status.health != "ok" or status.engine != "semi-sync" or not status.primary:
            return
        data, acks = sum(row.role == "data" for row in status.members), status.durability.required_acks or 0
        if must_go_on(fault, struck.whom, primary=status.primary, acks=acks, data=data, members=len(status.members)):
            self.spells.append(Spell(primary=status.primary, since=struck.at, until=time.monotonic()))

    def _watch(self, trial: Trial, until: float) -> Trial:
        waits_since, waited = math.inf, False
        while not (writer := self._writer(trial)) and not waited and time.monotonic() < min(trial.until, until):
            time.sleep(0.1)
            if trial.fault == Kind.BLACKOUT:
                now = time.monotonic()
                waits_since = min(waits_since, now) if _waits_for_its_primary(self._stage.status()) else math.inf
                waited = now - waits_since >= WAITS_SECONDS
        sighting = None
        if writer and trial.claim.promises_data:
            since = trial.counts_from if trial.zone_members else trial.claim.at
            with contextlib.suppress(RaftctlError):
                sighting = outcome.sighting(self._stage, writer, since=since)
        timed_out = not writer and time.monotonic() >= trial.until
        self._journal.note("writes go on" if writer else "no writes", writer, f"without {trial.victim}")
        if timed_out and trial.claim.promises_writes:
            outcome.snapshot(self._stage, self._journal.directory / f"false-claim-{len(self.held) + 1}.json")
            self._journal.note("status", "", outcome.describe(self._stage.status()))
        return msgspec.structs.replace(
            trial, until=time.monotonic(), timed_out=timed_out, sighting=sighting, waited=waited
        )

    def _writer(self, trial: Trial) -> str:
        """Return the member that acknowledges writes now, or ""."""
        latest = (client.latest for client in self._clients)
        return next((op.member for op in latest if op and shows_survival(op, trial)), "")


def _has_damaged_log(status: ClusterStatus) -> bool:
    return status.witness_log is not None and status.witness_log.is_damaged


def _waits_for_its_primary(status: ClusterStatus) -> bool:
    """Whether status says that members have forgotten (rule R13), and how to go on without the primary."""
    has_forgotten = any(issue.code == IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN for issue in status.issues)
    survivors = (issue.text.partition("raftctl force-members ")[2] for issue in status.issues)
    return has_forgotten and any(text.startswith(tuple(row.name for row in status.members)) for text in survivors)
