"""The clients. Each writes, reads and records in its own thread, during all faults.

A client that *follows* tries the members until one accepts a write. It does not ask who is primary, so it finds a wrong
server that accepts writes. A client that is *stuck* knows only one member, or only the VIP."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import ClassVar, Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import LockWaitTimeout, ReadOnly, StatementTimeout
from raftctl.waiting import wait_until
from tests.chaos.journal import Journal, Operation, Outcome, Work

CONNECT_SECONDS: Final = 1.0
CALL_SECONDS: Final = 2.0
STUCK_PAUSE_SECONDS: Final = 0.2  # after a refusal, for one that has nowhere else to go
MARK_SECONDS: Final = 3.0
LULL_SECONDS: Final = 0.5  # at most
NUMBERS_PER_CLIENT: Final = 10**9
ACCOUNTS: Final = 10
BALANCE: Final = 1000
REGISTERS: Final = 5
_DEADLOCK: Final = 1213  # ER_LOCK_DEADLOCK: rolled back

TABLES: Final = (
    "CREATE TABLE appended (id BIGINT AUTO_INCREMENT PRIMARY KEY, number BIGINT NOT NULL, KEY (number)) ENGINE=InnoDB",
    "CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL) ENGINE=InnoDB",
    (
        "CREATE TABLE ledger (id BIGINT AUTO_INCREMENT PRIMARY KEY, number BIGINT NOT NULL, payer INT NOT NULL,"
        " payee INT NOT NULL, amount BIGINT NOT NULL, KEY (number)) ENGINE=InnoDB"
    ),
    "CREATE TABLE registers (id INT PRIMARY KEY, value BIGINT NOT NULL) ENGINE=InnoDB",
    f"INSERT INTO accounts VALUES {', '.join(f'({n}, {BALANCE})' for n in range(ACCOUNTS))}",
    f"INSERT INTO registers VALUES {', '.join(f'({n}, 0)' for n in range(REGISTERS))}",
)


class Client(threading.Thread):
    """`number` is unique in the run. `stuck`: the only member that it knows, or "".

    `pause`: seconds between two operations, on average.
    `behind`: if its address is the VIP, the names of the members by their own addresses."""

    work: ClassVar[Work]
    title: ClassVar[str] = ""
    stuck_pause: ClassVar[float] = STUCK_PAUSE_SECONDS

    def __init__(
        self,
        *,
        number: int,
        members: Mapping[str, Endpoint],
        database: str,
        directory: Path,
        seed: int,
        stuck: str,
        pause: float,
        behind: Mapping[str, str] | None = None,
    ) -> None:
        name = f"{self.title or self.work.value}-{number}" + (f"-{stuck}" if stuck else "")
        super().__init__(name=name, daemon=True)
        self._members = {stuck: members[stuck]} if stuck else dict(members)
        self._database = database
        self._journal = Journal(directory / f"client-{name}.jsonl")
        self.random = random.Random(f"{seed} {name}")
        self._order = list(self._members)
        self._stuck = bool(stuck)
        self._pause = pause
        self._behind = behind
        self._member = ""  # that answers in this session
        self._number = number * NUMBERS_PER_CLIENT
        self._conn: Connection | None = None
        self._may_be_done = False
        self._gtid = ""
        self._ending = threading.Event()
        self.rests_until = 0.0
        self.is_busy = False
        self.slowness = 1.0  # a factor for its pauses
        self.acknowledged = 0
        self.refused = 0  # by a read-only server
        self.latest: Operation | None = None  # that succeeded

    def end(self) -> None:
        """Ask it to stop after the current operation."""
        self._ending.set()

    def perform(self, conn: Connection, number: int) -> tuple[int, int]:
        """Do one operation and return its key and what it read.

        Call `committing` before anything that may take effect."""
        raise NotImplementedError

    def committing(self) -> None:
        """After this, an error does not tell whether the operation took effect."""
        self._may_be_done = True

    def run(self) -> None:
        while not self._ending.is_set():
            if self._conn is None and not self._connect():
                self._ending.wait(self.stuck_pause if self._stuck else self._pause)
                continue
            if time.monotonic() >= self.rests_until:
                self._attempt()
            self._ending.wait(self.random.expovariate(1 / self._pause) * self.slowness)

    def _connect(self) -> bool:
        try:
            self._conn = connect(self._members[self._order[0]], connect_timeout=CONNECT_SECONDS, timeout=CALL_SECONDS)
            self._conn.execute(f"USE `{self._database}`")
            self._conn.execute("SET SESSION innodb_lock_wait_timeout = 1, lock_wait_timeout = 1")
            self._conn.execute("SET SESSION transaction_read_only = DEFAULT")  # as for any client but raftctl
            self._member = self._order[0]
            if self._behind:
                self._member = self._behind[self._conn.scalar("SELECT @@GLOBAL.report_host")]
        except MySQLError:
            self._leave()
            return False
        return True

    def _leave(self) -> None:
        """Close the session and try the next member."""
        if self._conn is not None:
            self._conn.close()
        self._conn = None
        self._order.append(self._order.pop(0))

    def _attempt(self) -> None:
        assert self._conn is not None
        self._number += 1
        self._may_be_done, self._gtid = False, ""
        member, began, key, saw, error = self._member, time.monotonic(), 0, 0, ""
        outcome, waited = Outcome.OK, False
        self.is_busy = True
        try:
            key, saw = self.perform(self._conn, self._number)
        except MySQLError as failure:
            refused = isinstance(failure, ReadOnly | LockWaitTimeout) or failure.code == _DEADLOCK
            outcome = Outcome.UNKNOWN if self._may_be_done and not refused else Outcome.FAILED
            error = str(failure)
            waited = isinstance(failure, StatementTimeout | LockWaitTimeout) or failure.code == _DEADLOCK
            self.refused += isinstance(failure, ReadOnly)
            key, saw = self.intended()
        operation = Operation(
            client=self.name,
            work=self.work,
            member=member,
            began=began,
            ended=time.monotonic(),
            outcome=outcome,
            number=self._number,
            key=key,
            saw=saw,
            error=error,
            waited=waited,
            gtid=self._gtid,
        )
        self.is_busy = False
        self._journal.write(operation)
        if outcome is Outcome.OK:
            self.latest = operation
            self.acknowledged += self.work is not Work.TOTAL
            return
        self._leave()
        self._ending.wait(self.stuck_pause if self._stuck else 0)

    def intended(self) -> tuple[int, int]:
        """Return key and value that the failed operation had read."""
        return 0, 0


class Appender(Client):
    work = Work.APPEND

    def perform(self, conn: Connection, number: int) -> tuple[int, int]:
        self.committing()
        conn.execute("INSERT INTO appended (number) VALUES (%s)", (number,))
        return 0, 0


class RootJob(Appender):
    """A job that runs as root on every host. Neither read_only nor offline_mode stops it, only super_read_only."""

    title = "root-job"
    stuck_pause = 0.07


class Marker(Appender):
    """Lets the `others` rest for a moment, and writes alone. So it learns its GTID, and no write is under way."""

    title = "marker"
    others: Sequence[Client] = ()

    def _attempt(self) -> None:
        for other in self.others:
            other.rests_until = time.monotonic() + LULL_SECONDS
        wait_until(lambda: not any(other.is_busy for other in self.others), timeout=0.7 * LULL_SECONDS, every=0.005)
        super()._attempt()
        for other in self.others:
            other.rests_until = 0.0
        self.rests_until = time.monotonic() + MARK_SECONDS

    def perform(self, conn: Connection, number: int) -> tuple[int, int]:
        before = GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed"))
        super().perform(conn, number)
        new = GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed")) - before
        self._gtid = str(new) if new.count() == 1 else ""
        return 0, 0


class Teller(Client):
    """Moves money. The total of all accounts never changes."""

    work = Work.TRANSFER

    def perform(self, conn: Connection, number: int) -> tuple[int, int]:
        payer, payee = self.random.sample(range(ACCOUNTS), 2)
        amount = self.random.randint(1, 20)
        conn.execute("START TRANSACTION")
        for account in sorted((payer, payee)):  # one order, so that clients do not deadlock
            change = amount if account == payee else -amount
            conn.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", (change, account))
        conn.execute(
            "INSERT INTO ledger (number, payer, payee, amount) VALUES (%s, %s, %s, %s)", (number, payer, payee, amount)
        )
        self.committing()
        conn.execute("COMMIT")
        return 0, 0


class Auditor(Client):
    """Adds up all accounts on any member: transactions are never half visible."""

    work = Work.TOTAL

    def perform(self, conn: Connection, number: int) -> tuple[int, int]:
        total = int(conn.scalar("SELECT SUM(balance) FROM accounts"))
        if self.random.random() < 0.2:
            self._order.append(self._order.pop(0))
            conn.close()
            self._conn = None
        return 0, total


class Changer(Client):
    """Reads a register and replaces its value in one transaction.

    Values are unique, so the reads form a chain."""

    work = Work.CHANGE
    _read = (0, 0)

    def perform(self, conn: Connection, number: int) -> tuple[int, int]:
        key = self.random.randrange(REGISTERS)
        self._read = key, 0
        conn.execute("START TRANSACTION")
        saw = int(conn.scalar("SELECT value FROM registers WHERE id = %s FOR UPDATE", (key,)))
        self._read = key, saw
        conn.execute("UPDATE registers SET value = %s WHERE id = %s", (number, key))
        self.committing()
        conn.execute("COMMIT")
        return key, saw

    def intended(self) -> tuple[int, int]:
        return self._read
