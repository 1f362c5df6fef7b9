"""Grant, list and revoke the credentials of viewers and operators. Everything here raises RaftctlError.

A grant writes `credential.json`, then the entry in the Raft log, and the certificate last. So no certificate exists
that the log has never listed, and a repeated grant recognizes its own entry by the uid in that file."""

from __future__ import annotations

import contextlib
import datetime as dt
import fcntl
import os
import secrets
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.bootstrap.credentials import cluster_ca
from raftctl.bootstrap.credentials.files import read_pair
from raftctl.client.api import ApiClient
from raftctl.client.cluster import Cluster, requester
from raftctl.client.credential import FILE, Grant
from raftctl.client.dial import api_of
from raftctl.client.known_servers import remember_revoked
from raftctl.client.waiting import CALL_SECONDS
from raftctl.cluster.commands import Rejection
from raftctl.cluster.request_bodies import GrantRequest, RevokeRequest
from raftctl.cluster.rules.access import CREDENTIALS_MAX, AccessList, what_is_wrong
from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.state import AccessRole, Credential, Member
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, UsageError, of_member
from raftctl.formats import from_stored, to_stored
from raftctl.inventory.model import ClusterInventory
from raftctl.operations.certificate_rotation import is_unfinished, refuse_during_recovery
from raftctl.operations.requests import DECISION_SECONDS
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import ClusterStatus
from raftctl.waiting import Deadline

APPLY_SECONDS: Final = 5.0  # for the followers; they learn of an entry with the next heartbeat
_CERTIFICATE: Final = "client.crt"
_DRAFT: Final = ".credential.tmp"
_UNFINISHED: Final = frozenset({FILE, "ca.crt", "client.key"})
_ADVICE: Final[Mapping[str, tuple[str, str]]] = {
    Rejection.TOO_MANY_CREDENTIALS: (
        f"a cluster can have at most {CREDENTIALS_MAX} credentials",
        "see `raftctl access list`, and revoke those that are void or unused",
    ),
}


def listed(cluster: Cluster, now: ClusterStatus, timeout: float | None) -> AccessList:
    """Return the credentials, according to the controller that has come furthest."""
    members = cluster.in_order(now)
    return _newest(cluster.api, {name: members[name] for name in _answering(now) or members}, timeout)


def _newest(api: ApiClient, members: Mapping[str, Member], timeout: float | None) -> AccessList:
    answers = api.fetch_all(members, "/v1/access", timeout or DECISION_SECONDS, AccessList)
    if found := [answer for answer in answers.values() if isinstance(answer, AccessList)]:
        return max(found, key=lambda one: one.position)
    causes = [of_member(name, str(answer)) for name, answer in answers.items()]
    raise NoQuorumError("cannot read the credentials from any controller", causes=causes, hint="see `raftctl status`")


def _answering(now: ClusterStatus) -> list[str]:
    return [row.name for row in now.members if row.raft.state is not None]


def valid_names(inventory: ClusterInventory, members: Mapping[str, Member]) -> list[str] | None:
    """Return who has a valid credential, None if none of `members` tells. Never raises."""
    with contextlib.suppress(RaftctlError):
        return sorted(_newest(api_of(inventory), members, APPLY_SECONDS).valid)
    return None


def voiding_steps(inventory: ClusterInventory) -> list[str]:
    """Return what the plan for a new CA must say about credentials. Never raises."""
    names = valid_names(inventory, inventory.members())
    whose = "all viewers and operators" if names is None else ", ".join(names)
    return [f"the new authority voids the credentials of {whose}: grant them again"] if whose else []


def _commit(cluster: Cluster, now: ClusterStatus, kind: str, body: object, timeout: float | None) -> list[str]:
    """Send the request. Return the members that are not known to have applied it."""
    try:
        index = int(cluster.post(now, f"/v1/access/{kind}", body, timeout or DECISION_SECONDS)["index"])
    except RefusedError as error:
        if error.reason not in _ADVICE:
            raise
        text, hint = _ADVICE[error.reason]
        raise RefusedError(text, reason=error.reason, hint=hint) from None
    late, wanted = cluster.in_order(now), (now.incarnation or 1, index)
    for _ in Deadline(APPLY_SECONDS).tries():
        for name, answer in cluster.api.fetch_all(late, "/v1/access", CALL_SECONDS, AccessList).items():
            if isinstance(answer, AccessList) and answer.position >= wanted:
                del late[name]
        if late.keys().isdisjoint(_answering(now)):
            break
    return sorted(late)


def revoke(cluster: Cluster, now: ClusterStatus, credential: Credential, timeout: float | None) -> list[str]:
    """Return the members that are not known to have applied the revocation."""
    remember_revoked(cluster.inventory.credentials, credential.uid)
    return _commit(cluster, now, "revoke", RevokeRequest(by=requester(), name=credential.name), timeout)


class Granting:
    """One grant. The constructor checks it, and changes nothing."""

    def __init__(
        self, cluster: Cluster, name: str, role: AccessRole, *, out: Path, seconds: float, timeout: float | None
    ) -> None:
        self._cluster, self._out, self._timeout = cluster, out, timeout
        self._authority = _signing_authority(cluster.inventory.credentials)
        self._now = now = cluster.require_quorum(timeout)
        facts = cluster.api.fetch(cluster.in_order(now), "/v1/member", timeout or DECISION_SECONDS, MemberFacts)
        state, self._time = facts.state, facts.clocks.now if facts.clocks else time.time()
        if wrong := what_is_wrong(name, state.members):
            raise UsageError(wrong, hint="choose another name, such as alice or nagios")
        known = listed(cluster, now, timeout)
        self._found = files, begun = _look_into(out)
        valid, earlier = known.valid.get(name), known.credentials.get(name)
        if valid and not (begun and (begun.credential.uid, role) == (valid.uid, valid.role)):
            hint = f"choose another name, or run `raftctl access revoke {name}` first"
            raise RefusedError(f"{name} has a credential already", reason=Rejection.ALREADY_GRANTED, hint=hint)
        self.is_done = valid is not None and files >= {*_UNFINISHED, _CERTIFICATE}
        is_ours = begun is not None and (begun.cluster, begun.credential.name) == (cluster.name, name)
        if files and not self.is_done and not (is_ours and files <= _UNFINISHED):
            raise UsageError(f"{out} is not empty", hint="name a new directory with --out: no file is overwritten")
        serial = cluster_ca.serials(self._authority.certificate)[0]
        new = Credential(name, secrets.token_hex(16), role, 1000 * round(self._time + seconds), serial)
        self.grant = Grant(cluster.name, valid or new, state.members)
        replaces = earlier.uid if earlier else ""
        self._request = None if valid else GrantRequest(by=requester(), credential=new, replaces=replaces)

    def plan(self) -> list[str]:
        one = self.grant.credential
        what = f"the role {one.role} in {self.grant.cluster} until {utc(one.expires_ms)}"
        if self.is_done:
            return [f"nothing to do: {self._out} gives {one.name} {what}"]
        return [f"give {one.name} {what}", f"write the credential to {self._out}"]

    def carry_out(self) -> list[str]:
        """Return the members that are not known to have applied the grant."""
        late, one, is_new = list[str](), self.grant.credential, not presence.exists(self._out)
        with _held(self._out) as directory:
            if _content(directory) != self._found:
                raise UsageError(f"{self._out} has changed meanwhile", hint="run the command again")
            os.fchmod(directory, 0o700)
            _write(directory, FILE, to_stored(self.grant))
            try:
                if self._request:
                    late = _commit(self._cluster, self._now, "grant", self._request, self._timeout)
            except RefusedError as error:
                if error.reason != "outcome-unknown" and is_new:
                    os.unlink(FILE, dir_fd=directory)
                    self._out.rmdir()
                raise
            now, until = (dt.datetime.fromtimestamp(at, dt.UTC) for at in (self._time, one.expires_ms / 1000))
            pair = cluster_ca.issue_credential(self._authority, one.name, one.uid, now=now, until=until)
            _write(directory, "ca.crt", self._authority.certificate)
            _write(directory, "client.key", pair.key)
            _write(directory, _CERTIFICATE, pair.certificate)
        return late


def _signing_authority(directory: Path) -> cluster_ca.KeyPair:
    if is_unfinished(directory):
        refuse_during_recovery(directory)
        hint = "finish it first, with `raftctl rotate certificates`"
        raise RefusedError("the cluster's CA is being replaced", reason=Rejection.CHANGE_UNDER_WAY, hint=hint)
    authority = read_pair(directory, "ca")
    if authority is None or not cluster_ca.fits(authority):
        raise UsageError(f"ca.key does not match ca.crt in {directory}", hint=cluster_ca.COPY_DIRECTORY)
    return authority._replace(certificate=cluster_ca.first(authority.certificate))


# --- the new directory ------------------------------------------------------------------------------


@contextlib.contextmanager
def _held(path: Path) -> Iterator[int]:
    """Create and lock the directory. Yield its descriptor: the owner of its parent could put a link in its place."""
    with contextlib.ExitStack() as stack:
        try:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            stack.callback(os.close, directory)
            if os.fstat(directory).st_uid != os.geteuid():
                hint = "name a new directory with --out, and hand it over afterwards with chown -R"
                raise UsageError(f"{path} belongs to another user", hint=hint)
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield directory
        except BlockingIOError:
            raise UsageError(f"another grant writes to {path}", hint="name another directory with --out") from None
        except OSError as error:
            hint = "--out must name a new or empty directory, and no link. The same command continues the grant"
            raise UsageError(f"cannot write to {path}: {error.strerror}", hint=hint) from None


def _look_into(path: Path) -> tuple[set[str], Grant | None]:
    if not os.path.lexists(path):
        return set(), None
    with _held(path) as directory:
        return _content(directory)


def _content(directory: int) -> tuple[set[str], Grant | None]:
    """Return the names of its files, and the grant that has begun there."""
    files = set(os.listdir(directory)) - {_DRAFT}
    try:
        with os.fdopen(os.open(FILE, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory), "rb") as file:
            return files, from_stored(file.read(), Grant, name=FILE)
    except OSError, msgspec.DecodeError:
        return files, None


def _write(directory: int, name: str, data: bytes) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(_DRAFT, dir_fd=directory)
    with os.fdopen(os.open(_DRAFT, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory), "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    os.rename(_DRAFT, name, src_dir_fd=directory, dst_dir_fd=directory)
    os.fsync(directory)
