"""The notification URLs, seen from the operator's machine: check them, copy them to hosts, and try them there."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from typing import Final

import msgspec

from raftctl.bootstrap.checks.finding import Finding, failure, passed
from raftctl.bootstrap.install.system import HostFile
from raftctl.bootstrap.on_host import run_on_host
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.cluster.codec import from_json
from raftctl.controller.notifications.receivers import send_to_all
from raftctl.errors import HostError, UsageError
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.inventory.notify_settings import HINT, Receivers, read_receivers, url_name
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.notify import dump_receivers

TRIAL_SECONDS: Final = 90.0  # more than a hook may take


def receiver_files(cluster: ClusterInventory, host: InventoryHost) -> list[HostFile]:
    """Return the file with the URLs; none if the host has never had any. Raises UsageError and HostError."""
    wanted, path = _understood(read_receivers(cluster)), HostLayout(host.directory).notify
    return [HostFile(path, dump_receivers(wanted), 0o600)] if wanted.urls or reach(host).read_file(path) else []


def check_receivers(cluster: ClusterInventory) -> Iterator[Finding]:
    try:
        urls = _understood(read_receivers(cluster)).urls
    except UsageError as error:
        yield failure(cluster.name, "notify", str(error), error.hint)
    else:
        yield from (passed(cluster.name, "notify", f"{url_name(*one)} has a valid form") for one in enumerate(urls))


@functools.cache
def _understood(wanted: Receivers) -> Receivers:
    """Raise UsageError unless Apprise understands all URLs. This sends nothing."""
    for number, error in enumerate(send_to_all(wanted.urls, None)):
        if error is not None:
            raise UsageError(f"notify: {url_name(number, wanted.urls[number])}: {error}", hint=HINT)
    return wanted


def try_on(host: InventoryHost, timeout: float) -> dict[str, str | None]:
    """Let the host send a test message. Return the error of each of its receivers. Raises HostError."""
    output = run_on_host(host, "notify-test", prefix=in_its_network(host, may_share=True), timeout=timeout)
    try:
        return from_json(output, dict[str, str | None])
    except msgspec.DecodeError:
        raise HostError(f"{host.name}: raftctl did not print valid JSON") from None
