"""Make a new administrator's directory and void the old one, with root's login on a majority of the voters.

    1  Write a directory that is in the middle of a rotation of the CA (`raftctl.bootstrap.credentials.recovery`).
    2  Make the hosts trust the new CA, too. Now the directory works, and nobody has been cut off.
    3  Finish the rotation of the CA. This cuts off the hosts that do not take part, so writes must not need them.
    4  Rotate the passwords, and end the sessions that may have used the old ones.

The old CA cannot sign the new one, so HAProxy needs the ca.crt of step 1 before step 3. The certificates come before
the passwords: else a controller that is left out would keep asking the others to repair its account.

A host that returns gets the new secrets in step 2 of a later run. That needs no quorum, because the others may need
this very host for one. They never trust the old CA again."""

from __future__ import annotations

import contextlib
import datetime as dt
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.bootstrap import formation
from raftctl.bootstrap.credentials import cluster_ca, files, recovery
from raftctl.client.api import ApiClient
from raftctl.client.cluster import Cluster, requester
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import CALL_SECONDS, log_in, own_endpoint
from raftctl.client.selection import Via
from raftctl.client.waiting import wait_for_member
from raftctl.cluster.names import replication_user
from raftctl.cluster.request_bodies import RecoveredRequest, SwitchoverRequest
from raftctl.errors import RaftctlError, RefusedError, of_member
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.old_logins import end_old_logins
from raftctl.operations.access_survey import Reached, successors, survey, why_writes_would_stop, working
from raftctl.operations.certificate_rotation import CertificateRotation, is_unfinished
from raftctl.operations.password_rotation import PasswordRecovery
from raftctl.operations.requests import DECISION_SECONDS, PrimaryChange
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.runner.steps import Progress, Step
from raftctl.waiting import Deadline, retry

TIMEOUT_SECONDS: Final = 60.0  # for one member to use its new files, or to start mysqld
_SETTLE_SECONDS: Final = 20.0  # a failover may just be under way
_START_SECONDS: Final = 10.0  # a host that returns may just be starting
_PAUSE_SECONDS: Final = 3.0  # a host may ban who fails to log in too often


class AccessRecovery:
    """Looks at the hosts, and offers the steps. Raises RaftctlError.

    Afterwards, `left` has a line for each host that still accepts the old directory, and `aside` the old files."""

    def __init__(self, cluster: ClusterInventory, progress: Progress, timeout: float) -> None:
        self._cluster = cluster
        self._directory = cluster.credentials
        self._progress = progress
        self._timeout = timeout
        self._now = dt.datetime.now(dt.UTC)
        self._found = survey(cluster, {})
        self._settled: dict[str, Secrets] = {}  # the only passwords that these hosts accept
        mark = recovery.load(self._directory, self._found.cluster_id, self._found.issuers)
        starting = Deadline(min(timeout, _START_SECONDS))
        while mark and mark.is_waiting and self._found.absent.keys() & set(mark.left) and not starting.has_passed:
            time.sleep(_PAUSE_SECONDS)
            self._found = survey(cluster, {})
        names = list(cluster.members())
        if mark and mark.is_over(names, absent=names - self._found.inside.keys(), differing=self._differing()):
            mark = None
        if mark and self._is_early_copy():
            mark = None
        self.is_new = mark is None
        self.began = mark.began if mark else f"{self._now:%Y-%m-%d %H:%M} UTC"
        self.replaces_authority = self.is_new or is_unfinished(self._directory)
        self._replaces_passwords = self.replaces_authority or presence.exists(self._directory / files.NEXT_SECRETS)
        left = mark.left if mark and not self.replaces_authority else names  # a member may have been added
        self.left = {name: _unfinished(name) for name in names if name in left}
        self.aside: Path | None = None

    def preparing(self) -> list[Step]:
        """Return the steps after which both the new and the old directory work."""
        directory, found = self._directory, self._found
        if self.is_new:
            old = [f"set the old files of {directory} aside"] if recovery.old_files(directory) else []
            plan = [*old, f"create a new certificate authority in {directory}"]
            first = Step(partial(self._create, self._secrets_in_use()), f"writing {directory}", plan=plan)
        else:
            plan = [f"continue the recovery of {self.began}: {directory} stays valid"]
            first = Step(partial(recovery.save, directory, self.began, self.left), plan=plan)
        plan = [f"{', '.join(found.inside)} trust the new authority too"] if self.replaces_authority else []
        plan += [f"bring {name} in, with a new certificate and the cluster's passwords" for name in found.late]
        return [first, Step(self._introduce, plan=plan)]

    def voiding(self) -> list[Step]:
        """Return the steps that follow those of `preparing`. Raises RefusedError if they would stop writes."""
        if (self.replaces_authority or self._replaces_passwords) and not self._found.late:
            self._require_writes(may_switch=True)
        found, steps = self._found, []
        names = ", ".join(found.reached)
        if self.replaces_authority:
            primary = found.state.primary
            plan = [f"switch over, because {primary} is out of reach"] if primary in found.absent else []
            plan += [f"give {names} new certificates; all old ones become void, also those of `access grant`"]
            steps.append(Step(self._replace_authority, plan=plan))
        if self._replaces_passwords:
            steps.append(Step(self._replace_passwords, plan=["replace the passwords of raftctl's MySQL accounts"]))
        plan = ["end the sessions of raftctl's MySQL accounts that replication does not need"]
        plan += [f"cut off until a later run: {why}" for name, why in found.absent.items() if name in self.left]
        return [*steps, Step(self._finish, plan=plan)]

    # --- preparing -------------------------------------------------------------------------------------

    def _differing(self) -> list[str]:
        return [name for name, one in self._found.inside.items() if one.secrets not in (None, self._secrets())]

    def _is_early_copy(self) -> bool:
        """Whether the passwords were replaced from another copy of this directory, which has the same CA's key."""
        in_use = [one.secrets for one in self._found.inside.values() if one.secrets is not None]
        return is_unfinished(self._directory) and bool(in_use) and self._secrets() not in in_use

    def _secrets_in_use(self) -> Secrets:
        """In an interrupted rotation, the primary's passwords work on every host."""
        primary = self._found.state.last_primary
        for one in sorted(self._found.reached.values(), key=lambda one: one.host.name != primary):
            if one.secrets is not None and one.secrets.cluster_id == self._found.cluster_id:
                return one.secrets
        text, hint = "no host with MySQL can be reached", "start one, and run the same command again"
        raise RefusedError(text, reason="not-reporting", causes=self._found.absent.values(), hint=hint)

    def _create(self, secrets: Secrets) -> None:
        if recovery.old_files(self._directory):
            self.aside = recovery.set_aside(self._directory, self._now)
        recovery.create(self._cluster, self._found.issuers, secrets, self._now)
        recovery.save(self._directory, self.began, self.left)

    def _introduce(self) -> Iterator[Step]:
        rotation, trusted = self._certificates(), (self._directory / "ca.crt").read_bytes()
        for name, one in self._found.inside.items():
            used = one.facts.certificate
            if used is None or cluster_ca.serials(trusted)[0] not in used.authorities:
                trust = partial(rotation.give_authorities, one.host, trusted)
                yield Step(trust, f"{name}: trusting the new authority too")
        for name, one in self._found.late.items():
            self.left.setdefault(name, _unfinished(name))
            recovery.save(self._directory, self.began, self.left)
            if one.mysql_state in UP_STATES:  # first: an attempt to join a group with an old password takes a minute
                yield from self._settle(one, one.api, is_idle=True)
            yield Step(partial(rotation.admit, one.host, one.authorities), f"{name}: writing a new certificate")
        for name, one in self._found.late.items():
            if one.secrets is not None and name not in self._settled:
                self._progress(f"waiting: mysqld of {name} starts")  # it has waited for the controllers' majority
                wait_for_member(api_of(self._cluster), one.host.member, timeout=self._timeout, problem=_why_not_up)
                yield from self._settle(one, api_of(self._cluster), is_idle=False)

    # --- voiding ---------------------------------------------------------------------------------------

    def _require_writes(self, *, may_switch: bool) -> None:
        for _ in Deadline(min(self._timeout, _SETTLE_SECONDS)).tries(every=0.5):
            found = self._found.again()
            if not (why := why_writes_would_stop(found.state, found.facts, may_switch=may_switch)):
                self._found = found
                return
        raise RefusedError(
            "writes could stop if the old directory became void now",
            reason="writes-would-stop",
            causes=[why, *found.absent.values()],
            hint="bring the missing hosts back, or shut down a primary that is out of reach. To repair the cluster "
            "first, `raftctl access recover --prepare` gives you a directory that works beside the old one",
        )

    def _secure_writes(self) -> Iterator[Step]:
        self._require_writes(may_switch=True)
        if self._found.state.primary not in self._found.inside:
            target = successors(self._found.state, self._found.facts)[0]
            yield Step(partial(self._switch_over, target), f"switching over to {target}")
            self._require_writes(may_switch=False)

    def _switch_over(self, target: str) -> None:
        cluster = Cluster(self._cluster, Via.API, direct=api_of(self._cluster), tunnelled=None)
        change = PrimaryChange(cluster, cluster.require_quorum(), "switchover", SwitchoverRequest(target=target), None)
        change.plan()
        change.carry_out()

    def _replace_authority(self) -> Iterator[Step]:
        yield from self._secure_writes()
        files.choose_next_passwords(self._directory)  # tells a later run that step 4 is still to do
        rotation = self._certificates()
        if self._found.absent:
            yield Step(rotation.give_certificates_at_once, "writing new certificates")
        yield from rotation.replace_authority()

    def _replace_passwords(self) -> Iterator[Step]:
        yield from self._secure_writes()
        yield from self._passwords().steps()

    def _finish(self) -> Iterator[Step]:
        found = self._found = self._found.again()
        self.left |= {name: why for name, why in found.absent.items() if name in self.left}
        api, trusted = api_of(self._cluster), (self._directory / "ca.crt").read_bytes()
        is_working = working(found.state, found.facts)
        for name, one in found.reached.items():
            if name not in self.left:
                continue
            if one.authorities != trusted:  # it was away while the others dropped the old CA
                admit = partial(self._certificates().admit, one.host, one.authorities)
                yield Step(admit, f"{name}: dropping the old authority")
            if one.secrets is not None and self._settled.get(name) != self._secrets():
                yield from self._settle(one, api, is_idle=name in is_working)
            if one.secrets is None or self._settled.get(name) == self._secrets():
                del self.left[name]
        yield Step(partial(self._record, api), "finishing")

    def _record(self, api: ApiClient) -> None:
        members = self._found.only(self._found.reached).members()
        with contextlib.suppress(RaftctlError):  # the entry is only for the history
            if self.replaces_authority or self._replaces_passwords or self._settled:
                api.post(members, "/v1/access/recovered", RecoveredRequest(by=requester()), DECISION_SECONDS)
        with contextlib.suppress(RaftctlError):  # the cluster may have problems of its own
            if not self.left and not self._found.absent:
                seconds = min(self._timeout, _SETTLE_SECONDS)
                formation.wait_until_healthy(api, members, timeout=seconds, progress=self._progress)
        recovery.save(self._directory, self.began, self.left, is_waiting=self.left.keys() <= self._found.absent.keys())

    def _settle(self, one: Reached, api: ApiClient, *, is_idle: bool) -> Iterator[Step]:
        """Leave this mysqld with the directory's passwords alone, and end old logins. A failure only shows in `left`.

        `is_idle`: its controller runs no long statement, such as CLONE, so its sessions may end too."""
        name, secrets, reached = one.host.name, self._secrets(), self._found.reached
        seen = {replication_user(m): other.facts.report.observation for m, other in reached.items()}
        replicas = {user: observed.server_uuid for user, observed in seen.items() if observed}
        cloning = [replication_user(m) for m, other in reached.items() if other.mysql_state is MySQLState.REBUILDING]

        def end_logins() -> None:
            with log_in(own_endpoint(one.host, secrets)) as conn:
                end_old_logins(conn, replicas=replicas, cloning=cloning, local=is_idle, timeout=CALL_SECONDS)

        def settle() -> None:
            try:
                self._passwords().catch_up(one.host, api, is_cloning=one.mysql_state is MySQLState.REBUILDING)
                retry(end_logins, StatementTimeout, timeout=self._timeout)
                if self._found.state.members:  # else the replication accounts were not known
                    self._settled[name] = secrets
            except RaftctlError as error:
                self.left[name] = of_member(name, f"its mysqld may have the old passwords: {error}")

        yield Step(settle, f"{name}: ending old logins")

    def _secrets(self) -> Secrets:
        return load_secrets(self._directory / "secrets.json")

    def _certificates(self) -> CertificateRotation:
        uids = {name: one.uid for name, one in self._found.reached.items()}
        return CertificateRotation(self._found.only(uids), self._timeout, uids, self._found.state.settings.vip_address)

    def _passwords(self) -> PasswordRecovery:
        found, state = self._found, self._found.state
        in_use = {name: one.secrets for name, one in found.reached.items() if one.secrets is not None}
        return PasswordRecovery(found.only(working(state, found.facts)), self._progress, self._timeout, state, in_use)


def _unfinished(name: str) -> str:
    return f"{name}: not all of its secrets are replaced"


def _why_not_up(facts: MemberFacts) -> str:
    return "" if facts.report.mysql and facts.report.mysql.state in UP_STATES else "mysqld does not answer"
