"""Pipe an outside server's databases into mysql. Arguments: `find` or `copy`, mysqld's socket, and its unit.

`find` prints the programs that are missing. `copy` talks in lines, and each one gets a report in JSON. The first line
is the order: a mysql takes a snapshot of the source. A line for each table follows, and the first empty one starts the
load. mysqldump adds the views, routines and triggers. If the lines end or stay away, all programs are killed."""

import contextlib
import fcntl
import json
import os
import re
import select
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import IO, Any, Dict, Iterator, List, Tuple

from raftctl.hosts.programs.inserts import Inserts, TooLarge, encoded
from raftctl.hosts.programs.mysqld_process import MysqldProcess
from raftctl.socket_owner import require_mysqld

SILENCE_SECONDS = 120
REPORT_SECONDS = 0.5
CHUNK_BYTES = 1 << 20
F_SETPIPE_SZ = 1031
ASK_FOR_END, END = "SELECT 'end';\n", b"end\n"  # the line of a row ends with digits


def find(name: str, mysqld: MysqldProcess) -> List[str]:
    """Return the command, beside mysqld or on PATH. Another user's mysqld must not choose what root runs."""
    is_ours = mysqld.uid == os.geteuid()
    beside = Path(mysqld.program[-1]).resolve().parent.parent / "bin" / name
    commands = [[name]]
    if is_ours or (beside.exists() and all(map(only_root_writes, (beside, *beside.parents)))):
        commands.insert(0, [*(mysqld.program[:-1] if is_ours else ()), str(beside)])  # a sandbox's has a loader
    for command in commands:
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            said = subprocess.check_output([*command, "--no-defaults", "--version"], timeout=20)
            if b"MariaDB" not in said and b"Distrib 5." not in said:
                return command
    return []


def only_root_writes(path: Path) -> bool:
    return path.lstat().st_uid == 0 and not path.lstat().st_mode & 0o022


def nameless(text: str) -> int:
    """Return the descriptor of a private file that is in no directory."""
    with tempfile.TemporaryFile() as file:
        file.write(encoded(text))
        return os.dup(file.fileno())


class Failed(Exception):
    """The copy cannot go on."""


class Client:
    """A running client. `order` has its `arguments`, and in `files` the content for each option that names a file.

    mysql works behind what it is sent, so only the line number in its error tells which table has failed."""

    def __init__(self, command: List[str], order: Dict[str, Any], news: threading.Event, output: int) -> None:
        files = [(option, nameless(text)) for option, text in order["files"]]
        words = ["--%s=/proc/self/fd/%d" % file for file in files] + order["arguments"]
        variables = {name: value for name, value in os.environ.items() if "MYSQL" not in name}
        self.process = subprocess.Popen(
            [*map(os.fsencode, command), *(word.encode() for word in words)],
            env=dict(variables, MYSQL_TEST_LOGIN_FILE="/dev/null/none"),  # ~/.mylogin.cnf would override the login
            pass_fds=[descriptor for _, descriptor in files],
            bufsize=CHUNK_BYTES,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=subprocess.PIPE,
        )
        assert self.process.stdin is not None
        self._input: IO[bytes] = self.process.stdin
        with contextlib.suppress(OSError):
            fcntl.fcntl(self.process.stdout or self._input, F_SETPIPE_SZ, CHUNK_BYTES)
        self._name, self.error = order["name"], ""
        self._lines_sent = 0
        self._tables: List[Tuple[int, str]] = [(0, "")]  # each with the number of lines before its statements
        self.listener = threading.Thread(target=self._listen, args=(news,), daemon=True)
        self.listener.start()

    def send(self, data: bytes, table: str) -> None:
        """`table`: the one that these statements belong to, or ""."""
        if table != self._tables[-1][1]:
            self._tables.append((self._lines_sent, table))
        self._lines_sent += data.count(b"\n")
        try:
            self._input.write(data)
            self._input.flush()
        except OSError:
            raise self._failure() from None

    def lines_before(self, last: bytes) -> Iterator[bytes]:
        for line in self.process.stdout or ():
            if line == last:
                return
            if line.endswith(b"\n"):
                yield line
        raise self._failure()

    def finish(self) -> None:
        self._input.close()
        self.listener.join()
        if self.error:
            raise Failed(self.error)

    def _failure(self) -> Failed:
        self.listener.join()
        return Failed(self.error or "%s has ended too early" % self._activity([]))

    def _activity(self, said: List[str]) -> str:
        """Return the client's name, with the table that it was at."""
        lines = re.findall(r"(?m)^ERROR \d+ (?:\(\w+\) )?at line (\d+)", "\n".join(said))
        tables = [name for start, name in self._tables if not lines or start < int(lines[-1])]
        return "%s (%s)" % (self._name, tables[-1]) if tables and tables[-1] else self._name

    def _listen(self, news: threading.Event) -> None:
        said: List[str] = []
        for line in self.process.stderr or ():
            if said and said[0].startswith("ERROR "):
                continue  # these are further lines of a value that the error quotes
            if not line.lstrip().startswith(b"--") and b"[Warning]" not in line:
                before = [] if line.startswith(b"ERROR ") else said[-3:]
                said = [*before, line[:500].decode(errors="replace").strip()]
        if self.process.wait():
            why = " ".join(said).strip() or "status %d" % self.process.returncode
            self.error = "%s: %s" % (self._activity(said), why)
            news.set()


class Copy:
    """`run` has a thread of its own. It sets `news` when the report is worth sending at once."""

    def __init__(self, commands: Dict[str, List[str]], order: Dict[str, Any]) -> None:
        self._commands, self._order = commands, order
        self._report: Dict[str, Any] = {"has_snapshot": False, "bytes": 0, "is_done": False, "error": ""}
        self.tables: List[Dict[str, Any]] = []
        self.clients: List[Client] = []
        self.news, self.may_load = threading.Event(), threading.Event()
        self._reader = self._start("mysql", order["read"])

    def report(self) -> Dict[str, Any]:
        errors = [self._report["error"], *(client.error for client in self.clients)]
        return dict(self._report, error=next(filter(None, errors), ""))

    def run(self) -> None:
        try:
            list(self._read(self._order["snapshot"], ""))
            self._report["has_snapshot"] = True
            self.news.set()
            self.may_load.wait()
            loader = self._start("mysql", self._order["load"], subprocess.DEVNULL)
            for data, table in self._statements():
                loader.send(data, table)
                self._report["bytes"] += len(data)
            loader.finish()  # never after an error: mysql would execute half a statement
            self._report["is_done"] = True
        except Exception as error:  # noqa: BLE001 (the thread's end must be reported)
            self._report["error"] = str(error) or type(error).__name__
        self.news.set()

    def _statements(self) -> Iterator[Tuple[bytes, str]]:
        """Yield them with their table's name."""
        yield encoded(self._order["first"]), ""
        for table in self.tables:
            yield encoded(table["create"]), table["name"]
        for table in self.tables:
            yield encoded(table["session"]), table["name"]
            lines = self._read(table["select"] + self._order["after_table"], table["name"])
            try:
                for data in Inserts(table, self._order["limits"]).statements(lines):
                    yield data, table["name"]
            except TooLarge as error:
                raise Failed("%s: %s" % (table["name"], error)) from None
        self._reader.finish()
        for order in self._order["dumps"]:
            dump = self._start("mysqldump", order)
            yield from ((line, "") for line in dump.process.stdout or ())
            dump.finish()

    def _read(self, statements: str, table: str) -> Iterator[bytes]:
        self._reader.send(encoded(statements + ASK_FOR_END), table)
        return self._reader.lines_before(END)

    def _start(self, program: str, order: Dict[str, Any], output: int = subprocess.PIPE) -> Client:
        self.clients.append(Client(self._commands[program], order, self.news, output))
        return self.clients[-1]


def next_line() -> bytes:
    if not select.select([0], [], [], SILENCE_SECONDS)[0]:
        return b""
    return sys.stdin.buffer.readline()


def wait_for(event: threading.Event, seconds: float) -> None:
    """In an old Python, the timeout of `Event.wait` follows the wall clock."""
    end = time.monotonic() + seconds
    while not event.is_set() and time.monotonic() < end:
        time.sleep(0.005)


def copy(commands: Dict[str, List[str]]) -> None:
    os.write(1, b"+")
    order = json.loads(next_line().decode())
    work = Copy(commands, order)
    try:
        threading.Thread(target=work.run, daemon=True).start()
        wait_for(work.news, order["snapshot_seconds"])
        while True:
            work.news.clear()
            report = work.report()
            print(json.dumps(report), flush=True)
            line = b"" if report["error"] else next_line()
            if not line:
                return
            if line.strip():
                work.tables.append(json.loads(line.decode()))
            else:
                work.may_load.set()
                wait_for(work.news, REPORT_SECONDS)
    finally:
        for client in reversed(work.clients):
            client.process.kill()
            client.listener.join(5)


def main() -> None:
    task, path, unit = sys.argv[1:]
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(5)
        probe.connect(path)
        require_mysqld(probe, path, unit)
    mysqld = MysqldProcess(path)
    commands = {name: find(name, mysqld) for name in ("mysqldump", "mysql")}
    if task == "find":
        print(json.dumps([name for name, command in commands.items() if not command]))
    else:
        copy(commands)


if __name__ == "__main__":
    main()
