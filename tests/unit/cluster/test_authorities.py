"""Which certificates one CA file can verify. OpenSSL is the judge."""

from __future__ import annotations

import contextlib
import ssl

import pytest

from raftctl.cluster.authorities import are_verifiable, conflict, usable_authorities
from raftctl.cluster.state import ServerCertificate
from tests.support.builders.server_certificates import generated, generated_pair, shown


def openssl_accepts(pair, authorities, tmp_path):
    (tmp_path / "server.pem").write_bytes(pair.certificate + pair.key)
    serving, verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    serving.load_cert_chain(tmp_path / "server.pem")
    verifying.check_hostname = False
    verifying.load_verify_locations(cadata=b"".join(authorities))
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = verifying.wrap_bio(back, there), serving.wrap_bio(there, back, server_side=True)
    for side in (client, server):
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    try:
        client.do_handshake()
    except ssl.SSLError:
        return False
    return True


@pytest.mark.parametrize(
    ("names", "key_ids", "expected"),
    [("aa", False, False), ("aba", False, False), ("ab", False, True), ("aa", True, True)],
)
def test_the_prediction_agrees_with_openssl(names, key_ids, expected, tmp_path):
    pairs = [generated_pair(name, key_ids=key_ids) for name in names]
    servers = [shown(*pair) for pair in pairs]
    authorities = [server.authority for server in servers]
    assert all(openssl_accepts(pair, authorities, tmp_path) for pair, _ in pairs) is expected
    assert are_verifiable(servers) is expected


def test_copies_of_one_certificate_are_verifiable():
    assert are_verifiable([generated()] * 3)


def test_a_new_authority_does_not_hide_the_one_in_use():
    first, second, unrelated = generated(), generated(), generated("other")
    for used, new in ((first, second), (second, first)):
        assert set(usable_authorities([new, used, used, unrelated])) == {used.authority, unrelated.authority}


def test_damaged_certificates_conflict_with_nothing():
    whole = generated()
    for length in range(100):
        assert not conflict(whole, ServerCertificate(b"", whole.authority[:length]))
