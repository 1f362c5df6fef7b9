"""One row of the table of requirements, and the server that it judges."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftctl.cluster.state import Engine, MemberRole
from raftctl.errors import MySQLError
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.profile import EngineProfile
from raftctl.mysql.server_config import When


class Consequence(enum.StrEnum):
    """What follows if a server violates a requirement."""

    REPAIR = "repair"  # bootstrap corrects it
    NOT_PROMOTABLE = "not promotable"  # the server can replicate, but must not become the primary
    REFUSE = "refuse"  # the cluster cannot work, and only the DBA can decide what to change
    WARN = "warn"  # the cluster works, but the DBA must know


@dataclass(frozen=True, kw_only=True)
class Server:
    """A member's mysqld: what was observed, and what the cluster expects of it."""

    name: str
    facts: ServerFacts
    profile: EngineProfile
    address: str  # where other members reach it
    port: int
    role: MemberRole = MemberRole.DATA
    is_set_up: bool = False  # its host has a controller
    was_removed: bool = False  # `member remove` has closed it
    options: Mapping[str, str] = field(default_factory=dict)  # what its option files say now, if known

    def value(self, variable: str, default: str = "") -> str:
        """Return a global variable, or `default` if this server does not have it."""
        return self.facts.variables.get(variable, default)

    def number(self, variable: str) -> int:
        """Return a numeric global variable, or 0 if this server does not have it."""
        return int(self.value(variable) or 0)

    def is_on(self, variable: str) -> bool:
        return self.value(variable).upper() in ("ON", "1")

    @property
    def version(self) -> ServerVersion | None:
        """None if raftctl does not support this version."""
        try:
            return ServerVersion.parse(self.facts.version)
        except MySQLError:
            return None

    @property
    def is_in_use(self) -> bool:
        """Whether applications seem to write to the server: it is writable and has GTIDs."""
        return self.value("read_only") in ("OFF", "0") and bool(self.facts.gtid_executed)


class Others(NamedTuple):
    """The servers of the other members. `are_all`: none is missing because it could not be observed."""

    servers: Sequence[Server] = ()
    are_all: bool = True


class Seen(NamedTuple):
    """What violates a requirement, with a fix that is more exact than the row's."""

    what: str
    fix: str
    needs_only_restart: bool = False  # the option file has the right value already


Judge = Callable[[Server, Others], str | Seen | None]


@dataclass(frozen=True, kw_only=True)
class Requirement:
    """A row of the table. The reference page shows its texts.

    `name` is stable: programs read it in the findings of `raftctl doctor`. `check` is the group of findings that it
    belongs to. `violated_if` says how it is observed. `judge` returns what it sees, or None if the server complies."""

    name: str
    check: str
    consequence: Consequence
    violated_if: str
    why: str
    fix: str
    judge: Judge
    engine: Engine | None = None  # None: both engines
    when: When | None = None  # how a repair takes effect, if it is a setting
    compares: bool = False  # it needs the facts of the other members
    refuses_new: bool = False  # it only warns of a member, but a server that violates it does not become one


class Violation(NamedTuple):
    server: str
    requirement: Requirement
    seen: str
    fix: str
    needs_only_restart: bool = False

    @property
    def text(self) -> str:
        """What was seen, and why that matters."""
        joint = ": " if self.requirement.when is None else ", "
        return f"{self.seen}{joint}{self.requirement.why}"


@dataclass
class Section:
    """Rows on one subject, in the order of their definition."""

    title: str
    rows: list[Requirement] = field(default_factory=list)

    def row(self, name: str, consequence: Consequence, check: str, **fields: Any) -> Callable[[Judge], Judge]:
        """Return a decorator that adds a row with the decorated function as its judge. `fields`: see `Requirement`."""

        def add(judge: Judge) -> Judge:
            self.rows.append(Requirement(name=name, consequence=consequence, check=check, judge=judge, **fields))
            return judge

        return add


REPAIR, NOT_PROMOTABLE, REFUSE, WARN = Consequence
RUN_BOOTSTRAP = "run `raftctl bootstrap`"
