"""What a controller does not load."""

from __future__ import annotations

import subprocess
import sys

UNUSED = ("aiohttp.connector", "aiohttp.web_ws", "prometheus_client")
PROGRAM = f"""
import sys
import raftctl.controller.main
print([name for name in {UNUSED} if name in sys.modules], sys.get_lazy_imports(), sys.get_lazy_imports_filter())
"""


def test_a_controller_starts_without_the_http_client_and_the_code_for_metrics() -> None:
    """The client would load the system's CA certificates."""
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.split() == ["[]", "normal", "None"], done.stderr
