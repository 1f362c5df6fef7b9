"""Controller and watchdog use new secrets as soon as their file is complete, and report which ones they use."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.credentials import SecretsFile
from raftctl.controller.watchdog.link import WatchdogLink
from raftctl.controller.watchdog.protocol import Renewal, WatchdogAnswer, WatchdogFiles, encode
from raftctl.controller.watchdog.watchdog import WatchdogPassword
from raftctl.hosts.services import local_services
from raftctl.member_files.config import Secrets, dump_secrets, load_secrets
from raftctl.secret import Secret, fingerprint
from tests.support.waiting import wait_until

FIRST = Secrets(cluster_id="c", mysql_key=Secret("first"))
SECOND = msgspec.structs.replace(FIRST, mysql_key=Secret("second"))
USER = "raftctl"


def write(path: Path, data: bytes, *, mode: int = 0o600) -> Path:
    draft = path.with_suffix(".draft")
    draft.write_bytes(data)
    draft.chmod(mode)
    return draft.replace(path)


def print_of(secrets: Secrets) -> str:
    return fingerprint(dump_secrets(secrets))


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110 (no event to wait for)
            await asyncio.sleep(0.01)


@pytest.mark.parametrize(
    ("data", "mode", "complaint"),
    [
        (b"{", 0o600, "truncated"),
        (b"{}", 0o600, "missing required field"),
        (dump_secrets(SECOND), 0o644, "others can read"),
        (None, 0o600, "No such file"),
    ],
)
async def test_an_unusable_file_changes_nothing(
    data: bytes | None, mode: int, complaint: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    path = write(tmp_path / "secrets.json", dump_secrets(FIRST))
    file, taken = SecretsFile(str(path), load_secrets(path)), list[Secrets]()
    watching = asyncio.create_task(file.watch(lambda: taken.append(file.secrets)))
    try:
        write(path, data, mode=mode) if data is not None else path.unlink()
        await until(lambda: complaint in caplog.text)
        assert (file.secrets, file.in_use) == (FIRST, print_of(FIRST))
        write(path, dump_secrets(SECOND))
        await until(lambda: file.in_use == print_of(SECOND))
    finally:
        watching.cancel()
    assert taken == [SECOND]


async def test_a_change_directly_after_the_start_is_noticed(tmp_path: Path) -> None:
    path = write(tmp_path / "secrets.json", dump_secrets(SECOND))
    file, taken = SecretsFile(str(path), FIRST), list[Secrets]()
    watching = asyncio.create_task(file.watch(lambda: taken.append(file.secrets)))
    await until(lambda: taken == [SECOND])
    watching.cancel()


def test_a_fingerprint_identifies_secrets_without_revealing_them() -> None:
    assert print_of(FIRST) == print_of(msgspec.structs.replace(FIRST)) != print_of(SECOND)
    assert "first" not in print_of(FIRST)


@pytest.mark.parametrize(
    "spoil",
    [
        Path.unlink,
        lambda path: path.write_bytes(b"\xff{"),
        lambda path: path.write_text("{}"),
        lambda path: path.write_text("[]"),
        lambda path: path.write_text('{"mysql_key": 1}'),
    ],
)
def test_the_watchdog_keeps_its_password_until_it_can_read_another(
    spoil: Callable[[Path], object], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    path = write(tmp_path / "secrets.json", dump_secrets(FIRST))
    password = WatchdogPassword(path, USER)
    assert password.secrets == print_of(FIRST)
    password.watch()
    spoil(path)
    wait_until(lambda: "password stays in use" in caplog.text, what="the change is noticed")
    assert password.current() == FIRST.password(USER)
    write(path, dump_secrets(SECOND))
    wait_until(lambda: password.current() == SECOND.password(USER), what="the other password to be taken")
    assert password.secrets == print_of(SECOND)


@pytest.mark.parametrize("content", [None, b"", b'{"mysql_key": "fir'])
def test_the_watchdog_starts_without_a_password(
    content: bytes | None, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    path = tmp_path / "secrets.json"
    if content is not None:
        path.write_bytes(content)
    password = WatchdogPassword(path, USER)
    assert (password.current(), password.secrets) == (Secret(""), "")
    assert "cannot log in to mysqld yet" in caplog.text
    password.watch()
    write(path, dump_secrets(FIRST))
    wait_until(lambda: password.current() == FIRST.password(USER), what="the password to be taken")


# --- how the controller knows what its watchdog uses -------------------------------------------------------


class FakeWatchdog:
    def __init__(self, files: WatchdogFiles) -> None:
        self._to = str(files.controller_socket)
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)

    def say(self, secrets: str, *, pid: int = 7) -> None:
        self._socket.sendto(encode(WatchdogAnswer(pid=pid, secrets=secrets)), self._to)

    def close(self) -> None:
        self._socket.close()


@pytest.fixture
def link(tmp_path: Path) -> WatchdogLink:
    return WatchdogLink(
        files=WatchdogFiles(tmp_path),
        services=local_services(socket_path=str(tmp_path / "nobody.sock"), mysqld_unit=""),
        renewal=lambda: Renewal(pid=1, sent=0.0, seconds=1.0, ttl=1.0, writable=True),
        history=History("db1", ClusterLog()),
        clock=lambda: 0.0,  # so the watchdog is never silent
    )


@pytest.fixture
def watchdog(tmp_path: Path, link: WatchdogLink) -> Iterator[FakeWatchdog]:
    watchdog = FakeWatchdog(WatchdogFiles(tmp_path))
    yield watchdog
    watchdog.close()


async def test_the_controller_knows_the_secrets_of_its_watchdog(link: WatchdogLink, watchdog: FakeWatchdog) -> None:
    running = asyncio.create_task(link.run())
    try:
        watchdog.say("first")
        await until(lambda: link.secrets == "first")
        watchdog.say("second")
        await until(lambda: link.secrets == "second")
        watchdog.say("", pid=8)
        await until(lambda: link.secrets == "")
    finally:
        running.cancel()
