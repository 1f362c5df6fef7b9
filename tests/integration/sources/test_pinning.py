"""Without `ssl-ca`, the first authority of a source is pinned: for raftctl, for a channel and for MySQL's clients."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.bootstrap.credentials.cluster_ca import KeyPair
from raftctl.cluster.state import OutsideSource as Followed
from raftctl.cluster.state import SourceLogin, SourceTLS
from raftctl.errors import MySQLError
from raftctl.mysql.connection.errors import UnknownServer
from raftctl.mysql.sources import channel, copy_load
from raftctl.mysql.sources.login import authorities_file, connect_to_source, pinned, read_login
from raftctl.reports.observation import ReceiverState
from raftctl.secret import Secret
from tests.support.builders.server_certificates import LONG_AGO, new_issuer, new_pair
from tests.support.faults.impostor import Impostor
from tests.support.mysqld import mysql_distribution
from tests.support.outside_source import PASSWORD, OutsideSource, outside_source
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

SECRET, SECONDS = Secret(PASSWORD), 30.0


@pytest.fixture(scope="module")
def source() -> Iterator[OutsideSource]:
    with outside_source() as started:
        yield started


@pytest.fixture(scope="module")
def member() -> Iterator[OutsideSource]:
    with outside_source(server_id=1) as started:
        yield started


def show(source: OutsideSource, pair: KeyPair, *chain: KeyPair) -> None:
    """A running mysqld would not load a certificate that it cannot verify."""
    source.server.kill()
    shown = b"".join(one.certificate for one in (pair, *chain))
    for name, data in {"ca.pem": shown, "server-cert.pem": shown, "server-key.pem": pair.key}.items():
        (source.server.datadir / name).write_bytes(data)
    source.server.start()


def logs_in(login: SourceLogin, member: OutsideSource, directory: Path) -> tuple[bool, bool, bool]:
    """Return whether raftctl, a channel and the copy's client get in."""
    try:
        connect_to_source(login, SECRET, timeout=SECONDS).close()
        own = True
    except UnknownServer:
        own = False
    followed = Followed("old", "0123abcd", login)
    (member.server.datadir / "source.pem").write_text(authorities_file(login))
    with member.root() as conn:
        channel.follow(conn, followed, SECRET, "source.pem", receives=True, in_group=False)
        wait_until(lambda: channel.read_channels(conn)[0].receiver is not ReceiverState.CONNECTING, what="it has tried")
        (seen,) = channel.read_channels(conn)
        assert seen.verifies
        conn.execute("STOP REPLICA")
        conn.execute("RESET REPLICA ALL")
    order, options = copy_load.read_order(login, SECRET), []
    for option, text in order["files"]:
        (directory / option).write_text(text)
        options.append(f"--{option}={directory / option}")
    argv = [*mysql_distribution().client_argv, *options, *order["arguments"], "--execute=DO 1"]
    return own, seen.receiver is ReceiverState.ON, subprocess.run(argv, timeout=60, check=False).returncode == 0


@pytest.mark.parametrize("kind", ["generated", "named", "without its root", "self-signed"])
def test_only_the_first_authority_gets_the_password(source, member, tmp_path: Path, kind: str) -> None:
    middle = new_issuer("middle", new_issuer("root"))
    if kind == "named":
        show(source, new_pair("source"))
    elif kind == "without its root":
        show(source, new_issuer("server", middle), middle)
    elif kind == "self-signed":
        show(source, new_issuer("server"))
    login = pinned(read_login(source.defaults_file)[0], SECRET, timeout=SECONDS)
    assert login.tls is (SourceTLS.VERIFY_IDENTITY if kind == "named" else SourceTLS.VERIFY_CA)
    assert logs_in(login, member, tmp_path) == (True, True, True)
    if kind == "without its root":
        show(source, new_issuer("renewed", middle), middle)
        assert logs_in(login, member, tmp_path) == (True, True, True)
    show(source, new_pair("another"))
    assert logs_in(login, member, tmp_path) == (False, False, False)


def test_a_root_of_the_system_outlasts_its_intermediates(source, member, tmp_path: Path, monkeypatch) -> None:
    root = new_issuer("root", key_ids=True)
    (tmp_path / "store.pem").write_bytes(root.certificate)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "store.pem"))
    first, second = (new_issuer(name, root, key_ids=True) for name in ("first", "second"))
    show(source, new_issuer("without its name", first), first)
    unnamed = pinned(read_login(source.defaults_file)[0], SECRET, timeout=SECONDS)
    assert unnamed.authorities == first.certificate.decode(), "a public root signs for anybody"
    show(source, new_pair("source", issuer=first))
    login = pinned(read_login(source.defaults_file)[0], SECRET, timeout=SECONDS)
    assert (login.tls, login.authorities) == (SourceTLS.VERIFY_IDENTITY, root.certificate.decode())
    show(source, new_pair("source", issuer=second))
    assert logs_in(login, member, tmp_path) == (True, True, True)


@pytest.mark.parametrize("is_expired", [True, False], ids=["expired", "without its issuer"])
def test_a_certificate_that_no_replica_could_verify_is_refused(source, is_expired: bool) -> None:
    show(source, new_pair("source", age=LONG_AGO) if is_expired else new_issuer("server", new_issuer("root")))
    with pytest.raises(UnknownServer):
        pinned(read_login(source.defaults_file)[0], SECRET, timeout=SECONDS)


def test_a_server_without_tls_gets_nothing(source, tmp_path: Path) -> None:
    with Impostor(tmp_path, offers_tls=False) as impostor, pytest.raises(MySQLError):
        pinned(replace(read_login(source.defaults_file)[0], port=impostor.port), SECRET, timeout=SECONDS)
    assert (impostor.visits, impostor.received) == (1, b"")
