"""Regularly do what a failover would ask of this member, without harm (rule R17).

That is a new login and a write at its own mysqld, and a request for the binary log at each other data member, with the
real account and the real GTID set."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.controller.mysqld_unit.pre_start_protocol import remembered
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.health.progress import ProgressWatch
from raftctl.errors import MySQLError
from raftctl.mysql.account_hosts import AccountHosts
from raftctl.mysql.accounts import missing_grants, remote_users, replication_user
from raftctl.mysql.binlog.reader import BinlogError
from raftctl.mysql.binlog.unacknowledged import last_file
from raftctl.mysql.connection.certificates import trusting
from raftctl.mysql.connection.client import Connection, Endpoint, at_admin_port, connect
from raftctl.mysql.connection.errors import LACKS_PRIVILEGE, AccessDenied
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.server_facts import may_read_accounts, missing_privileges
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication import relay_log
from raftctl.mysql.replication.dump_request import ask_for_binary_log, surely_serves
from raftctl.planner.evidence.verdict import BUSY_SECONDS
from raftctl.planner.local.actions import RepairAccounts
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import BROKEN_RELAY_LOG, NO_BINARY_LOG, MySQLState, PathFailure
from raftctl.reports.observation import CLIENT_ERRORS

ROUND_SECONDS: Final = 15.0
ASKED_SECONDS: Final = 3.0  # while somebody asks for the status
RETRY_SECONDS: Final = 1.0
LASTS_SECONDS: Final = 3.0  # a shorter failure is not shown: raftctl may be repairing it
CALL_SECONDS: Final = 2.0
_TEXT_MAX: Final = 400
# The account is missing, mysqld has none for other hosts at all, the account is locked, or it has no grants.
_NOT_MADE_YET: Final = frozenset({1045, 1130, 3118, LACKS_PRIVILEGE})
_SETTLED: Final = frozenset({MySQLState.PRIMARY, MySQLState.REPLICA})


class RehearsalWatch(Watcher):
    """`failed` has the paths that failed at the last attempt, by the name of the source."""

    what = "rehearsing a failover"
    pause_seconds = RETRY_SECONDS

    def set_up(self) -> None:
        self.failed: dict[str, PathFailure] = {}
        self._failing_since: dict[str, float] = {}
        self._tried_at: dict[str, float] = {}
        self._passed_at: dict[str, float] = {}  # when the last attempt began, if it passed
        self._asked_at = float("-inf")
        self._version = self._turn = 0
        self._own_locks: set[str] = set()  # members whose accounts raftctl itself may have left locked on this mysqld

    def add_facts(self, known: Circumstances, _: ProbeResult) -> Circumstances:
        return msgspec.structs.replace(known, failed_paths=known.failed_paths | self.failed)

    def decided(self) -> None:
        """A replica keeps the locks that it had as the primary, that a CLONE brought, or that new accounts got."""
        state = self._context.log.state
        if state.primary == self._context.me and self._mysqld.memory.proofs.locked == state.locked:
            self._own_locks = set(state.locked)
        elif not self._has_accounts(state):
            self._own_locks.update(state.locked)

    def repaired(self, repair: RepairAccounts) -> bool:
        """Record a repair. Return whether it has only lifted raftctl's own locks, so that nothing was broken."""
        is_routine = repair.only_unlock and self._own_locks.issuperset(repair.members)
        self._own_locks.difference_update(repair.members)
        return is_routine

    async def is_outdated(self, repair: RepairAccounts, state: ClusterState) -> bool:
        """Whether the accounts work by now. The others may have tried them while this controller was making them."""
        me, reports = self._context.me, self._context.reports()
        told = [reports[member].failed_paths.get(me) for member in repair.members if member in reports]
        if repair.own or me not in state.certificates or any(one and one.code not in _NOT_MADE_YET for one in told):
            return False

        def works(member: str) -> bool:
            try:
                self._log_in(state, me, replication_user(member)).close()
            except MySQLError:
                return False
            return True

        if not all(await asyncio.gather(*(in_own_thread(partial(works, member)) for member in repair.members))):
            return False
        return not await in_own_thread(partial(self._may_be_shadowed, repair.members))

    def _may_be_shadowed(self, members: tuple[str, ...]) -> bool:
        """Whether their logins may reach another account than a login from this host, which then proves nothing."""
        own = dataclasses.replace(self._context.endpoint, program=WATCHER)
        try:
            with connect(own, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                return AccountHosts.read(conn).depends_on_client(*map(replication_user, members))
        except MySQLError:  # a repair would fail too; the refusal is reported again
            return False

    def _has_accounts(self, state: ClusterState) -> bool:
        return self._mysqld.memory.proofs.accounts == state.accounts

    def asked(self) -> None:
        """Record that somebody wants to know the status, so that the next answer is fresher."""
        self._asked_at = self._context.clock()

    def passed(self) -> dict[str, float]:
        """Return `MemberFacts.rehearsed`."""
        now = self._context.clock()
        return {source: now - at for source, at in self._passed_at.items()}

    async def check(self) -> None:
        state, before = self._context.log.state, self.failed
        if state.phase is not Phase.STEADY:
            return  # the change of primary uses the last results, and must not wait for new ones
        if state.version != self._version:
            self._version, self._tried_at = state.version, {}
        sources, began = self._sources(state), self._context.clock()
        due = [source for source in sources if self._is_due(source)]
        if self._context.me in due and self._context.me in state.data_members:
            self._mysqld.watcher(ProgressWatch).test_write()
        results = await asyncio.gather(*(in_own_thread(partial(self._try, state, source)) for source in due))
        if self._context.log.state.version == state.version:
            self._note(dict(zip(due, results, strict=True)), self._sources(state), began)
        if self.failed != before:
            self._mysqld.poke()

    def _sources(self, state: ClusterState) -> list[str]:
        """Return the members to try. A source that is down or joining has a problem of its own."""
        me = self._context.me
        if me not in state.members or me in state.locked:
            return []
        own, reports = self._report.mysql, self._context.reports()
        if own is None or own.observation is None or own.state not in UP_STATES:
            return []
        others = [m for m in state.data_members if m != me and m in state.certificates and self._context.hears(m)]
        settled = {m for m in others if (mysql := reports[m].mysql) and mysql.state in _SETTLED}
        unanswering = {m for m in others if m == state.primary and reports[m].unanswered_seconds >= BUSY_SECONDS}
        return [me, *(m for m in others if m in settled | unanswering)]

    def _is_due(self, source: str) -> bool:
        now, at = self._context.clock(), self._tried_at.get(source, float("-inf"))
        pause = ASKED_SECONDS if self._asked_at > at else ROUND_SECONDS
        if source in self._failing_since:
            seconds, failure = now - self._failing_since[source], self.failed.get(source)
            # A login without an answer may go on waiting in mysqld, and MySQL blocks a host after many of them.
            is_unanswered = failure is not None and failure.lasts and failure.code in CLIENT_ERRORS
            pause = min(ROUND_SECONDS, seconds / 2) if is_unanswered else min(pause, seconds / 10)
        return now - at >= pause

    def _note(self, results: dict[str, MySQLError | None], sources: list[str], began: float) -> None:
        now, failed = self._context.clock(), dict(self.failed)
        for source, error in results.items():
            self._tried_at[source] = now
            failed.pop(source, None)
            if error is None:
                self._failing_since.pop(source, None)
                self._passed_at[source] = began
                continue
            self._passed_at.pop(source, None)
            seconds = now - self._failing_since.setdefault(source, now)
            failure = PathFailure(error.code or 0, str(error)[:_TEXT_MAX], lasts=seconds >= LASTS_SECONDS)
            if seconds or not failure.is_about_account:  # its controller may just be unlocking or creating it
                failed[source] = failure
        self.failed = {source: failure for source, failure in failed.items() if source in sources}
        self._failing_since = {source: at for source, at in self._failing_since.items() if source in sources}
        self._tried_at = {source: at for source, at in self._tried_at.items() if source in sources}

    def _try(self, state: ClusterState, source: str) -> MySQLError | None:
        try:
            if source == self._context.me:
                self._try_own(state)
            else:
                self._try_source(state, source)
        except MySQLError as error:
            return error
        return None

    def _try_source(self, state: ClusterState, source: str) -> None:
        user = replication_user(self._context.me)
        with self._log_in(state, source, user) as conn:
            if not self._follows(state) or surely_serves(conn, self._holdings(source)):
                return
        with self._log_in(state, source, user) as conn:
            ask_for_binary_log(conn, self._holdings(source))

    def _follows(self, state: ClusterState) -> bool:
        """A member that is still joining needs its account, but may get its data by CLONE."""
        own = self._report.mysql
        return self._context.me in state.sync_set or (own is not None and own.state in _SETTLED)

    def _try_own(self, state: ClusterState) -> None:
        own, seen = dataclasses.replace(self._context.endpoint, program=WATCHER), self._report.observation
        with _as_controller(state, own) as conn:
            try:
                if seen is not None and seen.semi_sync.replica_status:
                    relay_log.locate(conn).check()
            except OSError as error:
                code = BROKEN_RELAY_LOG if isinstance(error, FileNotFoundError) else 0
                raise MySQLError(f"its relay log cannot be synced: {error.strerror or error}", code=code) from None
        try:  # the others do not notice this if mysqld answers their request from an older file
            if (files := remembered(self._context.directory)) and not last_file(files).lstat().st_size:
                raise OSError("it is empty")
        except (OSError, BinlogError) as error:
            raise MySQLError(f"its newest binary log cannot be read: {error}", code=NO_BINARY_LOG) from None
        self._try_next_account(state, own)

    def _try_next_account(self, state: ClusterState, own: Endpoint) -> None:
        """The accounts on which no failover depends take turns."""
        users = (ADMIN_USER, *local_users(state.engine, self._context.me))
        user = users[self._turn % len(users)]
        try:
            if user == ADMIN_USER and own.admin_port and (port := own.admin_port()):
                _as_controller(state, at_admin_port(own, port)).close()
            elif user != ADMIN_USER and self._context.me in state.certificates and self._has_accounts(state):
                self._log_in(state, self._context.me, user).close()
        except MySQLError as error:
            if PathFailure(error.code or 0, "").is_about_account:
                raise
        self._turn += 1

    def _log_in(self, state: ClusterState, server: str, user: str) -> Connection:
        uids = remote_users({name: member.uid for name, member in state.members.items()})
        host, port = self._context.locate(state.members[server].mysql or "")
        password = self._context.password(user, uids[user])
        endpoint = Endpoint(
            user=user, password=password, host=host, port=port, tls=trusting(state.certificates[server])
        )
        return _with_privileges(
            endpoint, lambda conn: missing_grants(conn, profile_for(state.engine).replication_privileges)
        )

    def _holdings(self, source: str) -> GTIDSet:
        """Before a member follows, it commits the harmless transactions that it lacks (`errant_repair`)."""
        return self._report.transactions | self._context.reports()[source].harmless


def local_users(engine: Engine, me: str) -> tuple[str, ...]:
    """Return the remote accounts on this mysqld that no other member tries. In a group, mysqld connects to itself."""
    return FENCER_USER, READER_USER, *((replication_user(me),) if not engine.traits.uses_channel else ())


def _as_controller(state: ClusterState, endpoint: Endpoint) -> Connection:
    needed = profile_for(state.engine).admin_privileges  # a failover needs no others

    def missing(conn: Connection) -> list[str]:
        names = [name for name in missing_privileges(conn, needed) if name in needed]
        return names if may_read_accounts(conn) else [*names, "SELECT on mysql.user"]

    return _with_privileges(endpoint, missing)


def _with_privileges(endpoint: Endpoint, missing: Callable[[Connection], list[str]]) -> Connection:
    """Log in. Raises MySQLError, also if the account lacks a privilege."""
    with contextlib.ExitStack() as on_error:
        conn = on_error.enter_context(connect(endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS))
        if names := missing(conn):
            raise AccessDenied(f"the account {endpoint.user} lacks {', '.join(names)}", code=LACKS_PRIVILEGE)
        on_error.pop_all()
    return conn
