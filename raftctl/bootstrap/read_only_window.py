"""What bootstrap changes while the primary is read-only: old semi-sync plugins, and the replicas' login."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftctl.bootstrap.server_change import ServerChange
from raftctl.client.waiting import on_all
from raftctl.errors import RefusedError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication import existing_setup, replica
from raftctl.mysql.replication.replica import Source

_HEAD_START_SECONDS: Final = 0.02
_STEP_SECONDS: Final = 10.0  # writes are stopped meanwhile
_ACKNOWLEDGING: Final = {"sync_relay_log": "1", "rpl_semi_sync_replica_enabled": "ON"}


@contextlib.contextmanager
def connected(servers: Iterable[ServerChange]) -> Iterator[dict[ServerChange, Connection]]:
    """Log in to the servers. Through SSH that takes long, so do it before writes stop."""
    with contextlib.ExitStack() as stack:
        yield {server: stack.enter_context(server.prepared()) for server in servers}


def change_over(
    connections: Mapping[ServerChange, Connection],
    primary: ServerChange,
    replicas: Sequence[ServerChange],
    *,
    back: bool = False,
    logins: Mapping[ServerChange, Source] | None = None,
) -> None:
    """Replace the semi-sync plugins on each server that has the other generation. Raises RaftctlError.

    The primary must be read-only, and no commit may be waiting. Afterwards semi-sync has its earlier
    values and the receivers run again, so no write is less safe than before.

    The replicas in `logins` also connect anew, and acknowledge. Then the primary's semi-sync may be left off: its
    controller switches it on before it opens the server."""
    logins, conn = logins or {}, connections[primary]
    due = [one for one in (primary, *replicas) if one.plan.replaces_plugins and not one.is_copy]
    due = [one for one in due if (one.before.plugins <= existing_setup.loaded_plugins(connections[one])) != back]
    if not due and not logins:
        return
    paused = [one for one in replicas if one in due or one in logins or (primary in due and not one.is_copy)]
    for one in paused:
        one.is_paused = True
    with ThreadPoolExecutor(1) as background:
        # After a replica has hung up, mysqld's thread for acknowledgements sleeps for a second. So end that thread: it
        # notices this request when the first replica hangs up.
        off = {existing_setup.SOURCE_SWITCH: "OFF"} if primary in due or logins else {}
        switching = background.submit(existing_setup.set_variables, conn, off)
        time.sleep(_HEAD_START_SECONDS)
        on_all(lambda one: existing_setup.pause_receiver(connections[one]), paused)
        switching.result()
        existing_setup.pause_receiver(conn)
        on_all(lambda one: one.replace_plugins(connections[one], back=back), due)

        def resume(server: ServerChange) -> None:
            if server in logins:
                server.is_redirected = True
                _log_in_anew(connections[server], logins[server], server.host.name)
            else:
                existing_setup.resume_replication(connections[server], server.before)

        on_all(resume, [*paused, primary])
        users = {login.user for login in logins.values()}
        conn.wait_until("the replicas", lambda: not users or users <= {*observe(conn).receivers}, _STEP_SECONDS)


def _log_in_anew(conn: Connection, source: Source, name: str) -> None:
    # With an empty relay log, all that this replica has is on disk before it acknowledges (rules R2, R5).
    replica.wait_applied(conn, replica.unapplied(conn), timeout=_STEP_SECONDS)
    replica.point_to(conn, source, timeout=_STEP_SECONDS)
    existing_setup.set_variables(conn, _ACKNOWLEDGING)
    replica.start_receiver(conn, timeout=_STEP_SECONDS)
    replica.start_applier(conn, timeout=_STEP_SECONDS)

    def is_connected() -> bool:
        channel = observe(conn).channel
        if channel is not None and channel.receiver_error:
            what = f"{name} cannot replicate with raftctl's account: {channel.receiver_error}"
            raise RefusedError(what, reason="no-login", hint="see the error logs of both servers")
        return replica.receiver_state(conn) == "ON"

    conn.wait_until("the receiver to connect", is_connected, _STEP_SECONDS)
