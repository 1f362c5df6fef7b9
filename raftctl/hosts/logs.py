"""Read the logs of raftctl and MySQL on a host.

The logs come from systemd's journal, and from the files that mysqld's `log_error` names. A sandbox host (a simulated
host on this machine) has only files. The logs can quote rows, so reading them takes a login on the host: the API has
no route to them. Each host uses its own clock. If the clocks differ, lines from several hosts appear in the wrong
order. `raftctl doctor` reports such clocks."""

from __future__ import annotations

import contextlib
import datetime as dt
import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from raftctl.errors import HostError
from raftctl.hosts.base import Host, python_command
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import installed, located, reach
from raftctl.hosts.services import FLUSHER_UNIT, WATCHDOG_UNIT
from raftctl.inventory.model import InventoryHost
from raftctl.waiting import ANSWER_SECONDS

SHOWN_LENGTH_MAX: Final = 500  # of a line that a person reads: mysqld dumps whole pages into single lines
JOBS_LOG: Final = "jobs.log"  # in `raftctl_dir`: the full texts of the errors that backup jobs have met
SERVER_FILES: Final = "state/mysqld.json"  # likewise: the controller's record of where mysqld's files are
SANDBOX_FILES: Final = {
    "controller.log": "controller",
    "watchdog.log": "watchdog",
    "flusher.log": "flusher",
    "mysqld.log": "mysqld",
    "mysqld.err": "mysqld",
    "supervisor.log": "supervisor",
}


class LogLine(msgspec.Struct, frozen=True):
    """One line of a log. `unit` is controller, watchdog, flusher, mysqld, backup or supervisor."""

    at: dt.datetime
    host: str
    unit: str
    text: str


class Window(NamedTuple):
    """A span of time in Unix seconds. Both ends belong to it."""

    since: float = -math.inf
    until: float = math.inf

    def has(self, line: LogLine) -> bool:
        return self.since <= line.at.timestamp() <= self.until


ALWAYS: Final = Window()


def shortened(text: str, length: int = SHOWN_LENGTH_MAX, *, note: str = "") -> str:
    """Cut a long line after `length` characters, and say how many are left out."""
    cut = f"{text[:length]} [{len(text) - length} more characters{note}]"
    return cut if len(text) > max(SHOWN_LENGTH_MAX, len(cut)) else text


def read_logs(host: InventoryHost, *, last: int, window: Window = ALWAYS) -> list[LogLine]:
    """Return the host's `last` log lines within `window`, oldest first. 0 means all. Raises HostError."""
    machine, files, lines = reach(host), {JOBS_LOG: "backup"}, []
    if host.services:
        files |= {f"log/{name}": unit for name, unit in SANDBOX_FILES.items()}
    else:
        lines = _from_journal(host, window, last)
        if 0 < last <= len(lines):  # no older line is shown, so do not unpack rotated files for it
            window = window._replace(since=lines[0].at.timestamp())
        lines += from_error_log(machine, host.directory, last, window)
    for name, unit in files.items():
        lines += _parsed(machine.read_file(f"{host.directory}/{name}"), host.name, unit, last, window)
    return sorted(lines, key=lambda line: line.at)[-last:]


class Unseen:
    """Finds the new lines when a host's last lines are read again."""

    def __init__(self, shown: Sequence[LogLine]) -> None:
        self._seen = Counter(shown)
        self._newest = max((line.at for line in shown), default=None)

    def of(self, lines: Sequence[LogLine]) -> list[LogLine]:
        """Return the new lines: those that were not in the previous call.

        The constructor gets the lines that were shown first. Lines older than the last of those are never new."""
        left = Counter(self._seen)
        new = []
        for line in lines:
            if left[line] > 0:
                left[line] -= 1
            elif self._newest is None or line.at >= self._newest:
                new.append(line)
        self._seen = Counter(lines)
        return new


# --- systemd ------------------------------------------------------------------------------------------


def _from_journal(host: InventoryHost, window: Window, last: int) -> list[LogLine]:
    units = {
        installed(host).unit: "controller",
        WATCHDOG_UNIT: "watchdog",
        FLUSHER_UNIT: "flusher",
        located(host).mysql_service: "mysqld",
    }
    # Only backwards does every version of journalctl return the last lines of a span. --all keeps long messages.
    argv = ["journalctl", "--output=json", "--no-pager", "--all", "--reverse", f"--lines={last or 'all'}"]
    argv += [f"--{end}=@{max(moment, 1):.6f}" for end, moment in window._asdict().items() if math.isfinite(moment)]
    argv += [f"--unit={unit}" for unit in units]
    output = reach(host).run(argv, timeout=ANSWER_SECONDS).stdout
    return list(filter(window.has, parse_journal(output, host=host.name, units=units)))[::-1]


def from_error_log(machine: Host, directory: str, last: int, window: Window = ALWAYS) -> list[LogLine]:
    """Return the lines of mysqld's own files, if it has some. If any are missing, a last line says why."""
    arguments = map(str, (f"{directory}/{SERVER_FILES}", last, *window))
    command = python_command(machine.python, program_source("read_error_log"), *arguments)
    done = machine.run(command, timeout=ANSWER_SECONDS, check=False)
    texts = done.stdout.decode(errors="replace").splitlines()
    written = set(texts)  # with two sinks, each event is there in both formats
    texts = [plain for text in texts if (plain := _traditional(text)) is text or plain not in written]
    lines = sorted(filter(window.has, parse_file(texts, host=machine.name, unit="mysqld")), key=lambda line: line.at)
    missing = [LogLine(dt.datetime.now(dt.UTC), machine.name, "mysqld", done.last_error)] if done.status else []
    return lines[-last:] + missing


class _Event(msgspec.Struct, frozen=True):
    """A line of MySQL's `log_sink_json`."""

    time: str
    msg: str
    label: str = "Note"
    thread: int = 0
    err_code: int = 0
    subsystem: str = "Server"


def _traditional(text: str) -> str:
    """Write a line of MySQL's JSON log as its usual log would. Return any other line itself."""
    try:
        event = msgspec.json.decode(text, type=_Event)
    except msgspec.DecodeError, RecursionError:
        return text
    label = "ERROR" if event.label == "Error" else event.label
    message = event.msg.replace("\n", " ")
    return f"{event.time} {event.thread} [{label}] [MY-{event.err_code:06}] [{event.subsystem}] {message}"


class _Entry(msgspec.Struct, frozen=True):
    """One entry of the journal, see systemd.journal-fields(7)."""

    at: str = msgspec.field(name="__REALTIME_TIMESTAMP")
    message: str | list[int] | None = msgspec.field(name="MESSAGE", default=None)  # bytes if it is not UTF-8
    unit: str = msgspec.field(name="_SYSTEMD_UNIT", default="")
    about: str = msgspec.field(name="UNIT", default="")  # set if systemd itself logs about a unit


def parse_journal(output: bytes, *, host: str, units: dict[str, str]) -> Iterator[LogLine]:
    """Parse the output of `journalctl --output=json`. Raises HostError."""
    for line in output.splitlines():
        try:
            entry = msgspec.json.decode(line, type=_Entry)
            at = dt.datetime.fromtimestamp(int(entry.at) / 1e6, dt.UTC)
        except (msgspec.DecodeError, ValueError) as error:
            raise HostError(f"{host}: cannot parse the output of journalctl", causes=[error]) from None
        text = bytes(entry.message).decode(errors="replace") if isinstance(entry.message, list) else entry.message
        unit = entry.unit if entry.unit in units else entry.about
        yield LogLine(at, host, units.get(unit, unit), _plain(_traditional(text or ""), host))


# --- files --------------------------------------------------------------------------------------------


def _parsed(data: bytes | None, host: str, unit: str, last: int, window: Window) -> list[LogLine]:
    texts = (data or b"").decode(errors="replace").splitlines()
    first = max(0, len(texts) - last) if last and window.until == math.inf else 0
    while first and not _STAMP.fullmatch(texts[first]):  # a stack trace has its time only in its first line
        first -= 1
    return list(filter(window.has, parse_file(texts[first:], host=host, unit=unit)))


_STAMP: Final = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d{1,6})?(?:Z|[+-]\d\d:\d\d)?)\s+(.*)", re.DOTALL)


def parse_file(texts: Sequence[str], *, host: str, unit: str, zone: dt.tzinfo | None = None) -> Iterator[LogLine]:
    """Parse lines that start with a time. Times without an offset are in `zone`, by default in this machine's.

    A line without a time (a traceback) belongs to the line before it. Lines before the first time are dropped."""
    at: dt.datetime | None = None
    for text in texts:
        if match := _STAMP.fullmatch(text):
            with contextlib.suppress(ValueError, OverflowError):  # a quoted row can look like a time
                parsed = dt.datetime.fromisoformat(match[1])
                at = (parsed if parsed.tzinfo else parsed.replace(tzinfo=zone)).astimezone(dt.UTC)
        if at is not None:
            yield LogLine(at, host, unit, _plain(text, host))


def _plain(text: str, host: str) -> str:
    """Remove time and host name, which have their own fields in LogLine."""
    match = _STAMP.fullmatch(text)
    return (match[2] if match else text).removeprefix(f"{host} ")
