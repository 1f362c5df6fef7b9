"""Check the programs that the inventory names as hooks: they run as root, so only root may be able to change them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.finding import Finding, passed, warning
from raftctl.bootstrap.checks.script import run_python
from raftctl.hosts.base import Host

_ON_A_WITNESS: Final = ("fence", "on_event")

# It follows the path as the kernel does, because whoever can change a directory or a link on the way can replace the
# program. In a sticky directory, such as /tmp, others can only create what is missing. An ACL shows as group bits.
_INSPECT: Final = """import json, os, stat, sys
def exposed(program):
    here, parts, links = "/", program.split("/"), 0
    while parts and links < 40:
        path = os.path.normpath(os.path.join(here, parts.pop(0)))
        try:
            found = os.lstat(path)
        except OSError:
            return here if os.stat(here).st_mode & 0o022 else ""
        if found.st_uid not in (0, os.geteuid()):
            return path
        if stat.S_ISLNK(found.st_mode):
            target, links = os.readlink(path), links + 1
            here, parts = "/" if target.startswith("/") else here, target.split("/") + parts
        elif found.st_mode & 0o022 and not (stat.S_ISDIR(found.st_mode) and found.st_mode & stat.S_ISVTX):
            return path
        else:
            here = path
    return ""
def runs(program):
    return os.path.isfile(program) and os.access(program, os.X_OK)
pairs = zip(sys.argv[1::2], sys.argv[2::2])
print(json.dumps([{"hook": hook, "path": path, "runs": runs(path), "exposed": exposed(path)} for hook, path in pairs]))
"""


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


def check_hooks(host: str, programs: Iterable[HookProgram]) -> Iterator[Finding]:
    for program in programs:
        what = f"hooks.{program.hook} ({program.path})"
        if program.exposed:
            text = f"{what} runs as root, and others than root can change {program.exposed}: that is a way to root"
            yield warning(host, "hooks", text, "let root own it, and run `chmod go-w` on it; or move the program")
        if not program.runs:
            yield warning(host, "hooks", f"{what} is missing or not executable", "install it there, with mode 0755")
        elif not program.exposed:
            yield passed(host, "hooks", f"{what}: only root can change it")
