"""The processors that packages are built for. A `machine` is what `uname -m` prints on Linux."""

from __future__ import annotations

import platform
from typing import Final

_IN_DEBIAN: Final = {"x86_64": "amd64", "aarch64": "arm64", "ppc64le": "ppc64el"}


def named(name: str) -> str:
    """Return the machine for its own name or Debian's."""
    return next((machine for machine, other in _IN_DEBIAN.items() if other == name), name)


NATIVE: Final = named(platform.machine())
MACHINES: Final = sorted({"x86_64", "aarch64", NATIVE})


def in_debian(machine: str) -> str:
    return _IN_DEBIAN.get(machine, machine)


def in_conda(machine: str) -> str:
    return f"linux-{machine.removeprefix('x86_')}"


def strip_for(machine: str) -> str:
    return "strip" if machine == NATIVE else f"{machine}-linux-gnu-strip"
