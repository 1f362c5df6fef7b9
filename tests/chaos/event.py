"""Two scheduled events: one that must run on the primary and nowhere else, and one that the DBA has disabled."""

from __future__ import annotations

import contextlib
import time
from typing import Final

from raftctl.errors import RaftctlError
from tests.chaos import outcome
from tests.chaos.checker import ENABLED_EVENT, Ticks
from tests.chaos.habits import Desk

RUNS_SECONDS: Final = 20.0
_DISABLED: Final = "retired"
_TABLE: Final = (
    "CREATE TABLE ticks (id BIGINT AUTO_INCREMENT PRIMARY KEY, event VARCHAR(20), server_id INT UNSIGNED, at DOUBLE)"
)
_EVENT: Final = (
    "CREATE EVENT {0} ON SCHEDULE EVERY 1 SECOND {1}"
    " DO INSERT INTO ticks VALUES (NULL, '{0}', @@server_id, UNIX_TIMESTAMP(NOW(6)))"
)
_RAN: Final = "SELECT DISTINCT event FROM ticks WHERE server_id = @@server_id AND at > %s"


def create(desk: Desk) -> None:
    events = _EVENT.format(ENABLED_EVENT, "ENABLE"), _EVENT.format(_DISABLED, "DISABLE")
    desk.run(desk.stage.healthy_primary(), _TABLE, *events)


def drop(desk: Desk) -> str:
    """Returns why that failed, or ""."""
    try:
        primary = desk.stage.status().primary
        if not primary:
            return "there is no primary"
        desk.run(primary, *(f"DROP EVENT IF EXISTS {name}" for name in (ENABLED_EVENT, _DISABLED)))
    except RaftctlError as error:
        return f"the events cannot be dropped: {error}"
    return ""


def watch(desk: Desk) -> Ticks | None:
    """Wait until the event runs on the primary. Returns what ran meanwhile, or None if the cluster has changed."""
    before, at, since = desk.stage.status(), time.monotonic(), time.time()
    primary = before.primary
    if not primary:
        return None

    def ran_on(member: str) -> list[str]:
        with desk.root(member) as conn:
            return [row["event"] for row in conn.query(_RAN, (since,))]

    with contextlib.suppress(RaftctlError):
        outcome.wait(lambda: "" if ENABLED_EVENT in ran_on(primary) else "not yet", RUNS_SECONDS)
        ran = {member: ran_on(member) for member in outcome.data_members(desk.stage)}
        after = desk.stage.status()
        if (after.primary, after.epoch) == (primary, before.epoch):
            return Ticks(at=at, primary=primary, ran=ran)
    return None
