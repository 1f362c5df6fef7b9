"""Read the inventory's section `checksum`."""

from __future__ import annotations

from typing import Any

from raftctl.cluster.comparisons import PATTERNS_LENGTH_MAX
from raftctl.inventory.backup_settings import NEVER, format_schedule, optional_schedule
from raftctl.inventory.fields import Fields, is_unset
from raftctl.reports.backups import WEEKLY


def checksum_settings(top: Fields) -> dict[str, Any]:
    """Return the fields of `Settings`. Raises UsageError."""
    section = top.section("checksum")
    schedule, ignore = optional_schedule(section, "schedule"), _patterns(section)
    section.done()
    written = NEVER if schedule is None else "weekly" if schedule == WEEKLY else format_schedule(schedule)
    return {"checksum_schedule": written, "checksum_ignore": ignore}


def _patterns(section: Fields) -> str:
    """A database's name alone stands for all its tables."""
    value = section.raw("ignore")
    if is_unset(value):
        return ""
    hint = "write patterns such as percona.* or shop.tmp_*, with commas between them"
    given = value if isinstance(value, list) else [value]
    if not all(isinstance(one, str) for one in given):
        section.fault("ignore", "must be text", hint=hint)
    patterns = [one.strip().replace("`", "") for text in given for one in text.split(",") if one.strip()]
    if any("%" in one or not one.isprintable() for one in patterns):
        section.fault("ignore", "has a character that is no part of a pattern", hint=hint)
    text = ",".join(dict.fromkeys(one if "." in one else f"{one}.*" for one in patterns))
    if len(text) > PATTERNS_LENGTH_MAX:
        section.fault("ignore", f"must have at most {PATTERNS_LENGTH_MAX} characters", hint=hint)
    return text
