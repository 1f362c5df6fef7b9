"""Store the most that mysqld has held, so that it is known after a restart of the controller (rule R16)."""

from __future__ import annotations

import asyncio
from typing import Final

from raftctl.cluster.settings.durability import stand_ins
from raftctl.controller.watchers.base import Watcher
from raftctl.member_files.state_file import StateFile
from raftctl.planner.evidence.high_water import Held

FILE: Final = StateFile("held.json", Held, names_format=False)
SAVE_SECONDS: Final = 1.0


class HighWaterWatch(Watcher):
    what = "saving what mysqld holds"
    pause_seconds = SAVE_SECONDS
    expected = (OSError,)

    def set_up(self) -> None:
        self._saved = self._mysqld.memory.high_water.to_store

    async def check(self) -> None:
        held, before = self._mysqld.memory.high_water.to_store, self._saved
        if held == before:
            return
        # An older file is still true, so progress alone is worth no fsync. But a doubt must survive a loss of power.
        is_news = (held.forgot, held.lost, held.promoted) != (before.forgot, before.lost, before.promoted)
        # Nor may a power cut leave an empty file, if a witness's log is to begin by it.
        state = self._context.log.state
        is_needed = state.primary == self._context.me and stand_ins(state)
        sync = bool(held.forgot or held.given_up or is_news or is_needed)
        await asyncio.to_thread(FILE.save, self._context.directory, held, sync=sync)
        self._saved = held
