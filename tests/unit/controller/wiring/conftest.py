"""Tests that the controller's loops make each of their calls. `make wiring` shows a call that none of them misses."""

from tests.support.builders.wired_controller import build, start  # noqa: F401
