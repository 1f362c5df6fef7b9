"""Write HAProxy's configuration for a cluster. `raftctl.lua` finds its sections by their names."""

from __future__ import annotations

import dataclasses
import hashlib
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftctl.cluster.names import is_valid
from raftctl.cluster.settings.zones import by_zone
from raftctl.errors import UsageError
from raftctl.host_port import join_address
from raftctl.inventory.model import ClusterInventory

SCRIPT: Final = Path(__file__).with_name("raftctl.lua")
WAIT_SECONDS: Final = 10  # for a primary, and for its greeting. A MySQL group needs 7 s to elect one
INTERVAL_SECONDS: Final = 0.5
ANSWER_MARGIN_SECONDS: Final = 2.0  # what a controller may need beyond the time for which it holds a request

_NO_HANGS: Final = f"""\
    # Close a connection that mysqld does not greet.
    tcp-response inspect-delay {WAIT_SECONDS}s
    tcp-response content accept if {{ res.len gt 0 }}
    tcp-response content reject if WAIT_END
    # Without a filter, HAProxy 3.0 leaves a client hanging if it ends the session before the greeting.
    .if version_atleast(2.8)
    filter bwlim-in unlimited default-limit 1g default-period 1s
    tcp-request content set-bandwidth-limit unlimited
    .endif"""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Proxy:
    """How HAProxy serves a cluster. `authority` and `script` are paths on HAProxy's machine."""

    bind: str
    primary_port: int
    replicas_port: int
    lag_seconds_max: float
    interval_seconds: float | None
    authority: Path
    script: Path
    zone: str = ""  # whose replicas get the reads while one of them works


def configuration(cluster: ClusterInventory, proxy: Proxy) -> str:
    """Return a configuration that runs alone, or after others in one HAProxy. Raises UsageError."""
    name, hosts = cluster.name, [host for host in cluster.hosts if host.has_mysql]
    primary, replicas = _binds(proxy)
    inner = _inner_address(proxy)
    lines = {host.name: f"    server {host.name} {join_address(host.address, host.mysql_port)}" for host in hosts}
    servers = "\n".join(lines.values())
    controllers = "\n".join(f"    server {host.name} {host.member.api}" for host in hosts)
    interval = proxy.interval_seconds or INTERVAL_SECONDS
    wait, lag = _milliseconds(interval), _milliseconds(proxy.lag_seconds_max)
    return f"""\
# HAProxy for the MySQL cluster {name}, written by `raftctl generate haproxy`.
# Write it again when members are added or removed.

global
    # The script must not be interrupted while it changes the servers.
    tune.lua.forced-yield 10000
    # HAProxy warns unless this is set once, before the first script. The value is its default; the script needs none.
    presetenv RAFTCTL_LUA_TUNED_BY raftctl-{name}
    .if version_atleast(3.1.8) && streq("$RAFTCTL_LUA_TUNED_BY",raftctl-{name})
    tune.lua.bool-sample-conversion pre-3.1-bug
    .endif
    lua-load {_quoted(proxy.script)}

defaults raftctl-{name}
    mode tcp
    log global
    # A retry would wait for a second, and go to the same dead server.
    retries 0
    timeout connect 3s
    # The same as MySQL's wait_timeout, so that HAProxy closes no idle connection earlier.
    timeout client 8h
    timeout server 8h

# The script enables a server when its controller says so.
listen {name}-primary
    bind {primary}
{_NO_HANGS}
    tcp-request inspect-delay {WAIT_SECONDS + 3}s
    tcp-request content lua.raftctl_wait {name} {WAIT_SECONDS} if {{ nbsrv({name}-primary) eq 0 }}
    default-server disabled
{servers}

listen {name}-replicas
    bind {replicas}
{_NO_HANGS}
    use_backend {name}-primary if {{ nbsrv({name}-replicas) eq 0 }}
    default-server disabled
{_readers(cluster, proxy, lines)}

# The script's way to the controllers.
listen {name}-controllers
    bind {inner} name raftctl-{inner}
    mode http
    no log
    option http-server-close
    timeout client 1m
    timeout server {_milliseconds(interval + ANSWER_MARGIN_SECONDS)}
    http-request use-service lua.raftctl_sleep if {{ path /sleep }}
    http-request set-query %[query]&wait={wait}&lag={lag}
    use-server %[req.fhdr(host)] if TRUE
    default-server ssl verify required ca-file {_quoted(proxy.authority)}
{controllers}
"""


def with_health_checks(cluster: ClusterInventory, proxy: Proxy) -> str:
    """Return a configuration that needs no script, for HAProxy 1.8 and newer. Raises UsageError."""
    name, (primary, replicas) = cluster.name, _binds(proxy)
    lines = {
        host.name: f"    server {host.name} {join_address(host.address, host.mysql_port)} check port {host.api_port}"
        for host in cluster.hosts
        if host.has_mysql
    }
    servers = "\n".join(lines.values())
    # `inter` also limits a check's TLS handshake, whatever `timeout check` says. Two late ones disconnect all clients.
    interval = proxy.interval_seconds or ANSWER_MARGIN_SECONDS
    calm, soon = _milliseconds(interval), _milliseconds(proxy.interval_seconds or INTERVAL_SECONDS)
    timing = f"inter {calm} fastinter {soon} downinter {soon} fall 2 rise 1 on-marked-down shutdown-sessions"
    checks = f"""\
    http-check expect status 200
    default-server check-ssl verify required ca-file {_quoted(proxy.authority)} {timing}"""
    return f"""\
# HAProxy for the MySQL cluster {name}, written by `raftctl generate haproxy --health-checks`.
# Write it again when members are added or removed.
#
# After a reload, the old process keeps its connections, but no longer notices that a server is down.
# `hard-stop-after 10m` in a section `global` ends them, and those of all other services of this HAProxy.

defaults raftctl-{name}
    mode tcp
    log global
    retries 0
    timeout connect 3s
    timeout client 8h
    timeout server 8h
    timeout check 2s

listen {name}-primary
    bind {primary}
    # After a start or reload, all servers count as up until their first check. A connection waits for that.
    tcp-request inspect-delay {_milliseconds(interval + ANSWER_MARGIN_SECONDS)}
    tcp-request content accept if {{ nbsrv({name}-primary) le 1 }}
    tcp-request content accept if WAIT_END
    option httpchk GET /primary
{checks}
{servers}

listen {name}-replicas
    bind {replicas}
    use_backend {name}-primary if {{ nbsrv({name}-replicas) eq 0 }}
    option httpchk GET /replica?lag={_milliseconds(proxy.lag_seconds_max)}
{checks}
{_readers(cluster, proxy, lines)}
"""


def _readers(cluster: ClusterInventory, proxy: Proxy, lines: Mapping[str, str]) -> str:
    """Return the balancing and servers of the replicas' port. `lines` has one for each member. Raises UsageError."""
    if not proxy.zone:
        return "\n".join(("    balance leastconn", *lines.values()))
    zones = by_zone(host.member for host in cluster.hosts if host.has_mysql)
    if proxy.zone not in zones:
        hint = f"give --zone one of {', '.join(zones)}" if zones else "set raftctl_zone for the hosts in the inventory"
        raise UsageError(f"{cluster.name} has no MySQL server in zone {proxy.zone!r}", hint=hint)
    servers = (line if name in zones[proxy.zone] else f"{line} backup" for name, line in lines.items())
    comment = "    # The other zones share the reads while no replica in this one can serve them."
    # With leastconn, HAProxy 3.2 closes each connection that should go to these backup servers.
    return "\n".join(("    balance roundrobin", comment, "    option allbackups", *servers))


def _binds(proxy: Proxy) -> tuple[str, str]:
    if proxy.primary_port == proxy.replicas_port:
        raise UsageError(
            f"the primary and the replicas cannot share port {proxy.primary_port}",
            hint="give --primary-port and --replicas-port different values",
        )
    return _bind(proxy.bind, proxy.primary_port), _bind(proxy.bind, proxy.replicas_port)


def _bind(written: str, port: int) -> str:
    """Return the argument of `bind`. Raises UsageError."""
    family = written[:5] if written.startswith(("ipv4@", "ipv6@")) else ""
    address = written.removeprefix(family)
    if address.startswith("[") and address.endswith("]"):
        address = address[1:-1]
    if address not in ("", "*") and not is_valid(address):
        raise UsageError(
            f"cannot listen on {written!r}: it is neither an IP address nor a host name",
            hint="give --bind one address without a port, or '*' for all",
        )
    return family + join_address(address or "*", port)


def _inner_address(proxy: Proxy) -> str:
    """Return where the script reaches HAProxy itself: the primary's port at a loopback address of its own.

    So it needs no further port. `chroot` hides a Unix socket, and an abstract one crashes 2.6 at a reload."""
    if sys.platform != "linux":  # only 127.0.0.1 exists
        return f"127.0.0.1:{max(proxy.primary_port, proxy.replicas_port) + 1}"
    digest = hashlib.sha256(proxy.bind.encode()).digest()  # another HAProxy may have this port at another address
    return f"127.77.{digest[0]}.{digest[1] % 254 + 1}:{proxy.primary_port}"


def _milliseconds(seconds: float) -> str:
    return f"{max(1, round(seconds * 1000))}ms"


def _quoted(path: Path) -> str:
    """Return the path as one word of HAProxy's configuration. Raises UsageError."""
    text = str(path)
    if not text.isprintable():
        raise UsageError(
            f"HAProxy cannot read the path {text!r}: it has a control character",
            hint="copy the file to another directory, and name that with --directory",
        )
    return text if re.fullmatch(r"[\w./+-]+", text) else "'" + text.replace("'", "'\\''") + "'"
