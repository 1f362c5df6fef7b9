"""All hosts lose power under load, and one disk is destroyed.

A fast disk leaves a wrong order of sync and acknowledgement less than a millisecond to show. So each kind of cut waits
for a delicate moment, or makes one last."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from typing import Final

from raftctl.client.waiting import on_all
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import MySQLError, RaftctlError, RefusedError
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from raftctl.waiting import Deadline
from tests.chaos.absence import Absence
from tests.chaos.outcome import data_members, root_of
from tests.chaos.power import Power
from tests.chaos.schedule import Fault, Kind
from tests.support.faults.power_cuts import power_on, syncs_delayed
from tests.support.stage import Stage

RELAY_LOG_BYTES: Final = 32 << 10  # the clients fill a file in about a second
LULL_SECONDS: Final = 0.3
HANG_SECONDS: Final = 0.7  # before the cut, so that clients get their answers
ROTATION_SYNC_SECONDS: Final = 0.02
ROTATION_SYNCS: Final = 6  # of mysqld and of the flusher, after the new file exists
CHANGE_SYNC_SECONDS: Final = 0.1
BEGIN_SYNCS: Final = 8  # of the witness, from the entry until it has acknowledged a few writes
MOMENT_SECONDS: Final = 15.0  # the power fails even if its moment has not come
RETURN_SECONDS: Final = 60.0  # the same, if mysqld must start and catch up first
RETURN_SYNC_SECONDS: Final = 0.05
RETURN_COMMITS: Final = 100
CALL_SECONDS: Final = 5.0
_RELAY_LOGS: Final = "relay-bin.[0-9]*"
_STAGES: Final = ((Phase.SWITCHOVER, Phase.FAILOVER, Phase.PROMOTING), (Phase.PROMOTING,), ())


class Destruction:
    """`member`: the host whose disk is destroyed and not replaced yet, or "".

    `state` returns the cluster's state, and `switch_over` orders a switchover to a member or to any."""

    def __init__(
        self, stage: Stage, power: Power, state: Callable[[], ClusterState], switch_over: Callable[[str | None], object]
    ) -> None:
        self._stage = stage
        self._power = power
        self._state = state
        self._switch_over = switch_over
        self._until_cut = contextlib.ExitStack()
        self.absence = Absence(stage, power, state)
        self.member = ""

    def rotate_often(self) -> None:
        """Give all relay logs short files, also after a restart. A member that does not answer is left out."""
        for name in data_members(self._stage):
            login = root_of(self._stage, name)
            with contextlib.suppress(MySQLError), connect(login, timeout=CALL_SECONDS) as conn:
                conn.execute("SET PERSIST max_relay_log_size = %s", (RELAY_LOG_BYTES,))

    def strike(self, fault: Fault, victim: str, status: ClusterStatus) -> str:
        """Cut the power, destroy the disk of `victim`, and start the others. Returns what they have lost."""
        stage, primary = self._stage, status.primary
        if primary is None:
            raise RefusedError("there is no primary", reason="no-primary")
        names = stage.sandbox.layout.names
        zones = {member.name: member.zone for member in stage.sandbox.layout.members}
        replicas = sorted(
            set(data_members(stage)) - {primary},
            key=lambda name: (zones[name] == zones[primary], name == status.leader, name),
        )
        witnesses = sorted(set(names) - {primary, *replicas})
        share = fault.draw * 1000 % 1
        moments: dict[Kind, Callable[[], str]] = {
            Kind.DESTROY: lambda: "under load",
            Kind.DESTROY_IN_SYNC: lambda: self._in_sync(primary, replicas, "the replicas'"),
            Kind.DESTROY_IN_ROTATION: lambda: self._in_rotation(replicas, share),
            Kind.DESTROY_IN_SWITCHOVER: lambda: self._in_switchover(victim if victim in replicas else None, share),
            Kind.DESTROY_IN_FAILOVER: lambda: self._in_failover(primary, share),
            Kind.DESTROY_IN_SHRINK: lambda: self._in_shrink(*replicas[:2]),
            Kind.DESTROY_IN_ABSENCE: lambda: "while a witness stands in",
            Kind.DESTROY_AFTER_FAILOVER: lambda: "while the former primary is away",
            Kind.DESTROY_IN_WITNESS_SYNC: lambda: self._in_sync(primary, witnesses, "the witness's"),
            Kind.DESTROY_AS_WITNESS_BEGINS: lambda: self._as_witness_begins(witnesses, share),
            Kind.DESTROY_AS_WITNESS_ENDS: lambda: self._as_witness_ends(share),
            Kind.DESTROY_IN_RETURN: lambda: self._in_return(primary, share),
            Kind.DESTROY_WITHOUT_ZONE: lambda: "while a zone is away",
        }
        may_lag = fault.kind in (Kind.DESTROY, Kind.DESTROY_IN_ROTATION)
        with self._until_cut:
            detail = self._power.cut(
                names, fault.draw, may_lag=may_lag, may_tear=fault.tears, moment=moments[fault.kind]
            )
        self._destroy(victim)
        if self.absence.members:
            self.absence.members.clear()
            stage.sandbox.heal()
        power_on(stage, [name for name in names if name != victim])
        return detail

    def replace(self) -> None:
        """Give the host a new disk with an empty mysqld. All other hosts must be on."""
        self._stage.sandbox.start_all()
        self._stage.disks[self.member].sync()
        self.member = ""
        self.rotate_often()

    def _destroy(self, victim: str) -> None:
        """Only the logs stay, because they explain a failure."""
        self.member = victim
        for path in (self._stage.sandbox.directory / victim).iterdir():
            if not path.is_dir() or path.is_symlink():
                path.unlink()
            elif path.name != "log":
                shutil.rmtree(path)

    # --- the moments. Each returns when the power is to fail, and says what goes on then -----------------

    def _in_sync(self, primary: str, hosts: list[str], whose: str) -> str:
        """No sync of these hosts ends any more. Whatever is acknowledged from now on has one copy.

        That begins in a lull, so that no sync covers the next write by chance. That write adds a row."""
        self._until_cut.enter_context(self._session(primary, "LOCK TABLES registers READ"))
        with self._session(primary, "LOCK TABLES appended READ, accounts READ"):
            time.sleep(LULL_SECONDS)
            self._until_cut.enter_context(syncs_delayed(self._stage, hosts))
        time.sleep(HANG_SECONDS)
        return f"in {whose} syncs"

    def _in_rotation(self, replicas: list[str], share: float) -> str:
        def newest() -> list[str]:
            return [max(map(str, self._stage.data_directory(one).glob(_RELAY_LOGS)), default="") for one in replicas]

        self._until_cut.enter_context(syncs_delayed(self._stage, replicas, ROTATION_SYNC_SECONDS))
        before = newest()
        if all(newest() == before for _ in Deadline(MOMENT_SECONDS).tries(ROTATION_SYNC_SECONDS / 4)):
            return "under load"
        time.sleep(share * ROTATION_SYNCS * ROTATION_SYNC_SECONDS)
        return "in a rotation"

    def _in_switchover(self, target: str | None, share: float) -> str:
        return self._in_change(lambda: self._switch_over(target), share)

    def _in_failover(self, primary: str, share: float) -> str:
        return self._in_change(lambda: self._stage.sandbox.kill(primary, Target.MYSQLD, restart=False), share)

    def _in_change(self, begin: Callable[[], object], share: float) -> str:
        """Wait for the first phase of the change, for its promotion, or for its end. Slow syncs let each one last."""
        epoch = self._state().epoch
        self._until_cut.enter_context(syncs_delayed(self._stage, self._stage.sandbox.layout.names, CHANGE_SYNC_SECONDS))
        begin()
        wanted = (*_STAGES[int(share * len(_STAGES))], Phase.STEADY)
        state = self._await(lambda state: state.epoch != epoch and state.phase in wanted)
        if state is None:
            return "before a change of primary"
        return "just after a change of primary" if state.phase is Phase.STEADY else f"in the phase {state.phase}"

    def _in_shrink(self, trailing: str, acknowledging: str) -> str:
        """One replica receives what it cannot sync. The one that has acknowledged that fails, and must stay counted."""
        with self._session(trailing, "SET GLOBAL max_relay_log_size = 0"):  # a rotation would wait for a sync
            self._until_cut.enter_context(syncs_delayed(self._stage, [trailing]))
        time.sleep(HANG_SECONDS)
        self._stage.sandbox.kill(acknowledging, Target.MYSQLD, restart=False)
        has_left = self._await(lambda state: acknowledging not in state.sync_set)
        return f"{'after' if has_left else 'before'} a shrink of the sync set"

    def _as_witness_begins(self, witnesses: list[str], share: float) -> str:
        """Slow syncs stretch the time from the entry to the witness's mark, its log and its first answer."""
        self._until_cut.enter_context(syncs_delayed(self._stage, witnesses, CHANGE_SYNC_SECONDS))
        replicas = self.absence.needed_replicas(self._state())
        on_all(lambda name: self._stage.sandbox.kill(name, Target.MYSQLD, restart=False), replicas)
        if self._await(lambda state: bool(state.acting_witness)) is None:
            return "before a witness stands in"
        time.sleep(share * BEGIN_SYNCS * CHANGE_SYNC_SECONDS)
        return "as a witness begins"

    def _as_witness_ends(self, share: float) -> str:
        """Wait until the witness is locked out, or until it may delete its log."""
        self.absence.end()
        state = self._await(lambda state: not (state.acting_witness if share < 0.5 else state.stand_in), RETURN_SECONDS)
        if state is None:
            return "before a witness ends"
        return "as a witness ends" if state.stand_in else "just after a witness has ended"

    def _in_return(self, primary: str, share: float) -> str:
        """Slow syncs let the catch-up last. The power fails when a member has applied some of what it missed."""
        stage, missed = self._stage, self._stage.executed(primary)
        returning = self.absence.end()
        self._until_cut.enter_context(syncs_delayed(stage, returning, RETURN_SYNC_SECONDS))
        most: dict[str, int] = {}
        for _ in Deadline(RETURN_SECONDS).tries(0.05):
            for name in returning:
                with contextlib.suppress(MySQLError):
                    left = (missed - stage.executed(name)).count()
                    if not left:
                        return "after a catch-up"
                    if most.setdefault(name, left) - left > share * min(most[name] / 2, RETURN_COMMITS):
                        return "in a catch-up"
        return "before a catch-up"

    @contextlib.contextmanager
    def _session(self, member: str, statement: str) -> Iterator[None]:
        with connect(root_of(self._stage, member), connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
            conn.execute(f"USE `{self._stage.database}`")
            conn.execute(statement)
            yield

    def _await(self, condition: Callable[[ClusterState], bool], seconds: float = MOMENT_SECONDS) -> ClusterState | None:
        for _ in Deadline(seconds).tries(0.02):
            with contextlib.suppress(RaftctlError):
                if condition(state := self._state()):
                    return state
        return None
