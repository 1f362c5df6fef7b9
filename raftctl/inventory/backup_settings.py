"""Read the inventory's section `backup`. The repository's URL may hold a password, so no error here shows it."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from typing import Final

from raftctl.durations import format_duration, parse_duration
from raftctl.inventory.fields import Fields, is_unset
from raftctl.inventory.model import Backup
from raftctl.inventory.secret_files import secret_file
from raftctl.reports.backups import Schedule
from raftctl.secret import Secret, masked_url, url_password

HINT: Final = "see docs/operate/backups.md"
NEVER: Final = "never"
_DAY: Final = 86400.0
_WEEKDAYS: Final = ("thursday", "friday", "saturday", "sunday", "monday", "tuesday", "wednesday")  # as 1970 began
_WORDS: Final = {"hourly": "1h", "daily": "02:00", "weekly": "sun 02:00"}
_TIME: Final = re.compile(r"(?:daily |([a-z]{3,}),? )?([01]?[0-9]|2[0-3]):([0-5][0-9])(?: utc)?")
_REPOSITORY: Final = re.compile(r"(/|(sftp|s3|rest|b2|azure|gs|swift|rclone):)[^\x00-\x1f\x7f]+")


def backup_settings(top: Fields) -> Backup | None:
    """Return None if backups are off. Raises UsageError. It reads no file: most commands need none of them."""
    written, usual = top.unchecked("backup"), Backup()
    if is_unset(written):
        return None
    if not isinstance(written, Mapping) or not all(re.fullmatch(r"[\w-]+", str(key)) for key in written):
        top.fault("backup", "must be a mapping with the keys repository and password_file", hint=HINT)
    section = top.section("backup")
    found = Backup(
        repository=_repository(section),
        password_file=secret_file(section, "password_file"),
        env_file=secret_file(section, "env_file"),
        schedule=_schedule(section, "schedule", "daily"),
        verify_schedule=optional_schedule(section, "verify_schedule"),
        keep_seconds=section.duration("keep", usual.keep_seconds, low=1.0, examples="36h or 14d"),
        keep_in_minutes=_in_minutes(section.text("keep", "")),
        archive_interval_seconds=section.duration("archive_interval", usual.archive_interval_seconds, low=1.0),
        work_dir=section.absolute_path("work_dir", ""),
        restic=section.absolute_path("restic", ""),
    )
    section.done()
    if is_unset(written.get("repository")):
        return None
    if written.get("password_file") is None:
        hint = "name a file on this machine, with mode 0600. Keep a copy: nobody can restore without it"
        section.fault("password_file", "is missing: backup.password_file has the repository's password", hint=hint)
    return found


def _in_minutes(written: str) -> str:
    return written.strip() if written.strip().endswith("m") else ""


def why_keep_is_ambiguous(backup: Backup | None) -> tuple[str, str] | None:
    """Return that, and what to write instead. Only what would delete backups by this value refuses it."""
    if backup is None or not backup.keep_in_minutes:
        return None
    number = backup.keep_seconds / 60
    what = f"backup.keep: {backup.keep_in_minutes} is ambiguous: m means minutes to raftctl, and months to restic"
    return what, f"write {31 * number:.0f}d for months, or {backup.keep_seconds:.0f}s for minutes"


def _repository(section: Fields) -> Secret:
    if is_unset(written := section.raw("repository")):
        return Secret("")
    if not _REPOSITORY.fullmatch(name := str(written).removeprefix("local:")):
        what = "must be an absolute path, sftp:USER@HOST:/PATH, s3:https://HOST/BUCKET, or another repository of restic"
        section.fault("repository", what, hint=HINT)
    if name.startswith("rest:") and "/" in url_password(name):
        section.fault("repository", "has a / in its password", hint="write it as %2F")
    return Secret(name)


def optional_schedule(section: Fields, key: str) -> Schedule | None:
    """Read a schedule that is weekly by default. Return None for `never`."""
    written = section.raw(key)
    if written is not None and (is_unset(written) or str(written).strip().lower() == NEVER):
        return None
    return _schedule(section, key, "weekly", also=f"{NEVER}, ")


def _schedule(section: Fields, key: str, usual: str, *, also: str = "") -> Schedule:
    written = section.text(key, usual)
    if (schedule := parse_schedule(written)) is None:
        forms = 'hourly, daily, weekly, a duration such as 6h, or a time in UTC in quotes: "02:30", "Sun 02:30"'
        section.fault(key, f"{written!r} is not a schedule", hint=f"write {also}{forms}")
    return schedule


def parse_schedule(written: str) -> Schedule | None:
    """Return None for a text that is no schedule, such as `never`."""
    text = " ".join(written.lower().split())
    text = _WORDS.get(text, text)
    time = _TIME.fullmatch(text)
    for number, day in enumerate(_WEEKDAYS):
        if time and day.startswith(time[1] or ""):
            return Schedule(7 * _DAY if time[1] else _DAY, number * _DAY + 3600 * int(time[2]) + 60 * int(time[3]))
    period = 0.0
    with contextlib.suppress(ValueError):
        period = parse_duration(text)
    return Schedule(period, Schedule().offset_seconds % period) if period >= 1 else None


def format_schedule(schedule: Schedule) -> str:
    day, minutes = divmod(int(schedule.offset_seconds) // 60, 24 * 60)
    time = f"{minutes // 60:02}:{minutes % 60:02} UTC"
    texts = {_DAY: f"daily {time}", 7 * _DAY: f"{_WEEKDAYS[day][:3].title()} {time}"}
    return texts.get(schedule.period_seconds) or _in_days(schedule.period_seconds)


def _in_days(seconds: float) -> str:
    return format_duration(seconds) if seconds % _DAY else f"{seconds / _DAY:.0f}d"


def _without_minutes(seconds: float) -> str:
    return f"{seconds:.0f}s" if _in_minutes(text := _in_days(seconds)) else text


def written_backup(backup: Backup) -> dict[str, str]:
    """Return the section as one would write it, without secrets."""
    values = {
        "repository": masked_url(backup.repository.reveal()),
        "password_file": backup.password_file,
        "env_file": backup.env_file,
        "schedule": format_schedule(backup.schedule),
        "verify_schedule": format_schedule(backup.verify_schedule) if backup.verify_schedule else NEVER,
        "keep": backup.keep_in_minutes or _without_minutes(backup.keep_seconds),
        "archive_interval": format_duration(backup.archive_interval_seconds),
        "work_dir": backup.work_dir,
        "restic": backup.restic,
    }
    return {name: value for name, value in values.items() if value}
