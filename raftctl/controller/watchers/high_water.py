"""Store the most that mysqld has held, so that it is known after a restart of the controller (rule R16)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json, to_json
from raftctl.controller.process.tasks import rest
from raftctl.durable_file import write_durably
from raftctl.planner.high_water import Held

logger = logging.getLogger(__name__)

FILE: Final = "held.json"
SAVE_SECONDS: Final = 1.0


def load(directory: Path) -> Held:
    try:
        return from_json((directory / FILE).read_bytes(), Held)
    except (OSError, ValueError, msgspec.DecodeError):
        return Held()


async def keep_saved(directory: Path, current: Callable[[], Held]) -> None:
    saved, failure = current(), ""
    while True:
        await rest(SAVE_SECONDS)
        if (held := current()) == saved:
            continue
        try:
            await asyncio.to_thread(_save, directory / FILE, held, saved)
        except OSError as error:
            if str(error) != failure:
                logger.warning("cannot write %s: %s", directory / FILE, error)
            failure = str(error)
        else:
            saved, failure = held, ""


def _save(path: Path, held: Held, before: Held) -> None:
    """An older file is still true, so progress alone is worth no fsync. But a doubt must survive a loss of power."""
    if (
        held.forgot
        or held.given_up
        or (held.forgot, held.lost, held.promoted) != (before.forgot, before.lost, before.promoted)
    ):
        write_durably(path, to_json(held))
    else:
        draft = path.with_name(f".{path.name}.tmp")
        draft.write_bytes(to_json(held))
        draft.replace(path)
