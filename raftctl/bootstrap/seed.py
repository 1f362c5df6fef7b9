"""Copy the primary's data to a member that lacks it, with CLONE."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from raftctl.bootstrap.on_host import run_on_host
from raftctl.client.mysql_login import CALL_SECONDS, log_in, own_endpoint
from raftctl.client.waiting import poll
from raftctl.cluster.codec import to_json
from raftctl.errors import MySQLError, RaftctlError
from raftctl.hosts.reach import services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.config import Secrets
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.certificates import read_certificate
from raftctl.mysql.client import Endpoint
from raftctl.mysql.clone import AfterClone, CloneProgress, clone_from, clone_progress
from raftctl.mysql.replication import Source, stop_replica

CLONE_SECONDS_MAX: Final = 24 * 3600.0  # enough for 500 GB at 6 MB/s
RESTART_SECONDS_MAX: Final = 600.0  # mysqld opens the copied tablespaces and recovers
_PROGRESS_SECONDS: Final = 2.0


def seed(host: InventoryHost, *, donor: InventoryHost, secrets: Secrets, progress: Callable[[str], None]) -> None:
    """Replace the host's data with a copy of `donor`'s. Raises RaftctlError."""
    endpoint, user = own_endpoint(host, secrets), replication_user(host.name)
    certificate = read_certificate(own_endpoint(donor, secrets), None, timeout=CALL_SECONDS)
    source = Source(
        host=donor.address,
        port=donor.mysql_port,
        user=user,
        password=secrets.password(user),
        authority=run_on_host(host, "trust", donor.name, data=to_json(certificate)).decode().strip(),
    )
    done = threading.Event()
    reporter = threading.Thread(target=_report, args=(host.name, endpoint, done, progress), daemon=True)
    with log_in(endpoint) as conn:
        stop_replica(conn, timeout=CALL_SECONDS)
        reporter.start()
        try:
            after = clone_from(conn, source, timeout=CLONE_SECONDS_MAX)
        finally:
            done.set()
    if after is AfterClone.MUST_BE_STARTED:
        services_of(host).start(Unit.MYSQLD, timeout=CALL_SECONDS)
    hint = f"see mysqld's error log on {host.name}, then run the same command again"
    last = poll(lambda: _result(endpoint), timeout=RESTART_SECONDS_MAX)
    if isinstance(last, str):
        raise RaftctlError(f"{host.name}: cannot confirm that the CLONE has finished: {last}", hint=hint)
    if last.state != "Completed":
        raise RaftctlError(f"{host.name}: CLONE from {donor.name} {last.state.lower()}: {last.error}", hint=hint)


def _result(endpoint: Endpoint) -> CloneProgress | str:
    """Return the result of the CLONE, or why there is none yet."""
    try:
        with log_in(endpoint) as conn:
            progress = clone_progress(conn)
    except MySQLError as error:
        return str(error)
    if progress is None:
        return "mysqld has no record of it"
    return "mysqld reports that it is still in progress" if progress.state == "In Progress" else progress


def _report(name: str, endpoint: Endpoint, done: threading.Event, progress: Callable[[str], None]) -> None:
    """Report the progress of the CLONE until `done` is set. Ignores errors."""
    while not done.wait(_PROGRESS_SECONDS):
        try:
            with log_in(endpoint) as conn:
                state = clone_progress(conn)
        except MySQLError:
            continue
        if state is not None and state.bytes_estimated:
            percent = 100 * state.bytes_done // state.bytes_estimated
            progress(f"waiting: {name}: {state.stage.lower()} {percent} % of {state.bytes_estimated >> 20} MiB")
