"""By which way a replica reaches its source."""

from __future__ import annotations

from typing import NamedTuple

from raftctl.mysql.replication.flusher_address import PORT
from tests.support.as_root import sql
from tests.support.stage import Stage
from tests.support.waiting import wait_until

SECONDS = 90.0
_WAY = f"""
SELECT PORT = {PORT}, @@GLOBAL.sync_relay_log = 1 FROM performance_schema.replication_connection_configuration
JOIN performance_schema.replication_connection_status USING (CHANNEL_NAME)
WHERE CHANNEL_NAME = '' AND SERVICE_STATE = 'ON'"""


class Way(NamedTuple):
    flusher: bool
    each_event: bool


THROUGH_FLUSHER = Way(flusher=True, each_event=False)
DIRECT = Way(flusher=False, each_event=True)
FROM_MEMORY = Way(flusher=False, each_event=False)


def wait_for_way(stage: Stage, names, way: Way) -> None:
    """Wait until these replicas receive in that way."""
    for name in names:
        wait_until(lambda name=name: sql(stage, name, _WAY) == (way,), what=f"{way} on {name}", timeout=SECONDS)
