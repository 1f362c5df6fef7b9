"""A headless Chromium with one tab, driven through its DevTools protocol on a pipe."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.waiting import wait_until

SECONDS = 60.0
_FLAGS = (
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--hide-scrollbars",
    "--no-first-run",
    # Chromium's own services must not leave this machine either.
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


class Browser:
    """`requests`: every address that the page asked for. `errors`: its exceptions, and what its policy refused."""

    def __init__(self, pipe: socket.socket) -> None:
        self.requests: list[str] = []
        self.errors: list[str] = []
        self._pipe, self._received, self._numbers = pipe, b"", itertools.count(1)
        self._session: dict[str, str] = {}
        tab = self.call("Target.createTarget", url="about:blank")
        self.call("Browser.grantPermissions", permissions=["clipboardReadWrite", "clipboardSanitizedWrite"])
        self._session = self.call("Target.attachToTarget", **tab, flatten=True)
        for domain in ("Network", "Runtime", "Log"):
            self.call(f"{domain}.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.screen(1280, 800)

    def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        number = next(self._numbers)
        self._pipe.sendall(
            json.dumps({"id": number, "method": method, "params": parameters, **self._session}).encode() + b"\0"
        )
        while (message := self._next_message()).get("id") != number:
            self._note(message.get("method"), message.get("params", {}))
        assert "error" not in message, message
        return message["result"]

    def open(self, url: str) -> None:
        self.call("Page.navigate", url=url)

    def screen(self, width: int, height: int, *, dark: bool = False, scale: float = 1) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": width < 600}
        self.call("Emulation.setDeviceMetricsOverride", **size)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.call("Emulation.setEmulatedMedia", features=[scheme])

    def evaluate(self, expression: str) -> Any:
        answer = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def all(self, selector: str, what: str = "textContent") -> list[Any]:
        """Return a property of each element that matches, such as `dataset.code`."""
        return self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map((one) => one.{what})")

    def wait_for_element(self, selector: str) -> list[str]:
        """Wait until elements match, and return their texts."""
        try:
            return wait_until(lambda: self.all(selector), what=f"the page has {selector}", timeout=SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}; errors: {self.errors}; page: {self.all('body', 'innerText')}") from None

    def click(self, selector: str) -> None:
        """Click with the mouse, so that a hidden or covered element does not react."""
        self.wait_for_element(selector)
        found = f"document.querySelector({json.dumps(selector)})"
        box = self.evaluate(f"{found}.scrollIntoView({{block: 'center'}}), {found}.getBoundingClientRect().toJSON()")
        place = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        for kind in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **place)

    def screenshot(self, path: Path, *, down_to: str = "footer") -> None:
        """Save the page from its top to the end of an element, as PNG."""
        self.evaluate("scrollTo(0, 0)")
        (bottom,) = self.all(down_to, "getBoundingClientRect().bottom")
        clip = {"x": 0, "y": 0, "width": self.evaluate("innerWidth"), "height": round(bottom) + 12, "scale": 1}
        picture = self.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
        path.write_bytes(base64.b64decode(picture["data"]))

    def _next_message(self) -> dict[str, Any]:
        while b"\0" not in self._received:
            more = self._pipe.recv(1 << 20)
            assert more, "Chromium has ended"
            self._received += more
        message, _, self._received = self._received.partition(b"\0")
        return json.loads(message)

    def _note(self, event: str | None, about: dict[str, Any]) -> None:
        if event == "Network.requestWillBeSent":
            self.requests.append(about["request"]["url"])
        elif event == "Runtime.exceptionThrown":
            self.errors.append(str(about["exceptionDetails"]))
        elif event == "Log.entryAdded" and about["entry"]["level"] == "error" and about["entry"]["source"] != "network":
            self.errors.append(about["entry"]["text"])


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Start the installed Chromium. Skips the test if there is none, or fails it with RAFTCTL_REQUIRE_CHROMIUM."""
    program = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
    if program is None:
        (pytest.fail if os.environ.get("RAFTCTL_REQUIRE_CHROMIUM") else pytest.skip)("needs: apt-get install chromium")
    ours, theirs = socket.socketpair()
    with ours, tempfile.TemporaryDirectory(prefix="chromium-", ignore_cleanup_errors=True) as profile:
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []  # Chromium has no sandbox for root
        # It reads commands from descriptor 3, and answers on 4.
        command = ["sh", "-c", 'exec "$@" 3<&0 4>&0 </dev/null', "sh", program, *_FLAGS, *as_root]
        with theirs:
            process = subprocess.Popen(
                [*command, f"--user-data-dir={profile}"], stdin=theirs, stderr=subprocess.DEVNULL
            )
        try:
            ours.settimeout(3 * SECONDS)  # its start takes long on a busy machine
            yield Browser(ours)
        finally:
            ours.close()  # Chromium ends with its pipe
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(10)
            process.kill()
            process.wait()
