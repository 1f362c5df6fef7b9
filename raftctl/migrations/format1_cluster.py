"""Migrate a cluster of raftctl 0.1.0. `full_restart.py` replaces its controllers, and its files change meanwhile.

    1  Check all hosts, and copy the new program beside the old one. The cluster still runs as before.
    2  Stop all controllers. Nobody decides anything any more, and the guards still watch the primary's lease.
    3  Make every mysqld read-only, then stop its guard. Writes pause from here on.
    4  Convert the files, raftctl's MySQL account and the units.
    5  Start the new controllers. They replace the replication passwords and let the primary accept writes again.
    6  Convert the operator's credentials. Until then, they show that the migration is unfinished.

mysqld keeps running. Each step looks at what is there, so an interrupted migration can be repeated."""

from __future__ import annotations

import contextlib
import json
import shlex
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from raftctl import presence
from raftctl.advice import Advice, Verbatim
from raftctl.bootstrap import formation
from raftctl.bootstrap.credentials.cluster_ca import COPY_DIRECTORY
from raftctl.bootstrap.credentials.files import NEXT_SECRETS
from raftctl.bootstrap.install import runtime, system
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in, own_endpoint
from raftctl.client.waiting import on_all
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import HostError, MySQLError, NoQuorumError, RefusedError, UsageError
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import UNIT_DIRECTORY, Unit
from raftctl.inventory.model import AdminLogin, ClusterInventory, InventoryHost
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.migrations import format1_files as files
from raftctl.migrations.format1_files import MemberFiles
from raftctl.migrations.full_restart import Restart, stop_controller
from raftctl.mysql import accounts, fencing
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout
from raftctl.mysql.replication.clone import is_cloning
from raftctl.runner.steps import Step
from raftctl.secret import Secret
from raftctl.waiting import ANSWER_SECONDS, COMMAND_SECONDS, Deadline, retry

GUARD_UNIT: Final = "raftctl-guard.service"
LEADER_SECONDS: Final = 30.0
_STAGED: Final = f"{runtime.DIRECTORY}/.next"
_ACTIVATE: Final = """set -eu
cd "$1"
if [ -d ".next/$2" ]; then rm -rf "$2"; mv -T ".next/$2" "$2"; fi
ln -sfn "$2/raftctl" .link
mv -T .link raftctl
rm -rf .next
sync .
ln -sT "$1/raftctl" "$3" || :
"""
_REMOVE_GUARD: Final = 'test ! -e "$1/$2" || { systemctl disable --no-reload --now "$2" && rm "$1/$2"; }'


def has_old_supervisor(host: InventoryHost) -> bool:
    with contextlib.suppress(ValueError, KeyError):
        return "guard" in json.loads(reach(host).read_file(f"{host.directory}/supervisor.json") or b"")["units"]
    return False


class Migration:
    """The constructor checks all hosts and changes nothing. It raises RaftctlError if the migration cannot begin."""

    def __init__(self, cluster: ClusterInventory) -> None:
        self._cluster = cluster
        self._old_credentials = files.old_credentials(cluster.credentials)
        self._files: dict[str, MemberFiles] = {}
        self._platforms: dict[str, system.Platform] = {}
        on_all(self._read, cluster.hosts)
        self._configured = [host for host in cluster.hosts if self._files[host.name].config]
        pending = files.check([self._files[host.name] for host in self._configured])
        self._pending = [host for host in self._configured if self._files[host.name] in pending]
        self._is_released = len(pending) < len(self._configured)  # a new controller may run: the logs are final
        self._check_credentials()
        if not self._is_released:
            self._check_members()
        on_all(self._check_host, self._pending)

    @property
    def changes(self) -> list[str]:
        """What the steps do, empty if there is nothing to migrate."""
        lines = [
            f"{host.name}: migrated from raftctl 0.1.0; the old files stay in {host.directory}/{files.BACKUP}"
            for host in self._pending
        ]
        if lines:
            lines.append(f"{self._cluster.name}: writes paused while all controllers restart; mysqld keeps running")
        if self._old_credentials:
            lines.append(f"credentials in {self._cluster.credentials} migrated: raftctl's MySQL passwords change")
        return lines

    def steps(self, timeout: float) -> list[Step]:
        def on_pending(work: Callable[[InventoryHost], None], description: str) -> Step:
            return Step(partial(on_all, work, self._pending), description, is_done=lambda: not self._pending)

        members, directory = [self._files[host.name] for host in self._pending], self._cluster.credentials
        return [
            on_pending(self._stage, "copying raftctl to the hosts"),
            on_pending(self._stop_controller, "stopping the controllers of raftctl 0.1.0"),
            on_pending(partial(self._close, timeout=timeout), "pausing writes"),
            Step(partial(files.convert_logs, members), "converting the Raft logs", is_done=lambda: self._is_released),
            on_pending(self._convert, "converting accounts, files and units"),
            on_pending(lambda host: self._files[host.name].release(), "enabling the new controllers"),
            Step(partial(self._start_controllers, timeout), "starting the controllers"),
            Step(partial(files.migrate_credentials, directory), f"converting the credentials in {directory}"),
        ]

    # --- checks ----------------------------------------------------------------------------------------

    def _read(self, host: InventoryHost) -> None:
        try:
            self._files[host.name] = MemberFiles(reach(host), host.directory)
            if not host.services:
                self._platforms[host.name] = system.read_platform(reach(host), host)
        except HostError as error:
            raise _refusal(error, "not-reporting", error.hint or "all hosts must answer") from None

    def _secrets(self) -> Secrets:
        if self._old_credentials:
            return self._old_credentials.converted()
        return load_secrets(self._cluster.credentials / "secrets.json")

    def _check_credentials(self) -> None:
        directory, ours = self._cluster.credentials, self._old_credentials
        if not presence.exists(directory / "secrets.json"):
            raise _refusal(f"{directory} has no secrets.json", "other-passwords", COPY_DIRECTORY)
        keys = set()
        for host in self._configured:
            member = self._files[host.name]
            if member.config and member.config.cluster_id != self._secrets().cluster_id:
                raise _refusal(f"{directory} is for another cluster than {host.name}", "other-cluster", COPY_DIRECTORY)
            if theirs := files.old_secrets(member.machine, member.layout.secrets):
                keys |= {theirs.cluster_key, *theirs.accepted_keys}
        # New passwords must not come from a key that was replaced, perhaps because it had leaked.
        is_untouched = keys and all(self._files[host.name].is_old for host in self._configured)
        if ours and is_untouched and ours.cluster_key not in keys and not presence.exists(directory / NEXT_SECRETS):
            raise _refusal(f"the passwords in {directory} are outdated", "other-passwords", COPY_DIRECTORY)

    def _check_members(self) -> None:
        """A member that is left out would keep its old controller, and may be the primary."""
        state = files.newest_state([self._files[host.name] for host in self._pending])
        if missing := sorted(state.members.keys() - {host.name for host in self._pending}):
            what = f"{', '.join(missing)}: not in the inventory, or without a controller in raftctl_dir"
            raise _refusal(what, "members-differ", "correct the inventory, or remove the member with raftctl 0.1.0")

    def _check_host(self, host: InventoryHost) -> None:
        if host.services and (self._files[host.name].is_old or has_old_supervisor(host)):
            what = f"{host.name} is a host of a sandbox"
            raise _refusal(what, "sandbox", f"run `raftctl sandbox up {shlex.quote(str(self._cluster.path.parent))}`")
        if host.name in self._platforms and (problem := system.unsuitable(host, self._platforms[host.name])):
            raise _refusal(f"{host.name}: {problem}", "preflight", "docs/start/install.md lists what hosts need")
        if host.has_mysql:
            try:
                with self._log_in(host) as conn:
                    if is_cloning(conn):  # it would bring back the old accounts
                        raise _refusal(f"{host.name} is being rebuilt", "change-under-way", "wait until that has ended")
            except MySQLError as error:
                raise _refusal(f"{host.name}: {error}", "preflight", error.hint or "every mysqld must answer") from None

    # --- steps -----------------------------------------------------------------------------------------

    def _stage(self, host: InventoryHost) -> None:
        platform = self._platforms.get(host.name)
        if platform and platform.release != runtime.release(platform.target):
            runtime.install(reach(host), platform.target, directory=_STAGED)

    def _stop_controller(self, host: InventoryHost) -> None:
        self._files[host.name].park()  # first, so that neither the guard nor systemd can start it again
        stop_controller(host)

    def _close(self, host: InventoryHost, *, timeout: float) -> None:
        """Make mysqld read-only. Only then can it do without its guard."""
        if not host.has_mysql:
            return
        deadline = Deadline(timeout)
        with self._log_in(host) as conn:
            while not fencing.set_super_read_only(conn, timeout=ANSWER_SECONDS):
                if deadline.has_passed:
                    raise MySQLError(
                        f"{host.name} does not become read-only",
                        hint=Advice("see ", Verbatim("SHOW PROCESSLIST"), " there"),
                    )
                fencing.end_client_sessions(conn, timeout=ANSWER_SECONDS)
        if not host.services:
            reach(host).run(["sh", "-c", _REMOVE_GUARD, "sh", UNIT_DIRECTORY, GUARD_UNIT], timeout=COMMAND_SECONDS)

    def _convert(self, host: InventoryHost) -> None:
        machine, secrets = reach(host), self._secrets()

        def convert_accounts() -> None:
            with self._log_in(host) as conn:
                accounts.create_admin(conn, secrets.password(ADMIN_USER))
            with log_in(own_endpoint(host, secrets)) as conn:
                accounts.drop_remote_account(conn, ADMIN_USER)  # 0.1.0 let it log in from anywhere

        if host.has_mysql:  # before `secrets.json` loses the old password
            retry(convert_accounts, LockWaitTimeout, timeout=ANSWER_SECONDS)  # on a busy host, the write gate gives way
        self._files[host.name].convert(secrets)
        if platform := self._platforms.get(host.name):
            activate = [runtime.DIRECTORY, runtime.release(platform.target), runtime.COMMAND]
            machine.run(["sh", "-c", _ACTIVATE, "sh", *activate], timeout=COMMAND_SECONDS)
            plan = system.plan_system(host, machine, platform)
            system.apply(host, msgspec.structs.replace(plan, target=None), progress=lambda _: None)

    def _start_controllers(self, timeout: float) -> None:
        restart = Restart([host for host in self._configured if not _controller_runs(host)])
        restart.start()
        restart.require_all()
        # Bootstrap needs the cluster's state. If there is no leader, it says why, or renews expired certificates.
        with contextlib.suppress(UsageError, NoQuorumError):
            api, members = api_of(self._cluster), self._cluster.members()
            if self._configured:
                formation.wait_for_leader(api, members, timeout=min(timeout, LEADER_SECONDS))

    def _log_in(self, host: InventoryHost) -> Connection:
        """Log in with raftctl's old account, its new one, or the DBA's.

        The DBA's is needed only after an interruption while the new account was created: it then hides the old one."""
        member = self._files[host.name]
        if old := files.old_secrets(member.machine, member.layout.secrets):
            with contextlib.suppress(AccessDenied):
                return log_in(admin_endpoint(host, AdminLogin(user=ADMIN_USER), Secret(old.admin_password)))
        with contextlib.suppress(AccessDenied):
            return log_in(own_endpoint(host, self._secrets()))
        try:
            return log_in(admin_endpoint(host, self._cluster.admin, admin_secret(self._cluster.admin)))
        except AccessDenied as error:
            error.hint = "set the DBA's password in RAFTCTL_MYSQL_PASSWORD or mysql.admin_password_file"
            raise


def _controller_runs(host: InventoryHost) -> bool:
    return services_of(host).is_active(Unit.CONTROLLER, timeout=COMMAND_SECONDS)


def _refusal(cause: str | Exception, reason: str, hint: str) -> RefusedError:
    return RefusedError("cannot migrate the cluster from raftctl 0.1.0", reason=reason, causes=[cause], hint=hint)
