"""The cluster that a command works on, and the ways to reach its members."""

from __future__ import annotations

import contextlib
import getpass
import os
import socket
import time
from collections.abc import Callable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, wait
from functools import partial
from typing import Any

import msgspec

from raftctl import presence, tls
from raftctl.advice import joined
from raftctl.client import refusals
from raftctl.client.api import HUNG_UP, ApiClient, CallError, in_parallel
from raftctl.client.credential import ASK_AGAIN, CredentialError
from raftctl.client.dial import dial_from_host
from raftctl.client.known_servers import known_members, known_servers, with_known_ports
from raftctl.client.lookup import (
    GrantedCluster,
    OwnCluster,
    has_inventory,
    known_cluster,
    require_administrator,
)
from raftctl.client.selection import Selection, Via
from raftctl.cluster.state import AccessRole, HistoryEntry, Member, MemberRole, ServerCertificate
from raftctl.errors import NoQuorumError, RaftctlError, UsageError, of_member
from raftctl.inventory.model import ClusterInventory, ConnectionType, usable
from raftctl.migrations.log.phrases import marked
from raftctl.reports.clocks import CLOCK_FIX, FAR_OFF_SECONDS
from raftctl.reports.facts import MemberFacts, MySQLFacts
from raftctl.status.build import build_status
from raftctl.status.clocks import best_informed
from raftctl.status.evidence import RESTORING, Answer, DirectAnswer
from raftctl.status.issues import contact_remark
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow
from raftctl.waiting import POLL_SECONDS, Deadline, in_background

_ROUNDS = 3  # a status takes up to 3 rounds of requests: inventory members, members only in the Raft log, mysqlds
MEMBER_SECONDS = 1.0  # for each round, unless --timeout says otherwise
PATIENT_SECONDS = 12.0  # total time for the second attempt, before raftctl refuses a change because there is no quorum
SLOW_MEMBER_SECONDS = 5.0  # for each round of the second attempt, if only a controller that others hear was missing
_ROUND_SHARE = 0.8  # of the rest of --timeout, for each round of a second attempt: the later rounds are usually brief
ELECTION_SECONDS = 2.0  # for a leader to appear while a majority answers; a transfer of leadership takes far less
SSH_SECONDS = 15.0  # for each round through SSH, which includes connecting
_LATE_SECONDS = 5.0  # for the one controller that an overview asks
_REJECTS_BY_ITS_CLOCK = "it rejects this machine's certificate, because the two clocks are far apart"

_RoundSeconds = Callable[[ApiClient], float]  # the limit of a round of requests that begins now, on that way


class Cluster:
    """One cluster, and the API clients that reach its controllers.

    The client `direct` connects over TCP, the client `tunnelled` through SSH. `api` is the client that worked last.
    `tunnelled` is None if there is no inventory, because only the inventory has the SSH logins."""

    def __init__(
        self, inventory: ClusterInventory, via: Via, *, direct: ApiClient, tunnelled: ApiClient | None
    ) -> None:
        self.inventory = inventory
        self.via = via
        self._direct = direct
        self._tunnelled = tunnelled
        self.api = tunnelled if tunnelled and via is Via.SSH else direct
        self._errors: dict[str, CallError] = {}  # of the last direct round
        self._heard: dict[str, Answer] = {}  # the latest from each member since `overview` began
        self._lacked_voters = False  # in the last `confirmed_status`

    @property
    def name(self) -> str:
        return self.inventory.name

    def status(self, timeout: float | None = None) -> ClusterStatus:
        """Return a `snapshot`, if possible not one of an election. Takes at most `timeout` seconds.

        A healthy cluster has no leader for a moment whenever the leadership moves. So if only a leader is missing,
        take further snapshots, for `ELECTION_SECONDS` and while half of `timeout` is left."""
        deadline = Deadline(timeout or 0.0)
        now = self.snapshot(timeout)
        election = Deadline(ELECTION_SECONDS)
        while now.quorum.lacks_only_a_leader and not election.has_passed:
            if timeout is not None and deadline.left - POLL_SECONDS < timeout / 2:
                break
            time.sleep(POLL_SECONDS)
            later = self.snapshot(timeout and deadline.left)
            if not later.quorum.lacks_voters:  # else the members may only have had too little time
                now = later
        return now

    def confirmed_status(self, timeout: float | None = None) -> ClusterStatus:
        """Return a `status` to show or to alert on. A busy machine or a lost packet must not look like an outage.

        Without a `timeout`, ask once more with a longer limit before saying that the majority has fallen silent."""
        now = self.status(timeout)
        was_brief = timeout is None and self.via is not Via.DIRECT and self.api is self._direct
        if was_brief and now.quorum.lacks_voters and not self._lacked_voters:
            deadline = Deadline(SLOW_MEMBER_SECONDS)
            later = self._snapshot([self.api], lambda _: max(MEMBER_SECONDS, deadline.left))
            now = later if later.quorum.reachable > now.quorum.reachable else now
        self._lacked_voters = now.quorum.lacks_voters
        return now

    def snapshot(self, timeout: float | None = None) -> ClusterStatus:
        """Ask all members at once and build the cluster's status.

        Takes at most `timeout` seconds, even if members are down. If no controller answers directly, `--via auto` tries
        again through SSH, except if `timeout` is below 6 s. Default time limits: 3 s directly, 45 s through SSH."""
        ways = self._ways(timeout)
        return self._snapshot(ways, lambda way: self._round_seconds(way, timeout, len(ways)))

    def _snapshot(self, ways: list[ApiClient], seconds: _RoundSeconds) -> ClusterStatus:
        members = with_known_ports(self.inventory).members()
        found = []
        for way in ways:
            answers = self._ask(way, members, seconds)
            via = dict.fromkeys(answers, "ssh") if way is self._tunnelled else {}
            found.append(build_status(members=members, answers=answers, now_via=via, cluster=self.name))
            self._heard |= {name: one for name, one in answers.items() if _tells(one) or name not in self._heard}
            if any(isinstance(answer, MemberFacts) for answer in answers.values()):
                self.api = way
                return found[-1]
        # No controller answered: prefer the route (direct or SSH) on which a mysqld answered.
        return max(found, key=lambda now: any(row.via for row in now.members))

    def overview(self, timeout: float | None = None) -> ClusterStatus:
        """Get the cluster's status from one controller. If it is incomplete or lacks a leader, ask all.

        Asking one controller is cheaper than asking each member: it needs only one TLS handshake.
        But it does not test whether this machine can reach the other members.
        Also, an attacker who has taken over that controller can hide all problems."""
        self._heard = {}
        if self.via is Via.DIRECT:
            return self.status(timeout)
        for way in self._ways(None):
            way.keeps = False  # keeping connections to hundreds of clusters open would use up the file descriptors
        deadline, members = Deadline(timeout or 0.0), self.inventory.members()
        seconds = self._round_seconds(self.api, timeout, len(self._ways(timeout)))
        # On a busy machine, the answer may only be late. It still counts while all members are being asked.
        one = in_background(partial(self._told_by_first, members, seconds if timeout else max(seconds, _LATE_SECONDS)))
        if wait([one], seconds).done and (found := one.result()):
            self._lacked_voters = False
            return found
        everyone = in_background(partial(self.confirmed_status, timeout and max(0.1, deadline.left)))
        both: list[Future[Any]] = [one, everyone]
        wait(both, return_when=FIRST_COMPLETED)
        is_complete = everyone.done() and all(row.raft.state for row in everyone.result().members)
        return everyone.result() if is_complete else one.result() or everyone.result()

    def _told_by_first(self, members: Mapping[str, Member], seconds: float) -> ClusterStatus | None:
        first = dict(list(members.items())[:1])
        for found in self.api.fetch_all(first, "/v1/status", seconds, ClusterStatus).values():
            if isinstance(found, ClusterStatus) and _is_conclusive(found, members):
                return found
        return None

    def so_far(self, silence: str) -> ClusterStatus:
        """Return what an `overview` in another thread knows by now. `silence`: the error of members without an answer.

        A round through SSH waits long for a dead host, while the other members may have answered."""
        members = self.inventory.members()
        return build_status(members=members, answers=dict.fromkeys(members, silence) | self._heard, cluster=self.name)

    def fetch_all[T](self, path: str, timeout: float | None, kind: type[T]) -> dict[str, T | str]:
        """GET `path` from all members of the inventory. An error is returned as text."""
        ways = self._ways(timeout)
        answers: dict[str, T | str] = {}
        for way in ways:
            seconds = self._round_seconds(way, timeout, len(ways)) * _ROUNDS
            answers = way.fetch_all(self.inventory.members(), path, seconds, kind)
            if not all(isinstance(answer, str) for answer in answers.values()):
                self.api = way
                break
        return answers

    def history(self, timeout: float | None = None) -> list[HistoryEntry]:
        """Return the cluster's history from the member that is most up to date.

        The oldest entry comes first. Raises NoQuorumError if no member answers."""
        answers = self.fetch_all("/v1/history", timeout, list[HistoryEntry])
        found = [answer for answer in answers.values() if not isinstance(answer, str)]
        if not found:
            causes = [of_member(name, str(answer)) for name, answer in answers.items()]
            raise NoQuorumError(
                "cannot read the history from any controller", causes=causes, hint="see `raftctl status`"
            )
        return list(map(marked, max(found, key=lambda entries: entries[-1].index if entries else 0)))

    def now(self, timeout: float | None = None) -> float | None:
        """Return the cluster's time, or None if no controller tells it.

        Without a `timeout`, asks once more with a longer limit if all are silent."""
        answers = self.fetch_all("/v1/member", timeout, MemberFacts).values()
        facts = [answer for answer in answers if not isinstance(answer, str)]
        if not facts and timeout is None:
            return self.now(PATIENT_SECONDS)
        clocks = best_informed(facts)
        return clocks.now if clocks else None

    def _ways(self, timeout: float | None) -> list[ApiClient]:
        """Return the clients in the order in which to try them."""
        has_ssh = any(host.connection is ConnectionType.SSH for host in self.inventory.hosts)
        is_time = timeout is None or timeout >= 2 * _ROUNDS * MEMBER_SECONDS
        if self.via is not Via.AUTO or self._tunnelled is None or not has_ssh or not is_time:
            return [self.api]
        return [self.api, self._direct if self.api is self._tunnelled else self._tunnelled]

    def _round_seconds(self, way: ApiClient, timeout: float | None, ways: int) -> float:
        if timeout is not None:
            return timeout / _ROUNDS / ways
        return SSH_SECONDS if way is self._tunnelled else MEMBER_SECONDS

    def patient_status(self, timeout: float | None = None, *, is_urgent: bool = False) -> ClusterStatus:
        """Return a status on which a command may act: silence within the usual limit may only mean a slow host.

        Asks once more with a longer limit if there is no quorum, or if a controller is silent that the leader still
        hears. `is_urgent`: a quorum is enough, because the leader decides by what it knows."""
        if timeout is not None:
            return self._patient_status_within(timeout, is_urgent=is_urgent)
        now = self.status()
        if not now.quorum.ok:
            now = self.status(PATIENT_SECONDS)
        has_had_time = self.api is self._tunnelled  # its limit is the longer one already
        if _is_one_slow(now) and not has_had_time and not is_urgent:
            return self.status(SLOW_MEMBER_SECONDS * _ROUNDS * len(self._ways(None)))
        return now

    def _patient_status_within(self, timeout: float, *, is_urgent: bool) -> ClusterStatus:
        """The first attempt gives the controllers only a share of `timeout`. The second one gets most of the rest."""
        deadline, now = Deadline(timeout), self.status(timeout)

        def seconds(_: ApiClient) -> float:
            return min(SLOW_MEMBER_SECONDS, _ROUND_SHARE * deadline.left)

        lacks_answers = now.quorum.lacks_voters or (_is_one_slow(now) and not is_urgent)
        has_more_time = seconds(self.api) > self._round_seconds(self.api, timeout, len(self._ways(timeout)))
        return self._snapshot([self.api], seconds) if lacks_answers and has_more_time else now

    def require_quorum(self, timeout: float | None = None, *, is_urgent: bool = False) -> ClusterStatus:
        """Like `patient_status`, but raises NoQuorumError if the cluster has no quorum."""
        if self.via is Via.DIRECT:
            raise UsageError(
                "this command needs the controllers, but --via direct asks only MySQL", hint="use --via api or ssh"
            )
        now = self.patient_status(timeout, is_urgent=is_urgent)
        if not now.quorum.ok:
            raise _no_quorum(now)
        return now

    def in_order(self, now: ClusterStatus) -> dict[str, Member]:
        """Sort the members: the leader, then those whose controller answered, then the rest."""
        rows = sorted(now.members, key=lambda row: (row.name != now.leader, row.via != "api"))
        known = self.inventory.members()
        return {row.name: known.get(row.name) or _member(row) for row in rows}

    def post(self, now: ClusterStatus, path: str, body: object, timeout: float) -> dict[str, Any]:
        """POST to the leader, directly or through SSH. If one way fails, try the other."""
        self._require_right_to_change()
        members, deadline = self.in_order(now), Deadline(timeout)
        *ways, last = self._ways(timeout)
        for way in ways:
            with contextlib.suppress(NoQuorumError):  # the request changed nothing, so try the next route
                return way.post(members, path, body, timeout)
        return last.post(members, path, body, max(MEMBER_SECONDS, deadline.left))

    def _require_right_to_change(self) -> None:
        require_administrator(self.inventory)

    def require_trust(self, now: ClusterStatus) -> None:
        """Raise CredentialError if the quorum only seems lost, because of the administrator's certificate."""
        if has_inventory(self.inventory):
            hint = "copy the directory from where the CA was last replaced; `raftctl doctor` checks the certificates"
            self._require_tls(now, self._errors, MEMBER_SECONDS, hint)

    def _require_tls(self, now: ClusterStatus, errors: Mapping[str, CallError], seconds: float, hint: str) -> None:
        """A single host may have missed a change of the CA. So more controllers must reject than accept."""
        if now.quorum.ok:
            return
        directory = self.inventory.credentials
        found = refusals.by_tls(errors, self.in_order(now), directory / "ca.crt", seconds)
        if len(found) > sum(row.raft.state is not None for row in now.members):
            causes = {of_member(", ".join(name for name in found if found[name] == why), why) for why in found.values()}
            text = f"{self.name} does not accept the credential in {directory}"
            raise CredentialError(text, causes=sorted(causes), hint=hint)

    def ask(self, member: Member, timeout: float) -> MemberFacts:
        """Ask one controller for its status (`GET /v1/member`). Raises CallError."""
        return self.api.get(member, "/v1/member", timeout, MemberFacts)

    def _ask(self, way: ApiClient, members: Mapping[str, Member], seconds: _RoundSeconds) -> dict[str, Answer]:
        """Ask the controllers, then the MySQL servers whose controllers did not answer."""
        answers = {} if self.via is Via.DIRECT else self._ask_api(way, members, seconds)
        known = known_servers(self.inventory.credentials, answers.values())
        members = with_known_ports(self.inventory, answers.values()).members()
        if self.via is Via.API:
            return answers
        certificates = None if way is self._tunnelled else known
        return answers | self._ask_mysql(members, answers, seconds(way), known=certificates)

    def _ask_api(self, api: ApiClient, members: Mapping[str, Member], seconds: _RoundSeconds) -> dict[str, Answer]:
        """Ask the controllers of `members`. If the answers name more members, ask those too."""
        answers, errors = _ask_each(api, members, seconds(api), self._heard.__setitem__)
        if api is self._direct:
            self._errors = errors
        added = {
            name: member
            for answer in list(answers.values())
            if isinstance(answer, MemberFacts)
            for name, member in answer.state.members.items()
            if name not in members
        }
        return answers | _ask_each(api, added, seconds(api))[0]

    def _ask_mysql(
        self,
        members: Mapping[str, Member],
        answers: Mapping[str, Answer],
        timeout: float,
        *,
        known: Mapping[str, ServerCertificate] | None,
    ) -> dict[str, Answer]:
        """Ask the mysqlds whose controllers did not answer. `known`: their TLS certificates."""
        silent = {
            name: member
            for name, member in members.items()
            if member.role is not MemberRole.WITNESS and not isinstance(answers.get(name), MemberFacts)
        }
        if not silent:
            return {}
        from raftctl.client.direct import ask_mysql

        ask = ask_mysql(self.inventory, timeout, known=known)
        found: dict[str, Answer] = {}
        for name, outcome in in_parallel(silent, ask, timeout).items():
            told = answers.get(name)
            answer = told if isinstance(told, DirectAnswer) else DirectAnswer(None, None if told is None else str(told))
            if not isinstance(outcome, str):
                found[name] = msgspec.structs.replace(answer, mysql=outcome)
            elif outcome not in (answer.error or ""):  # an error of SSH itself is in both texts: show it once
                found[name] = msgspec.structs.replace(answer, mysql=outcome.removeprefix(f"{members[name].mysql}: "))
        return found


class _ByCredential(Cluster):
    """The cluster as a viewer or an operator reaches it: only at the controllers' API. Raises CredentialError."""

    def __init__(self, inventory: GrantedCluster) -> None:
        inventory.grant.require_unexpired()
        try:
            client = ApiClient.from_directory(inventory.credentials)
        except UsageError as error:
            hint = f"copy the whole directory again, and give its files the mode 0600; or {ASK_AGAIN}"
            raise CredentialError("cannot use the credential", causes=[error], hint=hint) from None
        super().__init__(inventory, Via.API, direct=client, tunnelled=None)
        self._grant, self._members = inventory.grant, inventory.members()

    def _snapshot(self, ways: list[ApiClient], seconds: _RoundSeconds) -> ClusterStatus:
        """The log says who the members are: nobody keeps a credential's list current."""
        self._grant.require_unexpired()
        (way,), members = ways, self._members
        answers, errors = _ask_each(way, members, seconds(way))
        if (newest := _newest(answers)) and newest.state.members:
            asked = {name: one.api for name, one in members.items()}
            members = newest.state.members | (self.inventory.members() if has_inventory(self.inventory) else {})
            others = {name: one for name, one in members.items() if asked.get(name) != one.api}
            more_answers, more_errors = _ask_each(way, others, seconds(way))
            answers = {name: answer for name, answer in (answers | more_answers).items() if name in members}
            errors = {name: error for name, error in errors.items() if name not in others} | more_errors
        if why := refusals.by_the_log(errors, _newest(answers)):
            raise CredentialError(why, hint=ASK_AGAIN)
        now = build_status(members=members, answers=answers, cluster=self.name)
        self._require_tls(now, errors, seconds(way), ASK_AGAIN)
        if now.quorum.ok and members != self._members:
            self._members = members
            if not has_inventory(self.inventory):
                known_members(self.inventory.credentials, members)
        return now

    def require_trust(self, now: ClusterStatus) -> None:
        """`status` has done that."""

    def fetch_all[T](self, path: str, timeout: float | None, kind: type[T]) -> dict[str, T | str]:
        seconds = timeout and timeout / 2
        return self.api.fetch_all(self.in_order(self.status(seconds)), path, seconds or _ROUNDS * MEMBER_SECONDS, kind)

    def in_order(self, now: ClusterStatus) -> dict[str, Member]:
        return {name: self._members.get(name, member) for name, member in super().in_order(now).items()}

    def _require_right_to_change(self) -> None:
        self._grant.require(AccessRole.OPERATOR, "a change")


def _ask_each(
    api: ApiClient,
    members: Mapping[str, Member],
    timeout: float,
    on_answer: Callable[[str, MemberFacts], object] = lambda _name, _facts: None,
) -> tuple[dict[str, Answer], dict[str, CallError]]:
    """Return each controller's answer, and the errors behind those that are none.

    A controller that rejects this machine's certificate just hangs up. If its clock explains that, the answer says so,
    and there is no error that would blame the certificate."""
    deadline = Deadline(timeout)

    def ask(member: Member) -> MemberFacts | DirectAnswer | CallError:
        try:
            facts = api.get(member, "/v1/member", timeout, MemberFacts)
        except CallError as error:
            has_time = error.reason == HUNG_UP and not deadline.has_passed
            ahead = api.read_clock(member, deadline.left / 2) if has_time else None
            if ahead is not None and abs(ahead) >= FAR_OFF_SECONDS:
                return DirectAnswer(None, _REJECTS_BY_ITS_CLOCK, clock_ahead_seconds=ahead)
            return error
        on_answer(member.name, facts)
        return facts

    def answer(error: CallError) -> Answer:
        return DirectAnswer(None, str(error), awaits_restore=True) if error.reason == RESTORING else str(error)

    found: dict[str, MemberFacts | DirectAnswer | CallError | str] = in_parallel(members, ask, timeout)
    errors = {name: one for name, one in found.items() if isinstance(one, CallError)}
    return {name: answer(one) if isinstance(one, CallError) else one for name, one in found.items()}, errors


def _tells(answer: Answer) -> bool:
    """Whether the member's controller or its mysqld has answered."""
    return isinstance(answer, MemberFacts) or (
        isinstance(answer, DirectAnswer) and isinstance(answer.mysql, MySQLFacts)
    )


def _is_one_slow(now: ClusterStatus) -> bool:
    """Whether a controller has not answered although the leader hears it."""
    return now.quorum.ok and any(row.raft.state is None and row.leader_contact for row in now.members)


def _newest(answers: Mapping[str, Answer]) -> MemberFacts | None:
    return max((one for one in answers.values() if isinstance(one, MemberFacts)), key=refusals.position, default=None)


def _no_quorum(now: ClusterStatus) -> NoQuorumError:
    missing = {row.name: row for row in now.members if row.raft.state is None and row.is_voter}
    causes = [issue.text for issue in now.issues if issue.code is IssueCode.NO_QUORUM]
    for name, row in missing.items():
        causes.append(of_member(name, (row.controller_error or "it was not asked") + contact_remark(row)))
    answering = [row for row in now.members if row.raft.state is not None]
    has_data = any(row.role == MemberRole.DATA for row in answering)
    survivors = [row.name for row in answering if row.should_vote or not has_data]  # each one named gets a vote
    if far_off := [name for name, row in missing.items() if row.controller_error == _REJECTS_BY_ITS_CLOCK]:
        hint = f"on {', '.join(far_off)}, {CLOCK_FIX}. `raftctl status` says how far off each clock is"
    elif not survivors:  # the fault may be on this machine: its network, its certificate or its clock
        hint = "run `raftctl doctor`: it checks the hosts, their controllers and the certificates"
    elif now.quorum.lacks_only_a_leader:
        hint = "wait some seconds for a leader. If `raftctl status` shows none, check the network between the members"
    else:
        hint = (
            f"start the hosts and controllers of {', '.join(missing)}; see `raftctl logs {' '.join(missing)}`. "
            f"If they are lost for good, see `raftctl force-members {' '.join(survivors)} --dry-run`"
        )
    return NoQuorumError(f"{now.cluster} has no quorum", causes=causes, hint=hint)


def open_cluster(options: Selection) -> Cluster:
    """Open the cluster that the options name. Raises UsageError."""
    return _open(known_cluster(options), options.via)


def _open(inventory: ClusterInventory, via: Via) -> Cluster:
    if isinstance(inventory, GrantedCluster):
        if via not in (Via.AUTO, Via.API):
            raise UsageError(
                f"--via {via} is for the administrator: a credential opens only the API", hint="omit --via"
            )
        return _ByCredential(inventory)
    if isinstance(inventory, OwnCluster):
        if via is Via.SSH:
            raise UsageError("--via ssh needs the inventory, and this host has none", hint="omit --via ssh")
        own, has_passwords = inventory.api, presence.exists(inventory.credentials / "secrets.json")
        client = ApiClient(tls.client_context(own.ca, own.cert, own.key), ca=own.ca)
        return Cluster(inventory, via if has_passwords else Via.API, direct=client, tunnelled=None)
    direct = ApiClient.from_directory(inventory.credentials)
    return Cluster(inventory, via, direct=direct, tunnelled=direct.through(dial_from_host(inventory)))


def open_if_possible(
    inventory: ClusterInventory, options: Selection, tolerated: type[UsageError]
) -> Cluster | ClusterStatus:
    """Open the cluster. On a `tolerated` error, return a status that shows the error."""
    try:
        return _open(usable(inventory), options.via)
    except tolerated as error:
        return unasked_status(inventory, error)


def unasked_status(inventory: ClusterInventory, error: RaftctlError) -> ClusterStatus:
    """Return the status of a cluster that `error` keeps raftctl from asking."""
    unasked = build_status(members=inventory.members(), answers={}, cluster=inventory.name)
    why = Issue(IssueCode.QUORUM_UNKNOWN, None, joined("; ", [str(error), error.hint]))
    return msgspec.structs.replace(unasked, issues=(why,))


def _is_conclusive(found: ClusterStatus, members: Mapping[str, Member]) -> bool:
    """Whether all members answered, including those that only the inventory knows, and not during an election."""
    is_complete = all(row.via for row in found.members) and members.keys() <= {row.name for row in found.members}
    return is_complete and not found.quorum.lacks_only_a_leader


def _member(row: MemberRow) -> Member:
    """Build a Member from its status row, for a member that the inventory lacks."""
    return Member(name=row.name, role=MemberRole(row.role), raft=row.address, api=row.api)


def requester() -> str:
    """Return user@host for the history. With sudo, `user` is the one who called sudo."""
    try:
        user = os.environ.get("SUDO_USER") or getpass.getuser()
    except KeyError, OSError:  # the uid has no user name
        user = str(os.getuid())
    return f"{user}@{socket.gethostname()}"
