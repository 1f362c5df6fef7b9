"""The history tells of a repair only if an account was broken, however slowly raftctl makes or unlocks it."""

from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.watchers.replication import rehearsals
from raftctl.controller.watchers.replication.rehearsals import RehearsalWatch
from raftctl.errors import MySQLError
from raftctl.planner.evidence.rehearsal import repair
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.plans import LocalPlan
from raftctl.planner.primary.lease import Lease
from raftctl.reports.facts import PathFailure
from tests.support.builders.planner_builders import a_report, a_state
from tests.unit.controller.test_fencing_retries import reconciler_of

STATE = replace(a_state(), primary="db2", certificates={"db1": "certificate"})


@pytest.fixture
def mysqld(tmp_path):
    log = ClusterLog()
    log.state = STATE
    made = reconciler_of(tmp_path, mock.Mock(), log, Lease(0.0))
    made._executor.carry_out = mock.Mock(return_value=())
    made.memory.is_due = lambda *_: True
    made.watcher(RehearsalWatch)._log_in = mock.Mock(side_effect=MySQLError("refused", code=1045))
    return made


async def repairs_and_entries(mysqld, code):
    """Let db3 report a refusal, and return the totals."""
    reports = {"db3": replace(a_report("db3", state=STATE), failed_paths={"db1": PathFailure(code, "")})}
    object.__setattr__(mysqld._context, "reports", lambda: reports)
    await mysqld._act(LocalPlan((repair(STATE, "db1", {}, reports),)), STATE)
    return mysqld._executor.carry_out.call_count, mysqld._context.history.add.call_count


@pytest.mark.parametrize("code", [1045, 1130, 1227, 3118])
async def test_a_refusal_is_repaired_only_while_it_lasts(mysqld, code):
    assert await repairs_and_entries(mysqld, code) == (1, 1)
    mysqld.watcher(RehearsalWatch)._log_in.side_effect = None
    assert await repairs_and_entries(mysqld, code) == (1, 1)


async def test_a_blocked_host_is_repaired_although_its_account_works_from_here(mysqld):
    mysqld.watcher(RehearsalWatch)._log_in.side_effect = None
    assert await repairs_and_entries(mysqld, 1129) == (1, 1)


@pytest.mark.parametrize(("user", "repairs"), [("raftctl_repl_db3", 1), ("", 1), ("raftctl_repl_db2", 0)])
async def test_a_login_from_here_proves_nothing_beside_an_account_for_the_refused_host(
    mysqld, monkeypatch, user, repairs
):
    mysqld.watcher(RehearsalWatch)._log_in.side_effect = None
    monkeypatch.setattr(rehearsals, "connect", connect := mock.MagicMock())
    rows = [{"user": "raftctl_repl_db3", "host": "%", "locked": "N"}, {"user": user, "host": "10.0.0.3", "locked": "N"}]
    connect.return_value.__enter__.return_value.query.return_value = rows
    assert await repairs_and_entries(mysqld, 1045) == (repairs, repairs)


@pytest.mark.parametrize(
    ("primary", "proofs"),
    [("db1", Proofs(accounts=STATE.accounts, locked=("db3",))), ("db2", Proofs())],
    ids=["as the primary", "with new accounts"],
)
async def test_lifting_its_own_lock_is_no_news_but_a_later_lock_is(mysqld, primary, proofs):
    mysqld._log.state, mysqld.memory.proofs = replace(STATE, primary=primary, locked=("db3",)), proofs
    mysqld.watcher(RehearsalWatch).decided()
    mysqld._log.state = STATE
    assert await repairs_and_entries(mysqld, 3118) == (1, 0)
    assert await repairs_and_entries(mysqld, 3118) == (2, 1)


def test_a_controller_tries_its_own_accounts_only_after_it_has_made_them(mysqld):
    def try_all():
        for _ in range(3):
            mysqld.watcher(RehearsalWatch)._try_next_account(STATE, mysqld._context.endpoint)

    try_all()
    mysqld.memory.proofs = Proofs(accounts=STATE.accounts)
    with pytest.raises(MySQLError):
        try_all()
