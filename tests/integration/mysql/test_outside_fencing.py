"""The leader ends the sessions of a lost primary whose mysqld still answers."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec
import pytest

from raftctl.cluster.commands import Cause, Record
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.coordination.outside_fencing import OutsideFence
from raftctl.host_port import join_address
from raftctl.hosts.hook_launcher import HookLauncher
from raftctl.mysql.connection.certificates import read_certificate
from raftctl.mysql.connection.errors import ConnectionLost
from raftctl.mysql.observe.probe import observe
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_change, a_state
from tests.support.mysql_members import DEADLINE_S, PASSWORD, MySQLMember, Writers, start_members
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def fenced_from_outside(member: MySQLMember, *, by_a_witness: bool = False) -> list[Record]:
    """Begin a failover from a silent `member`, and return the new history entries.

    `by_a_witness`: the leader is a witness that hears db2."""
    history = History("db2", ClusterLog())
    state = msgspec.structs.replace(a_change(Phase.FAILOVER), failover_cause=Cause.HOST_SILENT.value)
    address = join_address(member.server.address, member.server.port)
    lost = msgspec.structs.replace(state.members["db1"], mysql=address)
    with member.admin() as admin:
        shown = read_certificate(admin.endpoint, None, timeout=DEADLINE_S)
    state = msgspec.structs.replace(state, members=state.members | {"db1": lost}, certificates={"db1": shown})

    async def current(_: float) -> ClusterState:
        return state

    async def ask(name: str, epoch: int) -> tuple[str, bool]:
        assert name == "db2"
        return await fence(PASSWORD).serve(epoch)

    def fence(password: Secret | None) -> OutsideFence:
        return OutsideFence(
            me="db2" if password else "w1",
            password=password,
            hooks=Hooks(me="db2", cluster="c", programs={"fence": "/never"}, launcher=HookLauncher(Path("/never"))),
            leads=lambda: True,
            connected=lambda: ("db2",),
            state=lambda: state,
            current=current,
            ask=ask,
            history=history,
        )

    async def tell() -> None:
        fence(None if by_a_witness else PASSWORD).state_changed(a_state(), state)
        await asyncio.gather(*(t for t in asyncio.all_tasks() if t is not asyncio.current_task()))

    asyncio.run(tell())
    return list(history.waiting)


@pytest.mark.parametrize("by_a_witness", [False, True])
def test_waiting_clients_get_an_error(mysqld_factory: MySQLFactory, writers: Writers, by_a_witness: bool) -> None:
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)
    with db1.admin() as conn:
        commit = writers.write(db1, 1)
        wait_until(lambda: observe(conn).gtid_owned.count() == 1, what="the commit waits")
        (record,) = fenced_from_outside(db1, by_a_witness=by_a_witness)
        assert record.why == "fenced: its mysqld is offline; its waiting commits cannot be acknowledged"
        assert isinstance(commit.exception(timeout=DEADLINE_S), ConnectionLost)
        assert not observe(conn).writable
    db1.server.kill()
