"""What must survive a power failure is synced: first the content, then the name.

The relay log and the forced Raft log have the same tests in their own files."""

from __future__ import annotations

import json
import os
import tempfile
from pathlib import Path
from typing import Any, cast

import pytest

from raftctl.bootstrap.install import runtime
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.consensus.types import Entry, EntryKind, HardState
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.controller.watchdog.watchdog import Watchdog, recall
from raftctl.controller.watchers.health.disk import write_block
from raftctl.controller.witness_log.store import DIRECTORY, MARK, LogStore
from raftctl.durable_file import write_durably
from raftctl.hosts.local import LocalHost
from raftctl.hosts.ssh import host
from raftctl.member_files import clone_mark
from raftctl.mysql.binlog import unacknowledged
from raftctl.mysql.binlog.saved import new_copy
from raftctl.raftnode.wal import FILE_NAME, LOCK_NAME, Wal
from tests.support.builders import binlog_files as made
from tests.support.builders import kept_logs
from tests.support.syncs import recorded_syncs

A = "aaaaaaaa-0000-0000-0000-000000000001"
IDENTITY = {"cluster_id": "c1", "node_id": "db1"}


def write_copy(path: Path, content: bytes) -> None:
    with new_copy(path.parent, path.name) as file:
        file.write(content)


WRITERS = {
    "a controller's file": write_durably,
    "a file on a local host": lambda path, content: LocalHost("db1").write_file(str(path), content, mode=0o600),
    "saved transactions": write_copy,
}


@pytest.mark.parametrize("writer", WRITERS)
def test_a_file_is_synced_before_its_rename_and_the_directory_after_it(tmp_path: Path, writer: str) -> None:
    with recorded_syncs() as synced:
        WRITERS[writer](tmp_path / "file", b"content")
    draft, directory = synced
    assert draft.content == b"content"
    assert draft.path != tmp_path / "file"
    assert directory == (tmp_path, {"file"})


def run_script(script: str, *arguments: str, data: bytes, sync: str, directory: Path) -> list[str]:
    """Run a script for a host with the shell code `sync` in place of sync(1), and return the lines that it prints."""
    (directory / "sync").write_text(f"#!/bin/sh\n{sync}\n")
    (directory / "sync").chmod(0o700)
    argv = ["env", f"PATH={directory}:{os.environ['PATH']}", "sh", "-c", script, "sh", *arguments]
    return LocalHost("db1").run(argv, data=data, timeout=60).stdout.decode().splitlines()


def test_the_script_that_writes_over_ssh_syncs_in_the_same_order(tmp_path: Path) -> None:
    file = tmp_path / "target" / "file"
    file.parent.mkdir()
    show = 'echo "$2"; if test -d "$2"; then ls -A "$2"; else cat "$2"; fi'
    draft, *rest = run_script(host._WRITE, str(file), "600", "8", data=b"content\n", sync=show, directory=tmp_path)
    assert draft != str(file)
    assert rest == ["content", str(file.parent), "file"]


def test_an_installed_program_is_synced_before_and_after_it_becomes_current(tmp_path: Path) -> None:
    (staged := tmp_path / "staged").mkdir()
    (staged / "raftctl").write_text("the program\n")
    arguments, show = (
        (f"{tmp_path}/opt", "1.1.0-abc", "true", str(staged)),
        f"cat {tmp_path}/opt/raftctl 2>/dev/null || echo no link",
    )
    seen = run_script(runtime._INSTALL, *arguments, data=b"", sync=show, directory=tmp_path)
    assert seen == ["no link", "the program"]


def test_a_new_raft_log_is_synced_with_all_its_new_directories(tmp_path: Path) -> None:
    directory = tmp_path / "state" / "raft"
    with recorded_syncs() as synced:
        wal, _ = Wal.open(directory, **IDENTITY)
    wal.close()
    assert synced == [
        (tmp_path, {"state"}),
        (tmp_path / "state", {"raft"}),
        (wal.path.with_suffix(".new"), wal.path.read_bytes()),
        (directory, {FILE_NAME, LOCK_NAME}),
    ]


def test_an_append_to_the_raft_log_is_synced_once(tmp_path: Path) -> None:
    wal, _ = Wal.open(tmp_path, **IDENTITY)
    with recorded_syncs() as synced:
        wal.append(HardState(1, "db2"), [Entry(1, 1, EntryKind.COMMAND, b"decision")])
    assert synced == [(wal.path, wal.path.read_bytes())]
    wal.close()


def test_a_recovered_raft_log_is_synced_without_its_torn_tail(tmp_path: Path) -> None:
    """The process before may have died between its write and its sync."""
    wal, _ = Wal.open(tmp_path, **IDENTITY)
    wal.close()
    whole = wal.path.read_bytes()
    wal.path.write_bytes(whole + b"\x01")
    with recorded_syncs() as synced:
        wal, _ = Wal.open(tmp_path, **IDENTITY)
    wal.close()
    assert synced == [(wal.path, whole)]


def test_the_old_uuid_is_gone_for_good_before_the_binary_log_is_cut(tmp_path: Path) -> None:
    """Otherwise a power failure could make the server use a removed GTID again (rule R9)."""
    kept, lacking = (made.transaction(Interval(A, "", number, number)) for number in (1, 2))
    files = made.data_directory(tmp_path, made.binlog(GTIDSet(), [kept, lacking]))
    names = {entry.name for entry in tmp_path.iterdir()}
    assert "auto.cnf" in names
    with unacknowledged.last_binlog(files) as binlog, tempfile.TemporaryDirectory() as aside:
        plan = unacknowledged.plan_cut(binlog, GTIDSet.parse(f"{A}:1"))
        saved = unacknowledged.save(binlog, plan, Path(aside))
        with recorded_syncs() as synced:
            unacknowledged.apply(binlog, plan, files, saved)
    assert synced == [(tmp_path, names - {"auto.cnf"}), (binlog.path, made.binlog(GTIDSet(), [kept]))]


def test_the_end_of_a_clone_is_synced(tmp_path: Path) -> None:
    clone_mark.save(tmp_path, clone_mark.CloneMark(donor="db2"))
    with recorded_syncs() as synced:
        clone_mark.remove(tmp_path)
    assert synced == [(tmp_path, set())]


@pytest.mark.parametrize("sync", [True, False])
def test_the_test_write_waits_for_the_disk_only_on_request(tmp_path: Path, sync: bool) -> None:
    with recorded_syncs() as synced:
        write_block(tmp_path, sync=sync)
    assert [(one.path.parent, one.content) for one in synced] == [(tmp_path, bytes(512))] * sync


def test_the_watchdog_syncs_the_length_of_a_lease(tmp_path_factory: pytest.TempPathFactory) -> None:
    files, unused = WatchdogFiles(tmp_path_factory.mktemp("w")), cast(Any, None)  # a socket's path must be short
    watchdog = Watchdog(node="db1", files=files, escalation=unused, failsafe=unused, services=unused, password=unused)
    with watchdog._socket, recorded_syncs() as synced:
        watchdog._remember(2.5)
    assert json.loads(synced[0].content) == {"ttl": 2.5}
    assert recall(files) == 2.5


def test_a_witness_syncs_a_new_log_before_its_mark_and_each_batch_once(tmp_path: Path) -> None:
    """A failover waits for the first three syncs, and each commit for the last."""
    store = LogStore(tmp_path, kept_logs.WITNESS)
    store.follow(kept_logs.NO_LOG)
    with recorded_syncs() as synced:
        store.follow(kept_logs.STANDING_IN)
        store.begin(kept_logs.STANDING_IN, kept_logs.an_open())
        store.append([kept_logs.description(), kept_logs.whole(11), kept_logs.whole(12)])
    store.close()
    (log,) = (tmp_path / DIRECTORY).iterdir()
    assert synced == [
        (log.parent, {log.name}),
        (tmp_path / f".{MARK.name}.tmp", (tmp_path / MARK.name).read_bytes()),
        (tmp_path, {DIRECTORY, MARK.name}),
        (log, log.read_bytes()),
    ]
