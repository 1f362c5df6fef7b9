"""Find and read the files of an inventory as Ansible does.

raftctl reads YAML, JSON, INI, directories, `group_vars` and `host_vars` itself: that is fast, needs no Ansible, and
errors can name the line. `raftctl.inventory.ansible` reads the rest."""

from __future__ import annotations

import ast
import codecs
import contextlib
import functools
import json
import os
import re
import shlex
import warnings
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from raftctl import presence
from raftctl.errors import UsageError
from raftctl.inventory import ansible
from raftctl.inventory.ansible import HASH_BEHAVIOUR, configured
from raftctl.inventory.fields import mapping
from raftctl.inventory.groups import ClusterFileError, GroupTree, OtherFileError
from raftctl.inventory.yaml_file import parse_yaml, read_bytes

_YAML: Final = (".yml", ".yaml", ".json")  # in the order in which Ansible looks for them
_NO_SOURCE: Final = re.compile(
    r"\..*|group_vars|host_vars|vars_plugins|.*(~|\.(pyc|pyo|swp|bak|rpm|md|txt|rst|orig|cfg|retry))"
)
_STARTS_LIKE_YAML: Final = re.compile(r"---|%YAML|\{|[^\s=]+\s*:(\s|$)")
_SETTINGS_KEY: Final = re.compile(rb"""(?m)^[\s{"']*raftctl\b""")
_DEPTH_MAX: Final = 20  # of directories: a symbolic link may form a loop

_INI_SECTION: Final = re.compile(r"\[([^:\]\s]+)(?::(\w+))?\]\s*(?:[#;].*)?")
_INI_CHILD: Final = re.compile(r"([^:\]\s]+)\s*(?:[#;].*)?")
_INI_HINT: Final = "sections are [GROUP], [GROUP:vars] and [GROUP:children]; write variables as name=value"


def read_inventory(path: Path, *, skips_unreadable: bool = False) -> GroupTree:
    """Read a file or directory, the variables beside it, and Ansible's configuration. Raises UsageError.

    `skips_unreadable`: leave out the files of variables that this user cannot open, such as a vault."""
    defaults = configured()
    behaviour = defaults.pop(HASH_BEHAVIOUR, None)
    tree = GroupTree(defaults=defaults, merges=behaviour is not None and behaviour.value == "merge")
    is_directory = presence.is_dir(path)
    for source in _files(path, _is_source):
        data = read_bytes(source)
        try:
            documents = _documents(source, data, frozenset(tree.groups))
        except UsageError as error:
            if not is_directory or source.suffix in (*_YAML, ".ini") or re.search(rb"(?i)raftctl|ansible|^#!", data):
                raise
            tree.warnings.append(f"skipped a file that is no inventory: {error}")
            continue
        for document in documents:
            if document is not None or not is_directory:
                tree.add(document, name=str(source))
    base = path if is_directory else path.parent
    directories = {kind: base / kind for kind in ("group_vars", "host_vars") if presence.is_dir(base / kind)}
    tree.finish(functools.partial(_variables, directories, skips_unreadable=skips_unreadable))
    return tree


def _is_source(entry: Path) -> bool:
    return not _NO_SOURCE.fullmatch(entry.name) and (presence.is_dir(entry) or presence.is_file(entry))


def _documents(path: Path, data: bytes, groups: frozenset[str]) -> list[Any]:
    """Return the content of one source. Its first line decides between YAML and INI, if the suffix does not."""
    if path.suffix == ".toml" or (data.startswith((b"#!", b"\x7fELF")) and os.access(path, os.X_OK)):
        return [ansible.listed(path)]
    data = _plain(path, data)
    text = data.decode(errors="replace")
    first = next((line for line in map(str.strip, text.splitlines()) if line and line[0] not in "#;"), "")
    if not _INI_SECTION.fullmatch(first) and (path.suffix in _YAML or not first or _STARTS_LIKE_YAML.match(first)):
        document = _structure(path, data) if first else None
        is_plugin = isinstance(document, Mapping) and isinstance(document.get("plugin"), str)
        return [ansible.listed(path) if is_plugin else document]
    return _parse_ini(text, name=str(path), known=groups)


def _variables(
    directories: Mapping[str, Path], kind: str, name: str, *, skips_unreadable: bool
) -> Iterator[Mapping[str, Any]]:
    """Yield the content of each file that `group_vars` or `host_vars` (`kind`) has for `name`, if that exists."""
    if (directory := directories.get(kind)) is None:
        return
    places = (f"{directory}/{name}{suffix}" for suffix in ("", *_YAML))
    found = next((Path(place) for place in places if os.access(place, os.F_OK)), None)
    if found is None and not os.access(directory, os.X_OK):
        raise UsageError(f"cannot read {directory}", hint="run this as a user that may read the directory")
    for path in _files(found, _holds_variables) if found and "/" not in name else ():
        data = b""
        try:
            data = _plain(path, read_bytes(path))
            yield mapping(_structure(path, data, repeats=b"raftctl" not in data), (str(path),))
        except UsageError as error:
            if _SETTINGS_KEY.search(data):
                raise ClusterFileError(error.what, causes=error.causes, hint=error.hint) from None
            if b"raftctl" in data:
                raise
            if not skips_unreadable:
                raise OtherFileError(error.what, causes=error.causes, hint=error.hint) from None


def _holds_variables(entry: Path) -> bool:
    if entry.name.startswith(".") or entry.name.endswith("~"):
        return False
    return (presence.is_dir(entry) and not entry.suffix) or (presence.is_file(entry) and entry.suffix in ("", *_YAML))


def _files(path: Path, is_wanted: Callable[[Path], bool], depth: int = 0) -> Iterator[Path]:
    """Yield `path`, or if it is a directory, the wanted files in it and in its wanted directories."""
    if not presence.is_dir(path):
        yield path
        return
    if depth > _DEPTH_MAX:
        raise UsageError(f"{path} is nested too deeply", hint="look for a symbolic link that forms a loop")
    try:
        entries = sorted(path.iterdir())
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}") from None
    for entry in filter(is_wanted, entries):
        yield from _files(entry, is_wanted, depth + 1)


def _plain(path: Path, data: bytes) -> bytes:
    """Return a file's content decrypted, in UTF-8, and without a byte order mark."""
    if data.startswith(b"$ANSIBLE_VAULT"):
        data = ansible.decrypted(path)
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", errors="replace").encode()
    # Whole lines of comment may have any encoding.
    return re.sub(
        rb"(?m)^[ \t]*[#;].*",
        lambda line: line[0].decode(errors="replace").encode(),
        data.removeprefix(codecs.BOM_UTF8),
    )


def _structure(path: Path, data: bytes, *, repeats: bool = False) -> Any:
    """Parse YAML or JSON. Unlike PyYAML's parser, Ansible accepts tabs in JSON, and after a key or value."""
    parse = functools.partial(parse_yaml, name=str(path), repeats=repeats)
    try:
        return parse(data)
    except UsageError:
        if b"\t" not in data:
            raise
        with contextlib.suppress(ValueError, RecursionError):
            json.loads(data)
            return parse(data.replace(b"\t", b" "))
        return parse(re.sub(rb"(?m)(?<=[:,])[ \t]+|[ \t]+(?=#|\r?$)", b" ", data))


# --- the INI format -----------------------------------------------------------------------------------


def _parse_ini(text: str, *, name: str, known: frozenset[str] = frozenset()) -> list[dict[str, Any]]:
    """Return one document for each line, structured like a YAML inventory. Raises UsageError.

    `name` is the file name for errors. `known`: the groups that earlier files have defined."""
    documents: list[dict[str, Any]] = []
    group, kind = "ungrouped", "hosts"
    defined = {"all", "ungrouped", *known}
    used: dict[str, int] = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
        if not line or line[0] in "#;":
            continue
        body: dict[str, Any] = {}
        try:
            if section := _INI_SECTION.fullmatch(line):
                group, kind = section[1], section[2] or "hosts"
                if kind not in ("hosts", "vars", "children"):
                    raise ValueError(f"there is no section of the kind :{kind}")
                if kind == "vars":
                    used.setdefault(group, number)
                else:
                    defined.add(group)
            else:
                body[kind] = _entry(kind, line)
                used |= {child: number for child in body.get("children", ()) if child not in used}
        except ValueError as error:
            raise UsageError(f"{name}: line {number}: {error}", hint=_INI_HINT) from None
        documents.append({group: body})
    for group, number in used.items():
        if group not in defined:
            hint = f"correct the name, or add a section [{group}]"
            raise UsageError(f"{name}: line {number}: there is no group {group}", hint=hint)
    return documents


def _entry(kind: str, line: str) -> dict[str, Any]:
    """Read a line of a section. Raises ValueError, without the line's text: that may hold a password."""
    if line.startswith("[") and re.fullmatch(r"\[[^]]*\]?", line):
        raise ValueError("this is no valid section: it must have both brackets, and no spaces")
    if kind == "vars":
        return dict([_assignment(line)])
    if kind == "children":
        if (child := _INI_CHILD.fullmatch(line)) is None:
            raise ValueError("expected the name of a group")
        return {child[1]: None}
    host, *words = shlex.split(line, comments=True)
    if "=" in host:
        raise ValueError("expected a host. A variable belongs on its host's line, or in a section [GROUP:vars]")
    comment = next((at for at, word in enumerate(words) if word.startswith(";")), None)
    return {host: dict(map(_assignment, words[:comment]))}


def _assignment(text: str) -> tuple[str, Any]:
    """Read `name=value`. As in Ansible, a value is a Python literal if it can be one, and otherwise text."""
    name, equals, value = map(str.strip, text.partition("="))
    if not equals or not name:
        raise ValueError("expected name=value. On a host's line, put values with spaces in quotes")
    try:
        with warnings.catch_warnings(action="ignore"):
            return name, ast.literal_eval(value)
    except ValueError, SyntaxError, TypeError, MemoryError, RecursionError:
        return name, value
