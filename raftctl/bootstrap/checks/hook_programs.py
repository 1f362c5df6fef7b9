"""Check the programs that the inventory names as hooks: they run as root, so only root may be able to change them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.finding import Finding, failure, passed, warning
from raftctl.bootstrap.checks.script import run_python
from raftctl.hosts.base import Host
from raftctl.hosts.programs import program_source
from raftctl.inventory.model import PUBLISH_PROGRAM

_ON_A_WITNESS: Final = ("fence", "on_event")

_INSPECT: Final = program_source("inspect_hooks")


class HookProgram(msgspec.Struct, frozen=True):
    """`exposed`: the program, or a directory or link on the way to it, that others than root can change."""

    hook: str
    path: str
    runs: bool
    exposed: str


def inspect_hooks(machine: Host, hooks: Mapping[str, str], *, has_mysql: bool) -> tuple[HookProgram, ...]:
    """Look at the programs that this host is to run. Raises HostError."""
    words = [word for hook, path in hooks.items() if has_mysql or hook in _ON_A_WITNESS for word in (hook, path)]
    return run_python(machine, _INSPECT, words, tuple[HookProgram, ...]) if words else ()


def check_hooks(host: str, programs: Iterable[HookProgram], in_use: Mapping[str, str]) -> Iterator[Finding]:
    """`in_use`: those that the host runs already. To refuse them would stop an upgrade, and close no way to root."""
    for program in programs:
        setting = program.hook if program.hook == PUBLISH_PROGRAM else f"hooks.{program.hook}"
        what = f"{setting} ({program.path})"
        if program.exposed:
            text = f"{what} runs as root, and others than root can change {program.exposed}: that is a way to root"
            report = warning if in_use.get(program.hook) == program.path else failure
            yield report(host, "hooks", text, "let root own it, and run `chmod go-w` on it; or move the program")
        if not program.runs:
            yield warning(host, "hooks", f"{what} is missing or not executable", "install it there, with mode 0755")
        elif not program.exposed:
            yield passed(host, "hooks", f"{what}: only root can change it")
