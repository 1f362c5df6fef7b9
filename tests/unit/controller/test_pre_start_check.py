"""mysqld's pre-start check and the controller's answers, over a real socket."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
import signal
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.codec import to_json
from raftctl.cluster.commands import Record
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.cluster.state import ClusterState
from raftctl.controller import kept_files
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld_unit import pre_start_protocol as protocol
from raftctl.controller.mysqld_unit.pre_start import PreStartCheck, run
from raftctl.controller.mysqld_unit.pre_start_server import PreStartServer
from raftctl.controller.mysqld_unit.start_limit import LOST_CONTROLLERS_MAX, StartLimit
from raftctl.errors import MySQLError
from raftctl.member_files import config
from raftctl.mysql.binlog import unacknowledged
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.view import ClusterView
from raftctl.untrusted_files import UnexpectedFile
from tests.support.builders import binlog_files as made
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.member_facts import cluster_state
from tests.support.waiting import until

A = "aaaaaaaa-0000-0000-0000-000000000001"
REQUIRED = GTIDSet.parse(f"{A}:1-5")
FOLLOWER = cluster_state(primary="db2", previous_primary="db1", sync_set=("db2", "db3"), required_gtids=REQUIRED)
LONG = 60.0


@dataclasses.dataclass
class Host:
    """db1, whose mysqld crashed with A:1-9 in its binary log."""

    directory: Path
    files: ServerFiles
    state: ClusterState = FOLLOWER
    holdings: dict[str, str] = dataclasses.field(default_factory=lambda: {"db2": f"{A}:1-7"})
    quorum: bool = True
    cut_off: str = ""
    asked: list[str] = dataclasses.field(default_factory=list)
    log: ClusterLog = dataclasses.field(default_factory=ClusterLog)
    notes: list[str] = dataclasses.field(default_factory=list)
    starts: list[bool] = dataclasses.field(default_factory=list)
    meanwhile: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self.log.state = self.state
        self.history = History("db1", self.log)

    async def current(self, timeout: float) -> ClusterState:
        if not self.quorum:
            raise TimeoutError
        return self.state

    async def held_by(self, member: str) -> GTIDSet:
        self.asked.append(member)
        if member not in self.holdings:
            raise MySQLError("no mysqld listens there")
        holds = GTIDSet.parse(self.holdings[member])
        self.meanwhile()
        return holds

    async def run_pre_start_check(self, *, seconds: float = LONG) -> None:
        check = PreStartCheck(self.directory, seconds=seconds, why_to_wait=lambda _: self.cut_off)
        await asyncio.to_thread(check.pass_through)

    def was_primary(self) -> None:
        Path(self.files.datadir, "auto.cnf").write_text(f"[auto]\nserver-uuid={A}\n")

    @property
    def records(self) -> list[Record]:
        return list(self.history.waiting)

    @property
    def held(self) -> GTIDSet:
        return made.held(self.files)

    @property
    def has_uuid(self) -> bool:
        return (Path(self.files.datadir) / "auto.cnf").exists()

    def crash(self, *, in_use: bool = True) -> None:
        numbers = [Interval(A, "", n, n) for n in (6, 7, 8, 9)]
        contents = made.binlog(REQUIRED, map(made.transaction, numbers), in_use=in_use)
        made.data_directory(Path(self.files.datadir), contents)

    def replace_tablespace(self, make: Callable[[Path], None]) -> None:
        path = Path(self.files.system_tablespace)
        path.unlink()
        make(path)

    def server(self) -> PreStartServer:
        return PreStartServer(
            me="db1",
            current=self.current,
            view=lambda: ClusterView({}, 0.0, 0.0),
            held_by=self.held_by,
            history=self.history,
            note=self.notes.append,
            starts=self.starts.append,
        )


@pytest.fixture
async def host() -> AsyncIterator[Host]:
    with tempfile.TemporaryDirectory() as name:  # the path of a unix socket must be short
        directory = Path(name)
        files = made.data_directory(directory / "data", b"")
        protocol.remember(directory, files)
        made_host = Host(directory, files)
        made_host.crash()
        async with made_host.server().listening(directory / protocol.SOCKET):
            yield made_host


async def test_transactions_that_the_primary_lacks_are_removed(host: Host) -> None:
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-7")
    assert not host.has_uuid
    (record,) = host.records
    assert (record.kind, record.member, record.epoch) == ("unacknowledged-removed", "db1", FOLLOWER.epoch)
    assert record.detail["count"] == 2
    assert record.detail["gtids"] == f"{A}:8-9"
    assert Path(str(record.detail["saved"])).parent == host.directory / protocol.SAVED


async def test_a_persisted_setting_that_cannot_be_removed_may_start_mysqld_writable(host: Host) -> None:
    await host.run_pre_start_check()
    assert host.starts == [True]
    host.crash()
    persisted = Path(host.files.datadir) / "mysqld-auto.cnf"
    for name, end, starts_read_only in (("read_only", "}", True), ("read_only", "", False), ("autocommit", "", True)):
        host.starts.clear()
        host.crash()
        persisted.write_text(f'{{"Version": 2, "mysql_dynamic_variables": {{"{name}": {{"Value": "OFF"}}}}{end}')
        await host.run_pre_start_check()
        assert host.starts == [starts_read_only]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to another user")
@pytest.mark.parametrize(("name", "starts_read_only"), [("autocommit", True), ("super_read_only", False)])
async def test_persisted_settings_of_another_owner_count_by_their_content(
    host: Host, name: str, starts_read_only: bool
) -> None:
    persisted = Path(host.files.datadir) / "mysqld-auto.cnf"
    persisted.write_text(f'{{"Version": 2, "mysql_dynamic_variables": {{"{name}": {{"Value": "OFF"}}}}}}')
    os.chown(persisted, host.files.owner + 1, -1)
    await host.run_pre_start_check()
    assert (host.starts, protocol.has_notice(host.directory)) == ([starts_read_only], starts_read_only)


@pytest.mark.parametrize("name", ["SUPER_READ_ONLY", "read-only", "skip_replica_start", "skip_slave_start"])
async def test_an_unsafe_setting_that_stays_counts_in_any_spelling(host: Host, name: str) -> None:
    content = f'{{"Version": 2, "mysql_static_variables": {{"{name}": {{"Value": "OFF"}}}}}}'
    (Path(host.files.datadir) / "mysqld-auto.cnf").write_text(content)
    with mock.patch("raftctl.mysql.data_directory.remove_unsafe_settings", side_effect=PermissionError):
        await host.run_pre_start_check()
    assert (host.starts, protocol.has_notice(host.directory)) == ([False], False)


async def test_a_persisted_default_for_transactions_does_not_make_mysqld_writable(host: Host) -> None:
    content = '{"Version": 2, "mysql_dynamic_variables": {"transaction_read_only": {"Value": "OFF"}}}'
    (Path(host.files.datadir) / "mysqld-auto.cnf").write_text(content)
    await host.run_pre_start_check()
    assert host.starts == [True]


@pytest.mark.parametrize("has_crashed", [True, False])
async def test_a_notice_of_a_read_only_start_stays_until_a_start_that_may_be_writable(
    host: Host, has_crashed: bool
) -> None:
    host.crash(in_use=has_crashed)
    await host.run_pre_start_check()
    assert protocol.has_notice(host.directory)
    (Path(host.files.datadir) / "mysqld-auto.cnf").symlink_to("elsewhere")
    await host.run_pre_start_check()
    assert not protocol.has_notice(host.directory)


async def test_required_transactions_are_never_removed(host: Host) -> None:
    """During a promotion, the primary has not applied all of its required GTIDs."""
    host.holdings["db2"] = ""
    await host.run_pre_start_check()
    assert host.held == REQUIRED


async def test_the_primary_has_everything(host: Host) -> None:
    host.holdings["db2"] = f"{A}:1-20"
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    assert host.has_uuid
    assert host.records == []


async def test_the_reason_for_removing_nothing_is_recorded(host: Host) -> None:
    host.holdings["db2"] = f"{A}:1-6:9"
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    assert [(r.kind, r.detail["reason"]) for r in host.records] == [("unacknowledged-kept", "interleaved")]


async def test_nothing_is_removed_unless_it_can_be_saved(host: Host) -> None:
    (host.directory / protocol.SAVED).write_text("in the way")
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    assert [(r.kind, r.detail["reason"]) for r in host.records] == [("unacknowledged-kept", "not-saved")]


@pytest.mark.parametrize(("is_full", "kinds"), [(False, ["data-kept"]), (True, [])])
async def test_data_count_as_kept_only_when_the_copy_is_complete(
    host: Host, monkeypatch: pytest.MonkeyPatch, is_full: bool, kinds: list[str]
) -> None:
    host.crash(in_use=False)
    copy = kept_files.KeptCopy(str(host.directory / kept_files.DIRECTORY / "copy"), 1, "before a rebuild")
    kept_files.REQUEST.save(host.directory, kept_files.Request(copy, tuple(kept_files.names_in(host.files)), (), ""))
    if is_full:
        monkeypatch.setattr(kept_files, "_copy_data", lambda *_: Path("/dev/full").write_bytes(b"0"))
    await host.run_pre_start_check()
    assert [record.kind for record in host.records] == kinds
    assert list(kept_files.recorded(host.directory)) == ([] if is_full else [copy])


async def test_an_unexpected_file_is_recorded_once(host: Host) -> None:
    host.replace_tablespace(os.mkfifo)
    for _ in range(2):  # systemd repeats the start
        with pytest.raises(UnexpectedFile):
            await host.run_pre_start_check()
    assert [(r.kind, r.why) for r in host.records] == [
        ("start-check-failed", f"{host.files.system_tablespace}: is a FIFO, expected a regular file")
    ]
    host.replace_tablespace(Path.touch)
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-7")


async def test_a_damaged_server_keeps_its_uuid(host: Host) -> None:
    """With a new one, it would count as undamaged. A CLONE replaces the data, and the transactions with them."""
    uuid_file = Path(host.files.datadir) / "auto.cnf"
    uuid_file.write_text(f"[auto]\nserver-uuid={A}\n")
    damage = host.directory / protocol.DAMAGE.name
    damage.write_bytes(to_json(protocol.Damage(A, "page corruption")))
    await host.run_pre_start_check()
    assert host.has_uuid
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    uuid_file.write_text("[auto]\nserver-uuid=another\n")  # its data were replaced since
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-7")


async def test_a_clean_shutdown_needs_no_answer(host: Host) -> None:
    host.crash(in_use=False)
    host.quorum = False
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    assert (any(host.notes), host.starts) == (False, [True]), "mysqld never waited"
    assert host.starts == [True], "the controller must not fence a slow start"


async def test_a_new_primary_is_compared_again(host: Host) -> None:
    """The new primary has transactions that the first one lacked. They must stay."""

    def change() -> None:
        host.state = cluster_state(
            primary="db3", epoch=FOLLOWER.epoch + 1, sync_set=("db2", "db3"), required_gtids=REQUIRED
        )
        host.holdings["db3"] = f"{A}:1-8"

    host.meanwhile = change
    await host.run_pre_start_check()
    assert host.asked == ["db2", "db3"]
    assert host.held == GTIDSet.parse(f"{A}:1-8")


@pytest.mark.parametrize("lacks", ["the network", "the primary's answer"])
async def test_a_former_primary_waits_beyond_the_limit(host: Host, lacks: str) -> None:
    host.was_primary()
    holdings, host.holdings = host.holdings, {}
    if lacks == "the network":
        host.quorum, host.cut_off = False, "cut off"
    check = asyncio.create_task(host.run_pre_start_check(seconds=1.0))
    await asyncio.wait([check], timeout=2.0)
    note = host.notes[-1]
    host.quorum, host.cut_off, host.holdings = True, "", holdings
    await check
    assert host.held == GTIDSet.parse(f"{A}:1-7")
    assert str(host.directory / protocol.OPEN) in note


async def test_a_long_scan_does_not_use_up_the_time(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    plan_cut = unacknowledged.plan_cut

    def during_a_change(*arguments):
        monkeypatch.undo()
        host.state = cluster_state(primary="db2", epoch=99, sync_set=("db2", "db3"), required_gtids=REQUIRED)
        time.sleep(1.1)
        return plan_cut(*arguments)

    host.was_primary()
    monkeypatch.setattr(unacknowledged, "plan_cut", during_a_change)
    await host.run_pre_start_check(seconds=1.0)
    assert host.held == GTIDSet.parse(f"{A}:1-7")


def test_a_controller_in_a_crash_loop_does_not_hold_mysqld(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    limit = StartLimit(20, may_have_tail=lambda: True, why_to_wait=str)
    while not limit.has_ended() and now < 1000:
        now += 1
        limit.hold()
        limit.controller_lost()
    assert now == 20 + LOST_CONTROLLERS_MAX


async def test_an_override_that_was_not_needed_is_gone_at_the_next_crash(host: Host) -> None:
    host.crash(in_use=False)
    (host.directory / protocol.OPEN).touch()
    await host.run_pre_start_check()
    host.crash()
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-7")


@pytest.mark.parametrize("who", ["a replica that is cut off", "a primary among dead controllers"])
async def test_the_wait_for_a_quorum_is_limited(host: Host, who: str) -> None:
    if "replica" in who:
        host.cut_off = "cut off"
    else:
        host.was_primary()
    host.quorum = False
    await host.run_pre_start_check(seconds=0.3)
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    assert any("majority" in note for note in host.notes)
    while host.notes[-1]:  # noqa: ASYNC110 (until the server has seen the end of the connection)
        await asyncio.sleep(0.01)


async def test_a_replicas_wait_for_the_primary_is_limited(host: Host) -> None:
    host.holdings.clear()
    await host.run_pre_start_check(seconds=0.3)
    assert host.held == GTIDSet.parse(f"{A}:1-9")
    assert host.asked[0] == "db2"


async def test_the_override_works_for_one_start(host: Host) -> None:
    host.quorum = False
    override = host.directory / "skip-pre-start"
    asyncio.get_running_loop().call_later(0.2, override.touch)
    await host.run_pre_start_check()
    assert not override.exists()
    assert host.held == GTIDSet.parse(f"{A}:1-9")


async def test_replaced_data_get_a_new_uuid(host: Host) -> None:
    host.quorum = False
    mark = host.directory / protocol.NEW_UUID
    mark.touch()
    await host.run_pre_start_check()
    assert not host.has_uuid
    assert not mark.exists()
    assert host.held == GTIDSet.parse(f"{A}:1-9")


async def test_an_invalid_question_does_not_stop_the_server(host: Host) -> None:
    reader, writer = await asyncio.open_unix_connection(str(host.directory / protocol.SOCKET))
    writer.write(b'{"type": "open-sesame"}\n')
    assert await reader.read() == b""
    writer.close()
    await host.run_pre_start_check()
    assert host.held == GTIDSet.parse(f"{A}:1-7")


async def test_a_controller_that_stops_logs_no_error(host: Host) -> None:
    """As it ends, asyncio cancels the tasks that still serve a connection."""
    errors: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    _, writer = await asyncio.open_unix_connection(host.directory / protocol.SOCKET)

    def serving_tasks() -> list[asyncio.Task[object]]:
        return [task for task in asyncio.all_tasks() if "PreStartServer" in repr(task)]

    await until(serving_tasks)
    (serving,) = serving_tasks()
    serving.cancel()
    await asyncio.wait([serving])
    await asyncio.sleep(0)  # then asyncio reads the task's result
    writer.close()
    assert errors == []


def test_the_wait_for_a_controller_is_limited(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    contents = made.binlog(REQUIRED, [made.transaction(Interval(A, "", 6, 6))])
    files = made.data_directory(tmp_path / "data", contents)
    protocol.remember(tmp_path, files)
    began = time.monotonic()
    PreStartCheck(tmp_path, seconds=0.2).pass_through()
    assert time.monotonic() - began >= 0.2
    assert "starts: the check reached its time limit" in capsys.readouterr().err.splitlines()[-1]
    assert made.held(files) == GTIDSet.parse(f"{A}:1-6")
    assert (tmp_path / "data" / "auto.cnf").exists()


def test_a_host_without_configuration_starts_at_once(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run(tmp_path / "none.yaml")
    assert capsys.readouterr().err == "", "no check has run"


def test_a_mysqld_that_was_never_managed_starts_at_once(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    PreStartCheck(tmp_path, seconds=LONG).pass_through()
    (only_line,) = capsys.readouterr().err.splitlines()
    assert "starts: no controller has managed it" in only_line


def test_an_empty_data_directory_is_no_crash(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    nowhere = str(tmp_path / "gone")
    files = ServerFiles(
        datadir=nowhere, binlog_index=f"{nowhere}/binlog.index", system_tablespace=f"{nowhere}/x", owner=os.getuid()
    )
    protocol.remember(tmp_path, files)
    PreStartCheck(tmp_path, seconds=LONG).pass_through()
    (only_line,) = capsys.readouterr().err.splitlines()
    assert "starts: it has no binary log" in only_line


# --- a package stops the unit, to start a mysqld of its own ---

PROGRAM = """
import pathlib, sys
from raftctl.controller import programs
programs._FINISH_SECONDS = int(sys.argv[2])
programs.PROGRAMS["pre-start"](pathlib.Path(sys.argv[1]))
"""


@contextlib.asynccontextmanager
async def stopped_while_waiting(crashed: Host, *, finish_seconds: int) -> AsyncIterator[asyncio.subprocess.Process]:
    settings, path = configuration(), crashed.directory / "controller.yaml"
    mysql = replace(settings.mysql, pre_start_seconds=10 * LONG)
    path.write_bytes(config.dump(replace(settings, directory=str(crashed.directory), mysql=mysql)))
    crashed.was_primary()
    crashed.quorum = False
    check = await asyncio.create_subprocess_exec(sys.executable, "-c", PROGRAM, str(path), str(finish_seconds))
    try:
        await until(lambda: crashed.notes)
        check.terminate()
        yield check
    finally:
        with contextlib.suppress(ProcessLookupError):
            check.kill()
        await check.wait()


async def test_a_stopped_check_still_cuts_when_the_new_primary_becomes_known(host: Host) -> None:
    async with stopped_while_waiting(host, finish_seconds=int(LONG)) as check:
        host.quorum = True
        assert await asyncio.wait_for(check.wait(), LONG) == 0
    assert host.held == GTIDSet.parse(f"{A}:1-7")


async def test_a_stopped_check_without_an_answer_ends_and_cuts_nothing(host: Host) -> None:
    async with stopped_while_waiting(host, finish_seconds=1) as check:
        assert await asyncio.wait_for(check.wait(), LONG) == -signal.SIGALRM
    assert host.held == GTIDSet.parse(f"{A}:1-9")
