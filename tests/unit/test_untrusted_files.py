"""Only the expected file is opened. Otherwise the error says what is there."""

from __future__ import annotations

import fcntl
import os
import signal
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from raftctl import untrusted_files
from raftctl.untrusted_files import UnexpectedFile

ME = os.geteuid()


def a_socket(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(path))


ODD: dict[str, Callable[[Path], None]] = {
    "a symbolic link": lambda path: path.symlink_to("/etc/hostname"),
    "a FIFO": lambda path: os.mkfifo(path),
    "a directory": lambda path: path.mkdir(),
    "a socket": a_socket,
}


@pytest.mark.parametrize("kind", ODD)
@pytest.mark.parametrize("write", [False, True])
def test_what_is_no_regular_file_is_refused(tmp_path: Path, kind: str, write: bool) -> None:
    path = tmp_path / "f"
    ODD[kind](path)
    with (
        pytest.raises(UnexpectedFile, match=f"^{path}: is {kind}, expected a regular file$"),
        untrusted_files.opened(path, owner=ME, write=write),
    ):
        pass


def test_a_file_of_somebody_else_is_refused(tmp_path: Path) -> None:
    (tmp_path / "f").touch()
    with (
        pytest.raises(UnexpectedFile, match=f"belongs to user {ME}, expected mysqld's user {ME + 1}"),
        untrusted_files.opened(tmp_path / "f", owner=ME + 1),
    ):
        pass


def test_a_file_with_a_second_name_is_read_and_never_written(tmp_path: Path) -> None:
    path = tmp_path / "f"
    path.write_bytes(b"1234")
    (tmp_path / "copy").hardlink_to(path)
    assert untrusted_files.read(path, owner=ME, limit=4) == b"1234"
    with (
        pytest.raises(UnexpectedFile, match=r"has 2 names \(hard links\), expected one"),
        untrusted_files.opened(path, owner=ME, write=True),
    ):
        pass


def test_a_file_can_be_put_into_a_data_directory_behind_a_link(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "mysql").symlink_to("data")
    untrusted_files.put(tmp_path / "mysql", "f", b"1234", owner=ME)
    assert (tmp_path / "data" / "f").read_bytes() == b"1234"


def test_a_long_file_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"12345")
    with pytest.raises(UnexpectedFile, match="is longer than 4 bytes"):
        untrusted_files.read(tmp_path / "f", owner=ME, limit=4)


def test_a_lease_of_its_owner_holds_nobody_up(tmp_path: Path) -> None:
    """Without O_NONBLOCK, opening the file takes 45 seconds."""
    path = tmp_path / "f"
    path.touch()
    before = signal.signal(signal.SIGIO, signal.SIG_IGN)  # the kernel's word to the holder of the lease
    try:
        with path.open("r+") as held:
            fcntl.fcntl(held, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            with (
                pytest.raises(UnexpectedFile, match="cannot be opened: Resource temporarily unavailable"),
                untrusted_files.opened(path, owner=ME),
            ):
                pass
    finally:
        signal.signal(signal.SIGIO, before)


@pytest.mark.skipif(ME != 0, reason="only root can act as another user")
def test_acting_as_another_user_the_kernel_refuses_what_that_user_may_not_do(tmp_path: Path) -> None:
    before = (os.geteuid(), os.getegid(), os.getgroups())
    closed = tmp_path / "closed"
    closed.mkdir(mode=0o700)
    (closed / "f").touch()
    with pytest.raises(PermissionError), untrusted_files.acting_as(65534):
        (closed / "f").unlink()
    assert (os.geteuid(), os.getegid(), os.getgroups()) == before
    with pytest.raises(PermissionError, match="no user with uid 4000000000"), untrusted_files.acting_as(4000000000):
        pass
