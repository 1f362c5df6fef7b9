"""Which errant transactions of a replica do not prevent its adoption."""

from __future__ import annotations

import subprocess
from types import SimpleNamespace

import msgspec

from raftctl.bootstrap.seed import find_empty_errant
from raftctl.controller.watchers.data.errant import ErrantRepairWatch, proof_mark
from raftctl.mysql.binlog.row_changes import empty_transactions_command
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.observe.server_facts import ReplicationChannel, bare_facts
from tests.support.builders.planner_builders import UUIDS, a_replica, a_report, a_state, gtids
from tests.support.builders.watched_mysqld import a_mysqld


def server(letter, executed, *, follows="", purged="", read_only="ON"):
    return msgspec.structs.replace(
        bare_facts("8.4.2", {"read_only": read_only}),
        server_uuid=UUIDS[letter],
        gtid_executed=gtids(executed),
        gtid_purged=gtids(purged),
        channels=tuple(ReplicationChannel("", "source", 3306, source_uuid=UUIDS[one]) for one in follows),
    )


def harmless(*, writes="", **servers):
    return find_empty_errant(servers, lambda _, suspects: suspects - gtids(writes))


def test_only_what_the_binary_log_proves_is_harmless():
    replica = server("B", "A:1-9,B:1-5,F:1", follows="A", purged="B:1")
    assert harmless(db1=server("A", "A:1-9,B:2"), db2=replica, writes="B:4") == {"db2": gtids("B:3:5,F:1")}


def test_a_number_that_another_server_could_still_use_is_not():
    ahead = server("B", "A:1-10,C:1", follows="A")
    assert harmless(db1=server("A", "A:1-9"), db2=ahead, db3=server("C", "A:1-9", follows="A")) == {}


def test_a_replica_of_a_replica_has_them_too():
    chain = {"db2": server("B", "A:1-9,B:1", follows="A"), "db3": server("C", "A:1-9,B:1", follows="B")}
    assert harmless(db1=server("A", "A:1-9"), **chain) == {"db2": gtids("B:1"), "db3": gtids("B:1")}


def test_of_two_sources_of_each_other_the_writable_one_counts():
    pair = {"db1": server("A", "A:1-9", follows="B", read_only="OFF"), "db2": server("B", "A:1-9", follows="A")}
    assert harmless(**pair, db3=server("C", "A:1-9,C:1", follows="A")) == {"db3": gtids("C:1")}


def test_servers_that_do_not_replicate_have_none():
    assert harmless(db1=server("A", "A:1-9"), db2=server("B", "B:1")) == {}


def test_a_starting_controller_takes_the_proof_for_these_data_only(tmp_path):
    name, content = proof_mark(UUIDS["B"], gtids("A:1-9,B:1"), gtids("B:1"))
    (tmp_path / name).write_bytes(content)
    state = a_state()
    context = SimpleNamespace(me="db2", directory=tmp_path, clock=float, log=SimpleNamespace(state=state), reports=dict)
    watch = ErrantRepairWatch(context, a_mysqld(context, a_report("db2", state=state)))
    assert watch.findings(a_replica(executed="A:1-100,B:1")).harmless == gtids("B:1")
    assert not watch.findings(a_replica(executed="B:1")).harmless


def test_the_command_for_a_dba_covers_each_gtid():
    command = empty_transactions_command(gtids("B:9-10:12,C:nightly:1"))
    said = subprocess.run(["bash", "-c", f"mysql() {{ cat; }}; {command}"], capture_output=True, text=True, check=True)
    each = ("B:9", "B:10", "B:12", "C:nightly:1")
    assert said.stdout.splitlines() == [f"SET gtid_next = '{gtids(one)}'; BEGIN; COMMIT;" for one in each]


def test_a_proof_that_fails_proves_nothing_about_that_replica():
    def examine(name, suspects):
        if name == "db2":
            raise StatementTimeout("no answer before the deadline")
        return suspects

    replicas = {"db2": server("B", "A:1-9,B:1", follows="A"), "db3": server("C", "A:1-9,C:1", follows="A")}
    assert find_empty_errant({"db1": server("A", "A:1-9"), **replicas}, examine) == {"db3": gtids("C:1")}
