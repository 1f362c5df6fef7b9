"""The primary's own comparisons (rule R27), on three replicating servers. The test stands in for the controllers."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable, Mapping

import pytest
from msgspec.structs import replace

from raftctl.checksum import job, table
from raftctl.checksum.filters import may_drop
from raftctl.checksum.job import Interrupted, Job, Progress
from raftctl.checksum.members import Roles
from raftctl.checksum.questions import AnyQuestion, Digest, Local, Question
from raftctl.cluster.codec import from_json, pack, to_json, unpack
from raftctl.cluster.commands import CompareSoon, RecordComparison
from raftctl.cluster.comparisons import Drift, Occasion, Unlike
from raftctl.cluster.state import ClusterState
from raftctl.mysql.checksum import prepare
from raftctl.mysql.observe.server_facts import _replication_filters, filter_texts
from raftctl.mysql.rewrites import list_older_tables, list_tables
from raftctl.mysql.table_definitions import TableName
from raftctl.planner.members.comparisons import Participants
from tests.integration.checksum.test_comparison import Servers, filled, servers, started  # noqa: F401 (fixtures)
from tests.support.builders.differences import failed_over, found, proven
from tests.support.builders.planner_builders import a_state, applied
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


class Encoded(Local):
    """Each question and each answer takes the form that it has between two controllers."""

    asked: Callable[[Question], None]

    def ask(self, question):
        self.asked(question)
        return unpack(pack(unpack(pack(question), AnyQuestion).on(self.conn)), question.ANSWER)


@dataclasses.dataclass
class Controllers:
    servers: Servers
    log: ClusterState = dataclasses.field(default_factory=lambda: proven(a_state()))
    who: Participants = dataclasses.field(default_factory=lambda: Participants(dict.fromkeys(NAMES, ()), {}))
    stored: bytes = to_json(Progress(1, 0))
    ranges: list[Digest] = dataclasses.field(default_factory=list)
    ranges_max: float = float("inf")

    def state(self) -> ClusterState:
        return self.log

    def now_ms(self) -> int:
        return 1000 + self.log.comparisons.last_round.began_ms

    def roles(self) -> Roles:
        if len(self.ranges) >= self.ranges_max:
            raise Interrupted("the test says so")
        return Roles(self.log.primary, self.log.epoch)

    def participants(self) -> Participants:
        return self.who

    def reach(self, member: str) -> Encoded:
        prepare(conn := self.servers.all[member].root())
        server = Encoded(conn)
        server.asked = lambda one: self.ranges.append(one) if member == "db3" and isinstance(one, Digest) else None
        return server

    def rest(self, busy_seconds: float, *, is_urgent: bool) -> None:
        """Go on at once."""

    def sleep(self, seconds: float) -> None:
        time.sleep(0.05)

    def record(self, command: RecordComparison) -> None:
        self.log = applied(self.log, command)

    def keep(self, progress: Progress, _: Mapping) -> None:
        self.stored = to_json(progress)

    def run(self, *, begins_round: bool = False) -> None:
        Job(self, from_json(self.stored, Progress)).run(begins_round=begins_round)

    def ask(self, *tables: str, by: str = "db2") -> None:
        self.log = applied(self.log, CompareSoon(member=by, tables=tables, occasion=Occasion.REWRITTEN))

    @property
    def drifts(self) -> dict[str, dict[str, Drift]]:
        return {name: one.tables for name, one in self.log.comparisons.differing.items()}


NAMES = ("db1", "db2", "db3")


@pytest.fixture
def cluster(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> Controllers:  # noqa: F811
    monkeypatch.setattr(job, "STEP_SECONDS", 0.0)
    monkeypatch.setattr(table, "RANGE_ROWS_MAX", 10)
    servers.everywhere(*filled(200), "CREATE TABLE b (id INT PRIMARY KEY)")
    return Controllers(servers)


@pytest.mark.parametrize("next_primary", ["db1", "db2"])
def test_a_round_goes_on_in_the_middle_of_a_table(cluster: Controllers, next_primary: str) -> None:
    cluster.servers.only_on("db3", "UPDATE a SET v = 1 WHERE id IN (5, 195)")
    cluster.ranges_max = 10
    with pytest.raises(Interrupted):
        cluster.run(begins_round=True)
    assert (cluster.drifts, cluster.log.comparisons.last_round.began_ms) == ({"db3": {"t.a": Drift.PENDING}}, 1)

    cluster.ranges, cluster.ranges_max = [], float("inf")
    cluster.log = cluster.log if next_primary == "db1" else failed_over(cluster.log, next_primary)
    cluster.run()
    assert cluster.ranges[0].after == ("100",)
    known = cluster.log.comparisons
    assert cluster.drifts == {"db3": {"t.a": Drift.OUTVOTED}}
    assert (known.last_round.tables, known.equal_ms, known.proven_ms) == (2, 1, {"db1": 1001, "db2": 1001, "db3": 1})


def test_a_difference_before_a_pause_is_not_forgotten_at_the_end(cluster: Controllers) -> None:
    cluster.servers.only_on("db2", "DELETE FROM a WHERE id = 5")
    cluster.run(begins_round=True)
    assert cluster.drifts == {"db2": {"t.a": Drift.OUTVOTED}}
    cluster.servers.only_on("db2", "INSERT INTO a (id) VALUES (5)")
    cluster.run(begins_round=True)
    assert (cluster.drifts, cluster.log.comparisons.equal_ms) == ({}, 2001)


@pytest.mark.parametrize("is_mended", [False, True])
def test_a_paused_table_does_not_overrule_what_was_found_meanwhile(cluster: Controllers, is_mended: bool) -> None:
    spoil, mend = "UPDATE a SET v = 1 WHERE id = 5", "UPDATE a SET v = 0 WHERE id = 5"
    cluster.servers.only_on("db2", spoil if is_mended else mend)
    cluster.ranges_max = 10
    with pytest.raises(Interrupted):
        cluster.run(begins_round=True)
    cluster.servers.only_on("db2", mend if is_mended else spoil)
    cluster.log = found(cluster.log, table="t.a", **({"equal": ("db2",)} if is_mended else {"db2": Unlike.VALUES}))
    cluster.ranges_max = float("inf")
    cluster.run()
    assert list(cluster.drifts) == ([] if is_mended else ["db2"])


def test_a_large_table_holds_up_neither_a_small_one_nor_the_round(cluster: Controllers) -> None:
    cluster.ask("t.a", "t.b")
    cluster.ranges_max = 10
    with pytest.raises(Interrupted):
        cluster.run(begins_round=True)
    assert list(cluster.log.comparisons.due) == ["t.a"]
    assert from_json(cluster.stored, Progress).in_round.place is not None


def test_the_finding_of_a_dropped_table_ends(cluster: Controllers) -> None:
    cluster.servers.only_on("db2", "DELETE FROM a")
    cluster.ask("t.a", "t.never")
    cluster.run()
    assert (cluster.drifts, cluster.log.comparisons.due) == ({"db2": {"t.a": Drift.OUTVOTED}}, {})
    cluster.servers.everywhere("DROP TABLE a")
    cluster.run(begins_round=True)
    assert cluster.drifts == {}


def test_a_table_waits_for_the_member_that_has_asked(cluster: Controllers) -> None:
    everybody, cluster.who = cluster.who, Participants(dict.fromkeys(("db1", "db3"), ()), {"db2": "away"})
    cluster.servers.only_on("db2", "UPDATE a SET v = 1")
    cluster.ask("t.a")
    cluster.run()
    assert (cluster.drifts, list(cluster.log.comparisons.due)) == ({}, ["t.a"])
    cluster.who = everybody
    cluster.run()
    assert (cluster.drifts, cluster.log.comparisons.due) == ({"db2": {"t.a": Drift.REWRITTEN}}, {})


def test_a_round_without_a_member_names_it_and_proves_nothing_about_it(cluster: Controllers, monkeypatch) -> None:
    monkeypatch.setattr(job, "ABSENCE_SECONDS", 0.2)
    cluster.who = Participants(dict.fromkeys(("db1", "db3"), ()), {"db2": "away"})
    cluster.run(begins_round=True)
    known = cluster.log.comparisons
    assert (known.last_round.gaps, known.equal_ms, known.proven_ms["db2"]) == (("db2: away",), 1, 1)
    assert known.last_round.missed == ("db2",)


@pytest.mark.parametrize(
    ("occasion", "missed"), [(Occasion.VERIFICATION, ("db2",)), (Occasion.OUTDATED, ())], ids=["verifying", "other"]
)
def test_an_absent_member_holds_up_no_verification(cluster: Controllers, monkeypatch, occasion, missed) -> None:
    monkeypatch.setattr(job, "VERIFYING_ABSENCE_SECONDS", 0.0)
    everybody, cluster.who = cluster.who, Participants(dict.fromkeys(("db1", "db3"), ()), {"db2": "away"})
    monkeypatch.setattr(cluster, "sleep", lambda _: setattr(cluster, "who", everybody))  # it returns if waited for
    cluster.log = applied(cluster.log, CompareSoon(member="db3", tables=("*",), occasion=occasion))
    cluster.run()
    known = cluster.log.comparisons
    assert (known.last_round.missed, known.proven_ms["db3"], known.due) == (missed, 1001, {})


def test_what_a_filter_drops_or_the_setting_ignores_is_no_difference(cluster: Controllers) -> None:
    cluster.servers.only_on("db2", "DELETE FROM a")
    cluster.servers.only_on("db3", "INSERT INTO b VALUES (1)")
    cluster.who.filters["db2"] = ("replicate_wild_ignore_table = t.a%",)
    cluster.log = replace(cluster.log, settings=replace(cluster.log.settings, checksum_ignore="t.b"))
    cluster.run(begins_round=True)
    assert (cluster.drifts, cluster.log.comparisons.equal_ms) == ({}, 1001)


@pytest.mark.parametrize(
    "rules",
    [
        "REPLICATE_DO_DB = (other)",
        "REPLICATE_IGNORE_DB = (t)",
        "REPLICATE_DO_TABLE = (t.b)",
        "REPLICATE_IGNORE_TABLE = (t.a)",
        "REPLICATE_WILD_DO_TABLE = ('t.b%')",
        "REPLICATE_WILD_IGNORE_TABLE = ('_.a')",
        "REPLICATE_DO_TABLE = (t.a), REPLICATE_WILD_IGNORE_TABLE = ('t.%')",
    ],
)
def test_the_filters_drop_what_mysql_drops(cluster: Controllers, rules: str) -> None:
    on, kinds = cluster.servers.on, [part.partition(" ")[0] for part in rules.split(", ")]
    on("db2", "STOP REPLICA SQL_THREAD", f"CHANGE REPLICATION FILTER {rules}", "START REPLICA")
    try:
        cluster.servers.everywhere("INSERT INTO a (id) VALUES (999)", "INSERT INTO b VALUES (999)")
        with cluster.servers.session("db2") as conn:
            dropped = {name for name in "ab" if not conn.scalar(f"SELECT COUNT(*) FROM {name} WHERE id = 999")}
            filters = filter_texts(_replication_filters(conn, {"performance_schema": "ON"}))
    finally:
        nothing = ", ".join(f"{kind} = ()" for kind in kinds)
        on("db2", "STOP REPLICA SQL_THREAD", f"CHANGE REPLICATION FILTER {nothing}", "START REPLICA")
    assert {name for name in "ab" if may_drop(filters, TableName("t", name))} == dropped != set()


@pytest.mark.parametrize(
    ("statements", "rewritten"),
    [
        (["ALTER TABLE b DROP PRIMARY KEY, ADD n INT AUTO_INCREMENT PRIMARY KEY"], ["t.b"]),
        (["ALTER TABLE a MODIFY v FLOAT"], ["t.a"]),
        (["ALTER TABLE a ADD g INT AS (v + 1) STORED"], ["t.a"]),
        (["CREATE TABLE c (v INT)", "ALTER TABLE c ADD n INT AUTO_INCREMENT PRIMARY KEY"], ["t.c"]),
        (["CREATE TABLE c (v INT)", "UPDATE a SET v = 1", "ANALYZE TABLE a"], []),
    ],
)
def test_each_member_notices_a_rewritten_table(cluster: Controllers, statements, rewritten) -> None:
    def settled(conn, earlier=None):
        return wait_until(lambda: (now := list_tables(conn, earlier)).is_settled and now, what="its times are past")

    with cluster.servers.session("db1") as primary, cluster.servers.session("db2") as replica:
        before = [settled(conn) for conn in (primary, replica)]
        cluster.servers.everywhere(*statements)
        for conn, earlier in zip((primary, replica), before, strict=True):
            assert list_tables(conn, earlier).rewritten_since(earlier) == rewritten


def test_a_table_that_is_rewritten_before_the_first_listing_is_noticed(cluster: Controllers) -> None:
    with cluster.servers.session("db2") as conn:
        wait_until(lambda: "t.b" in list_older_tables(conn, 3.0).made, what="the tables are old")
        began = time.monotonic()
        cluster.servers.everywhere("ALTER TABLE a MODIFY v FLOAT")
        earlier = list_older_tables(conn, time.monotonic() - began)
        assert list_tables(conn, earlier).rewritten_since(earlier) == ["t.a"]
