"""Let replication follow a member's name to another address of the same machine (rule R24).

The controller there listens on every address, but mysqld only on its `bind_address`. So this member keeps calling the
former address until it has found mysqld at the new one."""

from __future__ import annotations

import asyncio
import enum
import logging
from functools import partial
from typing import Final

from raftctl.backoff import Backoff
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Watcher
from raftctl.errors import MySQLError
from raftctl.host_port import split_address
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.certificates import trusting
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.connection.errors import ServerGone, UnknownServer
from raftctl.reports.observation import CLIENT_ERRORS

logger = logging.getLogger(__name__)

LOOK_SECONDS: Final = 0.5
PAUSE_SECONDS_MAX: Final = 15.0
LOGIN_SECONDS: Final = 2.0


class Login(enum.Enum):
    WORKS = enum.auto()
    DENIED = enum.auto()  # mysqld answers, but the account is locked, for example
    CLOSED = enum.auto()  # nobody listens
    UNANSWERED = enum.auto()  # or answered by another server


def may_move(*, new: Login, former: Login) -> bool:
    """While mysqld is down, nothing tells at which of the two addresses it will listen."""
    if new is Login.DENIED:
        return former in (Login.CLOSED, Login.UNANSWERED)
    return new is Login.WORKS


class MovedNameWatch(Watcher):
    what = "following the members' names"
    checks_at_start = True

    def set_up(self) -> None:
        self._backoff = Backoff(LOOK_SECONDS, PAUSE_SECONDS_MAX)

    async def check(self) -> None:
        members = self._context.members().values()
        servers = {member.name: split_address(member.mysql) for member in members if member.mysql}
        hosts = [self._context.addresses.of(split_address(member.raft)[0]) for member in members]
        for witness in hosts:
            if witness.host not in {host for host, _ in servers.values()}:
                witness.mysqld_lags = False
        logins = await asyncio.gather(*(self._follow(name, *place) for name, place in servers.items()))
        if {Login.DENIED, Login.UNANSWERED}.isdisjoint(logins):  # MySQL delays or blocks a host after many of those
            self._backoff.reset()
        self.pause_seconds = self._backoff.failed() if any(one.is_name for one in hosts) else PAUSE_SECONDS_MAX

    async def _follow(self, member: str, host: str, port: int) -> Login | None:
        """Return the result of the login at the new address, None if there was nothing to try."""
        found = self._context.addresses.of(host)
        if not found.mysqld_lags:
            return None
        new, former = found.current, found.former
        at_new = await in_own_thread(partial(self._log_in, member, new, port))
        at_former = Login.WORKS
        if at_new is Login.DENIED:
            at_former = await in_own_thread(partial(self._log_in, member, former, port))
        if may_move(new=at_new, former=at_former) and found.current == new:
            logger.info("the mysqld of %s is now called at %s instead of %s", member, new, former)
            found.mysqld_lags = False
            self._mysqld.poke()
        return at_new

    def _log_in(self, member: str, host: str, port: int) -> Login:
        me = self._context.members().get(self._context.me)
        certificate = self._context.log.state.certificates.get(member)
        if me is None or certificate is None:
            return Login.CLOSED
        user = replication_user(me.name)
        password = self._context.password(user, me.uid)
        endpoint = Endpoint(user=user, password=password, host=host, port=port, tls=trusting(certificate))
        try:
            connect(endpoint, connect_timeout=LOGIN_SECONDS, timeout=LOGIN_SECONDS).close()
        except ServerGone:
            return Login.CLOSED
        except MySQLError as error:
            is_from_mysqld = error.code and error.code not in CLIENT_ERRORS and not isinstance(error, UnknownServer)
            return Login.DENIED if is_from_mysqld else Login.UNANSWERED
        return Login.WORKS
