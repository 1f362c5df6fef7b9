"""What rehearsals, rotations and probes ask of a server with a long binary log or many sessions."""

import contextlib
import re
from pathlib import Path

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.binlog.unacknowledged import last_file
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.observe.files import server_files
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.dump_request import ask_for_binary_log, rotate_binary_log
from tests.support.mysql_members import start_members
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def test_a_rehearsal_does_not_make_the_server_read_its_log(mysqld_factory):
    (db1,) = start_members(mysqld_factory, "db1")
    with db1.root() as root:

        def bytes_read():
            return int(re.findall(r"rchar: (\d+)", Path(f"/proc/{root.server_pid()}/io").read_text())[0])

        root.execute("CREATE TABLE t.wide (v TEXT) ENGINE = BLACKHOLE")
        for _ in range(64):
            root.execute("INSERT INTO t.wide VALUES " + ",".join(["(REPEAT('x', 2000))"] * 500))
        size, before = last_file(server_files(root, timeout=30)).stat().st_size, bytes_read()
        assert size > 64_000_000

        ask_for_binary_log(db1.root(), observe(root).gtid_executed)

        wait_until(lambda: not observe(root).readers, what="the end of the dump thread")
        assert bytes_read() - before < size / 4


def test_a_rotation_leaves_an_unacknowledged_commit_in_the_last_file_and_lets_a_replica_in(mysqld_factory, writers):
    db1, db2 = start_members(mysqld_factory, "db1", "db2", required_acks=1)
    with db1.admin() as admin, db1.admin() as rotating, db2.root() as replica:
        files = server_files(admin, timeout=30)
        active = last_file(files)
        replica.execute("STOP REPLICA IO_THREAD")
        write = writers.write(db1, 1)
        wait_until(lambda: observe(admin).semi_sync.wait_sessions, what="a commit that waits")

        rotating.timeout = 2.0
        with pytest.raises(StatementTimeout):
            rotate_binary_log(rotating)
        assert (last_file(files), write.done(), observe(admin).semi_sync.wait_sessions) == (active, False, 1)

        replica.execute("START REPLICA IO_THREAD")
        assert write.result(60) == 1
        wait_until(active.with_suffix(f".{int(active.suffix[1:]) + 1:06d}").exists, what="the rotation")


def test_a_probe_finds_idle_owners_of_gtids_without_reading_all_sessions_again(standing):
    uuid, others = "11111111-1111-1111-1111-111111111111", 60
    with contextlib.ExitStack() as stack:
        admin = stack.enter_context(standing.admin())
        idle = [stack.enter_context(standing.root()) for _ in range(others)]

        def rows_scanned():
            counter = "SHOW SESSION STATUS LIKE 'Handler_read_rnd_next'"
            before = int(admin.query(counter)[0]["Value"])
            observe(admin)
            return int(admin.query(counter)[0]["Value"]) - before

        without_owners = min(rows_scanned(), rows_scanned())
        for number in (1, 2, 3):
            idle[number].execute("SET gtid_next = %s", (f"{uuid}:{number}",))

        wait_until(lambda: observe(admin).gtid_reserved == GTIDSet.parse(f"{uuid}:1-3"), what="three idle owners")
        assert not observe(admin).gtid_owned
        assert rows_scanned() - without_owners < others / 2
