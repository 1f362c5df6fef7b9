"""The process of a backup job on a member's host. It is never the controller's own: that must stay small and quick."""

from __future__ import annotations

import contextlib
import importlib
import logging
import os
import select
import signal
import sys
import threading
import traceback
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftctl import __version__
from raftctl.backup.jobs import Job, explained
from raftctl.backup.link import Link
from raftctl.backup.saving import base, maintenance, other_rows
from raftctl.backup.saving.archiver import archive_continuously
from raftctl.backup.saving.verification import publish, reason_of
from raftctl.backup.scratch_server import Mysqld, ScratchServer
from raftctl.backup.site import Site, connect_to_member
from raftctl.backup.storage.stored import Verification
from raftctl.cluster.codec import from_json, to_json
from raftctl.errors import RaftctlError, RefusedError
from raftctl.hosts.logs import JOBS_LOG
from raftctl.member_files.backup import load_settings, parse_settings
from raftctl.member_files.config import load
from raftctl.member_files.layout import HostLayout
from raftctl.mysql import copies, full_texts
from raftctl.reports.backups import Duty, VerificationResult

logger = logging.getLogger(__name__)

BEAT_SECONDS: Final = 1.0
_NICE: Final = 10


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """The one line on standard input. When that input ends, so does the job. `settings`: as in `backup.json`."""

    version: str
    module: str
    kind: str
    job: msgspec.Raw
    settings: msgspec.Raw


class Reply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A line on standard output, at least every BEAT_SECONDS. The last one has a `result` in JSON, or an `error`."""

    phase: str = ""
    done: float | None = None
    result: str = ""
    error: str = ""
    causes: tuple[str, ...] = ()
    hint: str = ""
    reason: str = ""
    exit_code: int = 1


def _prepare(config_file: Path) -> None:
    """Clean up after SIGTERM. If memory runs out, the kernel is to kill this job, and not the member's mysqld."""

    def end(*_: object) -> None:
        signal.signal(signal.SIGTERM, lambda *_: None)
        raise SystemExit(1)

    full_texts.keep_in(config_file.parent / JOBS_LOG)
    signal.signal(signal.SIGTERM, end)
    signal.signal(signal.SIGINT, end)  # if it were ignored, restic would inherit that
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


def do_duty(config_file: Path, duty: Duty) -> None:
    """Run a job that the controller has started."""
    _prepare(config_file)
    logging.basicConfig(level=logging.INFO, format=f"{duty}: %(message)s")
    config, path = load(config_file), HostLayout(str(config_file.parent)).backup
    if (settings := load_settings(path)) is None:
        return
    site = Site.of_member(config, settings)
    with site.alone(duty, wait_seconds=10.0), Link(config.directory, duty) as link, explained():
        if duty is Duty.ARCHIVE:
            archive_continuously(site, link, lambda: link.has_lost_controller or load_settings(path) != settings)
            return
        os.nice(_NICE)
        do_base_duty(site, link)


def do_base_duty(site: Site, link: Link) -> None:
    """Make a base backup if one is due, and then maintain the repository."""
    catalog, history = maintenance.own_history(site, link)
    settings = site.settings
    summary, order = catalog.summary(history, settings.verify_schedule, now=link.now()), link.ask()
    if order and order.base_runs_elsewhere:
        return  # if both jobs give way, one starts again after its pause
    made = result = None
    if summary.is_base_due(settings.schedule, link.now()) or (order and order.owes_base(summary)):
        made, result = base.back_up(site, link, lambda *_: None, verifies=summary.verified.is_due(link.now()))
        logger.info("the base backup %s is checked and stored (%d MiB)", made.copy[:8], made.bytes >> 20)
        if result:
            logger.info("the verification has ended after %.0f s: %s", result.seconds, result.why or result.outcome)
    try:
        if catalog.bases():
            maintenance.maintain(site, link, lambda *_: None)
    except RefusedError as error:
        if error.reason == "damaged" and made and not result:  # so at most one repair follows each scheduled backup
            found = Verification(
                history=history, at=link.now(), outcome=VerificationResult.DAMAGED, why=reason_of(error)
            )
            publish(site, link, found)
        raise


def tidy(config_file: Path) -> None:
    """Remove what a base backup has left that did not end by itself."""
    if settings := load_settings(HostLayout(str(config_file.parent)).backup):
        site = Site.of_member(load(config_file), settings)
        with site.alone(Duty.BASE), explained():
            base.tidy(site)


def complete_clone(config_file: Path, directory: Path) -> list[str]:
    """Add the tables outside InnoDB to the fresh CLONE in `directory`/data. Return those that stay empty."""
    _prepare(config_file)
    connect = partial(connect_to_member, load(config_file))
    with explained():
        with connect() as conn:
            aside, options = ScratchServer(directory, Mysqld.like(conn)), copies.read_setup(conn).data
        with aside.running([*options, copies.WITHOUT_CHANNELS]) as conn:
            copies.forget_source(conn)
            fresh = other_rows.Fresh.of(conn)
        return other_rows.carry(connect, aside, fresh, options, lambda *_: None) if fresh.tables else []


def serve(config_file: Path) -> None:
    """Run a job for an operator's command."""
    _prepare(config_file)
    request: Request = from_json(sys.stdin.buffer.readline(), Request)
    turn, current = threading.Lock(), Reply()

    def send(reply: Reply) -> None:
        with turn, contextlib.suppress(OSError):
            data = memoryview(to_json(reply) + b"\n")
            while data:
                data = data[os.write(1, data) :]

    def progress(phase: str, done: float | None) -> None:
        nonlocal current
        before, current = current, Reply(phase=phase, done=done)
        if phase != before.phase:
            send(current)

    def beat() -> None:
        while not select.select([0], [], [], BEAT_SECONDS)[0]:
            send(current)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)

    threading.Thread(target=beat, daemon=True).start()
    try:
        with explained():
            job, settings = _job_of(request), parse_settings(bytes(request.settings), name="the request")
            send(Reply(result=to_json(job.run(Site.of_member(load(config_file), settings), progress)).decode()))
    except RaftctlError as error:
        reason = error.reason if isinstance(error, RefusedError) else ""
        send(Reply(error=error.what, causes=error.causes, hint=error.hint, reason=reason, exit_code=error.exit_code))
    except Exception as error:  # noqa: BLE001 (nobody reads standard error)
        send(Reply(error="this is a bug in raftctl", causes=tuple(traceback.format_exception(error)[-3:])))


def _job_of(request: Request) -> Job[Any]:
    if request.version != __version__:
        text = f"this host has raftctl {__version__}, and your machine {request.version}"
        raise RefusedError(text, reason="other-version", hint="run `raftctl bootstrap`")
    job: Job[Any] = from_json(bytes(request.job), job_class(request.module, request.kind))
    return job


def module_of(kind: type[Job[Any]]) -> str:
    """Name the job's module for a request: below this package."""
    return kind.__module__.removeprefix(f"{__package__}.")


def job_class(module: str, name: str) -> Any:
    return getattr(importlib.import_module(f"{__package__}.{module}"), name)
