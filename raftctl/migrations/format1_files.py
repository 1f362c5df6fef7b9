"""Convert the files of raftctl 0.1.0: the members' directories and the operator's credentials.

A member goes through three steps, each of which can be repeated. All members finish a step before any begins the next.

    park      `controller.yaml` gets another name. No controller of any release starts without it, not even after a
              reboot, so none sees half-converted files.
    convert   Raft logs, secrets, configuration and the state directory. The old files go to `format-1/`.
    release   `controller.yaml` gets its name back.

Certificates, saved transactions and the other files of the state directory have today's format."""

from __future__ import annotations

import contextlib
import hmac
import json
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import yaml

from raftctl.bootstrap.credentials.files import NEXT_SECRETS
from raftctl.cluster.codec import from_json
from raftctl.errors import CorruptLogError, EarlierFormatError, RefusedError, UsageError
from raftctl.hosts.base import Host
from raftctl.hosts.local import LocalHost
from raftctl.inventory.yaml_file import parse_yaml
from raftctl.member_files import config as today
from raftctl.member_files import incarnation
from raftctl.member_files.layout import HostLayout
from raftctl.migrations import format1_log
from raftctl.migrations.log.version5.state import ClusterState
from raftctl.raftnode.wal import FILE_NAME, LOCK_NAME
from raftctl.raftnode.wal_records import ReadLog, read_log
from raftctl.secret import Secret
from raftctl.waiting import COMMAND_SECONDS

BACKUP: Final = "format-1"
_UNDECIDED: Final = "?"  # the branch of a host that `force-members` fenced, until it has met a survivor
_HERE: Final = LocalHost("this machine")

# The link keeps the paths in the history valid.
_RENAME_STATE: Final = """set -eu
cd "$1"
if [ -d tails ] && [ ! -L tails ]; then mv -T tails saved-transactions; fi
if [ -d saved-transactions ]; then ln -sfT saved-transactions tails; fi
if [ -e guard.json ]; then mv -T guard.json watchdog.json; fi
if [ -e gate-open ]; then mv -T gate-open skip-pre-start; fi
rm -f gate.sock guard.sock guarded.sock source-password
sync .
"""


class OldSecrets(msgspec.Struct, frozen=True):
    """What the migration needs of a `secrets.json`. `accepted_keys` exist during a rotation."""

    cluster_id: str
    cluster_key: str
    admin_password: str
    accepted_keys: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"OldSecrets({self.cluster_id!r}, ...)"

    def converted(self) -> today.Secrets:
        """The new key is derived, so that every copy of the credentials, and every attempt, arrives at the same."""
        key = hmac.digest(self.cluster_key.encode(), b"mysql_key", "sha256").hex()
        return today.Secrets(cluster_id=self.cluster_id, mysql_key=Secret(key))


def old_secrets(machine: Host, path: str) -> OldSecrets | None:
    """Return the secrets in the file. None if it is missing, damaged or of another format. Raises HostError."""
    try:
        found: OldSecrets = from_json(machine.read_file(path) or b"", OldSecrets)
    except msgspec.DecodeError:
        return None
    return found


def old_credentials(directory: Path) -> OldSecrets | None:
    """Return the operator's secrets if 0.1.0 wrote them. Raises HostError."""
    return old_secrets(_HERE, str(directory / "secrets.json"))


def migrate_credentials(directory: Path) -> None:
    """Convert the operator's directory. This also ends an interrupted rotation of the passwords. Raises HostError."""
    old = old_credentials(directory)
    if old is not None:
        for name in ("secrets.json", NEXT_SECRETS):
            _back_up(_HERE, str(directory), name)
        (directory / NEXT_SECRETS).unlink(missing_ok=True)
        _HERE.write_file(str(directory / "secrets.json"), today.dump_secrets(old.converted()), mode=0o600)


class MemberFiles:
    """A member's `raftctl_dir`. The constructor reads it. Everything here raises RaftctlError.

    `config` is in today's form, None if the host has none. `is_old`: a controller of 0.1.0 may run."""

    def __init__(self, machine: Host, directory: str) -> None:
        self.machine = machine
        self.layout = HostLayout(directory)
        active = machine.read_file(self.layout.config)
        data = machine.read_file(self.layout.parked_config) if active is None else active
        self.config: today.ControllerConfig | None
        self.config, is_old = (None, False) if data is None else _config(data, name=self.layout.config)
        self.is_old = is_old and active is not None
        self.is_pending = self.is_old or (active is None and data is not None)

    def current(self) -> incarnation.CurrentIncarnation:
        path = f"{self.layout.state}/{incarnation.FILE}"
        with _readable(self, path):
            found: incarnation.CurrentIncarnation = from_json(
                self.machine.read_file(path) or b"{}", incarnation.CurrentIncarnation
            )
        return found

    def log_directory(self, number: int) -> str:
        return str(incarnation.log_directory(Path(self.layout.state), number))

    def read_log(self, number: int) -> ReadLog | None:
        """Return the Raft log of this incarnation, None if there is none."""
        path = f"{self.log_directory(number)}/{FILE_NAME}"
        data = self.machine.read_file(path)
        return None if data is None else read_log(Path(f"{self.machine.name}: {path}"), data)

    def write_log(self, number: int, data: bytes) -> None:
        path = f"{self.log_directory(number)}/{FILE_NAME}"
        _back_up(self.machine, self.layout.directory, path.removeprefix(f"{self.layout.directory}/"))
        self.machine.write_file(path, data, mode=0o600)

    def park(self) -> None:
        if self.is_old:
            _back_up(self.machine, self.layout.directory, "controller.yaml")
            self._move(self.layout.config, self.layout.parked_config)
            self.is_old = False

    def convert(self, secrets: today.Secrets | None) -> None:
        """Convert everything except the current Raft log. `secrets` replace the host's, unless None."""
        assert self.config is not None
        machine, layout = self.machine, self.layout
        for number in range(incarnation.FIRST, self.current().incarnation):
            with contextlib.suppress(CorruptLogError, msgspec.DecodeError):  # no controller reads these logs again
                if log := self.read_log(number):
                    self.write_log(number, format1_log.converted([log], founders=_founders(self.config))[0])
        machine.run(["sh", "-c", _RENAME_STATE, "sh", layout.state], timeout=COMMAND_SECONDS)
        self._convert_server_files()
        self._convert_fencings()
        if self.config.mysql is None:  # no backup: a witness must not know MySQL's passwords
            machine.run(["rm", "-f", layout.secrets], timeout=COMMAND_SECONDS)
        elif secrets is not None:
            _back_up(machine, layout.directory, "secrets.json")
            machine.write_file(layout.secrets, today.dump_secrets(secrets), mode=0o600)
        machine.write_file(self.layout.parked_config, today.dump(self.config), mode=0o600)

    def release(self) -> None:
        self._move(self.layout.parked_config, self.layout.config)

    def _move(self, old: str, new: str) -> None:
        script = 'mv -T "$1" "$2" && sync "$3"'
        self.machine.run(["sh", "-c", script, "sh", old, new, self.layout.directory], timeout=COMMAND_SECONDS)

    def _convert_server_files(self) -> None:
        """Add mysqld's user to `mysqld.json`. Without it, the pre-start check would ignore the file."""
        path = f"{self.layout.state}/mysqld.json"
        with contextlib.suppress(ValueError, KeyError, TypeError):  # the controller writes the file again
            files = json.loads(self.machine.read_file(path) or b"")
            stat = ["stat", "-L", "-c", "%u", "--", files["datadir"]]
            owner = int(self.machine.run(stat, timeout=COMMAND_SECONDS, check=False).stdout)
            self.machine.write_file(path, json.dumps(files | {"owner": owner}).encode(), mode=0o600)

    def _convert_fencings(self) -> None:
        """Convert the fencings that are not in the history yet."""
        path = f"{self.layout.state}/fencings.jsonl"
        with contextlib.suppress(ValueError, KeyError, TypeError):  # the controller reports a damaged file
            notes = [json.loads(line) for line in (self.machine.read_file(path) or b"").splitlines()]
            for note in notes:
                if "by" in note:
                    note["why"] += f" (by the {note.pop('by')})"
            if notes:
                self.machine.write_file(path, "".join(f"{json.dumps(note)}\n" for note in notes).encode(), mode=0o600)


def check(members: Sequence[MemberFiles]) -> list[MemberFiles]:
    """Return the members that are not migrated yet. Raises RaftctlError if one of them cannot be. Changes nothing."""
    pending = [member for member in members if member.is_pending]
    begun = any(member.config and not member.is_pending for member in members)
    for member in pending:
        name = member.machine.name
        if begun and member.is_old:  # its log may have entries that the others have replaced since
            raise RefusedError(
                f"{name} has the files of raftctl 0.1.0, but other members are migrated already",
                reason="left-behind",
                hint=f"run `raftctl member remove {name}`, empty its raftctl_dir, and run `raftctl member add {name}`",
            )
        if member.current().branch == _UNDECIDED:
            raise RefusedError(
                f"{name} has not joined the cluster again since `raftctl force-members`",
                reason="change-under-way",
                hint="start its controller and wait until `raftctl status` of raftctl 0.1.0 shows it",
            )
    newest_state(pending)  # all logs are readable
    return pending


def newest_state(members: Sequence[MemberFiles]) -> ClusterState:
    """Return the cluster state of the most up-to-date log."""
    states = {(0, (0, 0)): ClusterState()}
    for (number, _), logs in _current_logs(members).items():
        for member, log in logs.items():
            with _readable(member, member.log_directory(number)):
                states[number, format1_log.position(log.recovered)] = format1_log.state_of(log.recovered)
    return states[max(states)]


def convert_logs(members: Sequence[MemberFiles]) -> None:
    """Convert the current Raft logs. `members` must be all members, and parked."""
    for member in members:
        lock = f"{member.log_directory(member.current().incarnation)}/{LOCK_NAME}"
        is_free = ["sh", "-c", 'test ! -e "$1" || flock -n "$1" true', "sh", lock]
        if member.machine.run(is_free, timeout=COMMAND_SECONDS, check=False).status != 0:
            raise RefusedError(
                f"{member.machine.name}: a controller still uses the Raft log",
                reason="log-in-use",
                hint=f"stop the process whose id is in {lock}, then run the same command again",
            )
    for (number, _), logs in _current_logs(members).items():
        config = max(logs, key=lambda member: format1_log.position(logs[member].recovered)).config
        assert config is not None
        for member, data in zip(logs, format1_log.converted([*logs.values()], founders=_founders(config)), strict=True):
            member.write_log(number, data)


def _current_logs(members: Sequence[MemberFiles]) -> dict[tuple[int, str], dict[MemberFiles, ReadLog]]:
    """Group the logs by incarnation and branch: a host that `force-members` excluded may still have an earlier one."""
    groups: dict[tuple[int, str], dict[MemberFiles, ReadLog]] = defaultdict(dict)
    for member in members:
        current = member.current()
        if log := member.read_log(current.incarnation):
            groups[current.incarnation, current.branch][member] = log
    return groups


def _founders(config: today.ControllerConfig) -> list[str]:
    return [name for name, member in config.peers.items() if not member.uid]


def _config(data: bytes, *, name: str) -> tuple[today.ControllerConfig, bool]:
    """Parse a `controller.yaml` of either format. Also return whether 0.1.0 wrote it."""
    with contextlib.suppress(EarlierFormatError):
        return today.parse_config(data, name=name), False
    document: dict[str, Any] = parse_yaml(data, name=name, is_generated=True)
    if mysql := document.get("mysql"):
        if mysql.pop("user", "raftctl") != "raftctl":
            raise UsageError(f"{name}: mysql -> user must be raftctl", hint="run `raftctl bootstrap` of raftctl 0.1.0")
        mysql["pre_start_seconds"] = mysql.pop("gate_seconds")
    else:
        document["secrets_file"] = ""
    return today.parse_config(yaml.safe_dump(document, sort_keys=False).encode(), name=name), True


def _back_up(machine: Host, directory: str, name: str) -> None:
    """Copy a file to `format-1/`. An earlier copy stays, because the file may be converted by now."""
    copy = f"{directory}/{BACKUP}/{name.replace('/', '-')}"
    if machine.read_file(copy) is None and (data := machine.read_file(f"{directory}/{name}")) is not None:
        machine.make_dir(f"{directory}/{BACKUP}", mode=0o700)
        machine.write_file(copy, data, mode=0o600)


@contextlib.contextmanager
def _readable(member: MemberFiles, path: str) -> Iterator[None]:
    try:
        yield
    except msgspec.DecodeError as error:
        raise CorruptLogError(
            f"{member.machine.name}: cannot read {path}",
            causes=[error],
            hint="with raftctl 0.1.0, remove this member from the cluster and add it again",
        ) from None
