"""The terms that a primary's controller keeps for the failsafe (rule R14)."""

import asyncio
from types import SimpleNamespace

from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.watchers.failsafe import FailsafeWatch
from raftctl.mysql.connection.client import Endpoint
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_state
from tests.support.builders.watched_mysqld import a_mysqld


def test_a_replica_stays_in_the_terms_while_its_controller_cannot_observe_it(tmp_path):
    log = ClusterLog()
    log.state = a_state()
    reports = {name: SimpleNamespace(observation=SimpleNamespace(server_uuid=name)) for name in ("db1", "db2", "db3")}
    endpoint = Endpoint(user="raftctl", password=Secret("p"), unix_socket=str(tmp_path / "no-mysqld"))
    context = SimpleNamespace(me="db1", log=log, directory=tmp_path, endpoint=endpoint, reports=lambda: reports)

    async def agreed():
        keeper = FailsafeWatch(context, a_mysqld(context))
        await keeper._keep_terms()
        before = keeper._agreed
        reports["db3"].observation = None
        await keeper._keep_terms()
        unobserved = keeper._agreed
        reports["db3"].observation = SimpleNamespace(server_uuid="rebuilt")
        await keeper._keep_terms()
        return before, unobserved, keeper._agreed

    before, unobserved, rebuilt = asyncio.run(agreed())
    assert None not in before
    assert unobserved == before != rebuilt
