"""Replace the passwords of raftctl's MySQL accounts, without downtime.

The steps are ordered so that raftctl and the replicas can always log in:

    1  Create the new passwords in secrets-next.json.
    2  Make every mysqld accept both the new and the old passwords (MySQL's dual passwords).
    3  On one host at a time, write the new passwords to secrets.json. Wait until the host uses them, and
       has rehearsed a failover with them.
    4  Drop the old passwords from every mysqld, and delete secrets-next.json.

Step 3 waits for the controller, the replica and the watchdog. The watchdog needs a valid password to make mysqld
read-only when the controller fails. Without the password, the watchdog would have to kill mysqld.

An interrupted rotation continues when you run it again."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.bootstrap import formation
from raftctl.bootstrap.credentials import files as own_files
from raftctl.bootstrap.existing_cluster import current_state
from raftctl.client.api import ApiClient
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import CALL_SECONDS, log_in, own_endpoint
from raftctl.client.rehearsed import require_proof
from raftctl.client.waiting import on_all, wait_for_member, wait_until_used
from raftctl.cluster.names import ADMIN_USER, replication_user
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import MySQLError, RefusedError
from raftctl.hosts.reach import own_place, reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.config import Secrets, dump_secrets, load_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.accounts import add_passwords, drop_earlier_passwords, missing_accounts, remote_users
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied, ConnectionLost, LockWaitTimeout, ReadOnly, StatementTimeout
from raftctl.operations.certificate_rotation import refuse_during_recovery
from raftctl.planner.prediction.explanation import is_applying
from raftctl.reports.facts import MemberFacts
from raftctl.reports.observation import ReceiverState
from raftctl.runner.steps import Progress, Step
from raftctl.secret import fingerprint
from raftctl.status.model import IssueCode
from raftctl.waiting import Deadline, Patience, poll, retry

TIMEOUT_SECONDS: Final = Patience(60.0)  # for one member to use its new passwords
VERSION_SECONDS: Final = 5.0  # how long to wait until a newly started watchdog reports which secrets it uses
_PAUSE_SECONDS: Final = 0.5
_APPLY_SECONDS: Final = 2.0
_Errors = tuple[type[MySQLError], ...]
_COLLISIONS: Final[_Errors] = (ReadOnly, LockWaitTimeout)
# mysqld may still execute a statement that has timed out. Dropping the old passwords twice does no harm, but adding
# the new ones twice would drop those in use.
_DROP_AGAIN_AFTER: Final[_Errors] = (*_COLLISIONS, StatementTimeout)
_TOLERATED: Final = frozenset(
    {
        IssueCode.PAUSED,
        IssueCode.UNFIT,
        IssueCode.NOT_IN_SYNC_SET,
        IssueCode.ROWS_MISSING,
        IssueCode.DATA_KEPT,
        IssueCode.WRITES_UNPROTECTED,
    }
)


def rotate_passwords(cluster: ClusterInventory, progress: Progress, timeout: float) -> list[Step]:
    """Return the steps. They refuse if a member does not answer or the cluster is changing.

    `timeout` is for each member, in seconds."""
    refuse_during_recovery(cluster.credentials)
    names = ", ".join(host.name for host in cluster.hosts if host.has_mysql)
    plan = [
        f"create new passwords in {cluster.credentials}; the mysqlds of {names} accept them and the old ones",
        f"switch the controllers of {names} to the new passwords, one by one",
        "drop the old passwords",
    ]
    return [Step(lambda: _PasswordRotation(cluster, progress, timeout).steps(), plan=plan)]


class _PasswordRotation:
    def __init__(
        self, cluster: ClusterInventory, progress: Progress, timeout: float, state: ClusterState | None = None
    ) -> None:
        self._cluster = cluster
        self._progress = progress
        self._timeout = timeout
        self._current = cluster.credentials / "secrets.json"
        self._next = cluster.credentials / own_files.NEXT_SECRETS
        self._api = api_of(cluster)
        self._state = state or _require_steady(current_state(self._api, cluster))
        self._hosts = [host for host in cluster.hosts if host.has_mysql]  # a witness has no passwords
        uids = {name: member.uid for name, member in self._state.members.items() if member.mysql}
        self._users = {ADMIN_USER: "", **remote_users(uids)}

    def steps(self) -> Iterator[Step]:
        self._require_reports()
        on_all(own_place, self._hosts)
        own_files.choose_next_passwords(self._cluster.credentials)
        old, new = load_secrets(self._current), load_secrets(self._next)
        for host in self._hosts * 2:  # twice: a CLONE that ends during the first round restores old accounts
            yield Step(partial(patiently, partial(self._add, host, old, new), seconds=self._timeout))
        if old != new:
            save = partial(own_files.save, self._current.parent, {self._current.name: dump_secrets(new)})
            yield Step(save, f"saving the new passwords in {self._cluster.credentials}")
        yield from self._distribute(new)
        for host in self._hosts:
            drop = partial(patiently, partial(self._drop, host, new), seconds=self._timeout, after=_DROP_AGAIN_AFTER)
            yield Step(drop, f"{host.name}: dropping the old passwords")
        self._next.unlink()

    def _require_reports(self) -> None:
        """Raise RefusedError if a controller or watchdog does not report which passwords it uses.

        Without these reports, raftctl cannot know when it is safe to drop the old passwords."""

        def problem() -> str | None:
            answers = self._api.fetch_all(self._cluster.members(), "/v1/member", CALL_SECONDS, MemberFacts)
            names = [
                host.name
                for host in self._hosts
                if not isinstance(facts := answers[host.name], str) and not (facts.secrets and facts.watchdog_secrets)
            ]
            return ", ".join(names) or None

        if names := poll(problem, timeout=min(VERSION_SECONDS, self._timeout)):
            raise RefusedError(
                f"{names}: cannot check which passwords the controller and the watchdog use",
                reason="earlier-version",
                hint="see whether both run there; `raftctl bootstrap` starts them",
            )

    def _add(self, host: InventoryHost, old: Secrets, new: Secrets) -> None:
        if _can_log_in(host, new):
            return  # already done; adding the new passwords again would drop the old ones
        self._progress(f"{host.name}: adding the new passwords")
        with log_in(own_endpoint(host, old)) as conn:
            self._await_accounts(host, conn)
            add_passwords(conn, {user: new.password(user, uid) for user, uid in self._users.items()})

    def _await_accounts(self, host: InventoryHost, conn: Connection) -> None:
        """The controller creates renamed or dropped accounts again, with the old passwords. That must come first."""

        def problem() -> str | None:
            return ", ".join(missing_accounts(conn, self._users.keys() - {ADMIN_USER}, timeout=CALL_SECONDS)) or None

        if names := poll(problem, timeout=self._timeout):
            raise MySQLError(
                f"{host.name}: its controller has not created these accounts again: {names}",
                hint="see `raftctl status`, then run the command again",
            )

    def _drop(self, host: InventoryHost, new: Secrets) -> None:
        with log_in(own_endpoint(host, new)) as conn:
            drop_earlier_passwords(conn, self._users)

    def _distribute(self, secrets: Secrets) -> Iterator[Step]:
        """Write the new secrets to one host after the other.

        The primary comes first, because its controller manages the accounts of the replicas."""
        data = dump_secrets(secrets)
        check = partial(uses_old_secrets, wanted=fingerprint(data))
        members = self._cluster.members()
        # What was wrong before, or only lags, does not keep the next host from changing its passwords.
        tolerated = {(issue.code, issue.member) for issue in formation.read_status(self._api, members).issues}
        tolerated = {one for one in tolerated if one[0] in _TOLERATED} | {
            (IssueCode.REPLICA_LAGGING, m) for m in members
        }
        left = {host.name for host in self._hosts}
        for host in sorted(self._hosts, key=lambda host: host.name != self._state.primary):
            machine, path = reach(host), HostLayout(host.directory).secrets
            if machine.read_file(path) != data:
                write = partial(machine.write_file, path, data, mode=0o600)
                yield Step(write, f"{host.name}: writing the new passwords")
            wait_until_used(self._api, host.member, "passwords", timeout=self._timeout, problem=check)
            left.remove(host.name)
            self._prove(host.name, tolerated, left)

    def _prove(self, name: str, tolerated: Collection[tuple[IssueCode, str | None]], left: Collection[str]) -> None:
        """Wait until the cluster is healthy, and the member has rehearsed a failover with its new passwords.

        Its paths to the hosts that are `left` are proven in their turn. A controller that starts, or whose mysqld is
        rebuilt, sets its accounts to the passwords that it has. Only going on mends the logins that this breaks."""
        changed_at, members = time.monotonic(), self._cluster.members()
        paths = {(IssueCode.PATH_FAILS, member) for member in members} if left else set()
        formation.wait_until_healthy(
            self._api, members, timeout=self._timeout, progress=self._progress, tolerated={*tolerated, *paths}
        )
        state = current_state(self._api, self._cluster)
        switched = replace(state, sync_set=tuple(member for member in state.sync_set if member not in left))
        require_proof(self._api, switched, name, changed_at=changed_at, progress=self._progress)


class PasswordRecovery(_PasswordRotation):
    """The rotation for `access recover`: `cluster` has only the hosts that replicate, and any others follow later.

    `in_use`: each host's secrets. They differ if the lost directory was in the middle of a rotation."""

    def __init__(
        self,
        cluster: ClusterInventory,
        progress: Progress,
        timeout: float,
        state: ClusterState,
        in_use: Mapping[str, Secrets],
    ) -> None:
        super().__init__(cluster, progress, timeout, state)
        self._in_use = in_use

    def catch_up(self, host: InventoryHost, api: ApiClient, *, is_cloning: bool) -> None:
        """Do all steps on one host, without waiting for its replication. Can be repeated. Raises RaftctlError."""
        new = load_secrets(self._current)
        if is_cloning and not _can_log_in(host, new):
            raise RefusedError("CLONE is replacing its accounts", reason="change-under-way")
        data = dump_secrets(new)

        def problem(facts: MemberFacts) -> str:
            return "" if facts.secrets == facts.watchdog_secrets == fingerprint(data) else "it has not read them yet"

        def once_applied(change: Callable[[], None], again_after: _Errors) -> None:
            """An account change gives way to an applier with a backlog, and each attempt holds that applier up."""
            deadline = Deadline(self._timeout)

            def attempt() -> None:
                wait_for_member(api, host.member, timeout=deadline.left, problem=_backlog)
                change()

            retry(attempt, (*again_after, ConnectionLost), timeout=self._timeout, every=_APPLY_SECONDS)

        if not _can_log_in(host, new):
            once_applied(partial(self._add, host, new, new), _COLLISIONS)
        if self._in_use[host.name] != new:
            reach(host).write_file(HostLayout(host.directory).secrets, data, mode=0o600)
        wait_until_used(api, host.member, "passwords", timeout=self._timeout, problem=problem)
        once_applied(partial(self._drop, host, new), _DROP_AGAIN_AFTER)

    def _add(self, host: InventoryHost, old: Secrets, new: Secrets) -> None:
        if _can_log_in(host, new):
            return
        self._progress(f"{host.name}: adding the new passwords")
        old = self._in_use[host.name]
        theirs = {replication_user(name): secrets for name, secrets in self._in_use.items()}
        with log_in(own_endpoint(host, old)) as conn:
            users = self._existing(conn)
            # MySQL retains the later of two passwords. After an interrupted rotation, the earlier one is in use.
            add_passwords(conn, {user: theirs.get(user, old).password(user, uid) for user, uid in users.items()})
            add_passwords(conn, {user: new.password(user, uid) for user, uid in users.items()})

    def _drop(self, host: InventoryHost, new: Secrets) -> None:
        """Set the new passwords once more: a controller that had the old ones may have repaired an account."""
        with log_in(own_endpoint(host, new)) as conn:
            users = self._existing(conn)
            add_passwords(conn, {user: new.password(user, uid) for user, uid in users.items()})
            drop_earlier_passwords(conn, users)

    def _existing(self, conn: Connection) -> dict[str, str]:
        """A host that was away lacks the accounts of newer members."""
        missing = missing_accounts(conn, self._users.keys() - {ADMIN_USER}, timeout=CALL_SECONDS)
        return {user: uid for user, uid in self._users.items() if user not in missing}

    def _prove(self, name: str, tolerated: Collection[tuple[IssueCode, str | None]], left: Collection[str]) -> None:
        """That the host replicates is enough: no other problem may keep stolen passwords valid."""


def _backlog(facts: MemberFacts) -> str:
    seen = facts.report.observation
    is_behind = seen and (seen.apply_lag_seconds or 0.0) > seen.by_hand.delay_seconds + _APPLY_SECONDS
    return "it applies a backlog" if is_behind and is_applying(facts.report) else ""


def uses_old_secrets(facts: MemberFacts, wanted: str) -> str:
    """Return why the host does not fully use the new secrets yet, "" if it does.

    `wanted` is the fingerprint of the new secrets."""
    if facts.secrets != wanted:
        return "its controller has not read them yet"
    if facts.watchdog_secrets != wanted:
        return "its watchdog has not read them yet"
    if not facts.password_in_use:
        return "its mysqld replicates with an old password"
    channel = facts.report.observation.channel if facts.report.observation else None
    if channel is not None and channel.receiver is not ReceiverState.ON:
        return f"mysqld is not replicating from {facts.state.primary}: {channel.receiver_error or 'still connecting'}"
    return ""


def _require_steady(state: ClusterState) -> ClusterState:
    if state.phase is not Phase.STEADY or state.joining or state.leaving or state.retiring or state.rebuilds:
        raise RefusedError(
            "a change of the primary or of a member is in progress: try again later",
            reason="change-under-way",
            hint="see `raftctl status`",
        )
    for name in state.drains:
        text = f"{name} is drained, and cannot take a new password while its applier is stopped"
        raise RefusedError(text, reason="drained", hint=f"run `raftctl member undrain {name}` first")
    return state


def patiently(change: Callable[[], None], *, seconds: float, after: _Errors = _COLLISIONS) -> None:
    """Repeat `change` while it collides with a backup's lock, or with the controller's own change of accounts.

    A controller sets all its accounts anew after it has read new passwords, and after `member remove`."""
    try:
        retry(change, after, timeout=seconds, every=_PAUSE_SECONDS)
    except ReadOnly as error:
        error.hint = "another change of accounts was in the way: run the command again, with a longer --timeout"
        raise


def _can_log_in(host: InventoryHost, secrets: Secrets) -> bool:
    try:
        log_in(own_endpoint(host, secrets)).close()
    except AccessDenied:
        return False
    return True
