"""Find out how a running mysqld was started, and which option files it reads."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.script import run_python
from raftctl.hosts.base import Host, python_command
from raftctl.hosts.programs import program_source
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.option_files import Option, of_argument, option, read_arguments, read_options, server_groups
from raftctl.waiting import COMMAND_SECONDS

_READ: Final = program_source("read_option_files")
_ASK: Final = program_source("ask_mysqld")
_REPLACE: Final = program_source("replace_file")
_FATAL: Final = re.compile(
    r"(?<=\[ERROR\] \[MY-0000\d\d\] \[Server\] )unknown (?:variable |option )'-*(?P<name>[^=']+)"
    r"|(?:Error while setting value|Found option without preceding group|Wrong group definition).*"
)


class Startup(msgspec.Struct, frozen=True, kw_only=True):
    """The option files and the command line of a mysqld."""

    places: tuple[str, ...]  # where mysqld looks for option files, in its order
    files: dict[str, bytes]  # those that exist, and all that they include
    directories: dict[str, tuple[str, ...]] = {}  # the names in each `!includedir`, in mysqld's order
    arguments: tuple[str, ...] = ()
    suffix: str = ""  # of option groups
    spare_directory: str = ""  # RPMs create a directory for option files, but do not include it
    free_admin_port: int = 0  # admin_port if nothing listens there, else the next free port
    is_replaced: bool = False  # mysqld's program has changed on disk, so a restart would upgrade the server

    def __repr__(self) -> str:
        return f"Startup({', '.join(self.files)})"  # option files may contain passwords

    def options(self, version: tuple[int, int, int], changed: Mapping[str, bytes] | None = None) -> list[Option]:
        """Return the options in mysqld's order: the last one wins. `changed` has files as they will be."""
        found = self._read(read_options, version, {**self.files, **(changed or {})})
        return found + [of_argument(word) for word in self.arguments if word.startswith("--")]

    def as_arguments(self, version: tuple[int, int, int]) -> list[str]:
        """Return the same options as the DBA has spelt them."""
        found = self._read(read_arguments, version, self.files)
        for word, following in zip(self.arguments, (*self.arguments[1:], "-"), strict=False):
            if word.startswith("--"):
                found.append(word if "=" in word or following.startswith("-") else f"{word}={following}")
        return found

    def _read[T](
        self, reader: Callable[..., Iterable[T]], version: tuple[int, int, int], files: Mapping[str, bytes]
    ) -> list[T]:
        def names(directory: str) -> list[str]:
            inside = f"{directory.rstrip('/')}/"
            return [name for path in files if "/" not in (name := path.removeprefix(inside))]

        groups = server_groups(version, self.suffix)
        return [one for place in self.places for one in reader(place, groups, read=files.get, list_directory=names)]


def read_startup(machine: Host, socket: str, variables: Mapping[str, str]) -> Startup:
    """Look at the mysqld that listens at `socket` and has these global `variables`. Raises HostError."""
    return run_python(machine, _READ, [socket, variables["basedir"], variables["admin_port"]], Startup)


def printed_options(machine: Host, socket: str) -> list[Option]:
    """Ask mysqld's own program which options it would get from its files now. Raises HostError."""
    said = run_python(machine, _ASK, [socket, "--print-defaults"], str).partition("following arguments:")[2]
    return [of_argument(word.strip()) for word in f" {said.strip()}".split(" --")[1:]]


def installed_version(machine: Host, socket: str) -> ServerVersion:
    """Return the version with which the running mysqld would start again. Raises HostError or MySQLError."""
    return ServerVersion.parse(run_python(machine, _ASK, [socket, "--version"], str).partition(" Ver ")[2])


def startup_error(machine: Host, socket: str, variables: Mapping[str, str]) -> str | None:
    """Return why mysqld would not start with its option files as they are now. Raises HostError.

    This check of mysqld ends at the first option of a plugin that INSTALL PLUGIN has installed."""
    found = _FATAL.search(run_python(machine, _ASK, [socket, "--validate-config"], str))
    if found is None or (found["name"] and option(found["name"], None).name in variables):
        return None
    return f"unknown option {found['name']}" if found["name"] else found[0]


def moved_socket(machine: Host, startup: Startup, variables: Mapping[str, str]) -> str | None:
    """Return the unix socket that a restart would give mysqld, if that is another file than now. Raises HostError."""
    named = [one.value for one in startup.options(ServerVersion.parse(variables["version"])) if one.name == "socket"]
    if not named or named[-1] == variables["socket"]:
        return None
    paths = [posixpath.join(variables["datadir"], path) for path in (variables["socket"], named[-1])]
    real = machine.run(["realpath", "--canonicalize-missing", "--", *paths], timeout=COMMAND_SECONDS).stdout
    return named[-1] if len(set(real.splitlines())) > 1 else None


def refused_value(machine: Host, socket: str, values: Mapping[str, str]) -> str | None:
    """Return mysqld's objection if it would not start with one of these values. Raises HostError."""
    options = [f"--loose-{name}={value}" for name, value in values.items()]
    said = run_python(machine, _ASK, [socket, "--validate-config", *options], str)
    errors = (found[0] for found in _FATAL.finditer(said))
    return next((error for error in errors if values.keys() & set(re.findall(r"\w+", error.replace("-", "_")))), None)


def replace_file(machine: Host, path: str, data: bytes | None) -> None:
    """Write an option file atomically, or delete it if `data` is None. Raises HostError.

    An existing file keeps its owner and mode, and a symbolic link stays one."""
    encoded = msgspec.json.encode(data)
    machine.run(python_command(machine.python, _REPLACE, path), data=encoded, timeout=COMMAND_SECONDS)
