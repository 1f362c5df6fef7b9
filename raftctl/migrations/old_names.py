"""The names that raftctl 0.1.0 offered to programs, and what they are today: docs/reference/compatibility.md.

`raftctl --version` and systemd's commands import this module, so it imports libraries only when it needs them."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

CONTROLLER_COMMANDS: Final = {
    "gate": "pre-start",
    "hand-over": "pre-stop",
    "guard": "watchdog",
    "go-on-alone": "become-sole-voter",
    "begin-anew": "join-with-empty-log",
}
GATE_OPEN: Final = "gate-open"  # the file skip-pre-start

_FIELDS: Final = {  # by the name of the class
    "Finding": {"mend": "fix"},
    "MemberFacts": {"guard_secrets": "watchdog_secrets"},
    "MySQLFacts": {"stranded": "needs_rebuild"},
    "ClusterState": {"floor": "required_gtids", "roster": "member_changes"},
}
_MEMBER_REQUEST: Final = ("name", "member", "role", "zone", "priority")  # one body served all of /v1/members/
_NAGIOS_RANGE: Final = re.compile(r"\s*[0-9.]+\s*(ms|s|m|h)?\s*|.*[@:~].*")


def with_old_fields(value: object) -> Any:
    """Return `value` as plain data for JSON or YAML. A renamed field appears under both names."""
    import msgspec

    from raftctl.cluster.codec import enc_hook

    def add(typed: Any, plain: Any) -> None:
        if isinstance(typed, msgspec.Struct) and isinstance(plain, dict):
            for name, item in plain.items():
                if item and type(item) in (dict, list, tuple):  # most are plain values, and each status walks them all
                    add(getattr(typed, name, None), item)
            plain |= {old: plain[new] for old, new in _FIELDS.get(type(typed).__name__, {}).items()}
        elif isinstance(typed, dict):
            for pair in zip(typed.values(), plain.values(), strict=True):
                add(*pair)
        elif isinstance(typed, list | tuple):
            for pair in zip(typed, plain, strict=True):
                add(*pair)

    result = msgspec.to_builtins(value, enc_hook=enc_hook)
    add(value, result)
    return result


def todays_body(path: str, body: bytes, fields: tuple[str, ...]) -> bytes:
    """Translate the body of a request to `path`, which has these `fields` today. Raises msgspec.DecodeError."""
    from raftctl.cluster.codec import from_json, to_json

    given: dict[str, Any] = from_json(body, dict[str, Any])
    kept = dict(given)
    if path == "/v1/commands/init" and "floor" in kept:
        kept.setdefault("required_gtids", kept.pop("floor"))
    if path.startswith("/v1/members/"):
        # An added member has its name in `member`. Any other value that would have no effect is still refused.
        unused = [name for name in _MEMBER_REQUEST if name not in fields]
        kept = {key: value for key, value in kept.items() if key not in unused or (value is not None and key != "name")}
    return body if kept == given else to_json(kept)


def check_arguments(arguments: list[str]) -> list[str]:
    """Translate `check -c CLUSTER` to `--cluster`. Today, `-c` is `--critical` there, which was `-C`.

    So `-c` names a cluster if its value is no Nagios range, or if `-C` is given too."""
    has_old_flag = any(re.match(r"-v*C", word) for word in arguments)
    result = []
    for word, following in zip(arguments, [*arguments, "0"][1:], strict=True):
        flag = re.fullmatch(r"-(v*)c(.*)", word)
        if flag and (has_old_flag or not _NAGIOS_RANGE.fullmatch(flag[2] or following)):
            result += ["-v"] * len(flag[1]) + [f"--cluster={flag[2]}" if flag[2] else "--cluster"]
        else:
            result.append(word)
    return result


def open_gate(inventory: Path, member: str) -> None:
    """For `sandbox start --ungated`: the next start of the member's mysqld does not wait. Raises RaftctlError."""
    from raftctl.hosts.reach import reach
    from raftctl.inventory.load import load_inventory
    from raftctl.member_files.layout import HostLayout

    (cluster,) = load_inventory(inventory).clusters.values()
    host = cluster.host(member)
    reach(host).write_file(f"{HostLayout(host.directory).state}/{GATE_OPEN}", b"", mode=0o600)
