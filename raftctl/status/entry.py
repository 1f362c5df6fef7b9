"""What an entry of the catalogue of problems consists of."""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Mapping

from raftctl.cluster.events import Event, Severity


class Topic(enum.StrEnum):
    """What `raftctl check` can be asked about."""

    ALL = "all"
    QUORUM = "quorum"
    PRIMARY = "primary"
    REPLICATION = "replication"
    LAG = "lag"
    CONTROLLERS = "controllers"
    BACKUP = "backup"
    SOURCE = "source"
    AVAILABILITY = "availability"  # all but `backup`, `source`, the forecast, slow members and differing variables


class Urgency(enum.Enum):
    """For how many seconds an issue must last until a message tells of it."""

    URGENT = 2.5  # a shorter one is not told, such as the restart of a controller
    TRANSIENT = 30.0  # usual for a while, such as lag
    FORGOTTEN = 21600.0  # usual during planned work that takes hours


class WaitsFor(enum.Enum):
    """What must make progress, if the advice is to wait."""

    LEADER = enum.auto()
    RAFT_LOG = enum.auto()
    MYSQLD = enum.auto()


class Loss(enum.Enum):
    """What a cluster can lose with a host, a controller or a mysqld."""

    ITSELF = "this member"
    ITS_CONTROLLER = "this member's controller"
    ITS_MYSQLD = "this member's disk, network or data"
    PRIMARY = "the primary"
    QUORUM = "the quorum"
    REQUIRED_REPLICAS = "replicas that commits need"
    SPARE_REPLICAS = "all further replicas"
    REDUNDANCY = "another member"
    VOTER = "a member that votes"
    OTHER_ZONES = "all data members outside the primary's zone"
    GROUP_COMMITS = "a group's commits"
    STAND_IN = "the witness that stands in"


class Depth(enum.IntEnum):
    """How deep a cause lies. Of a member's issues, the deepest one explains those that can follow from it."""

    CLOCK = enum.auto()
    DISK = enum.auto()
    NETWORK = enum.auto()
    DATA = enum.auto()
    COPY = enum.auto()
    WRITES = enum.auto()
    LOSS = enum.auto()  # of a host, a controller or a mysqld. The causes above also explain such a loss
    LOGIN = enum.auto()
    FITNESS = enum.auto()
    ERRANT = enum.auto()
    REPLICATION = enum.auto()
    JOINING = enum.auto()
    SPEED = enum.auto()
    LAG = enum.auto()
    READINESS = enum.auto()  # of a witness that is not needed now


class Attention(enum.IntEnum):
    """When to attend to a problem, among those of equal severity."""

    NOW = enum.auto()
    NEXT_FAULT = enum.auto()  # it is about a fault that has not happened
    LATER = enum.auto()  # it can wait until an incident is over


class Case(enum.StrEnum):
    """A form of a problem that needs other advice than its usual one."""

    CUT_OFF = "cut-off"
    EXCLUDED = "excluded"
    LOGIN_REFUSED = "login-refused"
    RESTARTS = "restarts"
    ROWS_DIFFER = "rows-differ"
    APPLIER_FAILS = "applier-fails"
    CANNOT_BE_COPIED = "cannot-be-copied"
    STATEMENT_FAILS = "statement-fails"
    CERTIFICATE = "certificate"
    NO_DONOR = "no-donor"
    NOT_RECEIVED = "not-received"
    GAP = "gap"
    BLOCKED = "blocked"
    LACKS_PRIVILEGE = "lacks-privilege"
    UNSUPPORTED = "unsupported"
    GROUP_RENAMED = "group-renamed"
    AWAITS_MEMBERS = "awaits-members"
    SETTING_KNOWN = "setting-known"
    OBJECT_KNOWN = "object-known"
    NAME_TAKEN = "name-taken"
    NOT_SET_UP = "not-set-up"
    FULL = "full"
    REFILLS = "refills"
    REBUILDS = "rebuilds"
    LEFT_TO_YOU = "left-to-you"
    DEFINED = "defined"


@dataclasses.dataclass(frozen=True)
class Form:
    """How a case differs from its entry. `when` is for the reference page. "{detail}" stands for the issue's own."""

    when: str
    advice: str
    depth: Depth | None = None
    costs: tuple[Loss, ...] = ()  # what the cluster loses by it, on any member


@dataclasses.dataclass(frozen=True)
class Entry:
    """All that raftctl knows about a code. In the texts, "{member}" stands for the member's name."""

    code: str
    _: dataclasses.KW_ONLY
    meaning: str
    severity: Severity = Severity.WARNING  # `info` is planned work: only messages tell it from a warning
    topics: tuple[Topic, ...] = ()  # besides `all` and `availability`
    stops_writes: bool = False
    hinders_writes: bool = False  # if its member is writable
    is_advisory: bool = False  # it may last on a cluster whose members all work

    advice: str = ""  # `Steps` if the leader may refuse one of them; "" if the issue's own text says what to do
    manual: str = ""  # further advice, only for the reference page
    cases: Mapping[Case, Form] = dataclasses.field(default_factory=dict)
    attention: Attention = Attention.NOW
    waits_for: WaitsFor | None = None  # it is a state of waiting, so `no-progress` reports if that does not advance
    ends_with_backlog: bool = False  # when its member has applied what it received
    blocks_return: bool = False  # its member does not return by itself

    depth: Depth | None = None  # only for a code that explains others
    still_acknowledges: bool = False  # as a cause, it takes nothing from the cluster but its redundancy
    revive: str = ""  # only for a code that says that its member is lost: how to get it back
    follows: tuple[Loss, ...] = ()  # the losses of which it is a consequence
    on_the_way_back: bool = False  # a member that was lost goes through this, so it gets no message of its own then

    urgency: Urgency = Urgency.TRANSIENT  # a critical issue is always urgent
    told_by: Event | None = None  # this event of the history makes the message instead
    begun: str = ""  # the summaries in messages; by default the words of the code
    ended: str = ""

    # Give more time to what passes by itself, or follows from an issue that has fired already.
    alert_after: str | None = ""  # by default, the severity decides; None: no alert
    alert_unless: str = ""  # a code that silences the alert
    alert_also: str = ""  # PromQL that fires it too

    @property
    def is_critical(self) -> bool:
        return self.severity is Severity.CRITICAL

    @property
    def concerns_availability(self) -> bool:
        """If not, no operation waits for the issue's end, or is refused because of it."""
        return {Topic.BACKUP, Topic.SOURCE}.isdisjoint(self.topics) and not self.is_advisory

    def belongs_to(self, topic: Topic) -> bool:
        return self.concerns_availability if topic is Topic.AVAILABILITY else topic in (Topic.ALL, *self.topics)

    @property
    def message_after_seconds(self) -> float | None:
        return None if self.told_by else (Urgency.URGENT if self.is_critical else self.urgency).value

    @property
    def can_wait(self) -> bool:
        """Whether it can wait until an incident is over."""
        return self.attention is Attention.LATER or Topic.BACKUP in self.topics

    def summary(self, member: str | None) -> str:
        words = self.code.replace("-", " ")
        return self.begun.format(member=member or "") or (f"{member}: {words}" if member else words)
