"""Unsafe SET PERSIST values are removed before a start, and all others stay."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from raftctl.mysql.data_directory import PERSISTED_FILE, remove_unsafe_settings
from raftctl.mysql.observe.files import ServerFiles

VALUE = {"Value": "OFF", "Metadata": {"User": "jürgen", "Host": "", "Timestamp": 1700000000000000}}


def files_in(directory: Path) -> ServerFiles:
    return ServerFiles(str(directory), "", "", owner=os.geteuid())


def test_only_unsafe_values_are_removed(tmp_path: Path) -> None:
    static = {"mysql_server_static_options": {"skip_replica_start": VALUE}}
    content = {"Version": 1, "mysql_server": {"read_only": VALUE, "autocommit": VALUE, **static}}
    (tmp_path / PERSISTED_FILE).write_text(json.dumps(content))
    assert remove_unsafe_settings(files_in(tmp_path)) == ["read_only", "skip_replica_start"]
    kept = {"autocommit": VALUE, "mysql_server_static_options": {}}
    assert json.loads((tmp_path / PERSISTED_FILE).read_bytes()) == {"Version": 1, "mysql_server": kept}
    inode = (tmp_path / PERSISTED_FILE).stat().st_ino
    assert remove_unsafe_settings(files_in(tmp_path)) == []
    assert (tmp_path / PERSISTED_FILE).stat().st_ino == inode


def test_a_damaged_file_stays(tmp_path: Path) -> None:
    assert remove_unsafe_settings(files_in(tmp_path)) == []
    (tmp_path / PERSISTED_FILE).write_text('{"read_only"')
    with pytest.raises(json.JSONDecodeError):
        remove_unsafe_settings(files_in(tmp_path))
    assert (tmp_path / PERSISTED_FILE).read_text() == '{"read_only"'
