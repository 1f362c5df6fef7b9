"""A restore's plan and jobs refuse what they cannot prove (rule R19), in cases that real servers seldom produce."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from concurrent.futures import Future
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.backup import scratch_server
from raftctl.backup.restoring import cluster_jobs as jobs
from raftctl.backup.restoring import restore, side_server
from raftctl.backup.restoring.restore_point import Target, plan_restore
from raftctl.backup.scratch_server import Mysqld, ScratchServer, give_to_mysqld
from raftctl.backup.storage.restic import RepositoryError
from raftctl.errors import HostError, MySQLError, RaftctlError, RefusedError
from raftctl.member_files import clone_mark
from raftctl.mysql import restoring
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.replication.clone import AfterClone
from raftctl.reports.backups import Order
from raftctl.untrusted_files import UnexpectedFile
from tests.support.backups import silent
from tests.support.builders.backup_life import OURS, Life
from tests.support.builders.member_facts import gtids
from tests.support.programs.hook_programs import a_program


@pytest.fixture
def life():
    """A base backup with 10 transactions, and 10 more in the archive."""
    made = Life()
    made.write(10)
    made.back_up(options=("--loose-innodb_page_size=16384",))
    made.write(10)
    return made


@pytest.fixture
def route(life):
    return life.catalog.route(life.name, gtids(20))


@pytest.fixture
def site(life, tmp_path):
    made = mock.MagicMock()
    made.repository.catalog = lambda: life.catalog
    made.settings.work_dir = made.member.directory = str(tmp_path)
    return made


@pytest.fixture
def aside(tmp_path):
    return ScratchServer(tmp_path, Mysqld(command=("false",), version=ServerVersion(8, 4, 0), owner=os.geteuid()))


def reason_of(call, *arguments):
    with pytest.raises(RefusedError) as refused:
        call(*arguments)
    return refused.value.reason


# --- the plan ---


def test_an_unknown_history_or_base_backup_is_refused(site):
    assert reason_of(plan_restore, site.repository, Target(history="other")) == "unknown-history"
    assert reason_of(plan_restore, site.repository, Target(base="ffff")) == "outside-window"


def test_the_newest_state_is_unknown_while_a_snapshot_cannot_be_read(site, life):
    assert plan_restore(site.repository, Target()).route.gtids == gtids(20)
    life.catalog.is_whole = False
    assert reason_of(plan_restore, site.repository, Target()) == "repository"


def test_a_time_in_two_histories_needs_a_choice(site, life):
    first, moment = life.name, life.now - 1
    life.now = moment - 100
    life.restore(first, life.rows[:10])
    life.back_up()
    life.write(5)
    assert reason_of(plan_restore, site.repository, Target(time=moment)) == "ambiguous"


def test_a_restore_that_was_dated_in_the_future_does_not_hide_its_history(site, life):
    now = life.now
    life.write(seconds=86400)
    life.restore(life.name, life.rows[:10])
    life.now = now
    life.write()
    life.write()
    assert reason_of(plan_restore, site.repository, Target(time=life.now - 1)) == "ambiguous"


def test_a_cluster_whose_present_history_is_not_archived_has_a_gap(site, life):
    order = Order(lineage=OURS, epoch=1, executed=gtids(20), kept=gtids(20))
    assert jobs.JudgeArchive(order=order).run(site, silent) == jobs.ArchiveVerdict(history=life.name)
    after_a_loss = replace(order, epoch=2, executed=gtids(15), kept=gtids(15))
    verdict = jobs.JudgeArchive(order=after_a_loss).run(site, silent)
    assert verdict == jobs.ArchiveVerdict(has_gap=True, history=life.name)


def test_a_member_with_another_page_size_is_refused(site, route, monkeypatch):
    monkeypatch.setattr(restore, "require_fit", silent)
    monkeypatch.setattr(jobs, "_require_room_for", silent)
    setup = SimpleNamespace(data=route.base.options)
    monkeypatch.setattr(jobs.copies, "read_setup", lambda _: setup)
    jobs.CheckFit(route=route).run(site, silent)
    setup.data = ("--loose-innodb_page_size=8192",)
    assert reason_of(jobs.CheckFit(route=route).run, site, silent) == "settings"


def test_a_repository_that_takes_no_write_is_refused_but_not_one_that_is_locked(site):
    site.repository.restic.run.side_effect = [RefusedError("", reason=reason) for reason in ("locked", "repository")]
    jobs.TryWriting().run(site, silent)
    assert reason_of(jobs.TryWriting().run, site, silent) == "repository"


# --- the copy ---


def test_the_only_base_backup_is_unreadable(life, route):
    error = RepositoryError("a pack is missing", reason="damaged")
    with pytest.raises(RepositoryError) as raised:
        restore._instead_of(life.catalog, route, error)
    assert raised.value is error


@pytest.mark.parametrize(("history", "built"), [("another", 15), ("", 25), ("", 5)])
def test_a_copy_of_another_history_or_beyond_the_point_is_not_continued(site, route, aside, history, built):
    restore.mark(aside, replace(route, history=history or route.history, gtids=gtids(built)))
    assert not restore.advance(site.repository, route, aside, silent, then=silent)


@pytest.fixture
def attempt(site, aside, monkeypatch):
    """Run the job that builds the copy, without MySQL. `unpacked` has the base backups that it has begun with."""

    def unpack(_repository, route, *_):
        run.unpacked.append(route.base)
        if route.base in run.damaged:
            raise RepositoryError("a pack is missing", reason="damaged")

    def run(**target):
        plan = plan_restore(site.repository, Target(**target))
        return jobs.Build(plan=plan, is_rehearsed=True, falls_back="base" not in target).run(site, silent)

    run.unpacked, run.damaged, site.aside.return_value = [], [], aside
    monkeypatch.setattr(restore, "_unpack", unpack)
    monkeypatch.setattr(restore, "in_its_zone", lambda *_: contextlib.nullcontext((mock.MagicMock(), True)))
    monkeypatch.setattr(restore.copies, "tables", lambda _: [])
    monkeypatch.setattr(restore.missing_files, "create", silent)
    monkeypatch.setattr(restore, "_replay", lambda *_, **__: False)
    monkeypatch.setattr(ScratchServer, "size", lambda _: 0)
    for module, name in ((restore, "require_state"), (restore, "durable"), (jobs, "events_at")):
        monkeypatch.setattr(module, name, silent)
    monkeypatch.setattr(jobs, "_require_room_for", silent)
    return run


@pytest.mark.parametrize("writes", [0, 5])
def test_a_copy_is_continued_only_for_the_same_base_backup(life, attempt, writes):
    older, newer = life.catalog.bases()[0], life.back_up()
    for base in (newer, newer, older, older):
        life.write(writes)
        assert attempt(base=base.copy).route.base == base
    assert attempt().route.base == newer
    assert attempt.unpacked == [newer, older, newer]


@pytest.mark.parametrize("writes", [0, 5])
def test_a_copy_that_stands_in_for_a_damaged_base_backup_is_continued(life, attempt, writes):
    older, newer = life.catalog.bases()[0], life.back_up()
    attempt.damaged.append(newer)
    for _ in range(3):
        life.write(writes)
        built = attempt()
        assert (built.route.base, built.route.gtids, len(built.notes)) == (older, gtids(len(life.rows)), 1)
    assert attempt.unpacked == [newer, older]
    assert reason_of(lambda: attempt(base=newer.copy)) == "damaged"


def test_a_server_with_other_transactions_than_planned_proves_nothing(route, monkeypatch):
    monkeypatch.setattr(jobs.variables, "gtid_executed", gtids)
    jobs._require_planned(20, route)
    assert [reason_of(jobs._require_planned, count, route) for count in (19, 21)] == ["not-proven"] * 2


def test_a_clone_that_cannot_begin_is_refused_before_writes_stop(site, monkeypatch):
    site.connect = contextlib.nullcontext
    monkeypatch.setattr(jobs, "_REHEARSAL_SECONDS", 0.0)
    monkeypatch.setattr(
        "raftctl.mysql.replication.clone.check_clone", mock.Mock(side_effect=MySQLError("another CLONE runs"))
    )
    assert reason_of(jobs._rehearse, site, None) == "no-clone"


def test_a_failure_of_tar_or_sync_is_no_copy(aside):
    with pytest.raises(HostError):
        aside.sync()  # there are no data
    with pytest.raises(HostError), aside.tar(packs=False) as (_, pipe):
        pipe.write(b"no archive")


@pytest.mark.parametrize("script", ["exit 1", "exec sleep 600"])
def test_a_server_that_fails_or_hangs_at_its_start_is_an_error(tmp_path, monkeypatch, script):
    monkeypatch.setattr(scratch_server, "SERVER_STALL_SECONDS", 0.2)
    mysqld = Mysqld(command=(a_program(tmp_path, script),), version=ServerVersion(8, 4, 0), owner=os.geteuid())
    with pytest.raises(RaftctlError):
        ScratchServer(tmp_path, mysqld).start_for_good(())


@pytest.mark.parametrize(("script", "is_killed"), [("exit 1", False), ("kill -KILL $$", True)])
def test_a_killed_server_is_told_from_one_that_fails(tmp_path, script, is_killed):
    mysqld = Mysqld(command=(a_program(tmp_path, script),), version=ServerVersion(8, 4, 0), owner=os.geteuid())
    with pytest.raises(scratch_server.ServerFailed) as failed:
        ScratchServer(tmp_path / "copy", mysqld).initialize(())
    assert (failed.value.hint == scratch_server.KILLED) is is_killed


def test_a_directory_with_files_is_not_given_to_mysqld(tmp_path):
    (tmp_path / "theirs").touch()
    tmp_path.chmod(0o755)
    with pytest.raises(UnexpectedFile):
        give_to_mysqld(tmp_path, os.geteuid())
    assert tmp_path.stat().st_mode & 0o777 == 0o755


@pytest.mark.parametrize("name", ["/opt/mysql/bin/mysqld", "mysqld"])
def test_the_copy_runs_the_program_of_the_members_own_server(monkeypatch, name):
    monkeypatch.setattr(scratch_server.copies, "read_setup", mock.Mock())
    monkeypatch.setattr(scratch_server.variables, "read", lambda *_: "8.4.2")
    program = os.path.realpath(shutil.which("cat"))
    with subprocess.Popen([name], executable=program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        server.stdin.write(b"it runs\n")
        server.stdin.flush()
        server.stdout.readline()
        conn = mock.Mock(server_pid=lambda: server.pid, server_user=os.geteuid)
        assert Mysqld.like(conn).command == (name if name.startswith("/") else program,)
        conn.server_user = lambda: None  # over TCP
        with pytest.raises(MySQLError):
            Mysqld.like(conn)


@pytest.mark.parametrize(("is_member", "is_installed"), [(True, True), (True, False), (False, True)])
def test_only_a_member_whose_server_is_down_falls_back_on_the_path(tmp_path, monkeypatch, is_member, is_installed):
    class Site:
        config = object() if is_member else None

        def __getattr__(self, _):
            raise MySQLError("no mysqld listens there")

    program = a_program(tmp_path, "echo mysqld Ver 8.4.2 for Linux", "mysqld")
    monkeypatch.setattr(side_server.shutil, "which", lambda *_, **__: program if is_installed else None)
    if is_member and is_installed:
        assert side_server._mysqld_of(Site()).command == (program,)
    else:
        assert reason_of(side_server._mysqld_of, Site()) == "no-mysqld"


# --- the last writes ---


@pytest.fixture
def archiver(life, monkeypatch):
    """It needs two rounds, and stores nothing."""
    made = mock.Mock(catalog=life.catalog, history=life.history)
    made.archive.side_effect = [False, True]
    monkeypatch.setattr(jobs, "Archiver", lambda _: made)
    monkeypatch.setattr(jobs, "Link", lambda *_: contextlib.nullcontext(SimpleNamespace(ask=lambda: None)))
    return made


def test_a_member_that_cannot_archive_every_kept_write_says_so(site, archiver):
    order = Order(lineage=OURS, epoch=1, executed=gtids(21), kept=gtids(21))
    assert reason_of(jobs.Archive(order=order).run, site, silent) == "lacks-logs"
    assert archiver.archive.call_count == 2


def test_neither_data_in_doubt_nor_a_member_without_a_controller_begin_a_history(site, archiver):
    after_a_loss = Order(lineage=OURS, epoch=2, executed=gtids(15), kept=gtids(15))
    jobs.Archive(order=after_a_loss, is_salvage=True).run(site, silent)
    jobs.Archive().run(site, silent)
    archiver.archive.assert_not_called()


def test_a_server_whose_commits_do_not_finish_is_not_closed(monkeypatch):
    monkeypatch.setattr(restoring, "fencing", mock.Mock(set_super_read_only=lambda *_, **__: False))
    with pytest.raises(MySQLError):
        restoring.close_to_clients(mock.Mock(), timeout=1.0)


# --- the installation ---


def test_a_clone_that_stands_still_or_ends_mysqld_for_good_is_an_error(site, monkeypatch):
    monkeypatch.setattr(jobs, "SERVER_STALL_SECONDS", 0.0)
    monkeypatch.setattr(jobs.variables, "gtid_executed", lambda _: gtids(0))
    monkeypatch.setattr(jobs.clone, "clone_progress", lambda _: None)
    monkeypatch.setattr(jobs.clone, "discard_prepared_xa", silent)
    end = Future()
    monkeypatch.setattr(jobs.clone, "clone_from", lambda *_, **__: end.result(60))
    try:
        with pytest.raises(RaftctlError, match="no progress"):
            jobs._clone(site, None, None, silent)
    finally:
        end.set_result(AfterClone.MUST_BE_STARTED)
    with pytest.raises(RaftctlError, match="outside its service"):
        jobs._clone(site, None, None, silent)


def test_a_second_start_ends_the_wait_for_the_restored_server(site, tmp_path, monkeypatch):
    monkeypatch.setattr(jobs, "local_services", mock.Mock())
    monkeypatch.setattr(jobs, "MysqldActivity", mock.Mock())
    site.connect().server_pid.return_value = 4711  # the process that made the CLONE still answers
    clone_mark.save(tmp_path, clone_mark.CloneMark(donor="", starts=2))
    with pytest.raises(RaftctlError, match="does not start"):
        jobs._restarted(site, 4711, silent)


@pytest.mark.parametrize(
    ("state", "began", "starts", "is_installed"),
    [
        ("Completed", "now", 1, True),
        ("Failed", "now", 1, False),
        ("Completed", "earlier", 1, False),
        ("Completed", "now", 2, False),
    ],
)
def test_only_a_new_clone_whose_first_start_went_through_is_installed(
    site, route, tmp_path, monkeypatch, state, began, starts, is_installed
):
    def restarted(*_):
        clone_mark.save(tmp_path, clone_mark.CloneMark(donor="", starts=starts))
        return contextlib.nullcontext()

    last = SimpleNamespace(state=state, began=began, error="")
    site.connect = lambda: contextlib.nullcontext(mock.Mock())
    site.alone = lambda *_, **__: contextlib.nullcontext()
    played = {
        "_donor": lambda *_: contextlib.nullcontext((mock.Mock(), None)),
        "_restarted": restarted,
        "durable": lambda _: (),
        "clone": mock.Mock(last_clone=lambda _: "earlier", clone_progress=lambda _: last),
        "variables": mock.Mock(gtid_executed=lambda _: route.gtids),
    }
    for name, value in (
        played | {name: mock.MagicMock() for name in ("accounts", "copies", "from_json", "_clone")}
    ).items():
        monkeypatch.setattr(jobs, name, value)
    with contextlib.nullcontext() if is_installed else pytest.raises(RaftctlError, match="did not finish"):
        jobs.Install(route=route).run(site, silent)
    assert (clone_mark.load(tmp_path) is None) == is_installed
