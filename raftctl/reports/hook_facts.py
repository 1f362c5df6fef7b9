"""What a controller tells of its `after_promote` and `after_demote`."""

from __future__ import annotations

from typing import Final

import msgspec

# raftctl cannot see whether somebody has done a failed hook's work by hand, so the warning must end by itself.
FAILURE_SECONDS: Final = 3600.0


class HookFailure(msgspec.Struct, frozen=True):
    hook: str
    text: str  # how it ended
    at_ms: int  # in the cluster's time


class HookFacts(msgspec.Struct, frozen=True):
    """`pending`: the hooks that run, or that the member's role still calls for.

    `failed`: the hook of the member's last change of role, for `FAILURE_SECONDS` after it has failed."""

    pending: tuple[str, ...] = ()
    failed: HookFailure | None = None
