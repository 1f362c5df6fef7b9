"""Supported server versions, and statements whose names differ between them.

raftctl needs MySQL 8.0.26 or later, because it uses these newer names:
`CHANGE REPLICATION SOURCE TO` (8.0.23), `SHOW REPLICA STATUS` (8.0.22), `rpl_semi_sync_source_*` (8.0.26)."""

from __future__ import annotations

import re
from typing import NamedTuple

from raftctl.errors import MySQLError

_LTS = ((8, 0), (8, 4), (9, 7))
_VERSION = re.compile(r"(\d+)\.(\d+)\.(\d+)")


class ServerVersion(NamedTuple):
    """A comparable MySQL version.

    Example: `ServerVersion.parse("8.4.3-3 Percona") >= (8, 4, 0)`."""

    major: int
    minor: int
    patch: int

    @classmethod
    def parse(cls, text: str) -> ServerVersion:
        """Parse the value of `@@version`.

        Raises MySQLError for MariaDB and for versions before 8.0.26."""
        match = _VERSION.match(text)
        if match is None or "mariadb" in text.lower():
            raise MySQLError(
                f"server version {text!r} is not a MySQL version",
                hint="raftctl needs MySQL or Percona Server 8.0.26 or later; MariaDB's GTIDs are different",
            )
        version = cls(*(int(number) for number in match.groups()))
        if version < MINIMUM:
            raise MySQLError(
                f"MySQL {text} is too old",
                hint=f"upgrade to {MINIMUM} or later, which has the semi-sync plugins under their new names",
            )
        return version

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"

    @property
    def reset_binary_logs(self) -> str:
        """The statement that deletes all binary logs and GTIDs (renamed in 8.2.0)."""
        return "RESET BINARY LOGS AND GTIDS" if self >= (8, 2, 0) else "RESET MASTER"

    def can_clone(self, donor: ServerVersion) -> bool:
        """Whether a server of this version can CLONE from a server of version `donor`.

        Both must be in the same series, such as 8.4. Before 8.0.37, the versions must be equal.
        https://dev.mysql.com/doc/refman/8.0/en/clone-plugin-limitations.html"""
        return self == donor or (self[:2] == donor[:2] and min(self, donor) >= (8, 0, 37))

    def can_open(self, writer: ServerVersion) -> bool:
        """Whether a server of this version starts on a data directory that `writer` has closed cleanly.

        No upgrade skips an LTS series, and only such a series allows going back.
        https://dev.mysql.com/doc/refman/8.4/en/upgrade-paths.html"""
        if self < writer:
            return self[:2] == writer[:2] and self[:2] in _LTS and self >= (8, 0, 35)
        return not any(writer[:2] < series < self[:2] for series in _LTS)


MINIMUM = ServerVersion(8, 0, 26)
