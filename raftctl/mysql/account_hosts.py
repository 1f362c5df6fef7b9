"""The hosts at which raftctl's user names have accounts on one server.

MySQL lets a login use the account whose host matches most narrowly. raftctl creates its remote accounts at `%`, so an
account of the same name at a subnet shadows them, as after an audit's RENAME USER. Therefore every host of a name
counts as raftctl's account: the lock (rule R6), the password and the privileges go to all of them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USERS_LIKE
from raftctl.mysql.connection.client import Connection

Account = tuple[str, str]  # user and host
ANYWHERE: Final = "%"
ADMIN_HOSTS: Final = ("localhost", "127.0.0.1")
_ANONYMOUS: Final = ""
_ACCOUNTS: Final = """SELECT user AS user, host AS host, account_locked AS locked FROM mysql.user
WHERE user IN (%s, %s, %s, %s) OR user LIKE %s"""


@dataclass(frozen=True)
class AccountHosts:
    """`is_locked` has an entry for each account with one of raftctl's user names, and for each anonymous account."""

    is_locked: Mapping[Account, bool]

    @classmethod
    def read(cls, conn: Connection, *, timeout: float | None = None) -> AccountHosts:
        names = (_ANONYMOUS, ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USERS_LIKE)
        rows = conn.query(_ACCOUNTS, names, timeout=timeout)
        # No other account can shadow the controller's, and its password must not work from elsewhere.
        own = [row for row in rows if row["user"] != ADMIN_USER or row["host"] in ADMIN_HOSTS]
        return cls({(row["user"], row["host"]): row["locked"] == "Y" for row in own})

    @property
    def remote_users(self) -> set[str]:
        """The user names for logins over the network that have an account at any host."""
        return {user for user, _ in self.is_locked} - {_ANONYMOUS, ADMIN_USER}

    def of(self, *users: str) -> list[Account]:
        """Return all accounts of `users`."""
        return sorted(account for account in self.is_locked if account[0] in users)

    def further(self, *users: str) -> list[Account]:
        """Return the accounts of `users` at other hosts than `%`."""
        return [account for account in self.of(*users) if account[1] != ANYWHERE]

    def unlocked(self, *users: str) -> list[Account]:
        return [account for account in self.of(*users) if not self.is_locked[account]]

    def has_lock(self, user: str) -> bool:
        """Whether `user` is locked at one host or more."""
        return any(self.is_locked[account] for account in self.of(user))

    def missing(self, users: Iterable[str]) -> list[str]:
        """Return those of `users` that have no account at `%`, sorted."""
        return sorted(user for user in users if (user, ANYWHERE) not in self.is_locked)

    def hidden_by_anonymous(self, user: str) -> list[Account]:
        """Return the accounts that `user` needs to outrank the anonymous ones: at the same host, a name wins."""
        return [(user, host) for _, host in self.further(_ANONYMOUS) if (user, host) not in self.is_locked]

    def depends_on_client(self, *users: str) -> bool:
        """Whether logins of one of `users` may reach different accounts, depending on where they come from."""
        return bool(self.further(_ANONYMOUS, *users))


def listed(accounts: Collection[Account], each: str = "") -> tuple[str, list[str]]:
    """Return the placeholders for a list of accounts in a statement, and their values. `each` follows every account."""
    return ", ".join([f"%s@%s {each}".rstrip()] * len(accounts)), [part for account in accounts for part in account]
