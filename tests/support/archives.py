"""Unpack the tests' own archives. The Python 3.11.2 of Debian 12 has no extraction filters, and later ones want one."""

import tarfile
from pathlib import Path


def unpack(archive: Path, directory: Path) -> None:
    with tarfile.open(archive) as opened:
        opened.extraction_filter = getattr(tarfile, "data_filter", None)
        opened.extractall(directory)
