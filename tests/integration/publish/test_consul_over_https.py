"""Consul behind a CA as people make one."""

import contextlib
import http.server
import shutil
import socket
import subprocess
import threading

import pytest

from raftctl.inventory.publish_settings import ConsulAccess
from raftctl.publish.base import PublishError
from raftctl.publish.consul_record import ConsulRecord

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="no openssl")


class NothingStored(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"[]")


@pytest.mark.parametrize("is_trusted", [True, False])
def test_a_ca_needs_to_be_trusted_but_no_key_usage(tmp_path, monkeypatch, is_trusted):
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    for more in (
        "-subj /CN=ca -keyout ca.key -out ca.crt",
        "-subj /CN=consul -keyout key -out crt -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1",
    ):
        subprocess.run(f"{new} {more}".split(), cwd=tmp_path, check=True, capture_output=True, timeout=30)
    if is_trusted:
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
    with http.server.HTTPSServer(
        ("127.0.0.1", 0), NothingStored, certfile=tmp_path / "crt", keyfile=tmp_path / "key"
    ) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        access = ConsulAccess(address=f"https://127.0.0.1:{server.server_port}")
        record = ConsulRecord(access, "orders", lambda *to: socket.create_connection(to[:2], to[2]))
        try:
            with contextlib.nullcontext() if is_trusted else pytest.raises(PublishError):
                assert record.read().content.values == {}
        finally:
            server.shutdown()
