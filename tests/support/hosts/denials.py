"""What AppArmor or SELinux have denied, according to the audit log."""

from __future__ import annotations

import re
from typing import NamedTuple


class Denial(NamedTuple):
    """It has no process id and no time, so the same denial is equal after a restart."""

    subject: str
    permission: str
    target: str


def parse(log: str) -> dict[Denial, str]:
    """Return each denial with a line that has it. A line of an unknown form is a denial of its own."""
    return {_denial(line): line for line in log.split("\n") if line}


def _denial(line: str) -> Denial:
    fields = {name: value.strip('"') for name, value in re.findall(r'(\w+)=("[^"]*"|\S+)', line)}
    if fields.get("apparmor") == "DENIED":
        target = re.sub(r"/\d+(?=/)", "/PID", fields.get("name") or fields.get("capname") or fields.get("peer", ""))
        return Denial(fields["profile"], f"{fields['operation']} {fields.get('denied_mask', '')}".strip(), target)
    if permission := re.search(r"avc: +denied +\{ (.*?) \}", line):
        subject, target = (fields[name].split(":")[2] for name in ("scontext", "tcontext"))
        return Denial(subject, permission[1], f"{target}:{fields['tclass']}")
    return Denial("", "", line)
