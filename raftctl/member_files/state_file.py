"""A small JSON file in which a controller keeps something across its restarts. All calls block."""

from __future__ import annotations

import dataclasses
import logging
from pathlib import Path
from typing import cast

import msgspec

from raftctl.cluster.codec import from_json, to_json
from raftctl.durable_file import sync_directory, write_durably
from raftctl.formats import from_stored, to_stored

logger = logging.getLogger(__name__)


@dataclasses.dataclass(frozen=True)
class StateFile[T]:
    """Describes the file `name`, which holds one value of the type `kind`."""

    name: str
    kind: type[T]
    if_damaged: T | None = None  # the safe answer, if that differs from "there is no file"
    must_be_readable: bool = False  # an I/O error is raised. Otherwise it counts as damage
    names_format: bool = True  # see `raftctl.formats`
    mode: int = 0o666

    def load(self, directory: Path) -> T | None:
        """Return None if there is no file. Raises LaterFormatError."""
        path = directory / self.name
        try:
            data = path.read_bytes()
            return from_stored(data, self.kind, name=str(path)) if self.names_format else from_json(data, self.kind)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, msgspec.DecodeError) as error:
            if self.must_be_readable and isinstance(error, OSError):
                raise
            return self.if_damaged

    def save(self, directory: Path, value: T, *, sync: bool = True) -> None:
        """Replace the file atomically. Without `sync`, a loss of power may undo that. Raises OSError."""
        data = to_stored(cast(msgspec.Struct, value)) if self.names_format else to_json(value)
        if sync:
            write_durably(directory / self.name, data, mode=self.mode)
        else:
            draft = directory / f".{self.name}.tmp"
            draft.touch(self.mode)
            draft.write_bytes(data)
            draft.replace(directory / self.name)

    def try_save(self, directory: Path, value: T) -> bool:
        """Like `save`, but log a failure and return False: a full disk must not end the controller."""
        try:
            self.save(directory, value)
        except OSError as error:
            logger.warning("cannot write %s: %s", directory / self.name, error)
            return False
        return True

    def remove(self, directory: Path) -> None:
        """Delete the file durably. Raises OSError."""
        (directory / self.name).unlink(missing_ok=True)
        sync_directory(directory)
