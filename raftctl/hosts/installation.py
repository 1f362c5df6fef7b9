"""The unit of a member's controller, and the directory of its releases. Pure.

The first cluster on a host has the usual names. On a shared witness each further cluster has its own, outside
/opt/raftctl: upgrading or uninstalling the first cluster prunes or removes that directory."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftctl.hosts.base import RUNTIME_DIRECTORY
from raftctl.hosts.occupants import Occupants
from raftctl.hosts.services import CONTROLLER_UNIT
from raftctl.inventory.model import InventoryHost

_STEM: Final = CONTROLLER_UNIT.removesuffix(".service")


class Installation(NamedTuple):
    """`suffix`: "" for the usual names, else such as "-orders"."""

    suffix: str = ""

    @property
    def name(self) -> str:
        return _STEM + self.suffix

    @property
    def unit(self) -> str:
        return f"{self.name}.service"

    @property
    def directory(self) -> str:
        return RUNTIME_DIRECTORY + self.suffix

    @property
    def program(self) -> str:
        """A link to the current release's program."""
        return f"{self.directory}/raftctl"


def installation_of(host: InventoryHost, found: Occupants) -> Installation:
    """Return the member's installation, or the one that it is to get. An installed unit keeps its name."""
    if host.has_mysql:
        return Installation()
    if found.own.unit:
        return Installation(found.own.unit.removeprefix(_STEM).removesuffix(".service"))
    taken = {other.unit for other in found.others}
    # Two inventories may each have a cluster of this name.
    suffixes = ["", f"-{host.cluster}", *(f"-{host.cluster}-{number}" for number in range(2, len(taken) + 2))]
    return next(one for one in map(Installation, suffixes) if one.unit not in taken)
