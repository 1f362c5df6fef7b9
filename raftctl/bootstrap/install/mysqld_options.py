"""Build raftctl's option file, and make sure that mysqld reads it after the DBA's options. No I/O."""

from __future__ import annotations

import posixpath
import re
import zlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final

from raftctl.bootstrap.checks.startup import Startup
from raftctl.errors import RefusedError
from raftctl.mysql.option_files import Option, quoted
from raftctl.mysql.requirements.access import is_loopback_only
from raftctl.mysql.server_config import Setting, render

FILE_NAME: Final = "zz-raftctl.cnf"  # mysqld reads the files of a directory in alphabetical order; the last value wins
_HEADER: Final = "# `raftctl bootstrap` writes this file and overwrites changes. mysqld reads it last.\n"
OWN_PART: Final = b"\n# Only raftctl needs the rest. Uninstalling removes it.\n"
_INCLUDE_NOTE: Final = "# raftctl's settings; keep this at the end"
_ALL: Final = ("*", "0.0.0.0", "::")  # noqa: S104
_FORMER_NAME: Final = re.compile(rb"(rpl[-_]semi[-_]sync[-_]|semisync_)(master|slave)([-_a-z]*)", re.IGNORECASE)
_SWITCHES: Final = {"1": "ON", "TRUE": "ON", "0": "OFF", "FALSE": "OFF"}


def is_own(option: Option) -> bool:
    return posixpath.basename(option.path) == FILE_NAME


def same(first: str, second: str) -> bool:
    """Whether MySQL takes both for the same value."""
    return _SWITCHES.get(first.upper(), first.upper()) == _SWITCHES.get(second.upper(), second.upper())


def server_id(cluster_id: str, member: str) -> int:
    """Derive a server_id from the cluster's id and the member's name."""
    return zlib.crc32(f"{cluster_id}/{member}".encode()) or 1


def option_file(settings: Iterable[Setting]) -> bytes:
    """Return the content of raftctl's file. The settings that outlive raftctl come first."""
    lines = [setting._replace(value=quoted(setting.value)) for setting in settings]
    lasting, own = render(line for line in lines if line.outlives), render(line for line in lines if not line.outlives)
    return (_HEADER + lasting).encode() + OWN_PART + own.encode()


def bound_address(file: bytes) -> str:
    """Return the option file's bind_address. "" if it is unset, a wildcard or only loopback."""
    lines = [line.partition("=") for line in file.decode(errors="replace").splitlines()]
    bound = "".join(value.strip() for name, _, value in lines if name.strip() == "bind_address")
    return "" if bound in ("", *_ALL) or is_loopback_only(bound) else bound


def plan_files(startup: Startup, version: tuple[int, int, int], settings: Sequence[Setting]) -> dict[str, bytes]:
    """Return, by path, the files with which mysqld starts with `settings`. raftctl's own file comes first.

    Raises RefusedError if no option file can give mysqld these settings."""
    options = startup.options(version)
    if not startup.places:
        hint = "put its options into a file, and start it with --defaults-file"
        raise RefusedError("mysqld was started with --no-defaults", reason="no-option-file", hint=hint)
    content, renamed = option_file(settings), _with_current_plugins(startup, options)
    existing = [option.path for option in options if is_own(option)][-1:]
    for path in existing or [posixpath.join(directory, FILE_NAME) for directory in reversed(startup.directories)]:
        if not overridden(settings, startup.options(version, files := {path: content} | renamed)):
            return files
    last = _last_place(startup, version)
    is_spare = last == "/etc/my.cnf" and startup.spare_directory not in {
        "",
        *map(posixpath.normpath, startup.directories),
    }
    path = (existing or [posixpath.join(startup.spare_directory if is_spare else posixpath.dirname(last), FILE_NAME)])[
        0
    ]
    text = without_include(renamed.get(last, startup.files.get(last, b"")), path)
    files = {path: content} | renamed | {last: text + include_lines(path)}
    if names := overridden(settings, startup.options(version, files)):
        what = f"mysqld's command line sets {', '.join(names)}, so raftctl's option file cannot"
        hint = "move these options from the systemd unit to an option file, and restart mysqld"
        raise RefusedError(what, reason="settings-overridden", hint=hint)
    return files


def overridden(settings: Iterable[Setting], options: Sequence[Option]) -> list[str]:
    """Return the names of the `settings` that a mysqld with these `options` does not get."""
    values = {option.name: option.value for option in options}
    loaded: set[str] = set()
    for option in options:
        if option.name == "plugin_load":  # it replaces the list
            loaded.clear()
        if option.name in ("plugin_load", "plugin_load_add"):
            loaded.update(re.split("[;=:]", option.value))

    def is_in_force(setting: Setting) -> bool:
        if setting.name == "plugin_load_add":
            return setting.value in loaded
        return setting.variable in values and same(values[setting.variable], setting.value)

    return list(dict.fromkeys(setting.variable for setting in settings if not is_in_force(setting)))


def ignored_log_names(options: Sequence[Option], datadir: str) -> Iterator[tuple[str, str]]:
    """Yield what to tell the DBA, and what to do, if raftctl's file overrides the DBA's new name for a log."""

    def place(value: str) -> str:
        return posixpath.splitext(posixpath.normpath(posixpath.join(datadir, value)))[0]  # mysqld drops an extension

    for name in ("log_bin", "relay_log"):
        named = [option for option in options if option.name == name and option.value not in ("", "ON", "OFF")]
        theirs = [option for option in named if not is_own(option)]
        if theirs and is_own(named[-1]) and place(theirs[-1].value) != place(named[-1].value):
            what = (
                f"{name} = {theirs[-1].value} in {theirs[-1].path} is ignored: {FILE_NAME} keeps {named[-1].value}, "
                "because mysqld would not find its logs under another name"
            )
            yield what, "remove that line, or move the logs as docs/operate/operations.md describes"


def without_include(text: bytes, path: str) -> bytes:
    """Return a DBA's option file without the lines that include raftctl's file at `path`."""
    return text.replace(include_lines(path), b"")


def include_lines(path: str) -> bytes:
    return f"\n{_INCLUDE_NOTE}\n!include {path}\n".encode()


def _last_place(startup: Startup, version: tuple[int, int, int]) -> str:
    """Return the last of mysqld's option files that gives it an option."""
    used = [place for place in startup.places if Startup(places=(place,), files=startup.files).options(version)]
    return (used or [place for place in startup.places if place in startup.files][:1] or startup.places[:1])[-1]


def _with_current_plugins(startup: Startup, options: Collection[Option]) -> dict[str, bytes]:
    """Return the DBA's files that name the old semi-sync plugins, with the new names.

    mysqld does not start with an option of a plugin that is not loaded, and no later file can remove an option."""
    files: dict[str, bytes] = {}
    for option in options:
        if option.path and option.name.startswith(("rpl_semi_sync_", "plugin_load")):
            lines = files.get(option.path, startup.files[option.path]).split(b"\n")
            lines[option.line - 1] = _FORMER_NAME.sub(_renamed, lines[option.line - 1])
            files[option.path] = b"\n".join(lines)
    return {path: text for path, text in files.items() if text != startup.files[path]}


def _renamed(match: re.Match[bytes]) -> bytes:
    return match[0].lower().replace(b"master", b"source").replace(b"slave", b"replica")
