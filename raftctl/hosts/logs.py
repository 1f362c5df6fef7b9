"""Read the logs of raftctl and MySQL on a host.

The logs come from systemd's journal, and from the file that mysqld's `log_error` names. A sandbox host (a simulated
host on this machine) has only files. The logs can quote rows, so reading them takes a login on the host: the API has
no route to them. Each host uses its own clock. If the clocks differ, lines from several hosts appear in the wrong
order. `raftctl doctor` reports such clocks."""

from __future__ import annotations

import datetime as dt
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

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


def shortened(text: str, length: int = SHOWN_LENGTH_MAX, *, note: str = "") -> str:
    """Cut a long line after `length` characters, and say how many are left out."""
    cut = f"{text[:length]} [{len(text) - length} more characters{note}]"
    return cut if len(text) > max(SHOWN_LENGTH_MAX, len(cut)) else text


def read_logs(host: InventoryHost, *, since: float | None, last: int) -> list[LogLine]:
    """Return the host's newest log lines, oldest first. Raises HostError.

    `last`: the maximum number of lines, 0 for all. `since`: their maximum age in seconds."""
    if host.services:
        lines = _from_files(host, last)
    else:
        lines = _from_journal(host, since, last) + from_error_log(reach(host), host.directory, last)
    lines += _parsed(reach(host).read_file(f"{host.directory}/{JOBS_LOG}"), host.name, "backup", last)
    if since is not None:
        earliest = dt.datetime.now(dt.UTC) - dt.timedelta(seconds=since)
        lines = [line for line in lines if line.at >= earliest]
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


def _from_journal(host: InventoryHost, since: float | None, last: int) -> list[LogLine]:
    units = {
        installed(host).unit: "controller",
        WATCHDOG_UNIT: "watchdog",
        FLUSHER_UNIT: "flusher",
        located(host).mysql_service: "mysqld",
    }
    argv = ["journalctl", "--output=json", "--no-pager", f"--lines={last or 'all'}"]
    argv += [] if since is None else [f"--since=-{since}s"]
    argv += [f"--unit={unit}" for unit in units]
    output = reach(host).run(argv, timeout=ANSWER_SECONDS).stdout
    return list(parse_journal(output, host=host.name, units=units))


def from_error_log(machine: Host, directory: str, last: int) -> list[LogLine]:
    """Return the end of mysqld's own file, if it has one. If that is unreadable, return a line that says so."""
    command = python_command(machine.python, program_source("read_error_log"), f"{directory}/{SERVER_FILES}", str(last))
    done = machine.run(command, timeout=ANSWER_SECONDS, check=False)
    if done.status:
        return [LogLine(dt.datetime.now(dt.UTC), machine.name, "mysqld", f"cannot read its log: {done.last_error}")]
    return _parsed(done.stdout, machine.name, "mysqld", last)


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
        yield LogLine(at, host, units.get(unit, unit), _plain(text or "", host))


# --- a sandbox host -----------------------------------------------------------------------------------


def _from_files(host: InventoryHost, last: int) -> list[LogLine]:
    found: list[LogLine] = []
    machine = reach(host)
    for name, unit in SANDBOX_FILES.items():
        found += _parsed(machine.read_file(f"{host.directory}/log/{name}"), host.name, unit, last)
    return found


def _parsed(data: bytes | None, host: str, unit: str, last: int) -> list[LogLine]:
    texts = (data or b"").decode(errors="replace").splitlines()[-last:]
    return list(parse_file(texts, host=host, unit=unit, zone=dt.datetime.now().astimezone().tzinfo))


_STAMP: Final = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d{1,6})?(?:Z|[+-]\d\d:\d\d)?)\s+(.*)", re.DOTALL)


def parse_file(texts: Sequence[str], *, host: str, unit: str, zone: dt.tzinfo | None) -> Iterator[LogLine]:
    """Parse lines that start with a time. Times without an offset are in `zone`.

    A line without a time (a traceback) belongs to the line before it. Lines before the first time are dropped."""
    at: dt.datetime | None = None
    for text in texts:
        if match := _STAMP.fullmatch(text):
            parsed = dt.datetime.fromisoformat(match[1])
            at = (parsed if parsed.tzinfo else parsed.replace(tzinfo=zone)).astimezone(dt.UTC)
        if at is not None:
            yield LogLine(at, host, unit, _plain(text, host))


def _plain(text: str, host: str) -> str:
    """Remove time and host name, which have their own fields in LogLine."""
    match = _STAMP.fullmatch(text)
    return (match[2] if match else text).removeprefix(f"{host} ")
