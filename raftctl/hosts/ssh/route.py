"""Find address, user and keys for an SSH connection.

`ssh -G` evaluates the user's SSH configuration together with the inventory's values, so the result is what ssh would
use. It opens no connection, but it runs the commands of `Match exec`."""

from __future__ import annotations

import getpass
import os
import pwd
import re
import shutil
import socket
import subprocess
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from raftctl.errors import HostError
from raftctl.host_port import join_address
from raftctl.inventory.model import SSH_PORT, SSHAccess

_SECONDS: Final = 30.0
_DEFAULT_KEYS: Final = ("~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519")

_Options = Mapping[str, list[str]]


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """Where to connect, and as whom.

    `alias`: ssh's HostKeyAlias. `names_keys`: `key_files` are not just ssh's defaults. `agent`: its socket, or "".
    `jumps`: the jump hosts, nearest first. `proxy_command`: a program whose input and output are the connection."""

    address: str
    port: int
    user: str
    alias: str
    key_files: tuple[str, ...]
    names_keys: bool
    only_these_keys: bool
    certificates: tuple[str, ...]
    agent: str
    known_hosts: tuple[str, ...]
    jumps: tuple[SSHAccess, ...]
    proxy_command: str

    @property
    def key_name(self) -> str:
        """The host's name in known_hosts."""
        return self.alias or (self.address if self.port == SSH_PORT else f"[{self.address}]:{self.port}")


def resolve(access: SSHAccess) -> Route:
    """Return the route to a host. Raises HostError for an unusable SSH configuration."""
    found = _ask_ssh(access) if shutil.which("ssh") else _without_ssh(access)

    def one(option: str, default: str = "") -> str:
        value = found.get(option, [default])[0]
        return "" if value == "none" else value

    address, port, user, alias = found["hostname"][0], int(one("port")), found["user"][0], one("hostkeyalias")
    here = socket.gethostname()
    tokens = {"%": "%", "h": address, "p": str(port), "r": user, "n": access.host, "k": alias or access.host}
    tokens |= {"d": _home(), "i": str(os.getuid()), "l": here, "L": here.partition(".")[0], "u": _local_user()}

    def expanded(text: str) -> str:
        return re.sub("%(.)", lambda token: tokens.get(token[1], token[0]), text)

    def files(names: Iterable[str]) -> tuple[str, ...]:
        paths = (os.path.expandvars(expanded(name)) for name in names if name not in ("", "none"))
        return tuple(dict.fromkeys(os.path.expanduser(path) for path in paths))  # noqa: PTH111  (it never raises)

    keys = found.get("identityfile", [])
    agent = one("identityagent", "SSH_AUTH_SOCK")
    if agent == "SSH_AUTH_SOCK" or re.fullmatch(r"\$\w+", agent):
        agent = os.environ.get(agent.removeprefix("$"), "")
    # People turn the check of host keys off this way. raftctl always checks them, so it needs the usual file.
    own = [
        "~/.ssh/known_hosts" if names in ("/dev/null", "none") else names
        for names in found.get("userknownhostsfile", ())
    ]
    lists = (*own, *found.get("globalknownhostsfile", ()))
    known = [name for names in lists for name in re.split(r" +(?=[/~%.])", names)]  # ssh prints no quotes
    if f"{_home()}/.ssh/known_hosts" in known:
        known.append("~/.ssh/known_hosts")  # under $HOME, if that is another directory
    return Route(
        address=address,
        port=port,
        user=user,
        alias=alias.lower(),
        key_files=files(keys),
        names_keys=bool(files(keys)) and not set(_DEFAULT_KEYS) <= set(keys),
        only_these_keys=one("identitiesonly") == "yes",
        certificates=files(found.get("certificatefile", ())),
        agent="".join(files([agent])),
        known_hosts=files(known),
        jumps=_jumps(access, one("proxyjump")),
        proxy_command=expanded(one("proxycommand")),
    )


def ssh_command(access: SSHAccess) -> list[str]:
    """Return the command with which a person logs in as raftctl does."""
    config = ["-F", os.path.expanduser(access.config_file)] if access.config_file else []  # noqa: PTH111
    return ["ssh", *config, *(f"-o{name}={value}" for name, value in _own_options(access)), access.host]


def _own_options(access: SSHAccess) -> list[tuple[str, str]]:
    own = {
        "port": str(access.port) if access.port != SSH_PORT else "",
        "user": access.user and f'"{access.user}"',
        "identityfile": access.key_file and f'"{access.key_file}"',
        "proxyjump": access.jump,
        "proxycommand": access.proxy_command,
        "userknownhostsfile": access.known_hosts,
    }
    return [*((name, value) for name, value in own.items() if value), *access.options]


def _ask_ssh(access: SSHAccess, *first: str) -> _Options:
    config = access.config_file and os.path.expanduser(access.config_file)  # noqa: PTH111
    own = Path.home() / ".ssh/config"
    if not config and Path.home() != Path(_home()) and os.access(own, os.R_OK):  # ssh itself ignores $HOME
        config = str(own)
    options = [f"-o{name}={value}" for name, value in _own_options(access)]
    command = ["ssh", "-G", "-T", *(["-F", config] if config else []), *first, *options, "--", access.host]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        hint = "look at `Match exec` and CanonicalizeHostname in the SSH configuration"
        raise HostError(f"{access.host}: `ssh -G` did not finish within {_SECONDS:g} s", hint=hint) from None
    except OSError as error:
        raise HostError(f"{access.host}: cannot run ssh: {error.strerror}") from None
    if b"jumphost loop" in done.stderr and not first:  # `Host *` also matches the jump host itself
        return _ask_ssh(access, "-oproxycommand=none")
    found = defaultdict(list)
    for line in os.fsdecode(done.stdout).splitlines():
        name, _, value = line.partition(" ")
        found[name].append(value)
    if done.returncode != 0 or not {"hostname", "port", "user"} <= found.keys():
        why = " ".join(done.stderr.decode(errors="replace").split())[:300]
        raise HostError(
            f"{access.host}: cannot use the SSH configuration", causes=[why], hint=f"try `ssh -G {access.host}`"
        )
    return dict(found)


def _without_ssh(access: SSHAccess) -> _Options:
    """Return the inventory's values and ssh's defaults, on a machine that has neither ssh nor a configuration."""
    if access.config_file or os.access(Path.home() / ".ssh/config", os.F_OK):
        raise HostError(f"{access.host}: reading the SSH configuration needs ssh", hint="install the OpenSSH client")
    found: dict[str, list[str]] = {}
    for name, value in _own_options(access):
        found.setdefault(name, []).append(value if name == "proxycommand" else value.strip('"'))
    defaults = {
        "hostname": [access.host.lower()],
        "port": [str(SSH_PORT)],
        "user": [_local_user()],
        "identityfile": list(_DEFAULT_KEYS),
        "userknownhostsfile": ["~/.ssh/known_hosts ~/.ssh/known_hosts2"],
        "globalknownhostsfile": ["/etc/ssh/ssh_known_hosts"],
    }
    return defaults | found


def _home() -> str:
    """Return the home directory that ssh uses."""
    try:
        return pwd.getpwuid(os.getuid()).pw_dir
    except KeyError:
        return str(Path.home())


def _local_user() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return str(os.getuid())


def _jumps(access: SSHAccess, written: str) -> tuple[SSHAccess, ...]:
    hops = [_hop(text.strip(), access) for text in written.split(",") if text]
    # `Host *` also matches the jump host itself
    return tuple(hop for hop in hops if (hop.host, hop.port) != (access.host, access.port))


def _hop(text: str, access: SSHAccess) -> SSHAccess:
    """Parse `[user@]host[:port]`, with brackets around an IPv6 address."""
    found = re.fullmatch(r"(?:ssh://)?(?:(.*)@)?(?:\[(.+)\]|([^:]+))(?::([0-9]{1,5}))?", text)
    if found is None:
        raise HostError(f"{access.host}: {text!r} is not a jump host", hint="write [user@]host[:port]")
    user, bracketed, host, port = found.groups("")
    return SSHAccess(
        host=bracketed or host,
        port=int(port or SSH_PORT),
        user=user,
        config_file=access.config_file,
        options=(("port", port),) if port == str(SSH_PORT) else (),
        become=False,
    )


def written_hops(hops: Iterable[SSHAccess]) -> str:
    """Return jump hosts as `ssh -J` takes them."""
    texts = []
    for hop in hops:
        place = join_address(hop.host, hop.port)
        place = place if hop.port != SSH_PORT or hop.options else place.rpartition(":")[0]
        texts.append(f"{hop.user}@{place}" if hop.user else place)
    return ",".join(texts)
