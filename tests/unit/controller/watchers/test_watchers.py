"""What all watchers share: the loop, the connection, the state file, and the way into the report."""

import asyncio
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld.clone_watch import ClonedData
from raftctl.controller.mysqld.reconciler import WATCHERS
from raftctl.controller.process.tasks import Periodic
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.data import high_water
from raftctl.controller.watchers.health.fitness import FitnessWatch
from raftctl.controller.watchers.health.progress import ProgressWatch
from raftctl.controller.watchers.replication.rehearsals import RehearsalWatch
from raftctl.errors import MySQLError
from raftctl.member_files.clone_mark import CloneMark
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.client import Endpoint
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.primary.lease import Lease
from raftctl.reports.facts import PathFailure
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_source, a_state
from tests.support.syncs import recorded_syncs
from tests.unit.controller.test_fencing_retries import reconciler_of


@pytest.fixture
def mysqld(tmp_path):
    log = ClusterLog()
    log.state = a_state()
    return reconciler_of(tmp_path, History("db1", log), log, Lease(0.0))


def test_every_watcher_runs_under_a_name_of_its_own():
    assert set(WATCHERS) == set(Watcher.__subclasses__())
    assert len({kind.what for kind in WATCHERS}) == len(WATCHERS)


async def test_an_expected_error_is_logged_once_while_it_lasts_and_a_poke_during_a_check_counts(caplog):
    errors = [MySQLError("a"), MySQLError("a"), MySQLError("b"), None, MySQLError("b"), KeyError()]

    class Failing(Periodic):
        what, checks_at_start, expected = "failing", True, (MySQLError,)

        async def check(self):
            self.poke()
            if error := errors.pop(0):
                raise error

    with pytest.raises(KeyError):
        await asyncio.wait_for(Failing().run(), 30)
    assert [str(record.args[-1]) for record in caplog.records] == ["a", "b", "b"]


def test_a_connection_lasts_unless_it_has_ended_or_was_refused():
    def dial(*_, **__):
        conn = mock.Mock()
        conn.has_hung_up = lambda: conn.close.called
        return conn

    context = SimpleNamespace(endpoint=Endpoint(user="raftctl", password=Secret("")))
    session = Session(context, dial=dial, on_connect=mock.Mock(side_effect=[MySQLError("refused"), None, None]))
    with pytest.raises(MySQLError):
        session.open()
    first = session.open()
    assert session.open() is first
    first.close()
    assert session.open() is not first
    assert session.on_connect.call_count == 3


def test_the_most_direct_finding_about_writes_is_reported(mysqld):
    def failed():
        return mysqld._add_facts(
            Circumstances(confirmed=True), ProbeResult(1, a_source()), ClonedData.NONE, None
        ).failed_paths

    assert failed() == {}
    for code, kind in enumerate((FitnessWatch, ProgressWatch)):
        mysqld.watcher(kind).failure = PathFailure(code, "")
        assert failed()["db1"].code == code
    mysqld.watcher(RehearsalWatch).failed = {"db1": PathFailure(2, "")}
    assert failed()["db1"].code == 2


async def test_a_doubt_about_the_data_is_synced_and_mere_progress_is_not(mysqld, tmp_path):
    progress = replace(mysqld.memory.high_water.held, executed=a_source().gtid_executed)
    for held, syncs in ((progress, 0), (replace(progress, forgot=True), 2), (replace(progress, forgot=True), 0)):
        mysqld.memory.high_water.held = held
        with recorded_syncs() as synced:
            await mysqld.watcher(high_water.HighWaterWatch).check()
        assert (high_water.FILE.load(tmp_path), len(synced)) == (held, syncs)


@pytest.mark.parametrize("names_format", [True, False])
def test_a_state_file_tells_missing_from_damaged(tmp_path, names_format):
    file = StateFile("mark", CloneMark, if_damaged=CloneMark(""), names_format=names_format)
    assert file.load(tmp_path) is None
    assert file.try_save(tmp_path, CloneMark("db1"))
    assert (file.load(tmp_path), b'"format"' in (tmp_path / "mark").read_bytes()) == (CloneMark("db1"), names_format)
    (tmp_path / "mark").write_bytes(b"\xff{")
    assert file.load(tmp_path) == CloneMark("")


def test_an_unreadable_state_file_is_damaged_or_an_error(tmp_path):
    (tmp_path / "mark").mkdir()
    assert StateFile("mark", CloneMark, if_damaged=CloneMark("")).load(tmp_path) == CloneMark("")
    assert not StateFile("mark", CloneMark).try_save(tmp_path, CloneMark("db1"))
    with pytest.raises(IsADirectoryError):
        StateFile("mark", CloneMark, must_be_readable=True).load(tmp_path)
