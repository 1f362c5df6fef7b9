"""The lock that lets one long operation run on a cluster at a time.

A small script holds a flock on each host that answers, and a refusal by any host refuses. So two operators exclude each
other if they reach one host in common, with controllers of any release or with none. The script ends when its input
ends or falls silent: nobody has to remove the lock of a dead holder."""

from __future__ import annotations

import contextlib
import os
import random
import socket
import sys
import threading
import time
from collections.abc import Sequence
from typing import Final

from raftctl.client.cluster import requester
from raftctl.errors import HostError, RefusedError
from raftctl.hosts.base import Host
from raftctl.hosts.local import LocalHost
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost

SILENCE_SECONDS: Final = 30.0  # a host frees the lock after this long without a heartbeat
HEARTBEAT_SECONDS: Final = 1.0
ANSWER_SECONDS: Final = 15.0  # for a host's first answer, which includes an SSH login
MINORITY_SECONDS: Final = 1.0  # for the other hosts, once a majority is locked
_RELEASE_SECONDS: Final = 3.0
_FILE: Final = "operation.lock"
_ATTEMPTS: Final = 3

# Answers with an empty line if it has the lock, else with the holder. Then it echoes the heartbeats.
_HOLD: Final = """import fcntl, os, select, sys
path, holder, silence = sys.argv[1:]
while True:
    lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    if os.fstat(lock).st_uid != os.geteuid() or os.fstat(lock).st_nlink > 1:
        sys.exit("somebody else has made this file")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.write(1, b"+" + (os.read(lock, 500).strip() or b"a command has just begun") + b"\\n")
        sys.exit()
    if os.fstat(lock).st_nlink:  # else the last holder has removed this file meanwhile
        break
try:
    os.ftruncate(lock, 0)
    os.write(lock, os.fsencode(holder))
    beat = b"+\\n"
    while beat and os.fstat(lock).st_nlink:
        os.write(1, beat)
        beat = select.select([0], [], [], float(silence))[0] and os.read(0, 1)
finally:
    if os.fstat(lock).st_nlink:
        os.unlink(path)
"""


def lock_hosts(cluster: ClusterInventory, command: str) -> contextlib.closing[Lock]:
    """Lock the cluster for `raftctl COMMAND`. Raises RefusedError if another command has the lock."""
    return _take([(reach(host), _path(host)) for host in cluster.hosts], cluster.name, command)


def lock_this_machine(cluster: ClusterInventory, command: str, *, file: str = _FILE) -> contextlib.closing[Lock]:
    """Lock a file in the operator's directory, which this creates. Raises RefusedError, HostError."""
    here = LocalHost("this machine", python=sys.executable)
    here.make_dir(str(cluster.credentials), mode=0o700)
    return _take([(here, str(cluster.credentials / file))], cluster.name, command)


def _path(host: InventoryHost) -> str:
    """Only root can write to /run. It exists before the first bootstrap, and works when the disk is full."""
    return f"{host.directory}/{_FILE}" if host.services else f"/run/raftctl-{host.api_port}-{_FILE}"


def _take(files: Sequence[tuple[Host, str]], cluster: str, command: str) -> contextlib.closing[Lock]:
    since = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime())
    holder = f"{requester()} has been running '{command}' since {since} (process {os.getpid()})"
    for attempt in range(_ATTEMPTS):  # two commands that begin together may each get some of the hosts
        time.sleep(attempt * random.uniform(0.02, 0.3))  # noqa: S311
        with contextlib.ExitStack() as stack:
            lock = stack.enter_context(contextlib.closing(Lock(files, holder)))
            if not (other := lock.acquire()):
                stack.pop_all()
                return contextlib.closing(lock)
    hint = f"wait until it has finished, or stop it. If its machine is gone, the lock ends within {SILENCE_SECONDS:g} s"
    raise RefusedError(f"another raftctl command uses {cluster}", reason="locked", causes=[other], hint=hint)


class Lock:
    """Holds `files`, each given by host and path, with one thread for each."""

    def __init__(self, files: Sequence[tuple[Host, str]], holder: str) -> None:
        self._files = files
        self._holder = holder
        self._needed = len(files) // 2 + 1
        self._other = ""  # the holder that a host has named
        # By host: when its last answered heartbeat was sent, None if it does not hold the lock.
        self._confirmed: dict[str, float | None] = {}
        self._changed = threading.Condition()
        self._closed = threading.Event()

    def acquire(self) -> str:
        """Lock the hosts that answer. Return who else has the lock, "" if nobody does."""

        def is_decided() -> bool:
            return bool(self._other) or len(self._confirmed) == len(self._files)

        for file in self._files:
            threading.Thread(target=self._keep, args=file, daemon=True, name="operation-lock").start()
        with self._changed:
            self._changed.wait_for(lambda: is_decided() or len(self._held()) >= self._needed, ANSWER_SECONDS)
            self._changed.wait_for(is_decided, MINORITY_SECONDS)
            # The operation itself knows which hosts it cannot do without, and says why they do not answer.
            self._needed = min(self._needed, len(self._held()))
            return self._other

    def is_held(self, *, on: int) -> bool:
        """Whether at least `on` hosts still hold the lock. After a pause of this process, waits for their answers."""
        on = min(on, self._needed)

        def is_confirmed() -> bool:
            return sum(map(_is_recent, self._held())) >= on

        with self._changed:
            self._changed.wait_for(lambda: is_confirmed() or len(self._held()) < on, SILENCE_SECONDS)
            return is_confirmed()

    def require(self) -> None:
        """Raise RefusedError unless a majority holds the lock, or as many hosts as at the start."""
        if not self.is_held(on=self._needed):
            causes = ["too many hosts do not answer, or this process was suspended"]
            hint = "see `raftctl status`, and run the same command again"
            raise RefusedError("this command has lost its lock", reason="lock-lost", causes=causes, hint=hint)

    def close(self) -> None:
        self._closed.set()
        with self._changed:
            self._changed.wait_for(lambda: not self._held(), _RELEASE_SECONDS)

    def _held(self) -> list[float]:
        return [sent for sent in self._confirmed.values() if sent is not None]

    def _note(self, machine: Host, sent: float | None) -> None:
        with self._changed:
            self._confirmed[machine.name] = sent
            self._changed.notify_all()

    def _keep(self, machine: Host, path: str) -> None:
        """Hold one host. A broken connection is made again at once: Ctrl-C also ends a ProxyCommand."""
        try:
            while not self._closed.is_set():
                before, other = self._confirmed.get(machine.name), ""
                with contextlib.suppress(HostError, OSError):
                    other = self._hold(machine, path, before)
                if before is not None and _is_recent(before) and other == self._holder:
                    self._closed.wait(HEARTBEAT_SECONDS)  # the script of the broken connection has not ended yet
                elif self._confirmed.get(machine.name) == before:
                    self._other = self._other or other
                    break
        finally:
            self._note(machine, None)

    def _hold(self, machine: Host, path: str, before: float | None) -> str:
        """Run the script until it ends. If it refuses, return the holder that it names."""
        arguments = (path, self._holder, str(SILENCE_SECONDS))
        script = machine.dial_script(_HOLD, *arguments, what=f"cannot lock {path}", timeout=ANSWER_SECONDS)
        with script, script.makefile("rb") as answers:
            script.settimeout(SILENCE_SECONDS)
            if (answer := answers.readline()) != b"\n":
                return answer.decode(errors="replace").strip()
            if before is not None and not _is_recent(before):
                return ""  # another operation may have come and gone
            while True:
                sent = time.time()
                script.sendall(b".")
                if not answers.read(1):
                    return ""
                self._note(machine, sent)
                if self._closed.wait(HEARTBEAT_SECONDS):
                    break
            script.shutdown(socket.SHUT_WR)
            answers.read()  # until the script has removed its file
        return ""


def _is_recent(sent: float) -> bool:
    """By the wall clock, because the monotonic one stands still while a laptop sleeps."""
    return abs(time.time() - sent) < SILENCE_SECONDS / 2
