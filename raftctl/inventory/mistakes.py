"""Find variables that were meant for raftctl but would have no effect. All other variables belong to somebody else."""

from __future__ import annotations

import difflib
import functools
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftctl.errors import UsageError
from raftctl.inventory.fields import COMMENT_HINT, fault, has_comment
from raftctl.inventory.groups import GroupTree, Origin
from raftctl.inventory.model import ClusterInventory

PLAYBOOK_VARIABLES: Final = ("raftctl_cluster", "raftctl_command")
_OF_THE_CLUSTER: Final = (
    "engine",
    "durability",
    "failover",
    "hooks",
    "monitoring",
    "group",
    "notify",
    "backup",
    "publish",
)
_COMMON_NAMES: Final = (
    "mysql",
    "mysqld",
    "monitoring",
    "hooks",
    "vip",
    "notify",
    "backup",
    "publish",
)  # other roles use them
_CONNECTION: Final = (
    *("ansible_host", "ansible_port", "ansible_user", "ansible_connection", "ansible_become"),
    *("ansible_ssh_host", "ansible_ssh_port", "ansible_ssh_user", "ansible_python_interpreter"),
    *("ansible_private_key_file", "ansible_ssh_private_key_file", "ansible_ssh_common_args"),
)
_NO_TYPO: Final = re.compile(r"ansible_((sftp|scp|winrm|psrp|paramiko)_.*|ssh_(args|extra_args|private_key))")
_PASSWORDS: Final = ("password", "ssh_pass", "ssh_password", "become_password", "become_pass", "sudo_pass")
_UNUSED: Final = {
    **{f"ansible_{name}": "raftctl needs an SSH key, and sudo without a password" for name in _PASSWORDS},
    "ansible_private_key": "name a key file, or add the key to an agent",
    "ansible_ssh_private_key": "name a key file, or add the key to an agent",
    "ansible_ssh_executable": "raftctl has its own SSH client",
}


def is_of_interest(variable: str) -> bool:
    """Whether raftctl uses a host's variable with this name, or may take it for a mistake. Groups have thousands."""
    prefix = variable.lower().replace("raft_ctl", "raftctl").partition("_")[0]
    if variable == "role" or variable.startswith(("ansible_", "raftctl")) or variable.endswith("private_key_file"):
        return True
    return resembles_raftctl(prefix) or _meant_for_the_connection(variable) is not None


def check_names(host: str, variables: Mapping[str, Origin], settings: Collection[str]) -> None:
    """Raise UsageError for a misspelled or misplaced `raftctl`. `settings`: the names of a host's own settings."""
    for variable, origin in variables.items():
        where = (*origin.path, variable)
        if variable == "raftctl":
            if origin.path[-1] == host:
                fault(where, "cannot be set on a host", hint="set it in the vars of a group")
        elif variable.startswith("raftctl"):
            if variable[7] != "_" or variable[8:].startswith(_OF_THE_CLUSTER):
                hint = "write the cluster's settings as one mapping, such as raftctl: {failover: {automatic: false}}"
                what = "a host has no such setting" if variable[7] == "_" else "raftctl's settings start with raftctl_"
                fault(where, f"is not a setting: {what}", hint=hint)
        else:
            prefix, _, rest = variable.lower().replace("raft_ctl", "raftctl").partition("_")
            if rest in settings and resembles_raftctl(prefix):
                fault(where, "is not a setting", hint=f"did you mean raftctl_{rest}?")


def misspelled_clusters(tree: GroupTree, clusters: Collection[str]) -> dict[str, list[str]]:
    """Return warnings for each group that is none of `clusters`, but has a variable whose name is nearly `raftctl`."""
    found: dict[str, list[str]] = {}
    for name in (name for name in tree.groups if name not in clusters):
        for variable in tree.variables_of_group(name):
            if variable != "raftctl" and "_" not in variable[5:] and resembles_raftctl(variable):
                found.setdefault(name, []).append(f"{name} -> vars -> {variable}: did you mean raftctl?")
    return found


@functools.cache  # hundreds of hosts have the same variables
def resembles_raftctl(word: str) -> bool:
    return 5 <= len(word) <= 10 and bool(difflib.get_close_matches(word.lower(), ["raftctl"], cutoff=0.8))


def misplaced(
    cluster: ClusterInventory,
    section: Mapping[str, Any] | None,
    variables: Mapping[str, Origin],
    build: Callable[[Mapping[str, Any]], ClusterInventory],
) -> list[str]:
    """Raise UsageError for settings that stand beside `raftctl:` instead of under it. Return warnings if in doubt.

    `variables` are those that have the name of a setting. One is misplaced if it would be valid in `section` and would
    change the cluster there. `build` makes a cluster from a section."""
    found, warnings = [], []
    for name, origin in variables.items():
        try:
            if name in (section or {}) or (other := build({**(section or {}), name: origin.value})) == cluster:
                continue
        except UsageError:
            continue
        is_default = replace(other, named_settings=cluster.named_settings) == cluster
        if name in _COMMON_NAMES or is_default:
            warnings.append(f"{' -> '.join(origin.path)} -> {name}: is not under `raftctl:`, so raftctl ignores it")
        else:
            found.append(name)
    if found:
        fault(
            variables[found[0]].path,
            f"{' and '.join(found)} must be under `raftctl:`, not beside it",
            hint="indent the settings below `raftctl:`. If such a variable is not meant for raftctl, keep it, "
            "and set the same key under `raftctl:` too",
        )
    return warnings


def without_effect(variables: Mapping[str, Origin]) -> Iterator[str]:
    """Yield a warning for each of a host's variables that looks as if raftctl used it."""
    for name, origin in variables.items():
        if (name.startswith("raftctl_") or name.endswith("private_key_file")) and has_comment(origin.value):
            yield f"{' -> '.join(origin.path)} -> {name}: seems to end in a comment; {COMMENT_HINT}"
        why = _UNUSED.get(name)
        if name == "ansible_become_method" and str(origin.value).rpartition(".")[2] != "sudo":
            why = "raftctl becomes root with sudo"
        elif name in ("ansible_become_user", "ansible_sudo_user") and origin.value != "root":
            why = "raftctl works as root"
        elif name in ("ansible_become_exe", "ansible_sudo_exe") and origin.value != "sudo":
            why = "raftctl runs the program sudo"
        elif name == "role" and origin.value in ("witness", "async"):
            why = "did you mean raftctl_role?"
        elif why is None and name not in _CONNECTION and not _NO_TYPO.fullmatch(name):
            why = _meant_for_the_connection(name)
        if why:
            yield f"{' -> '.join(origin.path)} -> {name}: is not used: {why}"


@functools.cache
def _meant_for_the_connection(name: str) -> str | None:
    if not re.search("an|sib|le_", name.lower()):  # difflib is slow, and two typing errors leave one of these
        return None
    near = difflib.get_close_matches(name.lower(), _CONNECTION, n=1, cutoff=0.9)
    return f"did you mean {near[0]}?" if near else None
