"""Take one look at a cluster with a client's means: SQL, the command line, the health checks and a webhook."""

from __future__ import annotations

import contextlib
import http.client
import json
import ssl
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from raftctl.cluster.events import Severity
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from raftctl.status.model import IssueCode
from tests.chaos.administrator.person import parse_screen, parse_status
from tests.chaos.administrator.rows import COMMAND_SECONDS, TABLE, run_check
from tests.chaos.administrator.trial import Bench, ClusterTerminal
from tests.chaos.claims import LAG_LIMIT_SECONDS, Look, Reading
from tests.chaos.outcome import data_members, root_of
from tests.support.namespaces import inside
from tests.support.programs.receivers import TOKEN, Webhook, a_webhook
from tests.support.stage import Stage

RECEIVER_PORT: Final = 8099  # on the loopback of each member's own namespace, where it is always free
RECEIVER_SETTING: Final = f"notify.urls=json://127.0.0.1:{RECEIVER_PORT}/{TOKEN}"
ANSWER_SECONDS: Final = 2.0
PATIENT: Final = ("--timeout", "3s")  # on a busy machine, the default makes controllers seem unreachable
_LEVELS: Final = (Severity.WARNING, Severity.CRITICAL)
_OUT_OF_CONTACT: Final = (IssueCode.MEMBER_UNREACHABLE, IssueCode.NO_LEADER_CONTACT)
_COPIED: Final = (
    "SELECT SUM(data) FROM performance_schema.clone_progress"
    " WHERE EXISTS (SELECT 1 FROM performance_schema.clone_status WHERE state = 'In Progress')"
)


@contextlib.contextmanager
def receivers(stage: Stage) -> Iterator[list[Webhook]]:
    """Receive the notifications on each member's loopback, so that no fault of the network can hold one up."""
    network = stage.sandbox.layout.network()
    assert network, "each member needs a loopback of its own"
    with contextlib.ExitStack() as running:
        hooks = []
        for member in stage.sandbox.layout.names:
            with inside(network.namespace(member)):
                hooks.append(running.enter_context(a_webhook(port=RECEIVER_PORT)))
        yield hooks


def open_warnings(messages: Iterable[Mapping[str, Any]]) -> frozenset[str]:
    """Return the codes that a reader of these messages takes for unsolved warnings, or worse."""
    events = (event for message in sorted(messages, key=lambda one: one["arrived"]) for event in message["events"])
    latest = {(event["kind"], event["member"]): event for event in events}
    return frozenset(one["kind"] for one in latest.values() if one["severity"] in _LEVELS and not one["resolved"])


def take_look(bench: Bench, hooks: Sequence[Webhook], began: float) -> tuple[Look, str]:
    """Return the look, and the text of `status --all`.

    All questions are asked at once, so that their answers are about the same moment even if a member hangs."""
    stage, members, now = bench.stage, data_members(bench.stage), time.monotonic()
    with ThreadPoolExecutor(5 + 2 * len(members)) as pool:
        as_json = pool.submit(stage.raftctl, "status", "-o", "json", *PATIENT, timeout=COMMAND_SECONDS)
        short, full = (
            pool.submit(ClusterTerminal.output_of, stage, "status", *PATIENT, *flags) for flags in ((), ("--all",))
        )
        check, lag_check = pool.submit(run_check, stage, *PATIENT), pool.submit(run_check, stage, "lag", *PATIENT)
        found = {name: pool.submit(_read, bench, name) for name in members}
        serves = {name: pool.submit(_serves_reads, stage, name) for name in members}
    status, screen = json.loads(as_json.result().stdout), parse_screen(short.result())
    codes = {issue["code"] for issue in status["issues"]}
    notices = {notice["requirement"] for notice in status["notices"]}  # they look like problems, and are none
    problems = tuple(problem for problem in parse_status(full.result()) if problem.code not in notices)
    cause = screen.get("cause", "")  # the screen may cut it short, so the look takes the whole lines that it stands for
    last_write = bench.ledger.acknowledged_at[bench.ledger.replicated[-1]]
    look = Look(
        at=now - began,
        health=status["health"],
        check=check.result(),
        lag_check=lag_check.result(),
        headline=screen.get("writes", ""),
        cause=". ".join(one.text for one in problems if f"({one.code})" in cause and one.member in cause),
        next_step=screen.get("next", ""),
        problems=problems,
        warnings=frozenset(code for code in codes if IssueCode(code).entry.severity in _LEVELS),
        notified=open_warnings(message for hook in hooks for message in list(hook.accepted)),
        write_pause_seconds=0.0 if bench.writer.is_idle else max(now - last_write, 0.0),
        readings=tuple(_reading(status, name, *found[name].result(), serves[name].result()) for name in members),
        voters=frozenset(member.name for member in stage.sandbox.layout.members if member.vote),
    )
    return look, full.result()


def _reading(
    status: Mapping[str, Any], member: str, staleness: float | None, copied: int | None, serves: bool | None
) -> Reading:
    mysql = next((row["mysql"] for row in status["members"] if row["name"] == member), None) or {}
    silent = {issue["member"] for issue in status["issues"] if issue["code"] in _OUT_OF_CONTACT}
    return Reading(
        member=member,
        staleness_seconds=staleness,
        copied_bytes=copied,
        lag_seconds=mysql.get("lag_seconds"),
        serves=None if member == status["primary"] else serves,
        has_controller=serves is not None,
        is_informed=status["quorum"]["ok"] and silent.isdisjoint((member, status["primary"])),
    )


def _read(bench: Bench, member: str) -> tuple[float | None, int | None]:
    """Return the member's staleness and the progress of its copy.

    The writer has one session, and replicas keep the order of commits, so the newest row tells what a member lacks."""
    staleness, copied = None, None
    endpoint = root_of(bench.stage, member)
    with (
        contextlib.suppress(MySQLError),
        connect(endpoint, connect_timeout=ANSWER_SECONDS, timeout=ANSWER_SECONDS) as conn,
    ):
        with contextlib.suppress(MySQLError):  # the plugin may not be loaded yet
            copied = int(conn.scalar(_COPIED) or 0)
        conn.execute(f"SET max_execution_time = {ANSWER_SECONDS * 1000:.0f}, lock_wait_timeout = {ANSWER_SECONDS:.0f}")
        asked = time.monotonic()
        newest = conn.scalar(f"SELECT MAX(marker) FROM `{bench.stage.database}`.{TABLE}")
        staleness = bench.ledger.staleness(newest or "", asked)
    return staleness, copied


def _serves_reads(stage: Stage, member: str) -> bool | None:
    """Ask as a load balancer does, without a certificate."""
    place, tls = stage.sandbox.layout.member(member), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPSConnection(place.address, place.api_port, timeout=ANSWER_SECONDS, context=tls)
    try:
        with contextlib.closing(connection):
            connection.request("GET", f"/replica?lag={LAG_LIMIT_SECONDS:g}s")
            return connection.getresponse().status == http.HTTPStatus.OK
    except OSError, http.client.HTTPException:
        return None
