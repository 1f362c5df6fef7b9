"""Connections to MySQL, with a deadline on every call. Only this module uses PyMySQL.

Calls raise the errors of `errors.py`. After ConnectionLost or StatementTimeout, the connection is closed
permanently. If it stayed open, a late answer could be mistaken for the answer to the next statement."""

from __future__ import annotations

import contextlib
import re
import select
import socket
import ssl
import sys
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any, Final

from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import HostError, MySQLError
from raftctl.host_port import join_address
from raftctl.mysql.connection import session_settings
from raftctl.mysql.connection.errors import (
    KIND_BY_CODE,
    LACKS_PRIVILEGE,
    UNKNOWN_SYSTEM_VARIABLE,
    AccessDenied,
    ConnectFailed,
    ConnectionLost,
    ConnectTimeout,
    NotVerified,
    ServerGone,
    StatementTimeout,
    TooManyConnections,
    UnknownServer,
)
from raftctl.mysql.full_texts import described
from raftctl.secret import Secret
from raftctl.socket_owner import ForeignSocket, peer_credentials, require_mysqld
from raftctl.waiting import Deadline, wait_until

# Import PyMySQL without `cryptography`, which would cost every process 10 MB of memory. PyMySQL needs it only to send
# passwords over plain TCP, and `connect` uses unix sockets and TLS. Other modules can import it as usual.
_HEAVY = "cryptography"
if _HEAVY in sys.modules:
    import pymysql
else:
    sys.modules[_HEAVY] = None  # type: ignore[assignment]  # makes the import fail; PyMySQL handles that
    try:
        import pymysql
    finally:
        del sys.modules[_HEAVY]

Row = dict[str, Any]
Password = Secret | Callable[[], Secret]
Argument = str | int | float | Secret | None

_POLL_SECONDS = 0.002
_OVERTIME_SECONDS: Final = 0.1
_SERVER_LOST = 2013  # CR_SERVER_LOST
_PACKET_BYTES_MAX: Final = 0xFFFFFF  # the next packet continues such a one
_ERROR: Final = 0xFF
_SET_OPTION: Final = 0x1B
_QUIT_PACKET: Final = b"\x01\x00\x00\x00\x01"  # one byte long, the first of its exchange, COM_QUIT
_PIECE: Final = 4  # shorter pieces of a password also occur in ordinary words


@dataclass(frozen=True, kw_only=True)
class Endpoint:
    """Address and account for a MySQL connection.

    `unix_socket` has priority over `host` and `port`.
    `unit`: mysqld's systemd unit. It tells mysqld from another user's program at a socket in /tmp.
    `password`: the password, or a function that returns it at each login.
    `tls`: required for TCP. It can check the server's certificate before the password is sent.
    `dial`: a function that opens `unix_socket` on another host, with a timeout in seconds. May raise HostError.
    `login_seconds_min`: every login gets at least this long, whatever `connect_timeout` its caller gives.
    `admin_port`: returns the admin port on which mysqld listens now, or 0. Used when `max_connections` is reached.
    `listens`: returns whether mysqld listens on its TCP port. Used when nothing listens at `unix_socket`.
    `program`: the client name that mysqld shows for the session, for example `sessions.WATCHER`."""

    user: str
    password: Password
    host: str = ""
    port: int = 3306
    unix_socket: str = ""
    unit: str = ""
    tls: ssl.SSLContext | None = None
    dial: Callable[[float], socket.socket] | None = None
    admin_port: Callable[[], int] | None = None
    listens: Callable[[], bool] = lambda: False
    program: str = ""
    login_seconds_min: float = 0.0

    def __str__(self) -> str:
        return self.unix_socket or join_address(self.host, self.port)


class _Session(pymysql.connections.Connection):
    """A PyMySQL connection with a deadline per call, not only a timeout per read."""

    deadline = Deadline(float("inf"))
    check_listener: Callable[[socket.socket], None] | None = None
    keeps_waiting: Callable[[], bool] | None = None
    statements = 0

    def _get_server_information(self) -> None:
        """PyMySQL calls this after it has connected, and before it logs in."""
        if self.check_listener is not None:
            self.check_listener(self._sock)  # type: ignore[attr-defined]
        super()._get_server_information()  # type: ignore[misc]

    def allow(self, timeout: float) -> None:
        self.deadline = Deadline(timeout)
        self._read_timeout = self._write_timeout = timeout

    def set_up(self, user: str) -> None:
        """Use the fullest settings that the server knows, and that the account may set."""
        fuller = (session_settings.OF_CONTROLLER,) if user == ADMIN_USER else ()
        for statement in (*fuller, session_settings.COMPLETE):
            try:
                self.query(statement)
            except pymysql.MySQLError as error:
                if _code_and_text(error)[0] not in (UNKNOWN_SYSTEM_VARIABLE, LACKS_PRIVILEGE):
                    raise
            else:
                return
        self.query(session_settings.BASIC)

    def say_goodbye(self) -> None:
        """Send COM_QUIT, if that needs no waiting. Without it, mysqld counts the session in `Aborted_clients`."""
        if (sock := self._sock) is not None:  # type: ignore[attr-defined]
            with contextlib.suppress(OSError):
                sock.setblocking(False)
                sock.send(_QUIT_PACKET)

    def packets(self) -> Iterator[bytes]:
        """Read up to an EOF packet. A binary log has millions, for which PyMySQL's own reader is too slow."""
        read = self._rfile.read  # type: ignore[attr-defined]
        parts: list[bytes] = []
        try:
            while (
                len(head := read(4)) == 4 and len(part := read(size := head[0] | head[1] << 8 | head[2] << 16)) == size
            ):
                if parts or size == _PACKET_BYTES_MAX:
                    parts.append(part)
                    if size == _PACKET_BYTES_MAX:
                        continue
                    part, parts = b"".join(parts), []
                if part[0] == _ERROR:
                    pymysql.err.raise_mysql_exception(part)
                if part[0]:
                    return
                yield part[1:]
        except OSError as error:
            raise pymysql.err.OperationalError(_SERVER_LOST, str(error)) from error
        raise pymysql.err.OperationalError(_SERVER_LOST, "the connection is closed")

    def _read_query_result(self, unbuffered: bool = False) -> Any:
        self.statements += 1
        if self.keeps_waiting is not None:
            answer = select.poll()
            answer.register(self._sock, select.POLLIN)  # type: ignore[attr-defined]
            while not (has_begun := answer.poll(1000 * self.deadline.left)) and self.keeps_waiting():
                self.deadline.restart(_OVERTIME_SECONDS)
            self.deadline.restart(self._read_timeout if has_begun else 0)
        return super()._read_query_result(unbuffered)  # type: ignore[misc]

    def _read_packet(self, *args: Any) -> Any:
        if self.deadline.has_passed:
            raise pymysql.err.OperationalError(_SERVER_LOST, "timed out") from TimeoutError()
        return super()._read_packet(*args)  # type: ignore[no-untyped-call]


class Connection:
    """A session in autocommit mode, with `session_settings`. Use it in one thread at a time.

    `timeout`: the default deadline of a call, in seconds. `thread_id`: the server's id of this session, for KILL."""

    def __init__(self, session: Any, endpoint: Endpoint, timeout: float) -> None:
        self._session = session
        self.endpoint = endpoint
        self.timeout = timeout
        self.thread_id: int = session.thread_id()
        self.listener = (0, 0, 0)  # for a session at the administrative port: who listens at the unix socket
        self._awaits_answer = False

    def execute(self, sql: str | bytes, args: Sequence[Argument] = (), *, timeout: float | None = None) -> int:
        """Run a statement and return the number of affected rows.

        `%s` stands for an escaped argument. Raises the errors of `errors.py`. They never show a Secret."""
        with self._call(args, timeout), self._session.cursor() as cursor:
            return int(cursor.execute(sql, _plain(args)))

    def query(self, sql: str, args: Sequence[Argument] = (), *, timeout: float | None = None) -> list[Row]:
        """Run a statement and return each row as a dict. See `execute` for arguments and errors."""
        with self._call(args, timeout), self._session.cursor(pymysql.cursors.DictCursor) as cursor:
            cursor.execute(sql, _plain(args))
            return list(cursor.fetchall())

    def scalar(self, sql: str, args: Sequence[Argument] = (), *, timeout: float | None = None) -> Any:
        """Return the first value of the first row, or None. Arguments and errors: see `execute`."""
        with self._call(args, timeout), self._session.cursor() as cursor:
            cursor.execute(sql, _plain(args))
            row = cursor.fetchone()
            return row[0] if row else None

    def raw_rows(self, sql: str, *, timeout: float) -> Iterator[tuple[bytes | None, ...]]:
        """Yield the rows as the server sends them, without holding them all. `timeout` applies to each of them.

        Errors: see `execute`. Afterwards the connection is closed."""
        with self, self._call((), timeout):
            self._session.decoders, self._session.use_unicode = {}, False
            self._session.query(sql, unbuffered=True)
            result = self._session._result
            try:
                while (row := result._read_rowdata_packet_unbuffered()) is not None:
                    yield row
                    self._session.allow(timeout)
            finally:
                result.unbuffered_active = False  # else PyMySQL would read the rest

    def command(self, code: int, payload: bytes) -> Generator[bytes]:
        """Send a command of MySQL's protocol, and yield the packets of the answer without their first byte.

        `timeout` applies to each of them. Errors: see `execute`. Afterwards the connection is closed."""
        with self, self._call((), None):
            self._session._execute_command(code, payload)
            yield from self._session.packets()

    def stream(self, code: int, payload: bytes) -> socket.socket:
        """Send a command of MySQL's protocol, and leave the rest of the conversation to the caller.

        Each call on the socket may take `timeout`. Afterwards only `hang_up` and `close` are of use."""
        with self._call((), None):
            self._session._execute_command(code, payload)
        self._awaits_answer = True
        raw: socket.socket = self._session._sock
        raw.settimeout(self.timeout)
        return raw

    def allow_several_statements(self) -> None:
        """Let `execute` take several, with semicolons between them. They end at the first error."""
        with self._call((), None):
            self._session._execute_command(_SET_OPTION, bytes(2))
            self._session._read_packet()

    def wait_while(self, is_worthwhile: Callable[[], bool]) -> None:
        """From now on, wait for an answer beyond the deadline, for as long as `is_worthwhile()`."""
        self._session.keeps_waiting = is_worthwhile

    def wait_until(self, what: str, condition: Callable[[], bool], timeout: float) -> None:
        """Poll until `condition` holds. Raises NotVerified after `timeout` seconds."""
        if not wait_until(condition, timeout=timeout, every=_POLL_SECONDS):
            raise NotVerified(f"{self.endpoint}: waited {timeout:g} s for {what}")

    @property
    def is_open(self) -> bool:
        return bool(self._session.open)

    @property
    def statements(self) -> int:
        """How many statements it has begun. Another thread may ask."""
        return int(self._session.statements)

    def fileno(self) -> int:
        """Return the socket's descriptor for an event loop, -1 if it is closed."""
        return int(self._session._sock.fileno()) if self.is_open else -1

    def has_hung_up(self) -> bool:
        """Whether the server has closed the connection. Call it only between statements."""
        if not self.is_open:
            return True
        poll = select.poll()
        poll.register(self.fileno(), select.POLLRDHUP)
        return bool(poll.poll(0))

    def server_pid(self) -> int | None:
        """Return the pid of the mysqld behind a unix socket, None if unknown."""
        return self._credentials()[0] or None

    def server_user(self) -> int | None:
        """Return the uid of the mysqld behind a unix socket, None for TCP."""
        pid, user, _ = self._credentials()
        return user if pid else None

    def _credentials(self) -> tuple[int, int, int]:
        """Return the pid, uid and gid of the server (SO_PEERCRED), or zeros if unknown."""
        if not self.is_open:
            return 0, 0, 0
        if self._session._sock.family != socket.AF_UNIX:
            return self.listener
        return peer_credentials(self._session._sock)

    def server_certificates(self) -> tuple[bytes, ...]:
        """Return the server's certificate and then its issuers, in DER. Needs TLS."""
        return tuple(self._session._sock.get_unverified_chain())

    def verifying_root(self) -> bytes:
        """Return the trusted certificate at which the server's chain has ended, in DER. Needs verified TLS."""
        return bytes(self._session._sock.get_verified_chain()[-1])

    def certificates_expire_at(self) -> float:
        """Return when the first of `server_certificates` expires, in seconds since 1970."""
        shown = self._session._sock._sslobj.get_unverified_chain()
        return min(ssl.cert_time_to_seconds(certificate.get_info()["notAfter"]) for certificate in shown)

    def hang_up(self) -> None:
        """Make the running call fail. Unlike all other methods, this one is for another thread."""
        if (sock := self._session._sock) is not None:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)  # TLS's own method would change the reader's state

    def close(self) -> None:
        """Close the session. Never blocks.

        GET_LOCK and SLEEP end if mysqld finds nothing but the socket's end, so a running statement gets no goodbye."""
        if not self._awaits_answer:
            self._session.say_goodbye()
        self._session._force_close()

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Connection {self.endpoint.user} at {self.endpoint}>"

    @contextlib.contextmanager
    def _call(self, args: Sequence[Argument], timeout: float | None) -> Iterator[None]:
        if self.is_open:
            self._session.allow(self.timeout if timeout is None else timeout)
        self._awaits_answer = True
        try:
            yield
        except pymysql.MySQLError as error:
            translated = _translate(error, str(self.endpoint), args)
            if isinstance(translated, ConnectionLost | StatementTimeout):
                self.close()
            raise translated from None  # PyMySQL's error may quote the statement and so a secret
        except BaseException:
            self.close()  # interrupted before the whole answer was read
            raise
        finally:
            self._awaits_answer = False


@contextlib.contextmanager
def temporarily(
    conn: Connection, sql: str, during: Sequence[Argument], after: Sequence[Argument], *, timeout: float | None = None
) -> Iterator[None]:
    """Run a SET with the arguments `during`. After the `with` block, run it with `after`, if the session is open."""
    conn.execute(sql, during, timeout=timeout)
    try:
        yield
    finally:
        if conn.is_open:
            conn.execute(sql, after, timeout=timeout)


def connect(endpoint: Endpoint, *, connect_timeout: float = 1.0, timeout: float = 5.0) -> Connection:
    """Open a session. Raises ConnectFailed or AccessDenied.

    `timeout` is the default deadline of its calls, in seconds."""
    try:
        return _connect(endpoint, connect_timeout=connect_timeout, timeout=timeout)
    except TooManyConnections:
        port = endpoint.admin_port() if endpoint.admin_port is not None else 0
        if not port:
            raise
    return _connect(at_admin_port(endpoint, port), connect_timeout=connect_timeout, timeout=timeout)


def at_admin_port(endpoint: Endpoint, port: int) -> Endpoint:
    return replace(endpoint, unix_socket="", host="127.0.0.1", port=port, admin_port=None, tls=unverified_tls())


def connect_aside(endpoint: Endpoint, *, connect_timeout: float = 1.0, timeout: float = 5.0) -> Connection:
    """Like `connect`, but prefer the administrative port: there, no session queues behind clients in a thread pool."""
    port = endpoint.admin_port() if endpoint.admin_port is not None else 0
    if port and (listener := listener_of(endpoint)):
        try:
            conn = _connect(at_admin_port(endpoint, port), connect_timeout=connect_timeout, timeout=timeout)
        except ConnectTimeout:
            raise
        except MySQLError:
            pass
        else:
            conn.listener = listener
            return conn
    return connect(endpoint, connect_timeout=connect_timeout, timeout=timeout)


def listener_of(endpoint: Endpoint) -> tuple[int, int, int] | None:
    """Return pid, uid and gid of the mysqld at the unix socket, without a login. None if there is none."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as raw:
        raw.setblocking(False)
        raw.connect(endpoint.unix_socket)
        require_mysqld(raw, endpoint.unix_socket, endpoint.unit)
        return peer_credentials(raw)
    return None


def _connect(endpoint: Endpoint, *, connect_timeout: float, timeout: float) -> Connection:
    assert endpoint.unix_socket or endpoint.tls, f"{endpoint}: TCP needs tls"
    connect_timeout = max(connect_timeout, endpoint.login_seconds_min)
    password = endpoint.password() if callable(endpoint.password) else endpoint.password
    session: Any = _Session(
        user=endpoint.user,
        password=password.reveal().encode(errors="surrogateescape"),  # PyMySQL would encode it as Latin-1
        host=endpoint.host or "localhost",
        port=endpoint.port,
        unix_socket=endpoint.unix_socket or None,
        ssl=endpoint.tls,
        ssl_disabled=endpoint.tls is None,
        connect_timeout=max(connect_timeout, 0.001),
        program_name=endpoint.program,
        autocommit=None,
        charset="utf8mb4",
        collation=session_settings.COLLATION,
        defer_connect=True,
    )
    session.allow(connect_timeout)
    if endpoint.unix_socket and endpoint.dial is None:
        session.check_listener = lambda sock: require_mysqld(sock, endpoint.unix_socket, endpoint.unit)
    while True:
        try:
            session.connect(_dialled(endpoint, session, connect_timeout))
            session.set_up(endpoint.user)
            return Connection(session, endpoint, timeout)
        except pymysql.MySQLError as error:
            session._force_close()
            cause = getattr(error, "original_exception", None)
            if isinstance(cause, FileNotFoundError | ConnectionRefusedError) and endpoint.listens():
                # mysqld still serves clients over TCP. So it must count as silent and be fenced, not count as dead.
                raise ConnectTimeout(f"{endpoint}: mysqld runs, but this socket file was deleted or replaced") from None
            # The queue of a busy server's unix socket can be full for a moment. Linux then refuses at once, so retry.
            if not isinstance(cause, BlockingIOError) or session.deadline.has_passed:
                raise _translate_connect(error, str(endpoint)) from None
        time.sleep(_POLL_SECONDS)


def _dialled(endpoint: Endpoint, session: Any, timeout: float) -> socket.socket | None:
    """Open a socket with `endpoint.dial`. Return None if the endpoint has no `dial`."""
    if endpoint.dial is None:
        return None
    try:
        connection = endpoint.dial(timeout)
    except HostError as error:
        raise ConnectFailed(str(error), hint=error.hint) from None
    session._secure = True  # a unix socket behind SSH: plain passwords are allowed
    return connection


def unverified_tls() -> ssl.SSLContext:
    """Return a TLS context that accepts any server. Use it only for local connections."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _plain(args: Sequence[Argument]) -> tuple[object, ...] | None:
    """Replace each Secret by its text. Return None if `args` is empty, so PyMySQL leaves `%` alone."""
    return tuple(arg.reveal() if isinstance(arg, Secret) else arg for arg in args) or None


# --- translation of PyMySQL's errors ------------------------------------------------------------------


def _translate(error: pymysql.MySQLError, where: str, args: Sequence[Argument]) -> MySQLError:
    code, text = _code_and_text(error)
    if isinstance(error.__cause__ or error.__context__, TimeoutError):
        return StatementTimeout(f"{where}: no answer before the deadline", code=code)
    text = masked(text, [arg for arg in args if isinstance(arg, Secret)])
    kind = KIND_BY_CODE.get(code, MySQLError)
    return kind(f"{where}: {described(code, text)}", code=code, full_text=f"{text} (MySQL error {code})")


def _translate_connect(error: pymysql.MySQLError, where: str) -> MySQLError:
    code, text = _code_and_text(error)
    cause = getattr(error, "original_exception", None) or error.__cause__ or error.__context__
    # BlockingIOError: mysqld does not accept connections, so the queue of its unix socket is full
    if isinstance(cause, TimeoutError | BlockingIOError):
        return ConnectTimeout(f"{where}: the connection attempt timed out", code=code)
    if isinstance(cause, ssl.SSLCertVerificationError):
        return UnknownServer(f"{where}: {cause.args[-1]}, so no password was sent", code=code)
    if isinstance(cause, ForeignSocket):
        return ServerGone(f"{where}: {cause.strerror}, so no password was sent", code=code)
    if isinstance(cause, ConnectionRefusedError | FileNotFoundError):
        return ServerGone(f"{where}: no mysqld listens there", code=code)
    kind = KIND_BY_CODE.get(code, ConnectFailed)
    if not issubclass(kind, ConnectFailed | AccessDenied):
        kind = ConnectFailed  # for example an EOF in the handshake
    return kind(f"{where}: {described(code, text)}", code=code)


def _code_and_text(error: pymysql.MySQLError) -> tuple[int, str]:
    code, *rest = error.args or (0,)
    if not isinstance(code, int):
        return 0, str(error)
    return code, str(rest[0]) if rest and rest[0] else "the connection is closed"


def masked(text: str, secrets: Iterable[Secret]) -> str:
    """Return `text` with `***` for each secret, and for each piece of one.

    The server may quote a part of the statement: escaped, cut anywhere, and with `?` for what it cannot show."""
    hidden = {place for secret in secrets if secret for span in _spans(text, secret) for place in range(*span)}
    runs = groupby(enumerate(text), key=lambda found: found[0] in hidden)
    return "".join("***" if is_hidden else "".join(char for _, char in run) for is_hidden, run in runs)


def _spans(text: str, secret: Secret) -> Iterator[tuple[int, int]]:
    plain = secret.reveal()
    for form in {plain, pymysql.converters.escape_string(plain)}:
        size = min(_PIECE, len(form))
        patterns = {_pattern(form[start : start + size]) for start in range(len(form) - size + 1)}
        for length in range(1, size):  # what a cut leaves of either end, between quotes
            patterns |= {f"(?<='){_pattern(end)}(?='|$)" for end in (form[:length], form[-length:])}
        for pattern in patterns:
            yield from (found.span(1) for found in re.finditer(f"(?=({pattern}))", text))


def _pattern(piece: str) -> str:
    return "".join(re.escape(char) if char.isascii() else f"[{char}?]" for char in piece)
