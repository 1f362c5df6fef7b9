"""Read ansible.cfg and Ansible's environment variables, and ask Ansible for what only it can read.

That is dynamic inventories, TOML, and files encrypted with Ansible Vault."""

from __future__ import annotations

import configparser
import json
import os
import re
import shutil
import stat
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftctl import presence
from raftctl.errors import UsageError
from raftctl.inventory.groups import Origin
from raftctl.inventory.limits import FILE_BYTES_MAX
from raftctl.inventory.yaml_file import UnsafeText, VaultText, as_typed
from raftctl.text_files import decoded, read_bytes, read_start

_SECONDS: Final = 60.0  # a dynamic inventory may call a slow cloud API

HASH_BEHAVIOUR: Final = "hash_behaviour"
VARS_PLUGINS: Final = "vars_plugins_enabled"
VARIABLE_DIRECTORIES: Final = ("group_vars", "host_vars")
# The variable that a setting is the default of: (environment variable, section, key).
_SETTINGS: Final = {
    "ansible_user": ("ANSIBLE_REMOTE_USER", "defaults", "remote_user"),
    "ansible_port": ("ANSIBLE_REMOTE_PORT", "defaults", "remote_port"),
    "ansible_private_key_file": ("ANSIBLE_PRIVATE_KEY_FILE", "defaults", "private_key_file"),
    "ansible_ssh_args": ("ANSIBLE_SSH_ARGS", "ssh_connection", "ssh_args"),
    "ansible_ssh_common_args": ("ANSIBLE_SSH_COMMON_ARGS", "ssh_connection", "ssh_common_args"),
    "ansible_ssh_extra_args": ("ANSIBLE_SSH_EXTRA_ARGS", "ssh_connection", "ssh_extra_args"),
    "ansible_python_interpreter": ("ANSIBLE_PYTHON_INTERPRETER", "defaults", "interpreter_python"),
    HASH_BEHAVIOUR: ("ANSIBLE_HASH_BEHAVIOUR", "defaults", "hash_behaviour"),
    VARS_PLUGINS: ("ANSIBLE_VARS_ENABLED", "defaults", "vars_plugins_enabled"),
}


class _ListingError(UsageError):
    """`ansible-inventory` has ended with an error."""


def listed(path: Path) -> dict[str, Any]:
    """Return what `ansible-inventory` finds in `path`, structured like a YAML inventory. Raises UsageError."""
    arguments = ["--inventory", str(path), "--list", "--export"]
    try:
        output = _run("ansible-inventory", arguments, path)
    except _ListingError:
        # One bad file of variables fails the whole list. raftctl reads these files too, and finds whom it concerns.
        if not _can_list_without_variables(path):
            raise
        output = _run("ansible-inventory", arguments, path, _without_variable_files())
    try:
        found = json.loads(output, object_hook=_tagged, parse_float=as_typed)
    except ValueError as error:
        raise UsageError(f"{path}: ansible-inventory printed no JSON", causes=[error]) from None
    variables = found.pop("_meta")["hostvars"]
    groups = {
        name: {
            "vars": group.get("vars"),
            "children": dict.fromkeys(group.get("children", ())),
            "hosts": dict.fromkeys(group.get("hosts", ())),
        }
        for name, group in found.items()
    }
    groups.setdefault("all", {})["hosts"] = variables
    return groups


def _can_list_without_variables(path: Path) -> bool:
    """With `use_vars_plugins`, the plugin `constructed` makes its groups from these files."""
    has_files = any(os.path.lexists(path.parent / name) for name in VARIABLE_DIRECTORIES)
    return has_files and "use_vars_plugins" not in decoded(read_start(path, FILE_BYTES_MAX))


def _without_variable_files() -> dict[str, str]:
    """Return the environment in which Ansible skips `group_vars` and `host_vars`, but no other plugin's variables."""
    enabled = origin.value.split(",") if (origin := configured().get(VARS_PLUGINS)) else []
    others = (name for name in enabled if name.strip(" '\"").rpartition(".")[2] != "host_group_vars")
    return {_SETTINGS[VARS_PLUGINS][0]: ",".join(others)}


def decrypted(path: Path) -> bytes:
    """Return the content of a file that Ansible Vault has encrypted. Raises UsageError."""
    return _run("ansible-vault", ["decrypt", "--output", "-", str(path.absolute())], path)


def _tagged(value: dict[str, Any]) -> Any:
    if "__ansible_unsafe" in value:
        return UnsafeText(value["__ansible_unsafe"])
    return VaultText() if "__ansible_vault" in value else value


def _run(name: str, arguments: list[str], path: Path, environment: Mapping[str, str] | None = None) -> bytes:
    program = shutil.which(name) or shutil.which(name, path=Path(sys.executable).parent)
    if program is None:
        raise UsageError(
            f"{path}: only Ansible can read this file, and there is no {name} on the PATH", hint="install ansible-core"
        )
    try:
        done = subprocess.run(
            [program, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=os.environ
            | {"ANSIBLE_INVENTORY_UNPARSED_FAILED": "true", "ANSIBLE_NOCOLOR": "true", **(environment or {})},
            timeout=_SECONDS,
            check=False,
            start_new_session=name == "ansible-vault",  # with a terminal, it would ask for the password of each file
        )
    except subprocess.TimeoutExpired:
        raise UsageError(f"{path}: {name} did not finish within {_SECONDS:g} s") from None
    if done.returncode == 0:
        return done.stdout
    if name == "ansible-vault":
        raise UsageError(
            f"{path} is encrypted with Ansible Vault, and Ansible has no password that opens it",
            hint="set ANSIBLE_VAULT_PASSWORD_FILE, or vault_password_file in ansible.cfg",
        )
    raise _ListingError(
        f"Ansible cannot read {path}",
        causes=[_reason(done.stderr.decode(errors="replace"))],
        hint=f"try `{name} -i {path} --list`. If a file is encrypted, set ANSIBLE_VAULT_PASSWORD_FILE",
    )


def _reason(stderr: str) -> str:
    """Return Ansible's first warning or error. Later messages only follow from it."""
    found = re.search(r"(?m)^(?:\[(?:ERROR|WARNING)\]:|ERROR!) *(.+)", stderr)
    return found[1] if found else " ".join(stderr.split())[-200:]


def configured() -> dict[str, Origin]:
    """Return the defaults of the inventory's variables, HASH_BEHAVIOUR and VARS_PLUGINS. Raises UsageError."""
    parser = configparser.ConfigParser(inline_comment_prefixes=(";",), interpolation=None, strict=False)
    if (path := _find()) is not None:
        try:
            parser.read_string(decoded(read_bytes(path, FILE_BYTES_MAX)), str(path))
        except configparser.Error as error:  # its text would quote the line, which may hold a secret
            hint = "`ansible-config dump` shows where"
            raise UsageError(f"{path} is not a valid INI file ({type(error).__name__})", hint=hint) from None
    found = {}
    for variable, (environment, section, key) in _SETTINGS.items():
        if environment in os.environ:
            found[variable] = Origin(os.environ[environment], (f"${environment}",))
        elif value := parser.get(section, key, fallback=""):
            is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
            found[variable] = Origin(value[1:-1] if is_quoted else value, (str(path), key))
    return found


def _find() -> Path | None:
    """Return the first file in Ansible's order. Like Ansible, skip a working directory that everybody can write."""
    here = Path("ansible.cfg")
    paths = [here, Path("~/.ansible.cfg").expanduser(), Path("/etc/ansible/ansible.cfg")]
    if named := os.environ.get("ANSIBLE_CONFIG"):
        paths[:0] = [Path(named).expanduser(), Path(named, here).expanduser()]
    for path in paths:
        usable = os.access(path, os.R_OK) and presence.is_file(path)
        if usable and (path is not here or (is_safe(path) and not path.parent.stat().st_mode & stat.S_IWOTH)):
            return path
    return None


def is_safe(path: Path) -> bool:
    """Whether the file is safe to use. Always true unless this process runs as root.

    An inventory can name commands, such as a ProxyCommand, which would run as root. The file is safe if only root and
    the user who called sudo can change the file and its directory. Raises OSError."""
    users, groups = ({0, int(os.environ.get(name) or 0)} for name in ("SUDO_UID", "SUDO_GID"))
    return os.geteuid() != 0 or all(
        found.st_uid in users
        and not found.st_mode & stat.S_IWOTH
        and (found.st_gid in groups or not found.st_mode & stat.S_IWGRP)
        for found in (path.parent.stat(), path.stat())
    )
