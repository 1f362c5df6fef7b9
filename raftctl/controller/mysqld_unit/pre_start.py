"""`raftctl controller pre-start`: wait until mysqld may start (rule R9).

systemd runs this check before every start of mysqld (ExecStartPre). After a clean shutdown, mysqld may start at once.
After a crash, the check asks this host's controller who is primary. If another member is primary, the check removes the
unacknowledged transactions from the binary log.

A start commits these transactions, and then only a CLONE removes them. So a former primary waits for as long as it is
cut off, or the cluster has no primary to compare with. If raftctl itself fails, mysqld starts after a time limit.
That is safe, because mysqld starts read-only and without replication."""

from __future__ import annotations

import contextlib
import functools
import re
import socket
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from raftctl import presence, untrusted_files
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.events import Event
from raftctl.controller import kept_files
from raftctl.controller.mysqld_unit import new_values
from raftctl.controller.mysqld_unit import pre_start_protocol as protocol
from raftctl.controller.mysqld_unit.pre_start_protocol import (
    AddHistory,
    Compared,
    MayCut,
    MayStart,
    PreStartAnswer,
    Question,
    Starts,
)
from raftctl.controller.mysqld_unit.start_limit import StartLimit
from raftctl.errors import HostError
from raftctl.escaping import printable
from raftctl.member_files import clone_mark, config
from raftctl.mysql import data_directory
from raftctl.mysql.binlog import unacknowledged
from raftctl.mysql.binlog.reader import BinlogError, Unreadable, open_binlog
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.plans import Start, Wait

if TYPE_CHECKING:
    from raftctl.controller.mysqld_unit.isolation_check import IsolationCheck

POLL_SECONDS: Final = 0.05
SLOW_POLL_SECONDS: Final = 0.25  # in a wait that may last for days
_UUID_BYTES: Final = 4096  # maximum size of auto.cnf
CONTROLLER_SECONDS: Final = 10.0  # the controller asks a majority and the primary before it answers
NOTICE_SECONDS: Final = 1.0  # a start that needs no answer does not wait longer for the controller
_UNANSWERED: Final = (OSError, EOFError, msgspec.DecodeError)
# If one of these stays persisted, clients or a source's channel may write as soon as mysqld has started.
_MAY_OPEN: Final = re.compile(rb"(?<!transaction_)read[_-]only|skip[_-](replica|slave)[_-]start", re.IGNORECASE)

_Ask = Callable[[Question], PreStartAnswer]


class PreStartCheck:
    """The check before one start of mysqld. See `StartLimit` for `seconds`, and `IsolationCheck` for `why_to_wait`."""

    def __init__(self, directory: Path, *, seconds: float, why_to_wait: Callable[[bool], str] = lambda _: "") -> None:
        self._directory = directory
        self._seconds = seconds
        self._why_to_wait = why_to_wait
        self._override = directory / protocol.OPEN
        self._open = False
        self._has_answered = False
        self._printed = ""

    def pass_through(self) -> None:
        """Wait until mysqld may start.

        Raises HostError if another mysqld is using the data files.
        Raises OSError if a file is damaged or somebody has tampered with it."""
        protocol.withdraw_notice(self._directory)
        files = protocol.remembered(self._directory)
        if files is None:
            self._start("no controller has managed it yet")
            return
        try:
            self._check(files)
        except OSError as error:
            with contextlib.suppress(*_UNANSWERED), _controller(self._directory) as ask:
                ask(AddHistory(Event.START_CHECK_FAILED, str(error)))
            raise
        if _starts_read_only(files):
            protocol.leave_notice(self._directory)

    def _check(self, files: ServerFiles) -> None:
        with unacknowledged.held_down(files):
            is_kept = self._keep(files)
            self._remove_persisted(files)
            self._withhold_new_values(files)
            mark = self._directory / protocol.NEW_UUID
            rebuilt = clone_mark.count_start(self._directory)
            self._remove_clone_leftovers(files, is_rebuilt=rebuilt)
            if presence.exists(mark):
                unacknowledged.renew_uuid(files)
                mark.unlink()
                self._start("its data were replaced, so it gets a new server UUID")
            elif rebuilt:
                self._start("its data are incomplete, so they will be replaced")
            elif is_kept:
                self._start("its data will be replaced")
            elif why := _nothing_to_remove(files):
                self._start(why)
            else:
                self._ask(files)
                return
            with contextlib.suppress(*_UNANSWERED), _controller(self._directory, NOTICE_SECONDS) as ask:
                ask(Starts(read_only=_starts_read_only(files)))

    def _keep(self, files: ServerFiles) -> bool:
        """Copy the data directory if the controller has asked for that (rule R15). Return whether it has."""
        request = kept_files.REQUEST.load(self._directory)
        if request is None or request.error:
            return False
        self._print(f"waits: its data directory is copied to {request.copy.path}")
        skip = self._directory / protocol.OPEN
        if kept_files.carry_out(self._directory, files, request, is_cancelled=skip.exists):
            why = f"has copied its data directory ({request.copy.bytes >> 20} MiB) to {request.copy.path}"
            with contextlib.suppress(*_UNANSWERED), _controller(self._directory, NOTICE_SECONDS) as ask:
                ask(AddHistory(Event.DATA_KEPT, f"{why} before the rebuild"))
        skip.unlink(missing_ok=True)
        return True

    def _remove_persisted(self, files: ServerFiles) -> None:
        try:
            if names := data_directory.remove_unsafe_settings(files):
                self._print(f"must start read-only and without replication: removed the persisted {', '.join(names)}")
        except (OSError, ValueError) as error:  # `_starts_read_only` then tells the controller
            self._print(f"may have persisted settings that are unsafe: {error}")

    def _withhold_new_values(self, files: ServerFiles) -> None:
        try:
            if names := new_values.withhold(self._directory, files):
                self._print(f"has crashed or failed to start, so it does without the new {', '.join(names)}")
        except (OSError, ValueError) as error:
            self._print(f"may have new values with which it cannot start: {error}")

    def _remove_clone_leftovers(self, files: ServerFiles, *, is_rebuilt: bool) -> None:
        try:
            if paths := data_directory.remove_clone_leftovers(files):
                self._print(f"cannot start with the files of an earlier CLONE: removed {', '.join(paths)}")
            data_directory.remove_stale_doublewrite(files)
            if is_rebuilt and (paths := data_directory.remove_unlisted_copies(files)):
                self._print(f"has files of an interrupted CLONE: removed {', '.join(paths)}")
        except OSError as error:
            self._print(f"may have files of an earlier CLONE: {error}")

    def _ask(self, files: ServerFiles) -> None:
        limit = StartLimit(
            self._seconds,
            may_have_tail=lambda: _may_have_tail(files),
            why_to_wait=lambda: self._why_to_wait(self._has_answered),
        )
        while not self._is_open(limit):
            try:
                with _controller(self._directory) as ask:
                    self._converse(ask, files, limit)
            except _UNANSWERED as error:
                limit.controller_lost()
                self._wait(f"the controller does not answer ({error})", limit)

    def _is_open(self, limit: StartLimit) -> bool:
        """Whether mysqld may start: the check passed, `skip-pre-start` exists, or time is up."""
        if not self._open and presence.exists(self._override):
            self._start(f"{self._override} exists")
        if not self._open and limit.has_ended():
            self._start(f"the check reached its time limit of {self._seconds:g} s")
        return self._open

    def _start(self, why: str) -> None:
        self._open = True
        self._print(f"starts: {why}")
        with contextlib.suppress(OSError):
            self._override.unlink()  # even if it was not needed: it must not skip the check after the next crash

    def _wait(self, why: str, limit: StartLimit) -> None:
        cause = f"; {limit.why}" if limit.why else ""
        advice = f". {protocol.how_to_skip(self._directory)}" if cause or limit.is_extended else ""
        self._print(f"waits: {why}{cause}{advice}")
        time.sleep(SLOW_POLL_SECONDS if limit.is_extended else POLL_SECONDS)

    def _converse(self, ask: _Ask, files: ServerFiles, limit: StartLimit) -> None:
        while not self._is_open(limit):
            answer = ask(MayStart(read_only=_starts_read_only(files)))
            self._has_answered = True
            match answer:
                case Start(why):
                    self._start(why)
                case Wait(why, is_confirmed):
                    if is_confirmed:
                        limit.hold()
                    self._wait(why, limit)
                case Compared():
                    limit.hold()
                    with limit.paused():
                        self._compare(ask, files, answer)

    def _compare(self, ask: _Ask, files: ServerFiles, compared: Compared) -> None:
        """Try to truncate the binary log, so that it has no transaction that the primary lacks.

        Remove nothing if the controller reports that a new change of primary has begun in the meantime."""
        if _is_damaged(self._directory, files):
            self._start("InnoDB reported damaged data, so its data will be replaced")
            return
        if compared.only_own and not _may_have_tail(files):
            self._start("its binary log does not end with transactions of its own")
            return
        try:
            with unacknowledged.last_binlog(files) as binlog:
                cut = unacknowledged.plan_cut(binlog, compared.held, compared.fetched_again)
                saved = unacknowledged.save(binlog, cut, self._directory / protocol.SAVED)
                if not isinstance(ask(MayCut(compared.epoch)), Start):
                    return
                unacknowledged.apply(binlog, cut, files, saved)
        except unacknowledged.NotCut as error:
            if error.reason is unacknowledged.NotCutReason.NOTHING_LACKS:
                self._start(str(error))
            else:
                self._open = True
                self._print(f"starts, but may have unacknowledged transactions. The check cannot remove them: {error}")
                ask(AddHistory(Event.UNACKNOWLEDGED_KEPT, str(error), {"reason": error.reason.value}))
            return
        count = cut.gtids.count()
        self._start(f"{count} unacknowledged transactions ({cut.gtids}) were removed and saved in {saved}")
        why = f"{count} unacknowledged transactions that {compared.primary} lacks; saved in {saved}"
        detail: dict[str, str | int | float | bool] = {"count": count, "gtids": str(cut.gtids), "saved": str(saved)}
        ask(AddHistory(Event.UNACKNOWLEDGED_REMOVED, why, detail))

    def _print(self, text: str) -> None:
        if text != self._printed:
            print(f"pre-start check: mysqld {printable(text)}", file=sys.stderr, flush=True)  # noqa: T201 (the service's log)
            self._printed = text


@contextlib.contextmanager
def _controller(directory: Path, timeout: float = CONTROLLER_SECONDS) -> Iterator[_Ask]:
    """Yield a function that sends a question to the controller. Raises OSError, EOFError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout)
        connection.connect(str(directory / protocol.SOCKET))
        answers = connection.makefile("rb")

        def ask(question: Question) -> PreStartAnswer:
            connection.sendall(to_json(question) + b"\n")
            line = answers.readline(protocol.LINE_BYTES_MAX)
            if not line.endswith(b"\n"):
                raise EOFError("the controller closed the connection")
            answer: PreStartAnswer = from_json(line, PreStartAnswer)
            return answer

        yield ask


def _is_damaged(directory: Path, files: ServerFiles) -> bool:
    """Whether InnoDB reported that this server's data are damaged.

    raftctl records the damage under the server's UUID, and would forget it if the UUID changed.
    So do not call `unacknowledged.apply` for a damaged server: that function changes the UUID."""
    damage = protocol.DAMAGE.load(directory)
    return damage is not None and _is_own_uuid(damage.server_uuid, files)


def _is_own_uuid(uuid: str, files: ServerFiles) -> bool:
    try:
        uuid_file = untrusted_files.read(Path(files.datadir) / "auto.cnf", owner=files.owner, limit=_UUID_BYTES)
    except OSError:
        return False
    return uuid.encode() in uuid_file


def _may_have_tail(files: ServerFiles) -> bool:
    """Whether the binary log can be read, and ends with a transaction that this server wrote as the primary.

    The Raft log cannot tell: without a majority, a restarted controller knows only its last snapshot."""
    try:
        with open_binlog(unacknowledged.last_file(files), owner=files.owner) as binlog:
            return any(_is_own_uuid(last.gtid.uuid, files) for last in deque(binlog.transactions(), maxlen=1))
    except BinlogError:
        return False


def _nothing_to_remove(files: ServerFiles) -> str:
    """Return the reason to leave the binary log unchanged. One reason is a clean shutdown.

    Return "" after a crash or a read error. The caller must then try to remove the unacknowledged transactions."""
    try:
        with open_binlog(unacknowledged.last_file(files), owner=files.owner) as binlog:
            return "" if binlog.in_use else "it was shut down cleanly"
    except BinlogError as error:
        return f"it has no binary log ({error})" if error.reason is Unreadable.NO_FILE else ""


def _starts_read_only(files: ServerFiles) -> bool:
    """Whether mysqld will start read-only. False if SET PERSIST may have changed that setting.

    The file may belong to anybody, as after an edit by root: mysqld does not ask for its owner either."""
    path = Path(files.datadir, data_directory.PERSISTED_FILE)
    try:
        content = untrusted_files.read(path, owner=None, limit=data_directory.PERSISTED_BYTES_MAX)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return not _MAY_OPEN.search(content)


def run(config_path: Path) -> None:
    """Wait until mysqld may start. Raises RaftctlError if it must not start."""
    if not presence.exists(config_path):
        return  # the host is not a member of a cluster yet
    settings = config.load(config_path)
    if settings.mysql is None:
        return

    @functools.cache
    def isolation_check() -> IsolationCheck:
        from raftctl.controller.mysqld_unit.isolation_check import IsolationCheck

        return IsolationCheck(settings)

    try:
        PreStartCheck(
            Path(settings.directory),
            seconds=settings.mysql.pre_start_seconds,
            # raftctl may be uninstalled during the wait
            why_to_wait=lambda has_answered: (
                isolation_check().why_to_wait(has_answered) if presence.exists(config_path) else ""
            ),
        ).pass_through()
    except OSError as error:
        raise HostError(f"mysqld's pre-start check failed: {error}") from error
