"""Read an inventory as Ansible does.

raftctl reads a plain YAML file itself: that is fast, needs no Ansible, and errors can name the line.
`ansible-inventory` reads everything else: INI files, directories, `group_vars` and `host_vars`, dynamic inventories and
encrypted files."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftctl.errors import UsageError
from raftctl.inventory.yaml_file import VaultText, parse_yaml, read_bytes

PROGRAM: Final = "ansible-inventory"
_SECONDS: Final = 60.0  # a dynamic inventory may call a slow cloud API
_PLAIN: Final = (".yaml", ".yml")
_VARIABLES: Final = ("group_vars", "host_vars")
_NOT_PLAIN: Final = re.compile(rb"\A\$ANSIBLE_VAULT|^plugin:", re.MULTILINE)


def read_inventory(path: Path) -> Any:
    """Return the parsed inventory, structured like Ansible's YAML format. Raises UsageError."""
    data = b"" if path.is_dir() else read_bytes(path)
    has_variables = any((path.parent / name).is_dir() for name in _VARIABLES)
    if path.suffix in _PLAIN and not has_variables and _NOT_PLAIN.search(data) is None:
        return parse_yaml(data, name=str(path))
    return _document(json.loads(_ask_ansible(path), object_hook=_encrypted))


def _document(listed: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the output of `ansible-inventory --list --export`, which keeps the hosts' variables under `_meta`."""
    groups = {
        name: {
            "vars": group.get("vars"),
            "children": dict.fromkeys(group.get("children", ())),
            "hosts": dict.fromkeys(group.get("hosts", ())),
        }
        for name, group in listed.items()
        if name != "_meta"
    }
    groups.setdefault("all", {})["hosts"] = listed["_meta"]["hostvars"]
    return groups


def _encrypted(value: dict[str, Any]) -> Any:
    return VaultText() if "__ansible_vault" in value else value


def _ask_ansible(path: Path) -> bytes:
    program = shutil.which(PROGRAM)
    if program is None:
        raise UsageError(
            f"{path}: only Ansible can read this inventory, and there is no {PROGRAM} on the PATH",
            hint="install ansible-core, or use one plain YAML file without group_vars or host_vars beside it",
        )
    command = [program, "--inventory", str(path), "--list", "--export"]
    environment = os.environ | {"ANSIBLE_INVENTORY_UNPARSED_FAILED": "true", "ANSIBLE_NOCOLOR": "true"}
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, env=environment, timeout=_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        raise UsageError(f"{path}: {PROGRAM} did not finish within {_SECONDS:g} s") from None
    if done.returncode != 0:
        raise UsageError(
            f"Ansible cannot read {path}: {_reason(done.stderr.decode(errors='replace'))}",
            hint=f"try `{PROGRAM} -i {path} --list`. If a file is encrypted, set ANSIBLE_VAULT_PASSWORD_FILE",
        )
    return done.stdout


def _reason(stderr: str) -> str:
    """Return Ansible's first warning or error. Later messages only follow from it.

    Exception: skip the message of the `auto` plugin. That message comes first, but never says what is wrong."""
    found = re.search(r"(?m)^(?:\[(?:ERROR|WARNING)\]:|ERROR!) *(?!.*'auto' plugin)(.+)", stderr)
    return found[1] if found else " ".join(stderr.split())[-200:]
