"""Client of the controllers' API.

Uses only the standard library, so that the command line starts fast. One deadline covers the whole call: name lookup,
connection, TLS, request and answer. The controller's certificate must name the requested member. Errors are one line
and never contain a secret."""

from __future__ import annotations

import contextlib
import email.utils
import http.client
import queue
import shlex
import socket
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raftctl import presence, tls
from raftctl.advice import Advice, Command, Verbatim
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.state import Member
from raftctl.errors import OR_RECOVER, HostError, NoQuorumError, RaftctlError, RefusedError, UsageError, of_member
from raftctl.host_port import split_address
from raftctl.migrations.log.filtered_rows import with_only_filtered
from raftctl.migrations.log.quotes import without_quotes
from raftctl.waiting import Deadline

Dial = Callable[[Member, float], socket.socket]
"""Connects to a member's API within the given seconds. Raises OSError or HostError."""

CONNECT_SECONDS_MAX = 2.0  # leaves time to ask another member if a host is down
ONE_ANSWER_SECONDS = 2.0  # per member, if several are asked one after the other
LEADER_SECONDS = 5.0  # keep asking for the leader this long: an election takes a second or two
ASK_AGAIN_SECONDS = 0.1
ANSWER_BYTES_MAX = 16 << 20
UNKNOWN_MEMBER = "unknown-member"  # a value of planner.refusal.Reason
HUNG_UP = "hung-up"  # the controller has ended the connection instead of an answer
UNTRUSTED = "untrusted"  # its certificate is from another CA

_EXPIRED_ALERT = "ALERT_CERTIFICATE_EXPIRED"
_BAD_CERTIFICATE_ALERT = "ALERT_BAD_CERTIFICATE"  # OpenSSL's alert for a certificate that is not yet valid
_UNKNOWN_CA_ALERT = "ALERT_UNKNOWN_CA"


class Answer(NamedTuple):
    status: int
    body: bytes
    date: str = ""  # the header, by the clock of the controller's host


class CallError(Exception):
    """A call got no usable answer.

    If `sent`, the request may have been carried out anyway. `reason`: that of the controller, if it has refused,
    or HUNG_UP or UNTRUSTED. `position`: how far its log has come, if it has refused a credential."""

    def __init__(
        self, message: str, *, sent: bool = False, reason: str = "", position: tuple[int, int] = (0, 0)
    ) -> None:
        super().__init__(message)
        self.sent = sent
        self.reason = reason
        self.position = position


class ApiRefusal(msgspec.Struct, frozen=True):
    """Body of every answer except 200.

    `leader`: the member to ask instead, if only the leader can answer. `causes`: the parts of `text`, if known."""

    reason: str = ""
    text: str = ""
    hint: str = ""
    leader: str = ""
    causes: tuple[str, ...] = ()
    position: tuple[int, int] = (0, 0)


class NoCertificatesError(UsageError):
    """No certificates here: `raftctl bootstrap` never ran, or ran on another machine."""


class ApiClient:
    """Client for the controllers of one cluster. Thread-safe.

    If `keeps` is True, connections stay open for the next GET: a TLS handshake costs more than the request."""

    def __init__(self, context: ssl.SSLContext, *, dial: Dial | None = None, ca: tls.FilePath | None = None) -> None:
        """Create a client with a `context` from `raftctl.tls.client_context`.

        `dial` is a function that opens a socket to a member. The default is a direct TCP connection.
        `ca` is the file with the authorities that `context` trusts. Only `read_clock` needs it."""
        self._ca = ca
        self._context = context
        self._dial = dial or dial_directly
        self.keeps = True
        self._idle: dict[tuple[str, str], http.client.HTTPSConnection] = {}  # by the member's name and address

    @classmethod
    def from_directory(cls, directory: Path, *, dial: Dial | None = None) -> ApiClient:
        """Create a client with the certificates in the directory.

        Raises UsageError, or NoCertificatesError if there are none."""
        key = directory / "client.key"
        try:
            if not presence.exists(directory / "ca.crt"):
                raise NoCertificatesError(
                    f"no certificates of the cluster in {directory}",
                    hint=Advice(
                        "run ",
                        Command("bootstrap"),
                        ", or copy the directory from the machine where you ran it. ",
                        OR_RECOVER,
                    ),
                )
            if presence.exists(key) and key.stat().st_mode & 0o077:
                raise UsageError(
                    f"{key}: other users can read this key and control the cluster",
                    hint=Verbatim(f"chmod 600 {shlex.quote(str(key))}"),
                )
        except OSError as error:
            hint = "run the command as the user who ran `raftctl bootstrap`, or copy the directory"
            raise UsageError(f"cannot read {directory}: {error.strerror}", hint=hint) from None
        try:
            context = tls.client_context(directory / "ca.crt", directory / "client.crt", key)
        except UsageError as error:
            raise UsageError(
                str(error),
                hint=Advice(
                    "copy the directory again from the machine where you ran `raftctl bootstrap`. ", OR_RECOVER
                ),
            ) from None
        return cls(context, dial=dial, ca=directory / "ca.crt")

    def through(self, dial: Dial) -> ApiClient:
        """Return a client with the same certificates on another way. Loading them costs as much as a request."""
        return ApiClient(self._context, dial=dial, ca=self._ca)

    def read_clock(self, member: Member, timeout: float) -> float | None:
        """Call the function `read_clock` on this client's way to the member."""
        return None if self._ca is None else read_clock(member, self._ca, timeout, dial=self._dial)

    def fetch_all[T](
        self, members: Mapping[str, Member], path: str, timeout: float, kind: type[T]
    ) -> dict[str, T | str]:
        """GET `path` from all members at once and decode each answer as `kind`.

        The result has an error text for each member without a valid answer. Always returns within `timeout` seconds,
        even if a name server or a host hangs."""

        def fetch(member: Member) -> T | str:
            try:
                return self.get(member, path, timeout, kind)
            except CallError as error:
                return str(error)

        return in_parallel(members, fetch, timeout)

    def fetch[T](self, members: Mapping[str, Member], path: str, timeout: float, kind: type[T]) -> T:
        """GET `path` from the first member that answers, in the given order.

        Raises RefusedError if the cluster refuses, UsageError if the request names an unknown member, and NoQuorumError
        if no member answers."""
        deadline = Deadline(timeout)
        errors = []
        for name, member in members.items():
            try:
                left = max(0.1, deadline.left)
                answer = self.call(member, "GET", path, timeout=min(ONE_ANSWER_SECONDS, left))
                if answer.status == http.HTTPStatus.OK:
                    return decode(answer.body, kind)
            except CallError as error:
                errors.append(of_member(name, error))
                continue
            if answer.status == http.HTTPStatus.CONFLICT:
                raise _refused(answer)
            errors.append(f"{name}: {_refusal(answer).text}")
        raise NoQuorumError("no controller gave a usable answer", causes=errors, hint="see `raftctl status`")

    def get[T](self, member: Member, path: str, timeout: float, kind: type[T]) -> T:
        """GET `path` from one member and decode the answer as `kind`. Raises CallError."""
        answer = self.call(member, "GET", path, timeout=timeout)
        if answer.status != http.HTTPStatus.OK:
            refusal = _refusal(answer)
            raise CallError(refusal.text, reason=refusal.reason, position=refusal.position)
        return decode(answer.body, kind)

    def post(self, members: Mapping[str, Member], path: str, body: object, timeout: float) -> dict[str, Any]:
        """POST `body` to the leader and return the decoded answer.

        Asks the `members` in the given order until one of them is the leader or names it. Raises RefusedError if the
        cluster refuses, UsageError if the request names an unknown member, NoQuorumError if no member can decide, and
        RaftctlError if the outcome is unknown. In the last case the request is not repeated, because it may have been
        carried out."""
        deadline, election = Deadline(timeout), Deadline(LEADER_SECONDS)
        data, errors, waiting = to_json(body), dict[str, str](), list(members)
        while waiting and not deadline.has_passed:
            name, left = waiting.pop(0), deadline.left
            if name in errors:
                time.sleep(ASK_AGAIN_SECONDS)
            try:
                connect_timeout = min(CONNECT_SECONDS_MAX, left)
                answer = self.call(
                    members[name], "POST", path, body=data, timeout=left, connect_timeout=connect_timeout
                )
                if answer.status == http.HTTPStatus.OK:
                    return decode(answer.body, dict)
            except CallError as error:
                if error.sent:
                    raise RaftctlError(
                        f"the outcome of the request to {name} is unknown",
                        causes=[error],
                        hint="check `raftctl status` and `raftctl history` before you try again",
                    ) from None
                errors[name] = str(error)
            else:
                if answer.status != http.HTTPStatus.SERVICE_UNAVAILABLE:
                    raise _refused(answer)
                refusal = _refusal(answer)
                errors[name] = refusal.text
                if refusal.leader in members and not election.has_passed:
                    waiting = list(dict.fromkeys([refusal.leader, *waiting, name]))
        raise NoQuorumError(
            "no controller handled the request",
            causes=[of_member(name, error) for name, error in errors.items()],
            hint="run `raftctl status` to see which members are missing",
        )

    def call(
        self,
        member: Member,
        method: str,
        path: str,
        *,
        timeout: float,
        connect_timeout: float | None = None,
        body: bytes | None = None,
    ) -> Answer:
        """Send one request to one member. Raises CallError.

        `timeout` limits the whole call, `connect_timeout` the attempt to connect, in seconds. A GET changes nothing,
        so it is sent once more if the controller has closed the connection."""
        deadline = Deadline(timeout)
        place = (member.name, member.api)

        def connect() -> http.client.HTTPSConnection:
            return self._connect(member, min(connect_timeout or timeout, deadline.left))

        idle = self._idle.pop(place, None) if method == "GET" else None
        connection = idle or connect()
        try:
            return self._ask(connection, place, method, path, body, timeout, deadline)
        except CallError as error:
            # A working controller closes idle connections, and even new ones when it loads new certificates.
            was_closed = idle is not None or (error.sent and error.reason == HUNG_UP)
            if method != "GET" or not was_closed or deadline.has_passed:
                raise
        return self._ask(connect(), place, method, path, body, timeout, deadline)

    def _ask(
        self,
        connection: http.client.HTTPSConnection,
        place: tuple[str, str],
        method: str,
        path: str,
        body: bytes | None,
        timeout: float,
        deadline: Deadline,
    ) -> Answer:
        """Send the request, and keep the connection if it can be used again. Raises CallError."""
        with contextlib.ExitStack() as undo:
            undo.callback(connection.close)
            sock = connection.sock  # save it: http.client sets it to None if the server will close the connection
            sent = False
            try:
                sock.settimeout(_left(deadline))
                sent = True
                connection.request(method, path, body=body, headers={"Content-Type": "application/json"})
                sock.settimeout(_left(deadline))
                response = connection.getresponse()
                with response:  # it must be closed before the next request
                    answer = Answer(
                        response.status, read_body(sock, response, deadline), response.getheader("Date", "")
                    )
            except ssl.SSLError as error:
                # With TLS 1.3 a server rejects our certificate after our side of the handshake, and reads no request.
                refused = (error.reason or "").endswith((_EXPIRED_ALERT, _BAD_CERTIFICATE_ALERT, _UNKNOWN_CA_ALERT))
                raise CallError(_reason(error, timeout), sent=not refused, reason=_kind(error)) from None
            except (OSError, http.client.HTTPException) as error:
                raise CallError(_reason(error, timeout), sent=sent, reason=_kind(error)) from None
            if self.keeps and connection.sock and place not in self._idle:
                undo.pop_all()
                self._idle[place] = connection
            return answer

    def _connect(self, member: Member, timeout: float) -> http.client.HTTPSConnection:
        host, port = split_address(member.api)
        context = self._context
        connection = http.client.HTTPSConnection(host, port, context=context)
        with contextlib.ExitStack() as undo:
            try:
                plain = undo.enter_context(self._dial(member, timeout))
                plain.settimeout(timeout)
                secure = undo.enter_context(context.wrap_socket(plain, server_hostname=member.name))
            except (OSError, HostError) as error:
                raise CallError(_reason(error, timeout), reason=_kind(error)) from None
            undo.pop_all()
        connection.sock = secure
        return connection


def read_clock(member: Member, ca: tls.FilePath, timeout: float, *, dial: Dial | None = None) -> float | None:
    """Return about how many seconds the member's clock is ahead of this machine's, None if it does not tell.

    This also works if a wrong clock makes one side reject the other's certificate: each answer has the date."""
    try:
        client = ApiClient(tls.context_without_dates(ca), dial=dial)
        client.keeps = False
        date = client.call(member, "GET", "/health", timeout=timeout).date
        return email.utils.parsedate_to_datetime(date).timestamp() - time.time()
    except CallError, UsageError, ValueError:
        return None


def dial_directly(member: Member, timeout: float) -> socket.socket:
    """Connect to a member's API directly from this machine. Raises OSError."""
    connection = socket.create_connection(split_address(member.api), timeout)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def in_parallel[M, T](
    members: Mapping[str, M], ask: Callable[[M], T | str], timeout: float | Deadline
) -> dict[str, T | str]:
    """Call `ask` for all members at once, and return within `timeout`: seconds, or a deadline that `ask` renews.

    The result of a late member is an error text. Uses daemon threads, not an executor: a thread that hangs in a name
    lookup must not keep the program from ending."""
    answers: queue.SimpleQueue[tuple[str, T | str]] = queue.SimpleQueue()
    for name, member in members.items():
        threading.Thread(target=lambda n, m: answers.put((n, ask(m))), args=(name, member), daemon=True).start()
    deadline = timeout if isinstance(timeout, Deadline) else Deadline(timeout)
    found: dict[str, T | str] = {}
    while len(found) < len(members):
        try:
            name, answer = answers.get(timeout=deadline.left)
            found[name] = answer
        except queue.Empty:
            if deadline.has_passed:
                break
    return {name: found.get(name, f"no answer within {deadline}") for name in members}


def decode[T](body: bytes, kind: type[T]) -> T:
    """Decode the answer to a successful request.

    Raises CallError if this version of raftctl cannot read it."""
    try:
        return with_only_filtered(without_quotes(from_json(body, kind), body), body)
    except msgspec.MsgspecError as error:
        raise CallError(f"cannot read the answer ({error}). The raftctl versions may differ", sent=True) from None


def _left(deadline: Deadline) -> float:
    if deadline.has_passed:
        raise TimeoutError
    return deadline.left


def read_body(sock: socket.socket, response: http.client.HTTPResponse, deadline: Deadline) -> bytes:
    """Read a response body of at most ANSWER_BYTES_MAX, finishing before `deadline`."""
    parts: list[bytes] = []
    size = 0
    while part := response.read1(1 << 16):
        parts.append(part)
        size += len(part)
        if size > ANSWER_BYTES_MAX:
            raise http.client.HTTPException("the answer is too long")
        if response.isclosed():
            break  # newer Pythons close the socket with the last byte, if the server has announced its end
        sock.settimeout(_left(deadline))
    return b"".join(parts)


def _refusal(answer: Answer) -> ApiRefusal:
    try:
        refusal: ApiRefusal = from_json(answer.body, ApiRefusal)
    except msgspec.MsgspecError:
        refusal = ApiRefusal()
    text = refusal.text or refusal.reason or f"HTTP status {answer.status}"
    return msgspec.structs.replace(refusal, reason=refusal.reason or f"http-{answer.status}", text=text)


def _refused(answer: Answer) -> RaftctlError:
    """Convert the API's refusal into a RefusedError, or a UsageError for an unknown member."""
    refusal = _refusal(answer)
    if refusal.reason == UNKNOWN_MEMBER:
        return UsageError(refusal.text, hint=refusal.hint or "see `raftctl status` for the members")
    hint = refusal.hint or "see `raftctl status` and `raftctl explain`"
    if len(refusal.causes) > 1:
        return RefusedError("the cluster refused the request", reason=refusal.reason, causes=refusal.causes, hint=hint)
    return RefusedError(refusal.text, reason=refusal.reason, hint=hint)


def _kind(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return UNTRUSTED if error.verify_code in tls.UNKNOWN_ISSUER else ""
    return HUNG_UP if isinstance(error, ssl.SSLError | ConnectionResetError | BrokenPipeError) else ""


def _reason(error: Exception, timeout: float) -> str:
    if isinstance(error, TimeoutError):
        return f"no answer within {timeout:.3g} s"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is invalid: {tls.why_not_accepted(error)}"
    if isinstance(error, ssl.SSLError):
        reason = error.reason or ""
        if reason.endswith(_EXPIRED_ALERT):
            return "it rejected this machine's certificate, which has expired: renew it with `raftctl bootstrap`"
        if reason.endswith(_BAD_CERTIFICATE_ALERT):
            return "it rejected this machine's certificate: one of the two clocks is wrong"
        if reason.endswith(_UNKNOWN_CA_ALERT):
            return "it does not know the CA of this machine. Copy .raftctl from where you last ran `raftctl rotate`"
        if isinstance(error, ssl.SSLEOFError):  # the alert can get lost when the server closes the connection
            return "it closed the connection. Check this machine's certificate and both clocks"
        return f"TLS: {error.reason or error}"
    if isinstance(error, socket.gaierror):
        return f"unknown host: {error.strerror}"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    if isinstance(error, http.client.RemoteDisconnected):
        return "it closed the connection without an answer"
    return (error.strerror if isinstance(error, OSError) else None) or str(error) or type(error).__name__
