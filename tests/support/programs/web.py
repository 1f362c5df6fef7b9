"""A running `raftctl web`."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import signal
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.support.program import Running, start_program
from tests.support.waiting import wait_until

SECONDS = 60.0
_WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclasses.dataclass
class Web:
    """`url`: the first line that it printed. `errors`: the file with its stderr."""

    url: str
    errors: Path
    running: Running
    exit_code: int | None = None

    def data(self, query: str = "") -> dict[str, Any]:
        """Return what the page's script gets."""
        with _WITHOUT_PROXY.open(f"{self.url.replace('/?', '/data?')}&{query}", timeout=SECONDS) as answer:
            return json.load(answer)

    def wait_for_shown(self, condition: Callable[[dict[str, Any]], object], query: str = "") -> dict[str, Any]:
        """Wait until the cluster that is shown in full meets the condition, and return its data."""

        def probe() -> dict[str, Any] | None:
            shown = self.data(query)["shown"]
            return shown if shown and condition(shown) else None

        try:
            return wait_until(probe, what="the page's data meet the condition", timeout=SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.data(query)}") from None

    def stop(self) -> int:
        """Press Ctrl-C, and return the exit code."""
        if self.exit_code is None:
            os.kill(self.running.pid, signal.SIGINT)
            self.exit_code = self.running.wait()
        return self.exit_code


@contextlib.contextmanager
def start_web(inventory: Path, *flags: str, seconds: float = 600) -> Iterator[Web]:
    """Start it with a long timeout, because the machine may be busy. It ends after `seconds` at the latest."""
    arguments = ("-i", str(inventory), "--timeout", "30s", "web", *flags)
    with (
        tempfile.NamedTemporaryFile("w") as output,
        tempfile.NamedTemporaryFile("w") as errors,
        start_program(*arguments, output=output, errors=errors, timeout=seconds) as running,
    ):
        web = Web("", Path(errors.name), running)
        try:
            said = wait_until(web.errors.read_text, what="raftctl web starts", timeout=SECONDS)
            web.url = Path(output.name).read_text().partition("\n")[0]
            assert web.url, said
            yield web
        finally:
            with contextlib.suppress(ProcessLookupError):
                web.stop()
