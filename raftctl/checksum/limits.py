"""How much a comparison may get in the way, and how long it waits."""

from __future__ import annotations

import dataclasses
import math
from typing import Final

STATEMENT_SECONDS: Final = 0.07  # leaves mysqld time to end the statement within 100 ms
LAG_SECONDS: Final = 60.0


@dataclasses.dataclass(frozen=True)
class Limits:
    """`rests`: after each read, for as long as the slowest server has worked on it."""

    statement_seconds: float = STATEMENT_SECONDS
    lag_seconds: float = LAG_SECONDS
    total_seconds: float = math.inf
    rests: bool = True
