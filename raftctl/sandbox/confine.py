"""Rewrite a DBA's options so that a sandbox mysqld stays away from the real server. No I/O.

The real server may run on this machine, so no path or address of its option file may stay in force.
Files that mysqld writes move into the member's directory. Files that it only reads, and addresses, are left out."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.mysql.option_files import Option, quoted, read_options, server_groups
from raftctl.mysql.own_options import ADDRESSES, DIRECTORIES, INPUTS, OF_THE_PROCESS

FILES: Final = "files"  # in the member's directory: stands for / of the real server

_FILES: Final = re.compile(r"\w+_(file|path|index|data)|log_bin|relay_log|log_tc|log_isam")
_TEXTS: Final = re.compile(r"init_connect|init_replica|ft_boolean_syntax|replicate_\w+|\w+_(password|pwd)")
_SEPARATORS: Final = {"tmpdir": ":", "innodb_directories": ";"}
# If the sandbox leaves out the DBA's keys, mysqld must generate its own.
_GENERATES: Final = {
    "auto_generate_certs": "ssl_cert",
    "caching_sha2_password_auto_generate_rsa_keys": "caching_sha2_password_private_key_path",
    "sha256_password_auto_generate_rsa_keys": "sha256_password_private_key_path",
}
# The options that shape a new data directory, with the values of the cached one.
_AT_INITIALIZE: Final = {
    "lower_case_table_names": ("0",),
    "innodb_page_size": ("16384", "16k"),
    "innodb_data_file_path": ("ibdata1:12m:autoextend",),
    "innodb_data_home_dir": ("", ".", "./"),
    "innodb_log_group_home_dir": (".", "./"),
    "innodb_undo_directory": (".", "./"),
    "innodb_doublewrite_dir": (".", "./"),
    "innodb_checksum_algorithm": ("crc32", "strict_crc32"),
    "innodb_sys_tablespace_encrypt": ("0", "off"),
    "default_authentication_plugin": ("caching_sha2_password",),
    "authentication_policy": ("*,,",),
    "default_password_lifetime": ("0",),  # root's password is as old as the cache
    **dict.fromkeys(_GENERATES, ("1", "on")),
}
_NEEDED_BY_THOSE: Final = re.compile(r"early_plugin_load|keyring_\w+|mysql_native_password")


class Confined(NamedTuple):
    """The option files of one member.

    `values`: what they set. `directories` must exist before mysqld starts.
    `initialize`: the lines for `mysqld --initialize`; none if the cached data directory will do."""

    texts: list[str]
    values: dict[str, str]
    directories: set[Path]
    initialize: list[str]


def server_options(text: str, version: tuple[int, int, int]) -> list[Option]:
    """Return the options in `text` that this version of mysqld reads. Includes are not followed."""
    read = {"": text.encode()}.get
    return list(read_options("", server_groups(version), read=read, list_directory=lambda _: ()))


def confine(
    texts: Sequence[str], version: tuple[int, int, int], *, home: Path, datadir: Path, address: str, port: int
) -> Confined:
    """Rewrite the option files of the member whose directory is `home`. Other options keep their spelling."""
    files = [server_options(text, version) for text in texts]
    given = {option.name: option.value for options in files for option in options}
    mover = _Mover(given.get("datadir") or "/var/lib/mysql", home, datadir)
    own = {"admin_address": "127.0.0.1", "report_host": address, "report_port": str(port)}
    copies, values, kept = [], {}, []
    for text, options in zip(texts, files, strict=True):
        source, lines = text.split("\n"), ["[mysqld]"]
        for option in options:
            line = source[option.line - 1].strip()
            if option.name in own:
                value = option.value and own[option.name]
            elif _is_left_out(option) or given.get(_GENERATES.get(option.name, "")):
                lines.append(f"# left out by the sandbox: {line}")
                continue
            else:
                value = mover.moved(option)
            if value != option.value:
                lines.append(f"# changed by the sandbox: {line}")
                line = f"{re.split('[=#]', line)[0].strip()} = {quoted(value)}"
            lines.append(line)
            values[option.name] = value
            kept.append((option.name, line))
        copies.append("\n".join(lines) + "\n")
    initialize = []
    if any(
        values[name].lower() not in cached and values[name] != str(datadir)
        for name, cached in _AT_INITIALIZE.items()
        if name in values
    ):  # not all lines: --initialize loads no plugins, and would refuse their options
        initialize = [line for name, line in kept if name in _AT_INITIALIZE or _NEEDED_BY_THOSE.fullmatch(name)]
    return Confined(copies, values, mover.directories, initialize)


def _is_left_out(option: Option) -> bool:
    if INPUTS.fullmatch(option.name):
        return option.value != ""  # an empty value turns something off
    return bool(OF_THE_PROCESS.fullmatch(option.name) or ADDRESSES.fullmatch(option.name))


class _Mover:
    """Moves paths into the member's directory. What lies outside the real data directory stays outside the new one."""

    def __init__(self, real_datadir: str, home: Path, datadir: Path) -> None:
        self._real_datadir = _absolute("/", real_datadir)
        self._home, self._datadir = home, datadir
        self.directories: set[Path] = set()

    def moved(self, option: Option) -> str:
        """Return the option's value in the sandbox."""
        name, value = option.name, option.value
        if not value or _TEXTS.fullmatch(name) or (name, value.upper()) == ("secure_file_priv", "NULL"):
            return value
        if name in ("innodb_data_file_path", "innodb_temp_data_file_path", "innodb_buffer_pool_filename"):
            return ";".join(map(_innodb_file, value.split(";")))
        if name == "innodb_redo_log_archive_dirs":
            pairs = (part.partition(":") for part in value.split(";") if part)
            return ";".join(f"{label}:{self._directory(path)}" for label, _, path in pairs)
        if separator := _SEPARATORS.get(name):
            return separator.join(self._directory(part) for part in value.split(separator) if part)
        if DIRECTORIES.fullmatch(name):
            return self._directory(value)
        # The second test is for the options of plugins and forks, whatever their names.
        if ("/" in value and _FILES.fullmatch(name)) or re.search(r"^[/~]|(^|/)\.\./", value):
            parent, base = posixpath.split(_absolute(self._real_datadir, value))
            return f"{self._directory(parent)}/{base}"
        return value

    def _directory(self, path: str) -> str:
        real = _absolute(self._real_datadir, path)
        if real == self._real_datadir:
            return str(self._datadir)
        moved = self._home / FILES / real.lstrip("/")
        self.directories.add(moved)
        return str(moved)


def _absolute(base: str, path: str) -> str:
    return "/" + posixpath.normpath(posixpath.join(base, path)).lstrip("/")


def _innodb_file(entry: str) -> str:
    """Turn `/disk/ibdata1:1G` into `disk_ibdata1:1G`, and a raw partition into a file."""
    path, colon, size = entry.partition(":")
    name = "_".join(part for part in path.lstrip("~").split("/") if part not in ("", ".", ".."))
    return name + colon + re.sub(r"(new)?raw$", "", size)
