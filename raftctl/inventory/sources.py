"""Find and read the files of an inventory as Ansible does.

raftctl reads YAML, JSON, INI, directories, `group_vars` and `host_vars` itself: that is fast, needs no Ansible, and
errors can name the line. `raftctl.inventory.ansible` reads the rest."""

from __future__ import annotations

import functools
import json
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from raftctl import presence
from raftctl.errors import UsageError
from raftctl.inventory import ansible
from raftctl.inventory.ansible import HASH_BEHAVIOUR, VARIABLE_DIRECTORIES, VARS_PLUGINS, configured
from raftctl.inventory.fields import mapping
from raftctl.inventory.groups import ClusterFileError, GroupFault, GroupTree
from raftctl.inventory.ini_file import SECTION, IniFile
from raftctl.inventory.limits import FILE_BYTES_MAX
from raftctl.inventory.yaml_file import Repeats, parse_text
from raftctl.text_files import NOT_TEXT, SAVE_AS_UTF8, LimitError, decoded, read_start, within_limit

_YAML: Final = (".yml", ".yaml", ".json")  # in the order in which Ansible looks for them
_NO_SOURCE: Final = re.compile(
    r"\..*|group_vars|host_vars|vars_plugins|.*(~|\.(pyc|pyo|swp|bak|rpm|md|txt|rst|orig|cfg|retry))"
)
_STARTS_LIKE_YAML: Final = re.compile(r"---|%YAML|\{|[^\s=]+\s*:(\s|$)")
_FIRST_LINE: Final = re.compile(r"(?:\s*+[#;][^\r\n]*+)*+\s*+([^\r\n]*)")  # after the comments
_SETTINGS_KEY: Final = re.compile(r"""(?m)(^|[{,])[ \t"']*raftctl\b""")
_ESCAPED_PAIR: Final = re.compile(r"(?i)(?<!\\)\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}")
_DEPTH_MAX: Final = 20  # of directories: a symbolic link may form a loop


def read_inventory(path: Path, *, skips_unreadable: bool = False) -> GroupTree:
    """Read a file or directory, the variables beside it, and Ansible's configuration. Raises UsageError.

    `skips_unreadable`: leave out the files of variables that this user cannot open, such as a vault."""
    defaults = configured()
    behaviour = defaults.pop(HASH_BEHAVIOUR, None)
    defaults.pop(VARS_PLUGINS, None)
    tree = GroupTree(defaults=defaults, merges=behaviour is not None and behaviour.value == "merge")
    is_directory = presence.is_dir(path)
    for source in _files(path, _is_source):
        data = None
        try:
            data = read_start(source, FILE_BYTES_MAX + 1)
            documents, faults = _documents(source, data, tree.groups)
            if faults and is_directory and not _seems_inventory(source, data):
                raise faults[0].error
        except UsageError as error:
            if not is_directory or _seems_inventory(source, data):
                raise
            tree.warnings.append(f"skipped a file that is no inventory: {error}")
            continue
        for document in documents:
            if document is not None or not is_directory:
                tree.add(document, name=str(source))
        tree.faults += faults
    base = path if is_directory else path.parent
    directories = {kind: base / kind for kind in VARIABLE_DIRECTORIES if presence.is_dir(base / kind)}
    tree.finish(functools.partial(_variables, directories, skips_unreadable=skips_unreadable))
    return tree


def _is_source(entry: Path) -> bool:
    return not _NO_SOURCE.fullmatch(entry.name) and (presence.is_dir(entry) or presence.is_file(entry))


def _seems_inventory(path: Path, data: bytes | None) -> bool:
    """Whether an unreadable file in the inventory's directory may hold a cluster. A dump may mention anything.

    `data` is None if the file cannot be opened."""
    if path.suffix in (*_YAML, ".ini"):
        return True
    if data is None:
        return path.suffix != ".sql"
    if len(data) > FILE_BYTES_MAX or path.suffix == ".sql":
        return not path.suffix
    text = decoded(data).lower()
    return "raftctl" in text or "ansible" in text or text.startswith("#!")


def _documents(path: Path, data: bytes, groups: Collection[str]) -> tuple[list[Any], list[GroupFault]]:
    """Return the content of one source. Its first line decides between YAML and INI, if the suffix does not."""
    if path.suffix == ".toml" or (data.startswith((b"#!", b"\x7fELF")) and os.access(path, os.X_OK)):
        return [ansible.listed(path)], []
    text = _text(path, data)
    first = found[1].strip() if (found := _FIRST_LINE.match(text)) else ""
    if not SECTION.fullmatch(first) and (path.suffix in _YAML or not first or _STARTS_LIKE_YAML.match(first)):
        document = _structure(path, text, Repeats.MARKED) if first else None
        is_plugin = isinstance(document, Mapping) and isinstance(document.get("plugin"), str)
        return [ansible.listed(path) if is_plugin else document], []
    file = IniFile(text, name=str(path), known=groups)
    return file.documents, file.faults


def _variables(
    directories: Mapping[str, Path], kind: str, name: str, *, skips_unreadable: bool
) -> Iterator[Mapping[str, Any]]:
    """Yield the content of each file that `group_vars` or `host_vars` (`kind`) has for `name`, if that exists."""
    if (directory := directories.get(kind)) is None:
        return
    if NOT_TEXT in name:
        raise UsageError(f"the name {name} has bytes that are not UTF-8 text", hint=SAVE_AS_UTF8)
    places = (f"{directory}/{name}{suffix}" for suffix in ("", *_YAML))
    found = next((Path(place) for place in places if os.access(place, os.F_OK)), None)
    if found is None and not os.access(directory, os.X_OK):
        raise UsageError(f"cannot read {directory}", hint="run this as a user that may read the directory")
    for path in _files(found, _holds_variables) if found and "/" not in name else ():
        text = ""
        try:
            text = _text(path, read_start(path, FILE_BYTES_MAX + 1))
            repeats = Repeats.MARKED if "raftctl" in text else Repeats.LAST_WINS
            yield mapping(_structure(path, text, repeats), (str(path),))
        except UsageError as error:
            if _SETTINGS_KEY.search(text):
                raise ClusterFileError(error.what, causes=error.causes, hint=error.hint) from None
            if "raftctl" in text or not skips_unreadable:
                raise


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
        entries = sorted(filter(is_wanted, path.iterdir()))
    except OSError as error:  # also for one entry, such as a link into another user's directory
        raise UsageError(f"cannot read {error.filename or path}: {error.strerror}") from None
    for entry in entries:
        yield from _files(entry, is_wanted, depth + 1)


def _text(path: Path, data: bytes) -> str:
    """Return the text of a file with the content `data`, decrypted if need be."""
    within_limit(data, FILE_BYTES_MAX, name=str(path))
    return decoded(ansible.decrypted(path) if data.startswith(b"$ANSIBLE_VAULT") else data)


def _structure(path: Path, text: str, repeats: Repeats) -> Any:
    """Parse YAML or JSON. Ansible accepts more than PyYAML: tabs after a key or value, and all of JSON."""
    if is_json := text.lstrip().startswith("{"):
        text = _ESCAPED_PAIR.sub(lambda pair: json.loads(f'"{pair[0]}"'), text)
    try:
        return parse_text(text, name=str(path), repeats=repeats)
    except UsageError as error:
        if "\t" not in text or isinstance(error, LimitError):
            raise
    tabs = r"\t" if is_json else r"(?m)(?<=[:,])[ \t]+|(?<![ \t])[ \t]++(?=#|\r?$)"
    return parse_text(re.sub(tabs, " ", text), name=str(path), repeats=repeats)
