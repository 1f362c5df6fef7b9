"""Who stands at a mysqld's address without its certificate receives no password."""

from __future__ import annotations

import dataclasses
import functools
import socket
import ssl
from pathlib import Path

import pytest

from raftctl.cluster.state import ServerCertificate
from raftctl.errors import MySQLError
from raftctl.hosts.ssh.host import as_socket
from raftctl.mysql.connection.certificates import authority_file, expect, read_certificate
from raftctl.mysql.connection.client import Connection, Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import ConnectFailed, UnknownServer
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication import clone, replica
from tests.support.builders.server_certificates import LONG_AGO, install, new_issuer, new_pair, write
from tests.support.faults.impostor import Impostor
from tests.support.mysql_members import DEADLINE_S, PASSWORD, MySQLMember, executed, start_members, wait_receiving
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def shown_by(member: MySQLMember, known: ServerCertificate | None = None) -> ServerCertificate:
    with member.admin() as admin:
        return read_certificate(admin.endpoint, known, timeout=DEADLINE_S)


def der(pem: bytes) -> bytes:
    """The first certificate."""
    certificate, end, _ = pem.decode().partition("-----END CERTIFICATE-----")
    return ssl.PEM_cert_to_DER_cert(certificate + end)


@pytest.mark.parametrize("offers_tls", [True, False])
def test_an_impostor_gets_no_password_from_a_client_that_expects_a_certificate(
    standing: MySQLMember, tmp_path: Path, offers_tls: bool
) -> None:
    expected = expect(shown_by(standing))
    with Impostor(tmp_path, offers_tls=offers_tls) as impostor:
        there = Endpoint(user="app", password=PASSWORD, host="127.0.0.1", port=impostor.port, tls=expected)
        with pytest.raises(ConnectFailed) as error:
            connect(there, connect_timeout=DEADLINE_S)
        assert isinstance(error.value, UnknownServer) is offers_tls
        assert impostor.received == b""


def test_the_impostor_of_these_tests_takes_passwords_from_the_careless(tmp_path: Path) -> None:
    with Impostor(tmp_path) as impostor:
        there = Endpoint(user="app", password=PASSWORD, host="127.0.0.1", port=impostor.port, tls=unverified_tls())
        with pytest.raises(ConnectFailed):
            connect(there, connect_timeout=DEADLINE_S)
        assert PASSWORD.reveal().encode() in impostor.received


def test_a_server_is_known_by_what_it_shows_now(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    made_by_itself = shown_by(db1)
    assert made_by_itself.authority not in (b"", made_by_itself.certificate)
    assert shown_by(db1, made_by_itself) is made_by_itself
    root = new_issuer("everybody's")
    below = new_issuer("ours", by=root)
    pair = new_pair("db1", issuer=below)
    with db1.root() as conn:
        install(conn, tmp_path, pair, root)
    shown = shown_by(db1, made_by_itself)
    assert shown == ServerCertificate(der(pair.certificate), der(below.certificate))
    server = db1.server
    for known, trusted in ((shown, True), (made_by_itself, False)):
        there = Endpoint(user="app", password=PASSWORD, host=server.address, port=server.port, tls=expect(known))
        if trusted:
            connect(there, connect_timeout=DEADLINE_S).close()
        else:
            with pytest.raises(UnknownServer, match="no password was sent"):
                connect(there, connect_timeout=DEADLINE_S)


def test_one_that_no_replica_could_verify_has_no_authority(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    """MySQL starts with a certificate that has expired, and shows it."""
    expired = new_pair("db1", age=LONG_AGO)
    settings = write(tmp_path, expired)
    (db1,) = start_members(functools.partial(mysqld_factory, **settings), "db1")
    assert shown_by(db1) == ServerCertificate(der(expired.certificate))


def test_replication_and_clone_send_no_password_to_an_impostor(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    (db2.server.datadir / "db1.pem").write_bytes(authority_file(shown_by(db1)))
    source = db1.as_source_of(db2, authority="db1.pem")
    with db2.admin() as admin, Impostor(tmp_path) as impostor:
        stranger = dataclasses.replace(source, port=impostor.port)
        wait_until(lambda: executed(db2) == executed(db1), what="db2 to apply all")
        replica.point_to(admin, stranger, timeout=DEADLINE_S)
        replica.start_receiver(admin, timeout=DEADLINE_S)
        wait_until(lambda: impostor.visits >= 2, what="the replica to try again")
        assert "certificate verify failed" in receiver_error(admin)
        with pytest.raises(MySQLError, match="3862"):  # ER_CLONE_DONOR
            clone.clone_from(admin, stranger, clear(NOTHING), timeout=DEADLINE_S)
        assert impostor.received == b""
        replica.point_to(admin, source, timeout=DEADLINE_S)
        replica.start_receiver(admin, timeout=DEADLINE_S)
        wait_receiving(admin)


def test_a_replica_reads_the_authority_anew_at_each_attempt(mysqld_factory: MySQLFactory, tmp_path: Path) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    file = db2.server.datadir / "db1.pem"
    file.write_bytes(authority_file(shown_by(db1)))
    renewed = new_pair("db1")
    with db1.root() as root, db2.admin() as admin:
        wait_until(lambda: executed(db2) == executed(db1), what="db2 to apply all")
        replica.point_to(admin, db1.as_source_of(db2, authority=file.name), timeout=DEADLINE_S)
        install(root, tmp_path, renewed)
        replica.start_receiver(admin, timeout=DEADLINE_S)
        wait_until(lambda: "certificate verify failed" in receiver_error(admin), what="db2 to refuse the certificate")
        file.write_bytes(authority_file(shown_by(db1)))
        wait_receiving(admin)


def receiver_error(admin: Connection) -> str:
    channel = observe(admin).channel
    return channel.receiver_error if channel else ""


class Tunnel:
    """What an SSH channel to mysqld's socket offers."""

    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.connect(str(path))
        self.recv = self._socket.recv
        self.sendall = self._socket.sendall
        self.close = self._socket.close

    def shutdown_write(self) -> None:
        self._socket.shutdown(socket.SHUT_WR)


def test_a_certificate_is_read_through_ssh_as_well(standing: MySQLMember) -> None:
    """Bootstrap does so, for the first copy of the primary's data."""
    with standing.admin() as admin:
        behind_ssh = dataclasses.replace(admin.endpoint, dial=lambda _: as_socket(Tunnel(standing.server.socket)))
    assert read_certificate(behind_ssh, None, timeout=DEADLINE_S) == shown_by(standing)
