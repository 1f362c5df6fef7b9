"""Read Ansible's SSH variables, so that raftctl connects as playbooks do."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from raftctl.inventory.fields import Fields
from raftctl.inventory.model import SSHAccess

_ARGUMENTS = ("ssh_common_args", "ssh_extra_args")
_OPTIONS_OF_FLAGS = {"-J": "proxyjump", "-F": "configfile"}


def ssh_access(ansible: Fields, host: str) -> SSHAccess:
    """Return the host's SSH settings from its Ansible variables. Raises UsageError.

    The variables may contain ssh options. raftctl uses only these options: `-J`, `ProxyJump`,
    `ProxyCommand`, `UserKnownHostsFile` and `-F`."""
    options: dict[str, str] = {}
    for variable in _ARGUMENTS:
        for name, value in _options(ansible, variable):
            options.setdefault(name, value)
    return SSHAccess(
        host=host,
        port=ansible.port("port", 22),
        user=ansible.text("user", ""),
        key_file=ansible.text("ssh_private_key_file", ""),
        jump=options.get("proxyjump", ""),
        proxy_command=options.get("proxycommand", ""),
        known_hosts=options.get("userknownhostsfile", ""),
        config_file=options.get("configfile", ""),
        become=ansible.boolean("become", True),
    )


def _options(ansible: Fields, variable: str) -> Iterator[tuple[str, str]]:
    """Parse the ssh arguments in an Ansible variable into (lower-case option, value)."""
    try:
        words = iter(shlex.split(ansible.text(variable, "")))
    except ValueError as error:
        ansible.fault(variable, f"is not a list of arguments: {error}")
    for word in words:
        flag, rest = word[:2], word[2:]
        if flag in _OPTIONS_OF_FLAGS:
            yield _OPTIONS_OF_FLAGS[flag], rest or next(words, "")
        elif flag == "-o":
            name, _, value = (rest or next(words, "")).replace("=", " ", 1).partition(" ")
            yield name.lower(), value.strip()
