"""The kinds of snapshot in the repository. `catalog.py` relates them. Times are Unix seconds."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.reports.backups import BaseOrigin, Hazard, Lineage, VerificationResult
from raftctl.reports.clocks import ClockError

USUAL_KEEP_SECONDS: Final = 14 * 86400.0


class Stored(msgspec.Struct, frozen=True, kw_only=True, tag_field="kind"):
    """One of restic's snapshots. The fields are its tags, so their names never change. `snapshot` is its id."""

    snapshot: str = ""


class BackupHistory(Stored, frozen=True, kw_only=True, tag="history"):
    """It begins at the time `began`, with the transactions `gtids`. For the last four fields, see `Lineage`."""

    history: str
    began: float
    gtids: GTIDSet = GTIDSet()
    parent: str = ""
    epoch: int = 0
    cluster_id: str = ""
    founded: int = 0
    branch: str = ""
    loss_epoch: int = 0

    @classmethod
    def new(cls, lineage: Lineage, epoch: int, gtids: GTIDSet, *, began: float, parent: str = "") -> BackupHistory:
        """Two members that begin the same history give it the same name."""
        name = hashlib.sha256(f"{lineage} {epoch} {parent}".encode()).hexdigest()[:8]
        return cls(
            history=name, began=began, gtids=gtids, parent=parent, epoch=epoch, **msgspec.structs.asdict(lineage)
        )

    @property
    def lineage(self) -> Lineage:
        return Lineage(cluster_id=self.cluster_id, founded=self.founded, branch=self.branch, loss_epoch=self.loss_epoch)


class Copy(Stored, frozen=True, kw_only=True, tag="copy"):
    """A data directory as a tar file. It may be incomplete, unless a `Base` names it."""

    at: float


class Base(Stored, frozen=True, kw_only=True, tag="base"):
    """A server has started on the snapshot `copy`, and checked its tables. All of `gtids` was committed before `at`.

    `options`: what mysqld needs to open it. `emptied`: the tables whose rows it lacks. Without `has_other_engines`,
    it has only the rows of InnoDB, and `emptied` names some of the other tables, even those that keep no rows.
    `uncopyable`: those of `emptied` whose engine no base backup can carry.
    `settings`: the name of its `ServerSettings`. `rebuilt`: as in `Order`, if it has the rows of that rebuild.
    `verification`: the serial of the one that is to follow it, 0 for none.
    `mysql`, `server_uuid`: the member's. `primary_mysql`: the version that wrote the binary log at that time. A base
    backup may have only the first. `replayed`: those of `gtids` that the copy has got by a replay after its CLONE."""

    history: str
    copy: str
    at: float
    finished: float
    member: str = ""
    epoch: int = 0
    gtids: GTIDSet = GTIDSet()
    bytes: int = 0
    mysql: str = ""
    options: tuple[str, ...] = ()
    emptied: tuple[str, ...] = ()
    needs_keys: bool = False
    is_read_back: bool = False
    settings: str = ""
    time_zone: str = ""  # for a restore without raftctl
    rebuilt: float = 0.0
    verification: int = 0
    server_uuid: str = ""
    primary_mysql: str = ""
    has_other_engines: bool = False
    uncopyable: tuple[str, ...] = ()
    replayed: GTIDSet = GTIDSet()

    @property
    def cloned(self) -> GTIDSet:
        """The transactions whose rows are the member's own. Only these end a hazard."""
        return self.gtids - self.replayed

    @property
    def missed(self) -> frozenset[str]:
        """The tables whose rows it has failed to get: it could not lock them, or they were crashed."""
        return frozenset(self.emptied if self.has_other_engines else ()).difference(self.uncopyable)

    @property
    def key_holder(self) -> str:
        """The member whose keyring opens it, "" if it needs none. Each member has master keys of its own."""
        return self.member if self.needs_keys else ""

    @property
    def origin(self) -> BaseOrigin:
        return BaseOrigin(
            mysql=self.mysql,
            primary_mysql=self.primary_mysql,
            key_holder=self.key_holder,
            server_uuid=self.server_uuid,
            lacks_rows=bool(self.emptied) and not self.has_other_engines,
        )


class Unrepeatable(msgspec.Struct, frozen=True, array_like=True):
    """The transactions `first` and `last` have this hazard, and those between them may. None is from before `since`."""

    hazard: Hazard
    first: GTIDSet
    last: GTIDSet
    since: float

    def is_within(self, gtids: GTIDSet) -> bool:
        return self.first <= gtids and self.last <= gtids


class Segment(Stored, frozen=True, kw_only=True, tag="binlog"):
    """The transactions `gtids` in the order of their commits. They follow `before`, and those of the history's start.

    An archiver stores a segment again each time that it grows, under the next `serial`. restic uploads only the new
    part, and the earlier snapshots are then forgotten. So a day has few segments, however short the interval is.
    `to`: nothing else was committed before this time. `last`: the time of its last commit, which may be later.
    `statements`: how many are logged as text, such as DDL. `settings`: the name of its `ServerSettings`.
    `rebuilt`: as in `Order`. `keep`: its cluster's `backup.keep`, which other clusters of that name respect."""

    history: str
    name: str
    serial: int = 0
    position: int = 0  # how many transactions came before it: for a restore without raftctl
    member: str = ""
    epoch: int = 0
    before: GTIDSet = GTIDSet()
    gtids: GTIDSet = GTIDSet()
    to: float = 0.0
    last: float = 0.0
    bytes: int = 0
    statements: int = 0
    settings: str = ""
    rebuilt: float = 0.0
    keep: float = USUAL_KEEP_SECONDS
    sha256: str = ""  # of its content, for `expiry.py`. A segment may have no checksum
    clock_errors: tuple[ClockError, ...] = ()  # for `commit_times.py`. A segment may not list them
    is_encrypted: bool = False  # on its member, by `binlog_encryption`. A segment may not say so
    unrepeatable: tuple[Unrepeatable, ...] = ()  # a segment may not list them


class ServerSettings(Stored, frozen=True, kw_only=True, tag="settings"):
    """What decides the result of a statement, and is not in the binary log. `name` is a hash of the other fields.

    `time_zone`: the system's, as the variable TZ names it. `zone_file`: its rules, compressed and in base64, because
    another machine may have none or others. `offsets`: a hash of what mysqld has made of them.
    `components`: the URNs of INSTALL COMPONENT, in its order."""

    name: str = ""
    options: tuple[str, ...] = ()
    time_zone: str = ""
    zone_file: str = ""
    offsets: str = ""
    components: str = ""  # with spaces between them


class Verification(Stored, frozen=True, kw_only=True, tag="verification"):
    """The result of a trial restore that began with the copy `base`. `serial` gives their order, not the clocks.

    `compared_at`: the time of the base backup with which it was to be compared; 0 if it was to compare nothing.
    `server_uuid`: of the member whose copy that was. `tables`: the first that have differed.
    `awaits`: it counts as passed once a comparison from this time on has found that member equal to the primary.
    `is_finding`: this is no trial. A comparison has found that the member which made `base` had wrong rows.
    Nor is one that `is_promotion`: at `compared_at`, a member with other rows has become the primary."""

    history: str
    serial: int = 0
    at: float
    outcome: VerificationResult
    why: str = ""
    seconds: float = 0.0
    member: str = ""
    base: str = ""
    compared_at: float = 0.0
    server_uuid: str = ""
    tables: tuple[str, ...] = ()
    awaits: float = 0.0
    is_finding: bool = False
    is_promotion: bool = False


AnyStored = BackupHistory | Copy | Base | Segment | ServerSettings | Verification
