"""The lock that lets one long operation run on a cluster at a time.

A small script holds a flock on each host that answers, and a refusal by any host refuses. So two operators exclude each
other if they reach one host in common, with controllers of any release or with none. The script ends when its input
ends or falls silent: nobody has to remove the lock of a dead holder.

An operation that stops halfway may leave a primary read-only. So hosts that merely do not answer stop nothing: only
signs of another command do. A script that ends without a release leaves the holder's name in its file, and the holder
takes the lock again if it still finds that name.

A majority is one of the voters. The other hosts are locked too, because an inventory may be out of date."""

from __future__ import annotations

import contextlib
import enum
import os
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftctl.backoff import Backoff
from raftctl.client.cluster import requester
from raftctl.errors import HostError, RefusedError
from raftctl.hosts.base import Host
from raftctl.hosts.local import LocalHost
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost

SILENCE_SECONDS: Final = 30.0  # a host frees the lock after this long without a heartbeat
HEARTBEAT_SECONDS: Final = 1.0
FIRST_ANSWER_SECONDS: Final = 15.0  # for a host's first answer, which includes an SSH login
MINORITY_SECONDS: Final = 1.0  # for the other hosts, once a majority is locked
_RELEASE_SECONDS: Final = 3.0
_FILE: Final = "operation.lock"
FORCE_FILE: Final = "force-members.lock"
_ATTEMPTS: Final = 3

_HOLD: Final = program_source("hold_lock")


class _Hold(enum.Enum):
    OURS = enum.auto()
    UNREACHABLE = enum.auto()
    TAKEN = enum.auto()  # another command has it, or may have had it in between


class _Sent(NamedTuple):
    """Both clocks of this machine: the monotonic one stands still while a laptop sleeps, and the other can be set."""

    monotonic: float
    wall: float

    @property
    def age_seconds(self) -> float:
        return max(time.monotonic() - self.monotonic, abs(time.time() - self.wall))


def lock_hosts(cluster: ClusterInventory, command: str) -> contextlib.closing[Lock]:
    """Lock the cluster for `raftctl COMMAND`. Raises RefusedError if another command has the lock."""
    voters = [reach(host).name for host in cluster.hosts if host.vote]
    return _take([(reach(host), _path(host)) for host in cluster.hosts], cluster.name, command, voters)


def lock_this_machine(cluster: ClusterInventory, command: str, *, file: str = _FILE) -> contextlib.closing[Lock]:
    """Lock a file in the operator's directory, which this creates. Raises RefusedError, HostError."""
    here = LocalHost("this machine", python=sys.executable)
    here.make_dir(str(cluster.credentials), mode=0o700)
    return _take([(here, str(cluster.credentials / file))], cluster.name, command)


def _path(host: InventoryHost) -> str:
    """Only root can write to /run. It exists before the first bootstrap, and works when the disk is full."""
    return f"{host.directory}/{_FILE}" if host.services else f"/run/raftctl-{host.api_port}-{_FILE}"


def _take(
    files: Sequence[tuple[Host, str]], cluster: str, command: str, voters: Collection[str] = ()
) -> contextlib.closing[Lock]:
    since = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime())
    holder = f"{requester()} has been running '{command}' since {since} (process {os.getpid()})"
    for attempt in range(_ATTEMPTS):  # two commands that begin together may each get some of the hosts
        time.sleep(attempt * random.uniform(0.02, 0.3))  # noqa: S311
        with contextlib.ExitStack() as stack:
            lock = stack.enter_context(contextlib.closing(Lock(files, holder, voters)))
            if not (other := lock.acquire()):
                stack.pop_all()
                return contextlib.closing(lock)
    hint = f"wait until it has finished, or stop it. If its machine is gone, the lock ends within {SILENCE_SECONDS:g} s"
    raise RefusedError(f"another raftctl command uses {cluster}", reason="locked", causes=[other], hint=hint)


class Lock:
    """Holds `files`, each given by host and path, with one thread for each. Without `voters`, all hosts count."""

    def __init__(self, files: Sequence[tuple[Host, str]], holder: str, voters: Collection[str] = ()) -> None:
        self._voters = set(voters) or {host.name for host, _ in files}
        self._files = files
        self._holder = holder
        self._other = ""  # the holder that a host has named
        self._is_used = False  # a step has begun
        self._holds: dict[str, _Hold] = {}
        self._confirmed: dict[str, _Sent] = {}  # by host: when its last answered heartbeat was sent
        self._changed = threading.Condition()
        self._closed = threading.Event()

    def acquire(self) -> str:
        """Lock the hosts that answer. Return who else has the lock, "" if nobody does.

        The operation itself knows which hosts it cannot do without, and says why they do not answer."""
        for file in self._files:
            threading.Thread(target=self._keep, args=file, daemon=True, name="operation-lock").start()
        with self._changed:
            self._changed.wait_for(lambda: self._other or self._is_decided(), FIRST_ANSWER_SECONDS)
            self._changed.wait_for(lambda: self._other or self._voters <= self._holds.keys(), MINORITY_SECONDS)
            return self._other

    def is_lost(self) -> bool:
        """Whether more hosts are taken than ours. After a pause of this process, waits for their answers."""
        with self._changed:
            self._changed.wait_for(self._is_decided, FIRST_ANSWER_SECONDS)
            known = self._known(only_voters=True)
            if not (known[_Hold.TAKEN] or known[_Hold.OURS]):
                known = self._known()
            return known[_Hold.TAKEN] > known[_Hold.OURS]

    def require(self) -> None:
        """Call it before each step. Raises RefusedError if the lock is lost, or a slow host has refused it."""
        if self.is_lost() or (self._other and not self._is_used):
            causes = ["another command has run while this one was suspended or cut off, or the hosts have rebooted"]
            hint = "see `raftctl status`, and run the same command again"
            raise RefusedError("this command has lost its lock", reason="lock-lost", causes=causes, hint=hint)
        self._is_used = True

    def close(self) -> None:
        self._closed.set()
        with self._changed:
            self._changed.wait_for(lambda: _Hold.OURS not in self._holds.values(), _RELEASE_SECONDS)

    def _known(self, *, only_voters: bool = False) -> Counter[_Hold]:
        """Leave out old confirmations."""
        recent = {name for name, sent in self._confirmed.items() if sent.age_seconds < SILENCE_SECONDS / 2}
        holds = {name: hold for name, hold in self._holds.items() if name in self._voters or not only_voters}
        return Counter(hold for name, hold in holds.items() if hold is not _Hold.OURS or name in recent)

    def _is_decided(self) -> bool:
        ours = self._known(only_voters=True)[_Hold.OURS]
        return self._known().total() == len(self._files) or ours > len(self._voters) / 2

    def _has_majority(self) -> bool:
        """Whether a majority of the voters answers a heartbeat from now on."""
        asked = time.monotonic()

        def has_answered() -> bool:
            answered = {name for name, sent in self._confirmed.items() if sent.monotonic >= asked}
            return len(answered & self._voters) > len(self._voters) / 2

        with self._changed:
            return self._changed.wait_for(has_answered, _RELEASE_SECONDS)

    def _note(self, machine: Host, hold: _Hold, *, sent: _Sent | None = None) -> None:
        with self._changed:
            self._holds[machine.name] = hold
            if sent is not None:
                self._confirmed[machine.name] = sent
            self._changed.notify_all()

    def _keep(self, machine: Host, path: str) -> None:
        """Hold one host. A broken connection is made again at once: Ctrl-C also ends a ProxyCommand."""
        logins = Backoff(HEARTBEAT_SECONDS, 10 * SILENCE_SECONDS)  # a host may ban who fails to log in too often
        while not self._closed.is_set():
            before, hold = self._confirmed.get(machine.name), _Hold.UNREACHABLE
            with contextlib.suppress(HostError, OSError):
                hold = self._hold(machine, path)
            if hold is _Hold.TAKEN:
                self._note(machine, hold)
                return
            if self._confirmed.get(machine.name) == before:
                self._note(machine, hold)
                self._closed.wait(HEARTBEAT_SECONDS if before else logins.failed())
        self._note(machine, _Hold.UNREACHABLE)

    def _hold(self, machine: Host, path: str) -> _Hold:
        """Run the script until it ends."""
        arguments, was_ours = (path, self._holder, str(SILENCE_SECONDS)), machine.name in self._confirmed
        script = machine.dial_script(_HOLD, *arguments, what=f"cannot lock {path}", timeout=FIRST_ANSWER_SECONDS)
        with script, script.makefile("rb") as answers:
            script.settimeout(SILENCE_SECONDS)
            has_it, named = answers.read(1), answers.readline().decode(errors="replace").strip()
            # In the second case, the script of a broken connection has not ended yet.
            if not has_it or (has_it == b"n" and was_ours and named == self._holder):
                return _Hold.UNREACHABLE
            if has_it == b"n":
                self._other = named or "a command has just begun"
                return _Hold.TAKEN
            # A reboot empties /run. That is no sign of another command while the other hosts are ours.
            is_taken = was_ours and named != self._holder and not self._has_majority()
            while not is_taken and not self._closed.is_set():
                sent = _Sent(time.monotonic(), time.time())
                script.sendall(b".")
                if not answers.read(1):
                    return _Hold.UNREACHABLE
                self._note(machine, _Hold.OURS, sent=sent)
                self._closed.wait(HEARTBEAT_SECONDS)
            with contextlib.suppress(OSError):
                script.sendall(b"q" if self._is_used and not is_taken else b"u")
                answers.read()  # until the script has ended
        return _Hold.TAKEN if is_taken else _Hold.UNREACHABLE
