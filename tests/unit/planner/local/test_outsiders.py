"""Readers of the binary log that are not members: who is one, and what their acknowledgements count for."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster.commands import Promote
from raftctl.cluster.state import Phase
from raftctl.mysql.observe.readers import dump_thread, with_server_ids
from raftctl.planner.local import actions as do
from raftctl.planner.local.outside_acks import EXPECTED_SECONDS, OutsideAcks
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.local import decide_local
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import Reader, outsiders
from tests.support.builders.planner_builders import (
    a_change,
    a_context,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    gtids,
)

STATE = a_state()
DB2 = Reader(2, "raftctl_repl_db2", "db2", "uuid-2", acknowledges=True)
DB3 = Reader(3, "raftctl_repl_db3", "db3", "uuid-3", acknowledges=True)
REPORTING = Reader(7, "repl", "reports", "uuid-7", acknowledges=True)
COPY = Reader(8, "raftctl_repl_db2", "copy", "uuid-8", acknowledges=True)
CDC = Reader(9, "debezium", "kafka")


@pytest.mark.parametrize(
    ("readers", "db2", "found"),
    [
        ((DB2, REPORTING, CDC), "uuid-2", [REPORTING, CDC]),
        ((COPY,), "uuid-2", [COPY]),
        ((DB2, COPY), None, [COPY]),
        ((REPORTING,), "uuid-7", []),
    ],
    ids=["other accounts", "a copy with a member's account", "one reader for each account", "a member's old account"],
)
def test_who_is_an_outsider(readers, db2, found):
    assert outsiders(readers, {"db1": "uuid-1", "db2": db2}) == found


def test_an_address_loses_only_its_port():
    hosts = ("192.0.2.1:51000", "::1:51000", "localhost", None)
    assert [dump_thread(1, "u", host).address for host in hosts] == ["192.0.2.1", "::1", "localhost", ""]


def test_a_server_id_is_given_only_if_it_is_certain():
    def ids(readers, *registered):
        rows = [{"Server_Id": number, "Replica_UUID": uuid} for number, uuid in registered]
        return [reader.server_id for reader in with_server_ids(readers, rows)]

    second = Reader(10, "canal", "other")
    assert ids([DB2, CDC], (2, "uuid-2"), (99, "")) == [2, 99]
    assert ids([CDC, second], (99, "")) == [None, None]
    assert ids([msgspec.structs.replace(CDC, server_id=99), second], (99, ""), (98, "")) == [99, 98]


def look(acks, *readers, waits, owned="", held="A:1-100", in_memory="", now=0.0, state=STATE):
    """Observe the primary. `held`: what both replicas have reported."""
    clients = sum(reader.acknowledges for reader in readers)
    seen = a_source(acks=waits, clients=clients, readers=readers, owned=owned, waiting=int(bool(owned)))
    replicas = {f"db{n}": a_replica(server_uuid=f"uuid-{n}", received=held, in_memory=gtids(in_memory)) for n in (2, 3)}
    reports = {name: a_report(name, state=STATE, seen=replica) for name, replica in replicas.items()}
    return acks.note(state, seen, reports, now)


def test_each_outsider_that_acknowledges_counts_once():
    acks = OutsideAcks()
    assert (look(acks, DB2, DB3, CDC, waits=1).semi_sync.clients, acks.extra, acks.are_about(0.0)) == (2, 0, False)
    assert (look(acks, DB2, COPY, REPORTING, waits=1).semi_sync.clients, acks.extra) == (1, 2)


def test_the_number_falls_only_when_members_have_what_waited():
    acks = OutsideAcks()
    look(acks, DB2, REPORTING, waits=2)
    for now in range(3):
        look(acks, DB2, waits=2, owned="A:101", now=now)
        assert acks.extra == 1
    look(acks, DB2, waits=2, owned="A:101-102", held="A:1-101", now=3)
    assert acks.extra == 0


def test_what_members_have_only_in_memory_does_not_let_it_fall():
    acks = OutsideAcks()
    look(acks, DB2, REPORTING, waits=2)
    for now in range(4):
        look(acks, DB2, waits=2, owned="A:101", held="A:1-101", in_memory="A:101", now=now)
    assert acks.extra == 1


def test_the_look_that_misses_an_outsider_proves_nothing():
    """It has read the waiting commits earlier, so the outsider may have acknowledged another one."""
    acks = OutsideAcks()
    look(acks, DB2, REPORTING, waits=2)
    look(acks, DB2, waits=2)
    look(acks, DB2, waits=2, owned="A:101")
    assert acks.extra == 1


def test_an_outsider_that_has_left_counts_beside_a_new_one():
    acks = OutsideAcks()
    look(acks, REPORTING, waits=2, owned="A:101")
    look(acks, COPY, waits=2, owned="A:101")
    assert acks.extra == 2


def test_a_restarted_controller_lowers_nothing_without_proof():
    acks = OutsideAcks()
    look(acks, DB2, waits=2, owned="A:101")
    assert acks.extra == 1


def test_without_outsiders_the_log_alone_lowers_the_number():
    acks = OutsideAcks()
    look(acks, DB2, waits=1)
    look(acks, DB2, waits=2, owned="A:101")
    assert acks.extra == 0


@pytest.mark.parametrize(
    ("readers", "owned", "since", "extra"),
    [((DB2, DB3), "", 0, 1), ((DB2,), "", 0, 0), ((DB2, DB3), "A:101", 0, 0), ((DB2, DB3), "", EXPECTED_SECONDS, 0)],
)
def test_an_outsider_is_expected_back_while_that_stops_no_write(readers, owned, since, extra):
    acks = OutsideAcks()
    look(acks, DB2, DB3, REPORTING, waits=2)
    for now in range(2):
        look(acks, *readers, waits=2, owned=owned, held="A:1-101", now=since + now)
    assert acks.extra == extra


@pytest.mark.parametrize(("held", "now", "ended"), [("A:1-101", 1, (7,)), ("A:1-100", 1, ()), ("A:1-101", 0.5, ())])
def test_an_outsider_is_disconnected_only_if_it_holds_commits_up(held, now, ended):
    acks = OutsideAcks()
    look(acks, DB2, REPORTING, CDC, waits=2, owned="A:101")
    look(acks, DB2, REPORTING, CDC, waits=2, owned="A:101-109", held=held, now=now)
    assert acks.in_the_way == ended


def test_an_outsider_that_returns_gets_time_to_catch_up():
    acks, back = OutsideAcks(), msgspec.structs.replace(REPORTING, session=17)
    ended = []
    for now, reader in ((0, REPORTING), (1, REPORTING), (2, back), (61, back)):
        look(acks, DB2, reader, waits=2, owned="A:101", held="A:1-101", now=now)
        ended.append(acks.in_the_way)
    assert ended == [(), (7,), (), (17,)]


def test_the_last_commits_of_a_switchover_do_not_wait_for_an_outsider_that_has_left():
    state, seen = a_change(Phase.SWITCHOVER, target="db2"), a_source(acks=2, waiting=1, owned="A:101")
    assert decide_local(state, "db1", seen, a_context()).actions == (do.BecomeSource(1), do.StopWriting())
    assert decide_local(state, "db1", seen, a_context(outside_acks=1)).actions == (do.StopWriting(),)


FAILOVER = a_change(Phase.FAILOVER)


@pytest.mark.parametrize(
    ("old", "seconds", "promotes"),
    [
        (a_report("db1", state=STATE), 0.1, True),
        (a_report("db1", state=STATE, has_outside_acks=True), 10.0, False),
        (a_report("db1", state=STATE, has_outside_acks=True), 12.0, True),
        (a_report("db1", state=FAILOVER, has_outside_acks=True, mysql=MySQLState.DOWN), 0.1, True),
        (a_report("db1", state=FAILOVER, has_outside_acks=True, fenced=True), 0.1, True),
        (None, 10.0, False),
    ],
    ids=["no outsider", "lease runs", "lease is over", "mysqld is dead", "it is fenced", "never heard"],
)
def test_beside_an_outsider_a_failover_waits_for_the_old_lease(old, seconds, promotes):
    reports = [a_report(m, state=FAILOVER, fenced=True) for m in ("db2", "db3")] + ([old] if old else [])
    chosen = choose(
        FAILOVER, a_view(FAILOVER, reports=reports, missing=() if old else ["db1"], version_seconds=seconds)
    )
    assert isinstance(chosen, Promote) if promotes else [one.reason for one in chosen] == [Reason.LEASE_NOT_EXPIRED]


def test_a_passive_member_that_acknowledges_does_not_count_and_is_not_expected_back():
    acks = OutsideAcks()
    seen = look(acks, DB2, DB3, waits=1, state=a_state(passive=("db2",)))
    assert (seen.semi_sync.clients, acks.extra, acks.are_about(0.0)) == (1, 1, False)
