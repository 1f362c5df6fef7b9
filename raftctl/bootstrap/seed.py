"""Make a server a replica of the first primary: prove its login, copy the data with CLONE, let it catch up.

A replica keeps its data if its errant transactions changed no durable data, such as FLUSH LOGS in log rotation.
Bootstrap only proves that, and gives the proof to the replica's controller. The running cluster then repairs them as it
always does (`planner.local.errant_repair`), so bootstrap writes nothing that it could not undo."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from functools import partial, reduce
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.bootstrap.on_host import run_on_host
from raftctl.bootstrap.primary import accepts_writes
from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.cluster.codec import to_json
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.data import emptied
from raftctl.controller.watchers.data.errant import SEARCH_SECONDS, proof_mark
from raftctl.errors import HostError, MySQLError, RaftctlError, RefusedError
from raftctl.formats import from_stored, to_stored
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.config import Secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.binlog.row_changes import prove
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.certificates import read_certificate
from raftctl.mysql.connection.client import Connection, Endpoint
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.connection.watching import watched, work_done
from raftctl.mysql.erasing import Clearance, OnlyCopy, clear
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.other_engines.recipient import IDEMPOTENT
from raftctl.mysql.replication import existing_setup
from raftctl.mysql.replication import replica as replication
from raftctl.mysql.replication.clone import (
    BANDWIDTH_MAX,
    AfterClone,
    CloneProgress,
    clone_from,
    clone_progress,
    last_clone,
    limit_bandwidth,
)
from raftctl.mysql.replication.relay_log import UNSYNCED_EVENTS
from raftctl.mysql.replication.replica import Source, stop_replica
from raftctl.reports.observation import ReceiverState
from raftctl.waiting import ANSWER_SECONDS, WATCHED_SECONDS, Deadline, Patience, wait_until

CLONE_SECONDS: Final = Patience(3600.0)  # MySQL shows no progress while it deletes the old data and syncs the new
RESTART_SECONDS: Final = Patience(600.0)
APPLY_SECONDS: Final = Patience(600.0)
_PROGRESS_SECONDS: Final = 2.0
_LAG_SECONDS_MAX: Final = 0.5  # writes pause for as long as the replicas lag when the controllers take over


def prove_login(host: InventoryHost, *, source: InventoryHost, secrets: Secrets) -> None:
    """Log in from the host to `source`'s mysqld, as its replication will. Raises RaftctlError."""
    certificate = read_certificate(own_endpoint(source, secrets), None, timeout=ANSWER_SECONDS)
    try:
        run_on_host(host, "try-login", source.name, data=to_json(certificate))
    except HostError as error:
        what = f"{host.name} could not replicate from {source.name}"
        hint = f"check the firewall, and bind_address and the error log of {source.name}'s mysqld"
        raise RefusedError(
            what, reason="no-login", causes=[str(error).removeprefix(f"{host.name}: ")], hint=hint
        ) from None


def attach(host: InventoryHost, *, source: InventoryHost, secrets: Secrets, progress: Callable[[str], None]) -> None:
    """Start replication from `source`, without acknowledgements. Raises RaftctlError."""
    with log_in(own_endpoint(host, secrets)) as conn:
        if left := replication.unapplied(conn):
            replication.start_applier(conn, timeout=ANSWER_SECONDS)
            apply_relay_log(host.name, conn, left, progress)
        replication.point_to(conn, trusted_source(host, source, secrets), timeout=ANSWER_SECONDS)
        replication.start_receiver(conn, timeout=ANSWER_SECONDS)
        replication.start_applier(conn, timeout=ANSWER_SECONDS)


def apply_relay_log(name: str, conn: Connection, gtids: GTIDSet, progress: Callable[[str], None]) -> None:
    """Wait until the running applier has executed `gtids`. Raises RaftctlError."""
    for deadline in Deadline(APPLY_SECONDS).tries():
        if replication.wait_applied(conn, gtids, timeout=_PROGRESS_SECONDS):
            return
        left = (gtids - gtid_executed(conn)).count()
        deadline.note((left, work_done(conn)))
        progress(f"waiting: {name}: {left} transactions of its relay log are left")
    what = f"{name} has not applied its relay log after {deadline}"
    raise RefusedError(what, reason="lagging", hint=Advice("see ", Verbatim("SHOW PROCESSLIST"), f" on {name}"))


def catch_up(
    name: str, replica: Connection, source: Connection, *, timeout: float, progress: Callable[[str], None]
) -> None:
    """Wait until the replica is connected, and less than half a second behind.

    Raises RefusedError if its replication stops, or if it gets no closer for `timeout` seconds."""
    quiet, executed, worked, large = Deadline(_PROGRESS_SECONDS), None, None, 0
    for deadline in Deadline(Patience(timeout)).tries(0.02):
        target = gtid_executed(source)
        is_close = replication.wait_applied(replica, target, timeout=_LAG_SECONDS_MAX)
        seen = observe(replica)
        channel, gap = seen.channel, (target - seen.gtid_executed).count()
        if channel is None or channel.receiver is ReceiverState.OFF or not channel.applier_running:
            why = (channel and (channel.applier_error or channel.receiver_error)) or "no error is recorded"
            hint: str = Advice("see ", Verbatim("SHOW REPLICA STATUS"), f" on {name}")
            raise RefusedError(f"{name}: replication has stopped", reason="not-replicating", causes=[why], hint=hint)
        if is_close and channel.receiver is ReceiverState.ON:
            return
        what = channel.receiver_error or f"it is {gap} transactions behind"
        deadline.note_backlog(gap, of=str(large))
        if quiet.has_passed:
            work = work_done(replica)
            if seen.gtid_executed == executed and seen.gtid_owned and work != worked:
                large += 1  # one large transaction advances. The gap grows meanwhile, so measure it anew
            executed, worked = seen.gtid_executed, work
            quiet.restart(_PROGRESS_SECONDS)
            progress(f"waiting: {name}: {what}")
    hint = "commits would wait for it. Run the same command again when there are fewer writes"
    raise RefusedError(f"{name} does not catch up: {what}", reason="lagging", hint=hint)


def trusted_source(host: InventoryHost, source: InventoryHost, secrets: Secrets) -> Source:
    """Return how the host logs in to `source`, and make its mysqld trust that server's certificate."""
    user = replication_user(host.name)
    certificate = read_certificate(own_endpoint(source, secrets), None, timeout=ANSWER_SECONDS)
    return Source(
        host=source.address,
        port=source.mysql_port,
        user=user,
        password=secrets.password(user),
        authority=run_on_host(host, "trust", source.name, data=to_json(certificate)).decode().strip(),
    )


def clear_for_seed(host: InventoryHost, *, donor: InventoryHost, secrets: Secrets, planned: GTIDSet) -> Clearance:
    """Refuse a host that has got more than the `planned` transactions, unless `donor` has them. Raises RaftctlError."""
    with log_in(own_endpoint(host, secrets)) as conn, log_in(own_endpoint(donor, secrets)) as other:
        held = replication.unapplied(conn) | gtid_executed(conn)
        try:
            return clear(held, elsewhere=planned | gtid_executed(other))
        except OnlyCopy as error:
            text = f"a copy of {donor.name} would erase data on {host.name}"
            hint = "stop what writes there, let it apply its relay log, and run the same command again"
            raise RefusedError(text, reason="foreign-data", causes=[error], hint=hint) from None


def seed(
    host: InventoryHost,
    clearance: Clearance,
    *,
    donor: InventoryHost,
    secrets: Secrets,
    bandwidth: int,
    progress: Callable[[str], None],
) -> None:
    """Replace the host's data with a copy of `donor`'s. Raises RaftctlError.

    The host's controller will fetch the rows of the tables outside InnoDB."""
    endpoint, source = own_endpoint(host, secrets), trusted_source(host, donor, secrets)
    with log_in(endpoint) as conn:
        stop_replica(conn, timeout=ANSWER_SECONDS)
        if bandwidth:
            limit_bandwidth(conn, min(bandwidth, BANDWIDTH_MAX))
        reach(host).write_file(_emptied_file(host), to_stored(emptied.Record(before=last_clone(conn))), mode=0o600)
        with watched(conn, f"the CLONE to {host.name}", CLONE_SECONDS, partial(_report, host.name, endpoint, progress)):
            after = clone_from(conn, source, clearance, timeout=WATCHED_SECONDS)
    if after is AfterClone.MUST_BE_STARTED:
        services_of(host).start(Unit.MYSQLD, timeout=ANSWER_SECONDS)
    hint = f"see mysqld's error log on {host.name}, then run the same command again"
    activity = MysqldActivity(reach(host), services_of(host))
    for deadline in Deadline(RESTART_SECONDS).tries():
        if not isinstance(last := _result(endpoint), str):
            break
        progress(f"waiting: {host.name} starts on the copy: {activity.look(deadline)}")
    if isinstance(last, str):
        raise RaftctlError(f"{host.name}: cannot confirm that the CLONE has finished", causes=[last], hint=hint)
    if last.state != "Completed":
        raise RaftctlError(f"{host.name}: CLONE from {donor.name} {last.state.lower()}", causes=[last.error], hint=hint)
    with log_in(endpoint) as conn:  # it has started with sync_relay_log = 1, and could not catch up with a busy donor
        existing_setup.set_variables(conn, {"sync_relay_log": str(UNSYNCED_EVENTS)})
        if not wait_until(partial(_is_surveyed, host, conn), timeout=RESTART_SECONDS):
            raise RaftctlError(f"{host.name}: its controller has not looked at the copy", hint=hint)


def _emptied_file(host: InventoryHost) -> str:
    return f"{HostLayout(host.directory).state}/{emptied.FILE.name}"


def _is_surveyed(host: InventoryHost, conn: Connection) -> bool:
    """Whether the host's controller has prepared the tables that the CLONE has left empty for the applier."""
    path = _emptied_file(host)
    record = from_stored(reach(host).read_file(path) or b"", emptied.Record, name=path)
    is_needed = record.emptied is not None and bool(record.emptied.tables)
    return record.before is None and (not is_needed or variables.read(conn, "replica_exec_mode") == IDEMPOTENT)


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


def _report(name: str, endpoint: Endpoint, progress: Callable[[str], None], deadline: Deadline) -> None:
    with log_in(endpoint) as conn:
        deadline.note(state := clone_progress(conn))
    if state is not None and state.bytes_estimated:
        percent = 100 * state.bytes_done // state.bytes_estimated
        progress(f"waiting: {name}: {state.stage.lower()} {percent} % of {state.bytes_estimated >> 20} MiB")


def without_row_changes(login: Endpoint, suspects: GTIDSet) -> GTIDSet:
    """Return those of a server's transactions `suspects` that its binary log proves harmless. Raises MySQLError."""
    if not suspects:
        return suspects
    with log_in(login) as conn:
        return prove(conn, suspects, timeout=SEARCH_SECONDS).gtids


def find_empty_errant(
    servers: Mapping[str, ServerFacts], examine: Callable[[str, GTIDSet], GTIDSet]
) -> dict[str, GTIDSet]:
    """Return the harmless errant transactions of each replica that has some. `examine(name, suspects)` proves them.

    An empty transaction hides whatever else gets its GTID. So one with another server's UUID counts only if that server
    has it as a harmless one, too."""
    followed = {channel.source_uuid for server in servers.values() for channel in server.channels}
    sources = [server for server in servers.values() if server.server_uuid in followed]
    roots = [one for one in sources if not one.channels] or [one for one in sources if accepts_writes(one)]
    known = reduce(GTIDSet.__or__, (root.gtid_executed for root in roots), GTIDSet())
    proven: dict[str, GTIDSet] = {}
    for name, server in servers.items():
        if roots and server.channels and (suspects := server.gtid_executed - known - server.gtid_purged):
            with contextlib.suppress(MySQLError):  # without a proof they stay errant, and the refusal names the repair
                proven[name] = examine(name, suspects)
    for owner, server in servers.items():
        own = proven.get(owner, GTIDSet())
        proven = {name: gtids - (gtids.restrict(server.server_uuid) - own) for name, gtids in proven.items()}
    return {name: gtids for name, gtids in proven.items() if gtids}


def announce_empty_errant(host: InventoryHost, login: Endpoint, gtids: GTIDSet) -> None:
    """Give the proof to the host's controller before it starts: a restart may have purged the evidence."""
    with log_in(login) as conn:
        name, content = proof_mark(variables.read(conn, "server_uuid"), variables.gtid_executed(conn), gtids)
    reach(host).write_file(f"{HostLayout(host.directory).state}/{name}", content, mode=0o600)
