"""Find address, user and keys for an SSH connection.

The inventory's values come first, then those of the user's SSH configuration."""

from __future__ import annotations

import getpass
import io
from pathlib import Path

import msgspec
import paramiko

from raftctl.errors import HostError
from raftctl.inventory.model import SSHAccess

SYSTEM_CONFIG = "/etc/ssh/ssh_config"
SYSTEM_KNOWN_HOSTS = "/etc/ssh/ssh_known_hosts"
_PORT = 22


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """Where to connect, and as whom.

    `key_name`: the host's name in known_hosts. `jumps`: the jump hosts, nearest first. `proxy_command`: a program whose
    input and output are the connection."""

    address: str
    port: int
    user: str
    key_name: str
    key_files: tuple[str, ...]
    only_these_keys: bool
    known_hosts: tuple[str, ...]
    jumps: tuple[SSHAccess, ...]
    proxy_command: str


def resolve(access: SSHAccess) -> Route:
    """Return the route to a host. Raises HostError for an unusable SSH configuration."""
    config = _read(access)
    try:
        found = config.lookup(access.host)
    except paramiko.ConfigParseError as error:
        raise HostError(f"{access.host}: cannot parse the SSH configuration: {error}") from None
    address, port = found["hostname"], int(found.get("port", _PORT))
    alias = found.get("hostkeyalias", "")
    files = [access.key_file] if access.key_file else list(found.get("identityfile", []))
    proxy = next((option for option in found if option in ("proxyjump", "proxycommand")), "")  # the first one wins
    return Route(
        address=address,
        port=port,
        user=found.get("user", "") or getpass.getuser(),
        key_name=alias or (address if port == _PORT else f"[{address}]:{port}"),
        key_files=tuple(_existing(files)),
        only_these_keys=bool(access.key_file) or found.get("identitiesonly", "no") == "yes",
        known_hosts=_known_hosts(access, found),
        jumps=_jumps(access, found["proxyjump"]) if proxy == "proxyjump" else (),
        proxy_command=found["proxycommand"] or "" if proxy == "proxycommand" else "",
    )


def _read(access: SSHAccess) -> paramiko.SSHConfig:
    """Read the SSH configuration as ssh does.

    `access.config_file` replaces ~/.ssh/config and SYSTEM_CONFIG. The first value of an option wins, so the inventory's
    values are parsed first to override the files."""
    config = paramiko.SSHConfig()
    own = {
        "Port": access.port if access.port != _PORT else "",
        "User": access.user,
        "ProxyJump": access.jump,
        "ProxyCommand": access.proxy_command,
    }
    config.parse(io.StringIO("".join(f"{option} {value}\n" for option, value in own.items() if value)))
    named = [access.config_file] if access.config_file else ["~/.ssh/config", SYSTEM_CONFIG]
    for path in (Path(name).expanduser() for name in named):
        try:
            with path.open() as file:
                config.parse(file)
        except FileNotFoundError:
            if access.config_file:
                raise HostError(f"{access.host}: the SSH configuration file {path} does not exist") from None
        except (OSError, UnicodeDecodeError, paramiko.ConfigParseError) as error:
            raise HostError(f"{access.host}: cannot read {path}: {error}") from None
    return config


def _existing(files: list[str]) -> list[str]:
    paths = [Path(file).expanduser() for file in files]
    return [str(path) for path in paths if path.exists()]


def _known_hosts(access: SSHAccess, found: paramiko.SSHConfigDict) -> tuple[str, ...]:
    users = access.known_hosts or found.get("userknownhostsfile", "") or "~/.ssh/known_hosts ~/.ssh/known_hosts2"
    everybodys = found.get("globalknownhostsfile", SYSTEM_KNOWN_HOSTS)
    return tuple(str(Path(file).expanduser()) for file in [*users.split(), *everybodys.split()])


def _jumps(access: SSHAccess, written: str) -> tuple[SSHAccess, ...]:
    if written.lower() == "none":
        return ()
    hops = [_hop(text.strip(), access.config_file) for text in written.split(",")]
    return tuple(hop for hop in hops if hop.host != access.host)  # `Host *` also matches the jump host itself


def _hop(text: str, config_file: str) -> SSHAccess:
    """Parse `[user@]host[:port]`, with brackets around an IPv6 address."""
    user, _, place = text.rpartition("@")
    host, port = place, _PORT
    if place.startswith("["):
        host, _, rest = place[1:].partition("]")
        port = int(rest.removeprefix(":") or _PORT)
    elif place.count(":") == 1:
        host, _, number = place.partition(":")
        port = int(number)
    return SSHAccess(host=host, port=port, user=user, config_file=config_file, become=False)
