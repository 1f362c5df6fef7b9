"""Read the inventory's section `vip`, and a host's `raftctl_vip_interface`."""

from __future__ import annotations

from typing import Any, Final

from raftctl.cluster.vip import INTERFACE_NAME, parse_address
from raftctl.inventory.fields import Fields

NONE: Final = "none"


def is_unset(value: Any) -> bool:
    """YAML reads `off` and `no` as false."""
    return value is None or value is False or value == NONE


def vip_settings(top: Fields) -> dict[str, Any]:
    """Return the values in the section `vip`, keyed as in `Settings`. Raises UsageError."""
    section, address = top.section("vip"), ""
    if not is_unset(section.raw("address")):
        written = section.text("address", "", form="an IP address with its prefix length")
        try:
            address = str(parse_address(written))
        except ValueError as error:
            section.fault("address", f"{error}, not {written!r}", hint="docs/vip.md says how to choose one")
    interface = interface_name(section, "interface")
    section.done()
    if interface and not address:
        section.fault("interface", "has no effect without vip.address", hint="set that as well, or remove this")
    return {"vip_address": address, "vip_interface": interface}


def interface_name(fields: Fields, key: str) -> str:
    if is_unset(fields.raw(key)):
        return ""
    return fields.text(key, "", pattern=INTERFACE_NAME, form="an interface such as eth0, without a label such as :1")
