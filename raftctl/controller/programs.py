"""The programs that systemd starts. Each gets the path of `controller.yaml`."""

from __future__ import annotations

import signal
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

_FINISH_SECONDS: Final = 10  # after SIGTERM, the pre-start check may go on for so long


def _run(config: Path) -> None:
    from raftctl.controller.main import run

    run(config)


def _watchdog(config: Path) -> None:
    from raftctl.controller.watchdog.start import become_watchdog

    become_watchdog(config)


def _flusher(config: Path) -> None:
    from raftctl.controller.flusher.start import become_flusher

    become_flusher(config)


def _pre_start(config: Path) -> None:
    # A package update stops the unit, and then starts a mysqld of its own, which would commit what is not cut yet.
    signal.signal(signal.SIGTERM, lambda *_: signal.alarm(_FINISH_SECONDS))
    from raftctl.controller.mysqld_unit.pre_start import run

    run(config)


def _backup_duty(duty: str, config: Path) -> None:
    from raftctl.backup.host_process import do_duty
    from raftctl.reports.backups import Duty

    do_duty(config, Duty(duty))


def _backup_tidy(config: Path) -> None:
    from raftctl.backup.host_process import tidy

    tidy(config)


def _backup_job(config: Path) -> None:
    from raftctl.backup.host_process import serve

    serve(config)


PROGRAMS: Final[Mapping[str, Callable[[Path], None]]] = {
    "run": _run,
    "watchdog": _watchdog,
    "flusher": _flusher,
    "pre-start": _pre_start,
    "backup-archive": lambda config: _backup_duty("archive", config),
    "backup-base": lambda config: _backup_duty("base", config),
    "backup-tidy": _backup_tidy,
    "backup-job": _backup_job,
}
