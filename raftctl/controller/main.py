"""`raftctl controller run`: run the controller and its API until SIGTERM."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import resource
import signal
from collections.abc import AsyncIterator
from pathlib import Path

from raftctl.cluster.events import Event
from raftctl.cluster.settings.vip import parse_address
from raftctl.cluster.state import ClusterState
from raftctl.controller.api.api_port import ApiPort, serving
from raftctl.controller.api.routes import Api
from raftctl.controller.credentials import Contexts
from raftctl.controller.node import Node
from raftctl.controller.process.log_lines import log_to_stderr
from raftctl.controller.process.tasks import keep_alive, notify, retried, set_rounds
from raftctl.controller.shutdown import Shutdown, stop_lasts
from raftctl.errors import RaftctlError
from raftctl.hosts.services import CONTROLLER_UNIT, local_services
from raftctl.inventory.notify_settings import Receivers
from raftctl.member_files.config import ControllerConfig, Secrets, load, load_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.notify import ON_EVENT, load_receivers
from raftctl.tls import Subject

logger = logging.getLogger(__name__)

PASS_ON_SECONDS = 0.5  # for the old peers to dial again, and so to hear of `force-members` too


def run(config_path: Path) -> None:
    """Run the controller until SIGTERM or SIGINT.

    Raises RaftctlError for a wrong configuration or secrets file, a damaged log, or an address in use."""
    config = load(config_path)
    secrets = load_secrets(config.secrets_file) if config.mysql is not None else None
    log_to_stderr(config.node)
    set_rounds(config.cluster_id)
    _allow_all_files()
    try:
        asyncio.run(_serve(config, secrets, config_path))
    except RaftctlError:
        raise
    except Exception:
        logger.exception("the controller ends because of a bug in raftctl; please report this traceback")
        raise


def _allow_all_files() -> None:
    """Raise the limit of open files to the permitted maximum."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


async def _serve(config: ControllerConfig, secrets: Secrets | None, config_path: Path) -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    node = Node(config, secrets)
    async with _api(node, config):
        running = asyncio.create_task(node.run())
        stopping = asyncio.create_task(stop.wait())
        superseded = asyncio.create_task(node.superseded.wait())
        watchdog = asyncio.create_task(keep_alive())
        notifying = asyncio.create_task(_notify(node, config_path))
        notify("READY=1")
        await asyncio.wait({running, stopping, superseded}, return_when=asyncio.FIRST_COMPLETED)
        if superseded.done():
            logger.warning("restarting, to join the cluster again after `raftctl force-members` or a restore")
            await asyncio.wait({running}, timeout=PASS_ON_SECONDS)
        elif not running.done():
            logger.info("stopping")
            await _leave(node, config_path)
        for task in (running, stopping, superseded, watchdog, notifying):
            task.cancel()
        notify("STOPPING=1")
        with contextlib.suppress(asyncio.CancelledError):
            await _result(running, config)


async def _leave(node: Node, config_path: Path) -> None:
    """Do what must be done while the controller still works."""
    config, layout = node.config, HostLayout(str(config_path.parent))
    own = config.services
    unit = own.controller_unit if isinstance(own.controller_unit, str) else CONTROLLER_UNIT
    services = local_services(socket_path=own.socket, mysqld_unit=own.mysqld_unit, controller_unit=unit)
    lasts = node.started and await stop_lasts(services, layout, config.directory)
    stop = Shutdown(
        me=node.name,
        state=lambda: node.state,
        raft=node.raft.status,
        report=node.report,
        ask=node.requests.ask,
    )
    if lasts:
        await stop.prepare()
    epoch = node.state.epoch
    await node.role_hooks.leave()  # in a shutdown, the network goes next
    if lasts:
        await stop.finish_switchover(since=epoch)  # one may have begun while the hooks ran
    node.leave(comes_back=not lasts)


async def _notify(node: Node, config_path: Path) -> None:
    """Send notifications, if there is a receiver. The controller works without them."""
    try:
        wanted = load_receivers(HostLayout(str(config_path.parent)).notify)
    except RaftctlError as error:
        logger.error("no notifications go to URLs: %s; %s", error, error.hint)
        node.history.add(Event.NOTIFY_FAILED, f"{error}; {error.hint}")
        wanted = Receivers()
    if wanted.urls or ON_EVENT in node.config.hooks:
        from raftctl.controller.notifications import notifier

        await notifier.notify(node, wanted)


async def _result(running: asyncio.Task[None], config: ControllerConfig) -> None:
    try:
        await running
    except OSError as error:
        why = error.strerror or str(error)
        if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO):
            raise RaftctlError(
                f"cannot write in {config.directory}: {why}", hint="check the disk and its free space"
            ) from None
        what = f"use {error.filename}" if error.filename else f"listen on {config.raft.listen}"
        raise RaftctlError(f"cannot {what}: {why}") from None


@contextlib.asynccontextmanager
async def _api(node: Node, config: ControllerConfig) -> AsyncIterator[None]:
    """Serve the API. When the certificates change, let the API and Raft use them."""
    application = Api(node).application()
    async with serving(application, config.api.listen, node.certificates.contexts.api) as port:

        async def changed(contexts: Contexts) -> None:
            node.raft.set_tls(contexts.peers)
            await port.renew(contexts.api)
            await node.raft.connections_renewed()

        def disconnect_revoked(before: ClusterState, after: ClusterState) -> None:
            if before.credentials is not after.credentials:
                gone = set(before.credentials.values()) - set(after.credentials.values())
                clients = {Subject.of_credential(one.name, one.uid) for one in gone}
                asyncio.get_running_loop().call_soon(port.disconnect, clients)  # not while an entry is being applied

        node.log.listen(disconnect_revoked)
        watching = asyncio.create_task(retried(node.certificates.what, lambda: node.certificates.watch(changed)))
        following = asyncio.create_task(_follow_vip(node, port))
        try:
            yield
        finally:
            watching.cancel()
            following.cancel()


async def _follow_vip(node: Node, port: ApiPort) -> None:
    """Let the API answer at the cluster's VIP. A failure costs only that, and is tried again at the next change."""
    changed = node.log.watch()
    while node.config.mysql is not None:
        changed.clear()
        address = node.state.settings.vip_address
        try:
            await port.listen_also_at(parse_address(address).ip if address else None)
        except OSError as error:
            logger.warning("the API cannot listen at the VIP %s: %s", address, error.strerror)
        await changed.wait()
