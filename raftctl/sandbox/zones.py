"""Which hosts of a sandbox are in a zone.

`member set` changes a zone only in the cluster, so the controllers are asked. Their answer is kept for the time when
all of them are down."""

from __future__ import annotations

import shlex
from typing import Final

import msgspec

from raftctl.client.api import ApiClient
from raftctl.errors import RaftctlError, UsageError
from raftctl.inventory.load import load_inventory
from raftctl.member_files.state_file import StateFile
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.base import AnySandbox
from raftctl.sandbox.layout import CLUSTER

_FACTS_SECONDS: Final = 2.0  # a frozen controller takes all of it


class _LastAnswer(msgspec.Struct, frozen=True):
    zones: dict[str, str] = {}


_LAST_ANSWER: Final = StateFile("zones.json", _LastAnswer)


def learn_zones(sandbox: AnySandbox) -> dict[str, str]:
    """Return the zone of each host, "" if it has none. A host that is no member stays where it was."""
    last = _LAST_ANSWER.load(sandbox.directory) or _LastAnswer()
    known = {member.name: last.zones.get(member.name, member.zone) for member in sandbox.layout.members}
    told = _ask_controllers(sandbox)
    zones = {name: told.get(name, zone) for name, zone in known.items()}
    if zones != known:
        _LAST_ANSWER.try_save(sandbox.directory, _LastAnswer(zones))
    return zones


def hosts_in(sandbox: AnySandbox, *arguments: str) -> list[list[str]]:
    """Return the hosts for each argument, which is one zone, or several with commas. Raises UsageError."""
    zones = learn_zones(sandbox)
    existing = sorted(set(zones.values()) - {""})
    found = []
    for argument in arguments:
        wanted = [argument] if argument in existing else argument.split(",")
        if unknown := [zone for zone in wanted if zone not in existing]:
            command = f"`raftctl -i {shlex.quote(str(sandbox.inventory))} member set db1 zone=a`"
            hint = f"its zones are {', '.join(existing)}" if existing else f"give its members zones, as in {command}"
            raise UsageError(f"this sandbox has no zone {unknown[0]!r}", hint=hint)
        found.append([name for name, zone in zones.items() if zone in wanted])
    return found


def _ask_controllers(sandbox: AnySandbox) -> dict[str, str]:
    """Return the zones in the newest state that a controller has. One that is cut off may have an old one."""
    try:
        cluster = load_inventory(sandbox.inventory).cluster(CLUSTER)
        api = ApiClient.from_directory(cluster.credentials)
        running = [host.name for host in map(sandbox.host, sandbox.layout.names) if host.is_on()]
        members = {name: member for name, member in cluster.members().items() if name in running}
        answers = api.fetch_all(members, "/v1/member", _FACTS_SECONDS, MemberFacts)
    except RaftctlError:  # not bootstrapped, for example
        return {}
    states = [answer.state for answer in answers.values() if isinstance(answer, MemberFacts)]
    newest = max(states, key=lambda state: (state.incarnation, state.version), default=None)
    return {name: member.zone for name, member in newest.members.items()} if newest else {}
