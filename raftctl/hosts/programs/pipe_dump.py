"""Pipe mysqldump into mysql. Arguments: `find` or `copy`, mysqld's socket, and its unit.

`find` prints the programs that are missing. `copy` talks in lines: the first one is the order and starts mysqldump, the
second one starts mysql, and each one gets a report in JSON. If the lines end or stay away, both programs are killed."""

import contextlib
import fcntl
import json
import os
import select
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import IO, Any, Dict, List

from raftctl.hosts.programs.mysqld_process import MysqldProcess
from raftctl.socket_owner import require_mysqld

SILENCE_SECONDS = 120
REPORT_SECONDS = 0.5
CHUNK_BYTES = 1 << 20
F_SETPIPE_SZ = 1031
HAS_SNAPSHOT = b"-- Setting savepoint"  # --verbose says this after START TRANSACTION, and before it opens a table
LAST_LINE = b"\n-- Dump completed\n"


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
        file.write(text.encode(errors="surrogateescape"))
        return os.dup(file.fileno())


class Client:
    """A running client. `order` has its `arguments`, and in `files` the content for each option that names a file."""

    def __init__(self, command: List[str], order: Dict[str, Any], pipe: str, news: threading.Event) -> None:
        files = [(option, nameless(text)) for option, text in order["files"]]
        words = ["--%s=/proc/self/fd/%d" % file for file in files] + order["arguments"]
        variables = {name: value for name, value in os.environ.items() if "MYSQL" not in name}
        self.process = subprocess.Popen(
            [*map(os.fsencode, command), *(word.encode() for word in words)],
            env=dict(variables, MYSQL_TEST_LOGIN_FILE="/dev/null/none"),  # ~/.mylogin.cnf would override the login
            pass_fds=[descriptor for _, descriptor in files],
            stdin=subprocess.PIPE if pipe == "stdin" else subprocess.DEVNULL,
            stdout=subprocess.PIPE if pipe == "stdout" else subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        )
        self.pipe: IO[bytes] = getattr(self.process, pipe)
        with contextlib.suppress(OSError):
            fcntl.fcntl(self.pipe, F_SETPIPE_SZ, CHUNK_BYTES)
        self.has_snapshot, self.error = False, ""
        self.listener = threading.Thread(target=self._listen, args=(Path(command[-1]).name, news), daemon=True)
        self.listener.start()

    def _listen(self, name: str, news: threading.Event) -> None:
        said: List[str] = []
        for line in self.process.stderr or ():
            if line.startswith(HAS_SNAPSHOT):
                self.has_snapshot = True
                news.set()
            elif not line.lstrip().startswith(b"--") and b"[Warning]" not in line:
                said = [*said[-3:], line[:500].decode(errors="replace").strip()]
        if self.process.wait():
            self.error = " ".join(said).strip() or "%s ended with status %d" % (name, self.process.returncode)
            news.set()


def pump(dump: Client, load: Client, first: str, report: Dict[str, Any], news: threading.Event) -> None:
    """Close mysql's input only after a whole dump: it would execute half a statement."""
    tail = b""
    try:
        load.pipe.write(first.encode())
        for data in iter(lambda: os.read(dump.pipe.fileno(), CHUNK_BYTES), b""):
            load.pipe.write(data)
            report["bytes"] += len(data)
            tail = (tail + data[-len(LAST_LINE) :])[-len(LAST_LINE) :]
        dump.listener.join()
        if tail == LAST_LINE and not dump.error:
            load.pipe.close()
            load.listener.join()
            report["is_done"] = not load.error
    except OSError:
        load.listener.join()
    if not report["is_done"]:
        report["error"] = dump.error or load.error or "the dump was not loaded to its end"
    news.set()


def next_line() -> bytes:
    if not select.select([0], [], [], SILENCE_SECONDS)[0]:
        return b""
    return sys.stdin.buffer.readline()


def copy(commands: Dict[str, List[str]]) -> None:
    os.write(1, b"+")
    order, news = json.loads(next_line().decode()), threading.Event()
    report: Dict[str, Any] = {"bytes": 0, "is_done": False, "error": ""}
    clients = [Client(commands["mysqldump"], order["dump"], "stdout", news)]
    try:
        news.wait(order["snapshot_seconds"])
        while True:
            news.clear()
            error = report["error"] or clients[0].error or clients[-1].error
            print(json.dumps(dict(report, error=error, has_snapshot=clients[0].has_snapshot)), flush=True)
            if error or not next_line():
                return
            if len(clients) == 1:
                clients.append(Client(commands["mysql"], order["load"], "stdin", news))
                threading.Thread(target=pump, args=(*clients, order["first"], report, news), daemon=True).start()
            news.wait(REPORT_SECONDS)
    finally:
        for client in reversed(clients):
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
