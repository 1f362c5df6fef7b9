"""Settings for tests of decisions. They do not follow the product's defaults, so a new default changes no such test."""

from __future__ import annotations

from typing import Any

from raftctl.cluster.state import Settings


def some_settings(**changes: Any) -> Settings:
    """Replicas forget nothing, writes wait for them, and a slow primary stays. This suits both engines."""
    return Settings(**{"acknowledge_from": "disk", "durability_policy": "strict", "when_slow": "warn"} | changes)
