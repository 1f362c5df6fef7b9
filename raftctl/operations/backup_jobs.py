"""Run a backup job for the operator: on this machine, or on a member's host."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final, get_type_hints

import msgspec

from raftctl import __version__
from raftctl.backup.host_process import Reply, Request, module_of
from raftctl.backup.jobs import Job
from raftctl.backup.scratch_server import Progress
from raftctl.bootstrap.install import runtime
from raftctl.cluster.codec import from_json, to_json
from raftctl.errors import HostError, RefusedError, UsageError, of_member
from raftctl.hosts.reach import reach
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.backup import BackupSettings, dump_settings
from raftctl.member_files.layout import HostLayout

SILENCE_SECONDS: Final = 120.0
_EXEC: Final = "import os, sys; os.write(1, b'+'); os.execvp(sys.argv[1], sys.argv[1:])"


def run_on_member[R](
    host: InventoryHost, settings: BackupSettings, job: Job[R], progress: Progress, *, prefix: Sequence[str] = ()
) -> R:
    """The job ends if this command does. `prefix`: words before the program. Raises the job's RaftctlError."""
    program = [sys.executable, "-P", "-m", "raftctl"] if host.services else [runtime.PROGRAM]
    argv = [*prefix, *program, "controller", "backup-job", "--config", HostLayout(host.directory).config]
    request = Request(
        version=__version__,
        module=module_of(type(job)),
        kind=type(job).__name__,
        job=msgspec.Raw(to_json(job)),
        settings=msgspec.Raw(dump_settings(settings)),
    )
    cause: str | Exception = "it was killed, or raftctl does not start there"
    with reach(host).dial_script(_EXEC, *argv, what="cannot start raftctl", timeout=SILENCE_SECONDS) as connection:
        try:
            connection.settimeout(SILENCE_SECONDS)
            connection.sendall(to_json(request) + b"\n")
            with connection.makefile("rb") as lines:
                for line in lines:
                    reply: Reply = from_json(line, Reply)
                    if reply.result:
                        result: R = from_json(reply.result, get_type_hints(job.run)["return"])
                        return result
                    if reply.error:
                        raise _error_of(host.name, reply)
                    if reply.phase:
                        progress(reply.phase, reply.done)
        except (OSError, msgspec.DecodeError) as error:
            cause = error
    hint = "run `raftctl doctor`, and then the same command again"
    raise HostError(f"{host.name}: the job has ended without a result", causes=[cause], hint=hint)


def _error_of(member: str, reply: Reply) -> UsageError | RefusedError:
    what = of_member(member, reply.error)
    if reply.exit_code == UsageError.exit_code:
        return UsageError(what, causes=reply.causes, hint=reply.hint)
    return RefusedError(what, reason=reply.reason or "job-failed", causes=reply.causes, hint=reply.hint)
