"""A file is replaced as a whole, or not at all. test_syncs.py has the order of the syncs."""

from __future__ import annotations

import pytest

from raftctl.durable_file import replacing, write_durably


def test_an_error_leaves_the_old_file_and_no_draft(tmp_path):
    write_durably(path := tmp_path / "file", b"old")
    with pytest.raises(TypeError), replacing(path, mode=0o600) as file:
        file.writelines([b"new", None])
    assert {one.name: one.read_bytes() for one in tmp_path.iterdir()} == {"file": b"old"}


def test_a_leftover_draft_is_not_written_to(tmp_path):
    (other := tmp_path / "other").write_bytes(b"kept")
    (tmp_path / ".file.tmp").symlink_to(other)
    write_durably(path := tmp_path / "file", b"secret", mode=0o600)
    assert (other.read_bytes(), path.read_bytes(), path.lstat().st_mode & 0o777) == (b"kept", b"secret", 0o600)
