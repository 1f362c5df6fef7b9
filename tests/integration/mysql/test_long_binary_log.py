"""What rehearsals, rotations and probes ask of a server with a long binary log or many sessions."""

import contextlib
import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.binlogs.rotation import BinlogRotationWatch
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


def test_no_commit_waits_behind_a_rotation_while_the_index_is_held(mysqld_factory, writers):
    """SHOW BINARY LOGS holds the index as a purge does. It stands still at a file that is a named pipe."""
    (db1,) = start_members(mysqld_factory, "db1")
    with db1.root() as root, db1.root() as listing, db1.admin() as rotating, ThreadPoolExecutor(2) as pool:

        def runs(pattern):
            return root.query("SELECT ID FROM performance_schema.processlist WHERE INFO REGEXP %s", (pattern,))

        files = server_files(root, timeout=30)
        pipe = last_file(files)
        rotate_binary_log(root)
        pipe.unlink()
        os.mkfifo(pipe)
        listing.timeout = rotating.timeout = 120.0
        watch = BinlogRotationWatch(mock.Mock(), mock.Mock())
        watch._session.open, watch._may_rotate = lambda: rotating, lambda: True
        watch._active.newest = active = last_file(files)
        try:
            pool.submit(listing.query, "SHOW BINARY LOGS")
            wait_until(lambda: waits_at_a_pipe(root.server_pid()), what="the index is held")
            rotation = pool.submit(watch._rotate)
            wait_until(lambda: runs("^(SHOW BINLOG|FLUSH)"), what="the rotation waits")
            assert writers.write(db1, 1).result(30) == 1
            assert not rotation.done()
        finally:
            os.close(os.open(pipe, os.O_RDWR))
            pipe.unlink()
        rotation.result(60)
        assert last_file(files) != active


def waits_at_a_pipe(pid):
    return any(
        path.read_text() in ("wait_for_partner", "fifo_open") for path in Path(f"/proc/{pid}/task").glob("*/wchan")
    )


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
