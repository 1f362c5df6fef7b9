"""What a controller does not load."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.support.builders.peer_certificates import new_authority

PROGRAM = """
import os
import raftctl.controller.main
from aiohttp import connector
print(connector._SSL_CONTEXT_VERIFIED.cert_store_stats()["x509"], os.environ["SSL_CERT_FILE"])
"""


def test_the_http_server_loads_no_certificate_authorities_of_the_system(tmp_path: Path) -> None:
    """They would cost 2 MB. The variable that prevents it is restored, because hooks inherit it."""
    authorities = tmp_path / "authorities.pem"
    authorities.write_bytes(new_authority().certificate)
    environment = os.environ | {"SSL_CERT_FILE": str(authorities)}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.stdout.split() == ["0", str(authorities)], done.stderr
