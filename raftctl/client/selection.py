"""Which clusters to ask, and how. Standard library only, so that the command line starts fast."""

import dataclasses
import enum
from pathlib import Path

CREDENTIALS_VARIABLE = "RAFTCTL_CREDENTIALS"


class Via(enum.StrEnum):
    """How to reach the members."""

    AUTO = "auto"  # the API, then MySQL if a controller does not answer; through SSH if no controller answers directly
    API = "api"
    DIRECT = "direct"
    SSH = "ssh"


@dataclasses.dataclass(frozen=True)
class Selection:
    """None means "not given". Each command has its own default timeout (seconds)."""

    inventory: Path | None = None
    cluster: str | None = None
    timeout: float | None = None
    via: Via = Via.AUTO

    def say_ignored(self, path: Path) -> None:
        """Called for an inventory in the current directory that is not safe to use."""
