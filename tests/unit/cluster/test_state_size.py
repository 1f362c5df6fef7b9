"""Whatever texts people give, a snapshot stays possible, and so does the entry that raises the version."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import pack
from raftctl.cluster.comparisons import NAMES_MAX, Occasion, Round, TableResult, Unlike
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.history import ENTRY_BYTES_MAX, HISTORY_LIMIT
from raftctl.cluster.rules.access import CREDENTIALS_MAX
from raftctl.cluster.rules.sources import SOURCES_BYTES_MAX, SOURCES_MAX
from raftctl.cluster.settings.variables import COUNT_MAX, LENGTH_MAX
from raftctl.cluster.source_findings import Compared, SourceFindings, Stamp
from raftctl.cluster.state import (
    CLUSTER_VERSION,
    AccessRole,
    Bookmark,
    ClusterState,
    Credential,
    OutsideSource,
    SourceLogin,
    ToldIssue,
)
from raftctl.migrations.log import edge, previous_release
from raftctl.raftnode.connection import MAX_MESSAGE_BYTES
from raftctl.raftnode.raft_node import MAX_COMMAND_BYTES, MAX_SNAPSHOT_BYTES
from tests.support.builders.planner_builders import HEALTHY, a_state, gtids

WIDE = "\N{DOLPHIN}"  # four bytes
LONG = WIDE * 100_000  # two of these nearly fill a command
MEMBERS = 9
RISE = c.RaiseVersion(version=CLUSTER_VERSION, program="test")


class Log:
    def __init__(self, version: int) -> None:
        self.state, self.index = a_state(data=MEMBERS, cluster_version=version), 0

    @property
    def on(self) -> dict[str, int]:
        return {"based_on": self.state.version}

    def commit(self, command: c.AnyCommand) -> None:
        for step in edge.steps_of(self.state, command):
            data, self.index = edge.write_entry(self.state, step), self.index + 1
            assert isinstance(data, bytes), data
            assert len(data) <= MAX_COMMAND_BYTES
            self.state, outcome = edge.apply_entry(self.state, data, self.index)
            assert outcome.applied, (type(command), outcome)

    def fail_over_with_loss(self, uuids: int) -> None:
        old = ",".join(f"{number:08x}-71ca-11e1-9e33-c80aa9429562:1-123456" for number in range(uuids))
        self.commit(c.BeginFailover(**self.on, cause=c.Cause.REQUESTED, by=LONG, why=LONG, accepts_loss=True))
        state = self.state
        promote = c.Promote(
            **self.on,
            target=state.previous_primary,
            target_gtids=GTIDSet.parse(old) | gtids(HEALTHY),
            sync_set=state.sync_set,
            required_acks=state.required_acks,
            locked=(),
            proof=c.Proof.PRIMARY_FENCED,
            reporters=state.sync_set,
        )
        self.commit(promote)
        self.commit(c.CompletePromotion(**self.on))

    def fill_what_a_rise_carries(self) -> None:
        for name in self.state.members:
            self.commit(c.AnnounceStop(member=name, is_restart=True, by=LONG))
        problems = tuple(ToldIssue("member-unreachable", f"db{number}", 1 << 40) for number in range(100))
        marks = {f"receiver-{n}": Bookmark(index=n, serial=n, at_ms=1 << 40, problems=problems) for n in range(100)}
        self.commit(c.NoteDeliveries(member="db1", marks=marks, why=LONG))
        for _ in range(10):
            self.fail_over_with_loss(uuids=5000)

    def fill_the_rest(self) -> None:
        for letter in "ab":  # the state keeps the previous settings, too
            mysqld = {f"{letter}_{number}": WIDE * LENGTH_MAX for number in range(COUNT_MAX)}
            settings = replace(self.state.settings, mysqld=mysqld)
            self.commit(c.ChangeSettings(replaces=self.state.settings_number, settings=settings))
        self.commit(c.PauseFailover(reason=LONG, by=LONG))
        for name in self.state.members:
            self.commit(c.DrainMember(**self.on, member=name, reason=LONG, by=LONG))
        for number in range(CREDENTIALS_MAX):
            credential = Credential(f"user{number}", f"{number:032x}", AccessRole.VIEWER, 10**12, "01")
            self.commit(c.GrantAccess(credential=credential, by=LONG))
        names = tuple(f"{'x' * 396}.{number}" for number in range(2 * NAMES_MAX))
        for name in self.state.members:
            self.commit(c.CompareSoon(member=name, tables=names, occasion=Occasion.REWRITTEN))
        results = tuple(TableResult(name, (), dict.fromkeys(self.state.data_members, Unlike.VALUES)) for name in names)
        uuids, done = dict.fromkeys(self.state.data_members, WIDE * 99), Round(began_ms=1, gaps=(WIDE * 999,) * 99)
        self.commit(c.RecordComparison(epoch=self.state.epoch, server_uuids=uuids, tables=results, round=done))
        tables = tuple(f"{WIDE * 60}.{number}" for number in range(1000))
        found = SourceFindings(LONG, Stamp(WIDE * 100, 1), Compared(1, tables, tables))
        for number in range(SOURCES_MAX):
            login = SourceLogin("old", 3306, "move", authorities="x" * (SOURCES_BYTES_MAX // SOURCES_MAX - 500))
            source = OutsideSource(f"old{number}", "0123abcd", login, server_uuid=str(number))
            self.commit(c.SetSource(source=source))
            self.commit(c.LearnFindings(member="db1", channel=source.channel, found=found))


def with_longest_entries(state: ClusterState) -> ClusterState:
    """Return the state as if each entry of a full history had the largest size. Each keeps its GTID set."""
    longest = apply(state, c.Record(kind="hook", member="db1", epoch=1, why="x" * 3900), 1)[0].history[-1]
    assert ENTRY_BYTES_MAX - 50 < len(pack(longest)) <= ENTRY_BYTES_MAX
    with_gtids = [entry for entry in state.history if entry.detail.get("certificate")]
    return replace(state, history=(*with_gtids, *[longest] * HISTORY_LIMIT))


def test_a_state_with_every_text_at_its_limit_fits_into_a_snapshot() -> None:
    log = Log(CLUSTER_VERSION)
    log.fill_the_rest()
    log.fill_what_a_rise_carries()
    assert len(edge.write_snapshot(with_longest_entries(log.state))) <= MAX_SNAPSHOT_BYTES < MAX_MESSAGE_BYTES


def test_the_entry_that_raises_the_version_fits_into_the_log_and_leaves_a_bounded_state() -> None:
    log = Log(CLUSTER_VERSION - 1)
    log.fill_what_a_rise_carries()
    log.fail_over_with_loss(uuids=10_000)
    log.commit(RISE)
    assert (len(log.state.stops), len(log.state.losses), bool(log.state.notified)) == (MEMBERS, 11, True)
    assert max(len(entry.why.encode()) + len(entry.by.encode()) for entry in log.state.history) <= ENTRY_BYTES_MAX


@pytest.mark.parametrize("version", [CLUSTER_VERSION - 1, CLUSTER_VERSION])
def test_a_thousand_of_the_longest_reasons_fit_into_a_snapshot(version: int) -> None:
    log = Log(version)
    for _ in range(5):
        log.commit(c.PauseFailover(reason=WIDE * 10_000))
        log.commit(c.ResumeFailover())
        log.commit(c.DrainMember(**log.on, member="db9", reason=WIDE * 10_000))
        log.commit(c.Undrain(member="db9"))
    longest = max(log.state.history, key=lambda entry: len(pack(entry)))
    assert longest.why.startswith(WIDE * 500)
    assert len(edge.write_snapshot(replace(log.state, history=(longest,) * HISTORY_LIMIT))) <= MAX_SNAPSHOT_BYTES


def test_long_reasons_in_an_earlier_releases_log_are_kept_until_the_rise() -> None:
    log = Log(CLUSTER_VERSION - 1)
    entry = previous_release.entry(log.state, c.PauseFailover(reason=WIDE * 10_000))
    log.state, _ = edge.apply_entry(log.state, entry, 1)
    assert edge.read_snapshot(edge.write_snapshot(log.state)).history[-1].why == WIDE * 10_000
    log.commit(RISE)
    assert max(len(pack(entry)) for entry in log.state.history) <= ENTRY_BYTES_MAX


def test_a_usual_text_is_kept_whole() -> None:
    log = Log(CLUSTER_VERSION)
    log.commit(c.PauseFailover(reason=WIDE * 500, by="ann@example.com"))
    assert (log.state.paused.reason, log.state.paused.by) == (WIDE * 500, "ann@example.com")
