"""Whether this machine can hold a virtual IP. Changes nothing. Standard library only.

The controller reports the obstacles. `doctor` sends this code to a host, which may not have raftctl yet."""

from __future__ import annotations

import contextlib
import itertools
import re
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from raftctl.cluster.settings.vip import Vip, parse_address
from raftctl.hosts import addresses, neighbours, tcp_sockets

INTERFACE, PRIVILEGES, LISTENING = "interface", "privileges", "listening"
_CAPABILITIES: Final = 1 << 12 | 1 << 13  # CAP_NET_ADMIN, CAP_NET_RAW
_PROBES, _PROBE_SECONDS = 3, 0.15
_CONFIG_BYTES_MAX: Final = 1 << 20


def obstacles(vip: Vip, mysql_port: int) -> dict[str, str]:
    """Return what keeps applications from reaching mysqld at the VIP if this machine gets it, by kind."""
    found = {}
    try:
        link = addresses.link_for(vip, addresses.assigned(vip.ip))
        if not link.has_arp:
            found[INTERFACE] = f"the interface {link.name} has no ARP, so the address cannot be announced"
        elif not link.is_up:
            found[INTERFACE] = f"the interface {link.name} is down"
    except OSError as error:
        found[INTERFACE] = error.strerror or str(error)
    effective = re.search(r"CapEff:\s*(\w+)", _text(Path("/proc/self/status")))
    if effective and int(effective[1], 16) & _CAPABILITIES != _CAPABILITIES:
        found[PRIVILEGES] = "raftctl lacks CAP_NET_ADMIN or CAP_NET_RAW"
    with contextlib.suppress(OSError):  # a kernel without sock_diag
        bound = tcp_sockets.listeners(mysql_port)
        if bound and not any(one == vip.ip or (one.is_unspecified and one.version >= vip.ip.version) for one in bound):
            found[LISTENING] = f"mysqld listens only on {', '.join(sorted(map(str, bound)))} (bind_address)"
    return found


def survey(address: str, interface: str, mysql_port: int, member_address: str, *, probes: bool) -> dict[str, Any]:
    """Return the fields of `bootstrap.vip_on_host.Survey`. `probes`: ask the subnet who has the address."""
    vip = Vip(parse_address(address), interface)
    names = {link.ifindex: link for link in addresses.links()}
    present, found = addresses.assigned(vip.ip), obstacles(vip, mysql_port)
    link = None if INTERFACE in found else addresses.link_for(vip, present)
    answers: set[bytes] = set()
    if probes and link is not None and PRIVILEGES not in found:
        for _ in range(_PROBES):
            answers |= neighbours.who_has(link, vip.ip, seconds=_PROBE_SECONDS)
    own = [one for one in present if one.address.ip == vip.ip]
    configs = list(_keepalived_configs())
    named = re.compile(rf"(?im)^[^#!\n]*(?<![\w.:]){re.escape(str(vip.ip))}(?![\w.:])")
    return {
        "obstacles": found,
        "interface": link.name if link else "",
        "present": [f"{one.address} dev {names[one.ifindex].name}" for one in own],
        "expires": all(one.seconds is not None for one in own),
        "is_own": str(vip.ip) in _resolved(member_address),
        "hardware": [link.hardware.hex(":") for link in names.values()],
        "answers": sorted(answer.hex(":") for answer in answers),
        "keepalived_runs": bool(configs),
        "keepalived_has_it": any(not text or named.search(text) for text in configs),
    }


def _resolved(name: str) -> set[str]:
    with contextlib.suppress(OSError):
        return {str(way[4][0]) for way in socket.getaddrinfo(name, None)}
    return set()


def _keepalived_configs() -> Iterator[str]:
    """Yield the configuration of each keepalived of root in this network namespace, "" if it cannot be read."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            if (process / "comm").read_bytes() != b"keepalived\n" or process.stat().st_uid != 0:
                continue
            if (process / "ns/net").readlink() == Path("/proc/self/ns/net").readlink():
                words = (process / "cmdline").read_text(errors="replace").replace("=", "\0").split("\0")
                named = [Path(path) for flag, path in itertools.pairwise(words) if flag in ("-f", "--use-file")]
                yield "\n".join(map(_text, named or Path("/etc/keepalived").rglob("*.conf")))


def _text(path: Path) -> str:
    with contextlib.suppress(OSError):
        if path.is_file():
            with path.open(errors="replace") as file:
                return file.read(_CONFIG_BYTES_MAX)
    return ""
