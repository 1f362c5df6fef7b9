"""Read and check API requests. An invalid request changes nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Any, Final

import msgspec

from raftctl.cluster.codec import from_json
from raftctl.cluster.commands import ChangeSettings, InitCluster
from raftctl.cluster.request_bodies import SettingsRequest
from raftctl.cluster.state import SETTING_VERSIONS, ClusterState, Member
from raftctl.controller.api.http_server import web
from raftctl.member_files.config import ControllerConfig
from raftctl.migrations.old_names import todays_body

BODY_SECONDS: Final = 10.0
_DRY_RUN: Final = {"1": True, "true": True, "yes": True, "0": False, "false": False, "no": False}


async def read_body(request: web.Request, kind: type[Any]) -> Any:
    """Read the body as `kind`. Raises HTTPBadRequest or HTTPRequestTimeout."""
    try:
        async with asyncio.timeout(BODY_SECONDS):
            body = await request.read()
    except TimeoutError:
        raise web.HTTPRequestTimeout(text=f"the request body did not arrive within {BODY_SECONDS:g} s") from None
    try:
        return from_json(todays_body(request.path, body or b"{}", kind.__struct_fields__), kind)
    except (msgspec.DecodeError, ValueError) as error:
        raise web.HTTPBadRequest(text=str(error)) from None


class _NamedSettings(msgspec.Struct):
    settings: dict[str, msgspec.Raw]


async def read_settings(request: web.Request, state: ClusterState) -> ChangeSettings:
    """Read a change of the settings. Raises the same errors as `read_body`.

    A client that is older than a setting leaves it out, and must not reset it: the setting keeps its value."""
    body: SettingsRequest = await read_body(request, SettingsRequest)
    named: Collection[str] = from_json(await request.read(), _NamedSettings).settings
    kept = {name: getattr(state.settings, name) for name in SETTING_VERSIONS if name not in named}
    is_stale = bool(kept) and body.replaces != state.settings_number  # `kept` is from other settings than it replaces
    settings = msgspec.structs.replace(body.settings, **kept)
    return ChangeSettings(by=body.by, replaces=-1 if is_stale else body.replaces, settings=settings)


def is_dry_run(request: web.Request) -> bool:
    """Whether the request has `?dry_run=1`. Raises HTTPBadRequest for an unknown value."""
    refuse_parameters(request, "dry_run")
    given = ",".join(request.query.getall("dry_run", ["0"])).lower()
    if given not in _DRY_RUN:
        raise web.HTTPBadRequest(text=f"dry_run must be one of {', '.join(_DRY_RUN)}")
    return _DRY_RUN[given]


def refuse_parameters(request: web.Request, *known: str) -> None:
    """Raise HTTPBadRequest if the request has a parameter that is not in `known`."""
    if unknown := sorted(set(request.query) - set(known)):
        raise web.HTTPBadRequest(text=f"unknown parameter: {', '.join(unknown)}")


def what_is_foreign(command: InitCluster, config: ControllerConfig) -> str:
    """Return how `command` differs from this controller's configuration, "" if it does not.

    The cluster name, members and Raft timeouts must match, because Raft already runs with these values."""
    if command.cluster != config.cluster:
        return f"this controller belongs to the cluster {config.cluster}"
    if {_identity(m) for m in command.members} != {_identity(m) for m in config.peers.values()}:
        return f"the members or their addresses do not match. This controller has: {', '.join(sorted(config.peers))}"
    times = (config.raft.election_timeout, config.raft.heartbeat_interval)
    if (command.settings.election_timeout, command.settings.heartbeat_interval) != times:
        return f"the controllers of {config.cluster} are configured with other Raft timeouts"
    return ""


def _identity(member: Member) -> tuple[str, ...]:
    return member.name, member.role.value, member.raft, member.api, member.mysql or ""
