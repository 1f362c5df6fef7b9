"""The cluster's certificates, tested with real TLS handshakes in memory."""

from __future__ import annotations

import datetime as dt
import ssl
from pathlib import Path

import pytest

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import (
    ADMINISTRATOR,
    KeyPair,
    create_authority,
    is_accepted,
    is_current,
    issue_administrator,
    issue_node,
)
from raftctl.bootstrap.credentials.recovery import RecoveryMark
from raftctl.errors import UsageError

NOW = dt.datetime.now(dt.UTC)


class Files:
    """PEM files of one cluster."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.authority = create_authority("orders", now=NOW)
        self.write("ca", self.authority)

    def write(self, name: str, pair: KeyPair) -> None:
        (self.directory / f"{name}.crt").write_bytes(pair.certificate)
        (self.directory / f"{name}.key").write_bytes(pair.key)

    def server(self, member: str, address: str = "192.0.2.1") -> ssl.SSLContext:
        self.write(member, issue_node(self.authority, member, address, now=NOW))
        return tls.server_context(*self.paths(member), self.directory / "ca.crt")

    def client(self, pair: KeyPair | None) -> ssl.SSLContext:
        if pair is None:
            return tls.client_context(self.directory / "ca.crt")
        self.write("client", pair)
        return tls.client_context(self.directory / "ca.crt", *self.paths("client"))

    def paths(self, name: str) -> tuple[Path, Path]:
        return self.directory / f"{name}.crt", self.directory / f"{name}.key"


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path / "one")


def handshake(server: ssl.SSLContext, client: ssl.SSLContext, *, to: str) -> tuple[str | None, str | None]:
    """Return the names that server and client see. Raises ssl.SSLError if one side refuses."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_side = server.wrap_bio(to_server, to_client, server_side=True)
    client_side = client.wrap_bio(to_client, to_server, server_hostname=to)
    for _ in range(10):
        for side in (client_side, server_side):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    with pytest.raises(ssl.SSLWantReadError):
        client_side.read()  # with TLS 1.3, the server refuses a client's certificate only after the handshake
    seen = [tls.peer_subject(side) for side in (server_side, client_side)]
    return tuple(subject.name if subject else None for subject in seen)


@pytest.mark.parametrize("member", ["db1", "db_1.example.com", "192.0.2.7", "2001:db8::7", "x" * 63])
def test_a_client_can_verify_a_members_name(files: Files, member: str) -> None:
    operator = files.client(issue_administrator(files.authority, now=NOW))
    assert handshake(files.server(member), operator, to=member) == (ADMINISTRATOR, member)


def test_a_client_can_verify_a_members_address(files: Files) -> None:
    assert handshake(files.server("db1"), files.client(None), to="192.0.2.1") == (None, "db1")


def test_a_client_refuses_another_member(files: Files) -> None:
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        handshake(files.server("db1"), files.client(None), to="db2")


def test_a_controller_can_be_a_client_of_another(files: Files) -> None:
    caller = files.client(issue_node(files.authority, "db2", "192.0.2.2", now=NOW))
    assert handshake(files.server("db1"), caller, to="db1") == ("db2", "db1")


def test_the_operators_certificate_is_not_valid_for_a_server(files: Files) -> None:
    pair = issue_administrator(files.authority, now=NOW)
    files.write("fake", pair)
    server = tls.server_context(*files.paths("fake"), files.directory / "ca.crt")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server, files.client(None), to=ADMINISTRATOR.split()[0])


def test_both_sides_refuse_the_certificates_of_another_cluster(files: Files, tmp_path: Path) -> None:
    other = Files(tmp_path / "other")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(other.server("db1"), files.client(None), to="db1")
    stranger = issue_administrator(other.authority, now=NOW)
    with pytest.raises(ssl.SSLError):
        handshake(files.server("db1"), files.client(stranger), to="db1")


def test_who_knows_only_an_earlier_authority_accepts_new_members_but_is_not_accepted(files: Files) -> None:
    earlier, operator = files.client(None), files.client(issue_administrator(files.authority, now=NOW))
    for _ in range(3):
        files.authority = create_authority("orders", now=NOW, previous=files.authority)
        files.write("ca", files.authority)
        assert handshake(files.server("db1"), earlier, to="db1") == (None, "db1")
        with pytest.raises(ssl.SSLError, match="CERTIFICATE_VERIFY_FAILED"):
            handshake(files.server("db1"), operator, to="db1")


def test_the_chain_of_authorities_stays_short() -> None:
    authority = create_authority("orders", now=NOW)
    for _ in range(12):
        authority = create_authority("orders", now=NOW, previous=authority)
    assert authority.chain.count(b"BEGIN CERTIFICATE") == 10


def test_a_valid_chain_does_not_hide_that_the_certificate_has_expired(files: Files) -> None:
    new = create_authority("orders", now=NOW, previous=files.authority)
    for age, accepted in ((0, True), (5000, False)):
        node = issue_node(new, "db1", "192.0.2.1", now=NOW - dt.timedelta(days=age))
        assert is_accepted(node.certificate, new.certificate, now=NOW) == accepted


def test_an_expired_certificate_is_refused(files: Files) -> None:
    old = issue_administrator(files.authority, now=NOW - dt.timedelta(days=5000))
    with pytest.raises(ssl.SSLError):
        handshake(files.server("db1"), files.client(old), to="db1")


def test_a_certificate_is_current_until_its_name_address_key_or_authority_changes(files: Files) -> None:
    authority = files.authority.certificate
    node = issue_node(files.authority, "db1", "192.0.2.1", now=NOW)
    assert is_current(node, authority, now=NOW, member="db1", address="192.0.2.1")
    assert not is_current(node, authority, now=NOW, member="db1", address="192.0.2.9")
    assert not is_current(node, authority, now=NOW, member="db2", address="192.0.2.1")
    assert not is_current(node, authority, now=NOW + dt.timedelta(days=3500), member="db1", address="192.0.2.1")
    assert not is_current(node, create_authority("orders", now=NOW).certificate, now=NOW)
    operator = issue_administrator(files.authority, now=NOW)
    assert is_current(operator, authority, now=NOW)
    assert not is_current(operator, authority, now=NOW, member="db1")
    assert not is_current(KeyPair(node.certificate, operator.key), authority, now=NOW)
    assert not is_current(KeyPair(b"invalid", b""), authority, now=NOW)


def test_a_key_that_does_not_match_the_authority_is_refused(files: Files) -> None:
    mixed = KeyPair(files.authority.certificate, create_authority("orders", now=NOW).key)
    with pytest.raises(UsageError, match=r"ca\.key does not match ca\.crt"):
        issue_administrator(mixed, now=NOW)


def test_a_key_pair_does_not_show_its_key(files: Files) -> None:
    assert "PRIVATE" not in repr(files.authority)


def test_missing_and_broken_files_are_usage_errors(files: Files, tmp_path: Path) -> None:
    broken = tmp_path / "broken"
    broken.write_text("no PEM")
    with pytest.raises(UsageError, match=f"cannot load the CA certificate {tmp_path}/none: No such file"):
        tls.client_context(tmp_path / "none")
    with pytest.raises(UsageError, match=f"cannot load the CA certificate {broken}"):
        tls.client_context(broken)
    with pytest.raises(UsageError, match=f"cannot load the certificate {broken}"):
        tls.server_context(broken, broken, files.directory / "ca.crt")


@pytest.mark.parametrize("is_waiting", [False, True])
def test_the_mark_of_an_earlier_recovery_does_not_keep_a_stolen_directory_valid(is_waiting):
    mark, members = RecoveryMark("", ("db3",), is_waiting), ("db1", "db2", "db3")
    assert not mark.is_over(members, absent=["db3"], differing=[])
    assert not mark.is_over(members, absent=[], differing=["db3"])
    assert mark.is_over(members[:2], absent=[], differing=[])
    assert mark.is_over(members, absent=[], differing=members)
    assert mark.is_over(members, absent=[], differing=[]) == is_waiting
