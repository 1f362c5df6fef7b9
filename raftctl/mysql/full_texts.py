"""Keep the full text of an error that only this process has seen, when less of it is passed on.

On a member's host it goes to a log that `raftctl logs` shows. The command line has no log, and prints it with -v."""

from __future__ import annotations

import functools
import logging
import re
import time
from pathlib import Path
from typing import Final

from raftctl.reports.error_numbers import FULL_TEXT, may_quote_data, told

logger = logging.getLogger(__name__)

_FILE_BYTES_MAX: Final = 1 << 20
_OF_CLIENT: Final = re.compile(r"ERROR (\d+)[^:]*: (.*)", re.DOTALL)


def described(code: int, text: str) -> str:
    """Return what may be told of a statement's error, with its number."""
    if not may_quote_data(code):
        return f"{text} (MySQL error {code})"
    keep(f"{text} (MySQL error {code})")
    where = FULL_TEXT if logger.isEnabledFor(logging.INFO) else "-v shows the full text"
    return f"{told(code, text)} (MySQL error {code}; {where})"


@functools.lru_cache(maxsize=16)  # an action that fails is retried several times a second
def keep(text: str) -> None:
    logger.info("the full text of an error: %r", text)


def keep_in(path: Path | None) -> None:
    """Choose a file for the texts, or None for standard error, in a process that has no log of its own."""
    from logging.handlers import RotatingFileHandler

    handler = (
        RotatingFileHandler(path, "a", _FILE_BYTES_MAX, 1, "utf-8", delay=True) if path else logging.StreamHandler()
    )
    handler.formatter = logging.Formatter("%(asctime)s.%(msecs)03dZ %(message)s", "%Y-%m-%dT%H:%M:%S")
    handler.formatter.converter = time.gmtime
    logger.handlers, logger.propagate = [handler], False
    logger.setLevel(logging.INFO)


def of_client(line: str) -> str:
    """Return what may be told of a line that ends with an error of the program `mysql`."""
    return _OF_CLIENT.sub(lambda found: described(int(found[1]), found[2]), line)
