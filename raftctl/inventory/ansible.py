"""Ask Ansible for what only it can read: dynamic inventories, TOML, and files encrypted with Ansible Vault."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

from raftctl.errors import UsageError
from raftctl.inventory.yaml_file import UnsafeText, VaultText

_SECONDS: Final = 60.0  # a dynamic inventory may call a slow cloud API


def listed(path: Path) -> dict[str, Any]:
    """Return what `ansible-inventory` finds in `path`, structured like a YAML inventory. Raises UsageError."""
    output = _run("ansible-inventory", ["--inventory", str(path), "--list", "--export"], path)
    try:
        found = json.loads(output, object_hook=_tagged)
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


def decrypted(path: Path) -> bytes:
    """Return the content of a file that Ansible Vault has encrypted. Raises UsageError."""
    return _run("ansible-vault", ["decrypt", "--output", "-", str(path.absolute())], path)


def _tagged(value: dict[str, Any]) -> Any:
    if "__ansible_unsafe" in value:
        return UnsafeText(value["__ansible_unsafe"])
    return VaultText() if "__ansible_vault" in value else value


def _run(name: str, arguments: list[str], path: Path) -> bytes:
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
            env=os.environ | {"ANSIBLE_INVENTORY_UNPARSED_FAILED": "true", "ANSIBLE_NOCOLOR": "true"},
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
    raise UsageError(
        f"Ansible cannot read {path}",
        causes=[_reason(done.stderr.decode(errors="replace"))],
        hint=f"try `{name} -i {path} --list`. If a file is encrypted, set ANSIBLE_VAULT_PASSWORD_FILE",
    )


def _reason(stderr: str) -> str:
    """Return Ansible's first warning or error. Later messages only follow from it."""
    found = re.search(r"(?m)^(?:\[(?:ERROR|WARNING)\]:|ERROR!) *(.+)", stderr)
    return found[1] if found else " ".join(stderr.split())[-200:]
