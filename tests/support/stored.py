"""Backups of any bytes in a real repository, without MySQL. RAFTCTL_TEST_RESTIC names another restic to try."""

from __future__ import annotations

import contextlib
import os
import tempfile

from msgspec.structs import replace

from raftctl.backup.programs import in_memory
from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.stored import Base, Copy
from tests.support.backups import PASSWORD, settings_in, silent
from tests.support.programs.restic import create_repository


def repository_in(directory, **changes):
    settings = settings_in(directory)
    restic = os.environ.get("RAFTCTL_TEST_RESTIC", settings.restic)
    made = Repository(replace(settings, restic=restic, **changes), directory)
    create_repository(directory / "repository", PASSWORD)
    return made


def put(repository, stored, data):
    with in_memory(data) as content:
        return repository.put(stored, content)


def put_base(repository, data, at, **fields):
    copy = put(repository, Copy(at=at), data)
    return repository.put(Base(history="one", copy=copy.snapshot, at=at, finished=at, bytes=len(data), **fields))


def read(repository, base):
    with tempfile.TemporaryFile(buffering=0) as file:

        def sink():
            file.truncate(file.seek(0))
            return contextlib.nullcontext(file)

        repository.read_base(base, sink, silent)
        file.seek(0)
        return file.read()
