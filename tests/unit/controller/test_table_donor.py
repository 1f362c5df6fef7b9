"""Who gets the files of the primary's tables outside InnoDB."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import MemberRole, Phase
from raftctl.controller.watchers.data import table_donor
from raftctl.errors import MySQLError
from raftctl.reports.table_files import Lock
from tests.support.builders.planner_builders import a_state

STEADY = a_state()
WITH_WITNESS = replace(
    STEADY, members=STEADY.members | {"db3": replace(STEADY.members["db3"], role=MemberRole.WITNESS, mysql=None)}
)


@pytest.fixture
def watch(monkeypatch):
    monkeypatch.setattr(table_donor, "Donor", lambda _connect, files: Mock(files=files))
    return table_donor.TableDonorWatch(Mock(me="db1", log=Mock(state=WITH_WITNESS)), Mock())


@pytest.mark.parametrize("asker", ["db3", "stranger"])
async def test_only_a_member_with_data_gets_them(watch, asker):
    with pytest.raises(MySQLError):
        await watch.answer(asker, Lock())
    assert not watch._donors


async def test_a_change_of_primary_ends_the_lock_and_allows_no_other(watch):
    await watch.answer("db2", Lock())
    donor = watch._donors["db2"]
    assert (donor.answer.call_count, donor.hang_up.call_count) == (1, 0)
    watch._context.log.state = changing = replace(WITH_WITNESS, phase=Phase.PREPARING)
    watch._context.log.listen.call_args.args[0](WITH_WITNESS, changing)
    with pytest.raises(MySQLError):
        await watch.answer("db2", Lock())
    assert (donor.answer.call_count, donor.hang_up.call_count) == (1, 1)
