"""Turn the files that people write into text."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import webencodings  # type: ignore[import-untyped]

from raftctl.errors import UsageError

NOT_TEXT: Final = "\N{REPLACEMENT CHARACTER}"
SAVE_AS_UTF8: Final = "save the file as UTF-8"


class LimitError(UsageError):
    """Input is beyond one of the limits that docs/reference/inventory.md states."""


def decoded(data: bytes) -> str:
    """Return the text of a file in UTF-8, or in UTF-16 with a byte order mark.

    Other bytes become NOT_TEXT. They do no harm in a comment, so whoever uses a value refuses them there."""
    text: str = webencodings.decode(data, webencodings.UTF8)[0]
    return text


def read_start(path: Path, size: int) -> bytes:
    """Return the first `size` bytes of a file. Raises UsageError."""
    try:
        with path.open("rb") as file:
            return file.read(size)
    except OSError as error:
        hint = "run this as a user that may read the file" if isinstance(error, PermissionError) else "check the path"
        raise UsageError(f"cannot read {path}: {error.strerror or error}", hint=hint) from None


def read_bytes(path: Path, size_max: int) -> bytes:
    """Return the content of a file of at most `size_max` bytes. Raises UsageError."""
    return within_limit(read_start(path, size_max + 1), size_max, name=str(path))


def within_limit(data: bytes, size_max: int, *, name: str) -> bytes:
    """Return `data`, the content of the file `name`. Raises LimitError if it has more than `size_max` bytes."""
    if len(data) > size_max:
        size = f"{size_max >> 20} MiB" if size_max >> 20 else f"{size_max >> 10} KiB"
        raise LimitError(f"{name} is larger than {size}", hint="check that it is the right file")
    return data
