"""The pre-start check as root, for a mysqld that runs as a hostile user."""

from __future__ import annotations

import os
import pwd
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.mysql.binlog import unacknowledged
from raftctl.sandbox.distribution import MySQLDistribution
from tests.integration.unacknowledged.test_cut_on_mysqld import (
    crash_with,
    cut,
    reason_for_no_cut,
    source_without_replicas,
)
from tests.support.mysql_members import values
from tests.support.mysqld import MySQLFactory, mysqld_maker

pytestmark = [
    pytest.mark.mysql,
    pytest.mark.skipif(os.geteuid() != 0, reason="a mysqld of another user needs root"),
]
USER = "nobody"


@pytest.fixture
def make(distribution: MySQLDistribution) -> Iterator[MySQLFactory]:
    with mysqld_maker(distribution, user=USER) as factory:
        yield factory


def test_transactions_are_cut_after_a_moved_binary_log_is_restored(make: MySQLFactory, tmp_path: Path) -> None:
    member, kept, files = source_without_replicas(make)
    assert files.owner == pwd.getpwnam(USER).pw_uid
    lacking = crash_with(member, ["INSERT INTO t.t (v) VALUES (9)"], kept)

    binlog = unacknowledged.last_file(files)
    elsewhere = binlog.rename(tmp_path / "binlog")
    contents = elsewhere.read_bytes()
    binlog.symlink_to(elsewhere)
    assert reason_for_no_cut(files, kept) is unacknowledged.NotCutReason.UNREADABLE
    assert elsewhere.read_bytes() == contents

    elsewhere.rename(binlog)
    assert cut(files, kept, tmp_path / "saved").gtids == lacking
    member.server.start()
    assert values(member) == [1, 2, 3]
