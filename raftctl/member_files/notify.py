"""Read and write `notify.json`, which has a host's notification URLs."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.events import Severity
from raftctl.errors import UsageError
from raftctl.formats import from_stored, to_stored
from raftctl.inventory.notify_settings import Receivers
from raftctl.secret import Secret

ON_EVENT: Final = "on_event"


class _Stored(msgspec.Struct, frozen=True):
    urls: tuple[str, ...]
    level: Severity


def dump_receivers(receivers: Receivers) -> bytes:
    """Return the content of the file. It must have the mode 0600."""
    return to_stored(_Stored(tuple(url.reveal() for url in receivers.urls), receivers.level))


def load_receivers(path: str) -> Receivers:
    """Return no URLs if the file does not exist. Raises UsageError."""
    try:
        stored = from_stored(Path(path).read_bytes(), _Stored, name=path)
    except FileNotFoundError:
        return Receivers()
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}", hint="check its owner and its disk") from None
    except msgspec.DecodeError:
        raise UsageError(f"{path} is damaged", hint="run `raftctl bootstrap`") from None
    return Receivers(urls=tuple(map(Secret, stored.urls)), level=stored.level)
