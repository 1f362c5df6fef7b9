"""Before a rebuild, the transactions of a second MySQL group are saved, whoever else has used their GTIDs."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.controller.mysqld import group_actions
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.planner.group.record import GroupRecord
from raftctl.reports.group_view import GroupView
from tests.support.builders import binlog_files as made
from tests.support.builders.planner_builders import a_state, gtids
from tests.unit.controller.test_rebuilder import rebuild

STATE = a_state(engine=Engine.GROUP)
LOGGED = gtids("A:201")


class Executor(ActionExecutor):
    """Its server has one transaction in the binary log. It last bootstrapped a group at `origin`, unnoticed."""

    def __init__(self, directory: Path, origin: int, monkeypatch: pytest.MonkeyPatch) -> None:
        context: Any = SimpleNamespace(
            directory=directory, cluster_id="", services=None, log=SimpleNamespace(state=STATE)
        )
        unused: Any = None
        super().__init__(
            context, authorities=unused, unsynced=unused, relaxed=unused, spare=unused, cloning=unused, kill=unused
        )
        self.group_record.change(lambda _: GroupRecord(origin=1, newest=1))
        self.history: list[str] = []
        log = made.binlog(GTIDSet(), map(made.transaction, LOGGED.intervals()))
        files = made.data_directory(directory / f"data-{origin}", log)
        Path(files.binlog_index).write_text("./binlog.000002\n")
        pre_start_protocol.remember(directory, files)
        monkeypatch.setattr(group_actions.variables, "read", lambda *_: "uuid")
        monkeypatch.setattr(group_actions.plugin, "read_view", lambda _: GroupView("uuid"))
        monkeypatch.setattr(group_actions.logs, "last_bootstrap", lambda _: origin)

    def _open(self) -> Any:
        return None

    def executed(self) -> tuple[GTIDSet, GTIDSet]:
        return gtids("A:1-201"), GTIDSet()

    def check_clone(self, donor: str) -> None:
        pass

    def rebuild(self, *_: object) -> None:
        """The CLONE changes nothing here, as after a failed attempt."""


async def copies_after_rebuild(directory: Path, executor: Executor, *, donor_has: str) -> int:
    async def held_by(*_: object, **__: object) -> GTIDSet:
        return gtids(donor_has)

    assert await rebuild(STATE, executor, directory, held_by) == ""
    return len(list((directory / pre_start_protocol.SAVED).glob("*")))


async def test_each_group_gets_its_own_copy_of_the_same_gtid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for number, origin in enumerate((2, 3), start=1):
        executor = Executor(tmp_path, origin, monkeypatch)
        for _ in range(2):
            assert await copies_after_rebuild(tmp_path, executor, donor_has="A:1-300") == number
        assert executor.history.count("errant-saved") == 1
    in_the_real_group = Executor(tmp_path, 1, monkeypatch)
    assert await copies_after_rebuild(tmp_path, in_the_real_group, donor_has="A:1-200") == 3
