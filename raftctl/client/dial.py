"""Connect to the controllers' API, directly or through SSH."""

from __future__ import annotations

import socket
from collections.abc import Collection

from raftctl.client.api import ApiClient, Dial, dial_directly
from raftctl.cluster.state import Member
from raftctl.errors import HostError, UsageError
from raftctl.host_port import split_address
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, ConnectionType


def api_of(inventory: ClusterInventory) -> ApiClient:
    """Return an API client with the operator's certificate. Raises UsageError."""
    return ApiClient.from_directory(inventory.credentials, dial=dial_either_way(inventory))


def dial_from_host(inventory: ClusterInventory) -> Dial:
    """Return a function that connects to a member's API from the member's own host.

    If that host is remote, the connection goes through SSH."""

    def dial(member: Member, timeout: float) -> socket.socket:
        try:
            host = inventory.host(member.name)
        except UsageError as error:
            raise HostError(f"{error}, so raftctl does not know how to reach it") from None
        address, port = split_address(member.api)
        return reach(host).dial_tcp(address, port, timeout=timeout)

    return dial


def dial_either_way(inventory: ClusterInventory) -> Dial:
    """Return a function that connects to a member's API directly, or else through SSH.

    A firewall may block the API's port for this machine, but not SSH."""
    by_ssh = {host.name for host in inventory.hosts if host.connection is ConnectionType.SSH}
    return either(dial_directly, dial_from_host(inventory), by_ssh)


def either(direct: Dial, from_host: Dial, by_ssh: Collection[str]) -> Dial:
    """Return a function that connects with `direct`, and with `from_host` if that fails.

    Only members in `by_ssh` get the second attempt. If it works, later calls for that member skip `direct`."""
    tunnelled: set[str] = set()

    def dial(member: Member, timeout: float) -> socket.socket:
        if member.name not in by_ssh:
            return direct(member, timeout)
        if member.name in tunnelled:
            return from_host(member, timeout)
        try:
            return direct(member, timeout / 2)
        except OSError as error:
            try:
                connection = from_host(member, timeout / 2)
            except HostError:
                raise error from None
        tunnelled.add(member.name)
        return connection

    return dial
